//! Communication between nodes, in length-prefixed frames.
//!
//! A connection has one [`Purpose`](messages::Purpose) and carries one exchange at a time, so no heartbeat waits behind
//! a transfer. Cancelling an exchange closes its connection.

mod connection;
pub(crate) mod messages;
mod peers;
mod raft_network;
mod send_snapshot;

pub(crate) use connection::Connection;
pub(crate) use peers::{Peer, Peers, RequestError};
pub(crate) use raft_network::RaftNetwork;
pub(crate) use send_snapshot::{SNAPSHOT_PART_WAIT_MAX, SnapshotTransfers};
