//! The sockets of this cluster member, and which of them are topic workers or own presence rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kalam_live::ConnQueue;
use kalam_state::Error;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::SocketReport;

/// The sockets of this node that have run a statement, by socket number.
#[derive(Default)]
pub(crate) struct LocalSockets {
    state: Mutex<State>,
    /// A signal that the next report should not wait for its interval.
    pub(crate) report_due: Notify,
    /// A signal that a socket with presence rows has closed.
    pub(crate) row_owner_closed: Notify,
}

#[derive(Default)]
struct State {
    queues: BTreeMap<u64, Arc<ConnQueue>>,
    /// The worker number of each socket that has used a consumer group, or `None` if the socket was asked to reconnect.
    workers: BTreeMap<u64, Option<u64>>,
    last_worker: u64,
    /// The open sockets that may own presence rows.
    row_owners: BTreeSet<u64>,
    /// The closed sockets whose presence rows are not deleted yet, oldest first.
    closed_row_owners: Vec<u64>,
}

impl LocalSockets {
    pub(crate) fn open(&self, socket: u64, queue: Arc<ConnQueue>) {
        self.state.lock().queues.insert(socket, queue);
    }

    /// Removes a socket. Call it after the socket's last write has returned.
    pub(crate) fn close(&self, socket: u64) {
        let mut state = self.state.lock();
        state.queues.remove(&socket);
        if state.workers.remove(&socket).is_some() {
            self.report_due.notify_one();
        }
        if state.row_owners.remove(&socket) {
            state.closed_row_owners.push(socket);
            self.row_owner_closed.notify_one();
        }
    }

    /// Returns the socket's worker number, which the first call assigns. Fails if the socket was asked to reconnect,
    /// because it may have lost messages that later ones must not overtake.
    pub(crate) fn worker_number(&self, socket: u64) -> Result<u64, Error> {
        let state = &mut *self.state.lock();
        let number = state.workers.entry(socket).or_insert_with(|| {
            state.last_worker += 1;
            Some(state.last_worker)
        });
        number.ok_or(Error::NotLeader)
    }

    pub(crate) fn add_row_owner(&self, socket: u64) {
        self.state.lock().row_owners.insert(socket);
    }

    /// Returns the oldest closed sockets whose presence rows are not deleted yet.
    pub(crate) fn closed_row_owners(&self, limit: usize) -> Vec<u64> {
        let state = self.state.lock();
        Vec::from_iter(state.closed_row_owners.iter().copied().take(limit))
    }

    /// Records that the rows of the `count` oldest closed sockets are deleted.
    pub(crate) fn forget_closed_row_owners(&self, count: usize) {
        self.state.lock().closed_row_owners.drain(..count);
    }

    /// Returns whether any open or closed socket may still own presence rows.
    pub(crate) fn has_row_owners(&self) -> bool {
        let state = self.state.lock();
        !state.row_owners.is_empty() || !state.closed_row_owners.is_empty()
    }

    /// Asks the workers to reconnect, so that they cancel their handlers. `only` selects a single socket.
    pub(crate) fn disconnect_workers(&self, only: Option<u64>, reason: &'static str) {
        let state = &mut *self.state.lock();
        for (socket, number) in &mut state.workers {
            if only.is_none_or(|only| only == *socket)
                && number.take().is_some()
                && let Some(queue) = state.queues.get(socket)
            {
                queue.ask_to_reconnect(reason);
            }
        }
    }

    /// Asks the sockets that may own presence rows to reconnect, so that their clients insert the rows again.
    pub(crate) fn disconnect_row_owners(&self, reason: &'static str) {
        let state = self.state.lock();
        for socket in &state.row_owners {
            if let Some(queue) = state.queues.get(socket) {
                queue.ask_to_reconnect(reason);
            }
        }
    }

    /// Returns the report of this run, for a node that is not shutting down.
    pub(crate) fn report(&self, run: u64) -> SocketReport {
        let state = self.state.lock();
        SocketReport {
            run,
            last_worker: state.last_worker,
            open_workers: state.workers.values().flatten().copied().collect(),
            is_stopping: false,
        }
    }
}
