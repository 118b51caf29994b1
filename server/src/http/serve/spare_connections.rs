//! The last connections of a full server. They are lent instead of given away, so that a health check or an administrator gets
//! through, even if other clients hold all other connections.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

/// The number of spare connections: this fraction of all connections, up to a maximum.
const CONNECTIONS_PER_SPARE: usize = 16;
const SPARE_MAX: usize = 64;

/// How long a spare connection stays open before a new one can displace it.
const LOAN_MIN: Duration = Duration::from_millis(500);

/// The tasks of the spare connections with their start times, oldest first.
pub(super) struct SpareConnections {
    capacity: usize,
    tasks: VecDeque<(Instant, AbortHandle)>,
}

impl SpareConnections {
    pub(super) fn new(connections_max: usize) -> Self {
        Self {
            capacity: SPARE_MAX.min(connections_max / CONNECTIONS_PER_SPARE),
            tasks: VecDeque::new(),
        }
    }

    pub(super) const fn capacity(&self) -> usize {
        self.capacity
    }

    /// Waits until a connection can be added. Cancel-safe.
    pub(super) async fn available(&mut self) {
        self.tasks.retain(|(_, task)| !task.is_finished());
        match self.tasks.front() {
            _ if self.tasks.len() < self.capacity => {}
            Some((started, _)) => sleep_until(*started + LOAN_MIN).await,
            None => std::future::pending().await,
        }
    }

    /// Adds a connection, and closes the oldest one if there are too many.
    pub(super) fn add(&mut self, task: AbortHandle) {
        self.tasks.retain(|(_, task)| !task.is_finished());
        self.tasks.push_back((Instant::now(), task));
        if self.tasks.len() > self.capacity
            && let Some((_, oldest)) = self.tasks.pop_front()
        {
            oldest.abort();
        }
    }
}
