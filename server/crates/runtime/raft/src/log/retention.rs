//! Decides how much of the applied log can be purged.
//!
//! The log is kept so that a member that was down for a while needs no snapshot. It is limited by age because it
//! contains the rows of users who have since been erased.

use std::io;
use std::ops::Range;

use kalam_model::RaftGroup;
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
        let group = self.stored.group;
        let (store, now_ms) = (self.store.clone(), self.environment.now().unix_ms());
        self.environment
            .run_blocking(move || purge_target(&store, group, indexes, now_ms, bytes_max))
            .await
    }
}

fn purge_target(
    store: &Store,
    group: RaftGroup,
    mut indexes: Range<u64>,
    now_ms: u64,
    bytes_max: u64,
) -> io::Result<Option<u64>> {
    let snapshot = store.latest_snapshot();
    let Some(applied) = entry(&snapshot, group, indexes.end)?.filter(|_| !indexes.is_empty())
    else {
        return Ok(None);
    };
    let exceeds = |index, age_ms_max, bytes_max| {
        io::Result::Ok(entry(&snapshot, group, index)?.is_some_and(|entry| {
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

fn entry(snapshot: &Snapshot, group: RaftGroup, index: u64) -> io::Result<Option<StoredEntry>> {
    records::read(snapshot, RaftKey::Entry(index).of(group))
}

#[cfg(test)]
mod tests {
    use kalam_store::{StoreOptions, Sync};

    use super::*;
    use crate::records::Position;
    use crate::types::{Entry, Payload};

    /// Checks the purge target of the entries 1 to 40. Each has 100 bytes, and entry n was stored at hour n.
    #[track_caller]
    fn check(indexes: Range<u64>, now_hours: u64, bytes_max: u64, expected: Option<u64>) {
        let options = StoreOptions {
            has_raft_log: true,
            ..StoreOptions::default()
        };
        let store = Store::open_in_memory_with(&options).unwrap();
        let mut batch = store.batch();
        for index in 1..=40 {
            let entry = Entry {
                log_id: Position {
                    term: 1,
                    leader: 1,
                    index,
                }
                .into(),
                payload: Payload::Blank,
            };
            let stored = StoredEntry {
                stored_ms: index * HOUR_MS,
                total_bytes: index * 100,
                entry: (&entry).into(),
            };
            RaftKey::Entry(index)
                .of(RaftGroup::MAIN)
                .put(&mut batch, records::encode(&stored));
        }
        batch.commit(Sync::No).unwrap();
        let target = purge_target(
            &store,
            RaftGroup::MAIN,
            indexes,
            now_hours * HOUR_MS,
            bytes_max,
        );
        assert_eq!(target.unwrap(), expected);
    }

    #[test]
    fn a_log_that_is_too_large_is_purged_to_three_quarters_of_its_limit() {
        check(1..21, 0, 2_000, None);
        check(1..22, 0, 2_000, Some(6));
    }

    #[test]
    fn a_log_that_is_too_old_is_purged_by_one_more_hour() {
        check(1..20, 24, u64::MAX, None);
        check(1..20, 25, u64::MAX, Some(2));
    }

    #[test]
    fn the_last_applied_entry_and_later_entries_are_kept() {
        check(1..10, 100, 0, Some(9));
        check(10..10, 100, 0, None);
    }
}
