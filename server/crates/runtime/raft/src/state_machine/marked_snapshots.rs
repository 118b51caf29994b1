//! Keeps the state as of each entry that contains `MemberCommand::Mark`, so that replicas can be compared at one entry.

use std::collections::VecDeque;

use kalam_model::Timestamp;
use kalam_state::cluster::MarkedSnapshot;
use parking_lot::Mutex;

/// The number of snapshots that can wait to be taken. A further one replaces the oldest.
const SNAPSHOTS_MAX: usize = 64;

/// How long a snapshot waits to be taken. Nobody takes one whose entry was applied late, as after a restart.
const AGE_MAX_MS: u64 = 30_000;

/// The pinned snapshots with their tokens and times, oldest first.
#[derive(Default)]
pub(crate) struct MarkedSnapshots(Mutex<VecDeque<(u64, Timestamp, MarkedSnapshot)>>);

impl MarkedSnapshots {
    pub fn add(&self, token: u64, now: Timestamp, snapshot: MarkedSnapshot) {
        let mut snapshots = self.0.lock();
        if snapshots.len() == SNAPSHOTS_MAX {
            snapshots.pop_front();
        }
        snapshots.push_back((token, now, snapshot));
    }

    pub fn take(&self, token: u64) -> Option<MarkedSnapshot> {
        let mut snapshots = self.0.lock();
        let position = snapshots.iter().position(|(other, ..)| *other == token)?;
        snapshots.remove(position).map(|(.., snapshot)| snapshot)
    }

    /// Releases old snapshots, which keep RocksDB from discarding deleted rows.
    pub fn expire(&self, now: Timestamp) {
        self.0
            .lock()
            .retain(|(_, at, _)| at.unix_ms().abs_diff(now.unix_ms()) < AGE_MAX_MS);
    }
}
