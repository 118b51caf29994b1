//! Counts the commits, conflicts and replays of transactions, for the metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use kalam_link_core::ErrorCode;
use kalam_query_runtime::Error;

/// The transactions of this node since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionUsage {
    /// The number of interactive transactions that are open now.
    pub open: u64,
    /// The estimated memory of those transactions.
    pub memory_bytes: u64,
    pub commits: u64,
    /// The number of commits that failed with `CONFLICT`.
    pub conflicts: u64,
    /// The number of times that a transaction ran again on a newer snapshot.
    pub replays: u64,
    /// The number of transactions that were rolled back at their time limit.
    pub timeouts: u64,
}

/// The counters behind [`TransactionUsage`] that both kinds of transaction share.
#[derive(Default)]
pub struct TransactionCounters {
    commits: AtomicU64,
    conflicts: AtomicU64,
    replays: AtomicU64,
}

impl TransactionCounters {
    /// Counts the outcome of a COMMIT, and returns the outcome.
    pub fn count_commit<T>(&self, outcome: Result<T, Error>) -> Result<T, Error> {
        let counter = match &outcome {
            Ok(_) => &self.commits,
            Err(error) if error.code() == ErrorCode::Conflict => &self.conflicts,
            Err(_) => return outcome,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        outcome
    }

    pub fn count_replay(&self) {
        self.replays.fetch_add(1, Ordering::Relaxed);
    }

    pub fn usage(&self) -> TransactionUsage {
        TransactionUsage {
            commits: self.commits.load(Ordering::Relaxed),
            conflicts: self.conflicts.load(Ordering::Relaxed),
            replays: self.replays.load(Ordering::Relaxed),
            ..TransactionUsage::default()
        }
    }
}
