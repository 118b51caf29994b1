//! Communication between nodes, in messages.
//!
//! A [`Connection`] has one [`Purpose`](messages::Purpose) and carries one exchange at a time. Cancelling an exchange closes its
//! connection. Most connections are channels of a long-lived *link*, which all Raft groups of two nodes share. Opening a channel
//! takes no round trip, so openraft's short timeouts never interrupt a TLS handshake.
//!
//! ```text
//! Peers (per group) ─> Links (per node) ─> Link (per peer and traffic class) ─> TLS, directly or through proxies
//! ```
//!
//! Snapshots and tunnels have TLS connections of their own, because they need TCP's flow control.

mod connection;
mod link;
mod links;
pub(crate) mod messages;
mod peers;
mod proxy;
mod raft_network;
mod send_snapshot;

pub(crate) use connection::Connection;
pub(crate) use link::Channel;
pub(crate) use links::Links;
pub(crate) use peers::{Peer, Peers, RequestError};
pub(crate) use proxy::serve_as_proxy;
pub(crate) use raft_network::RaftNetwork;
pub(crate) use send_snapshot::{SNAPSHOT_PART_WAIT_MAX, SnapshotTransfers, send_parts};
