//! Decides how much of the applied log can be purged.
//!
//! The log is kept so that a member that was down for a while needs no snapshot. It is limited by age because it
//! contains the rows of users who have since been erased.

use std::io;
use std::ops::Range;

use kalam_store::raft_records::RaftKey;
use kalam_store::{Snapshot, Store};
use openraft::LogIdOptionExt as _;

use super::{Log, StoredEntry};
use crate::environment::Environment;
use crate::records;

const HOUR_MS: u64 = 3_600_000;

/// The age at which entries are purged. A purge removes one more hour, so that purges are rare.
const AGE_MS_MAX: u64 = 23 * HOUR_MS;

impl<E: Environment> Log<E> {
    /// Returns the index up to which the log should be purged, if it exceeds its limits. `applied` is the last applied
    /// index.
    pub async fn purge_target(&self, applied: u64, bytes_max: u64) -> io::Result<Option<u64>> {
        let indexes = self.state.lock().purged.next_index()..applied;
        let (store, now_ms) = (self.store.clone(), self.environment.now().unix_ms());
        self.environment
            .run_blocking(move || purge_target(&store, indexes, now_ms, bytes_max))
            .await
    }
}

fn purge_target(
    store: &Store,
    mut indexes: Range<u64>,
    now_ms: u64,
    bytes_max: u64,
) -> io::Result<Option<u64>> {
    let snapshot = store.latest_snapshot();
    let Some(applied) = entry(&snapshot, indexes.end)?.filter(|_| !indexes.is_empty()) else {
        return Ok(None);
    };
    let exceeds = |index, age_ms_max, bytes_max| {
        io::Result::Ok(entry(&snapshot, index)?.is_some_and(|entry| {
            now_ms.saturating_sub(entry.stored_ms) > age_ms_max
                || applied.total_bytes.saturating_sub(entry.total_bytes) > bytes_max
        }))
    };
    if !exceeds(indexes.start, AGE_MS_MAX, bytes_max)? {
        return Ok(None);
    }
    // Binary search for the last entry that exceeds the lower limits.
    while indexes.end - indexes.start > 1 {
        let middle = indexes.start.midpoint(indexes.end);
        if exceeds(middle, AGE_MS_MAX - HOUR_MS, bytes_max / 4 * 3)? {
            indexes.start = middle;
        } else {
            indexes.end = middle;
        }
    }
    Ok(Some(indexes.start))
}

fn entry(snapshot: &Snapshot, index: u64) -> io::Result<Option<StoredEntry>> {
    records::read(snapshot, RaftKey::Entry(index))
}
