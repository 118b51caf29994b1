//! The in-memory state of the WebSockets that hold something in a cluster: topic leases or presence rows. A single node
//! uses none of it.
//!
//! Each member knows its own sockets ([`LocalSockets`]) and sends the leader a [`SocketReport`] every second. The leader
//! keeps a stand-in for each topic worker ([`ReportedSockets`]). The `socket_monitor` module sends and receives the
//! reports.

mod local;
mod reported;

use std::collections::BTreeSet;
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

pub(crate) use local::LocalSockets;
pub(crate) use reported::{ReportedSockets, WorkerId};

/// The socket state of one node.
#[derive(Default)]
pub(crate) struct ClusterSockets {
    pub(crate) local: LocalSockets,
    pub(crate) reported: ReportedSockets,
    /// The runtime of the socket monitor, which provides timers to threads that have no runtime.
    pub(crate) runtime: OnceLock<Handle>,
}

/// The heartbeat in which a member lists its topic workers. It lists the open workers instead of the closed ones, so
/// that the next report corrects a lost or overtaken one.
#[derive(Serialize, Deserialize)]
pub(crate) struct SocketReport {
    pub(crate) run: u64,
    /// The highest worker number so far. The report says nothing about later workers.
    pub(crate) last_worker: u64,
    pub(crate) open_workers: BTreeSet<u64>,
    /// Whether the member is shutting down, so that its CONSUME statements must stop waiting.
    pub(crate) is_stopping: bool,
}
