//! Caches the system records that almost every query reads and few commits change: definitions and sweep requests.
//!
//! The commits that change such records are counted. A snapshot that was taken while none of them was in progress has that
//! count as its *generation*. All snapshots of one generation see the same records, so they share their cache entries.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use quick_cache::sync::Cache;

use crate::db::Family;
use crate::error::Error;
use crate::system_records::{INDEX_COPIES, SCHEMAS, SWEEPS};

/// The maximum number of entries. Each recently read slice and index has one.
const ENTRIES_MAX: usize = 4_096;

/// The number of commits that may have changed a cached kind of record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Generation(pub u64);

/// The record cache of a store.
pub(crate) struct RecordCache {
    /// The value of each key, or `None` if the key has no record.
    entries: Cache<Vec<u8>, (Generation, Option<Bytes>)>,
    started_changes: AtomicU64,
    finished_changes: AtomicU64,
}

impl RecordCache {
    pub fn new() -> Self {
        Self {
            entries: Cache::new(ENTRIES_MAX),
            started_changes: AtomicU64::new(0),
            finished_changes: AtomicU64::new(0),
        }
    }

    /// Returns whether the key belongs to a cached kind of record.
    #[inline]
    pub fn is_cached(family: Family, key: &[u8]) -> bool {
        let tags = [INDEX_COPIES.tag(), SCHEMAS.tag(), SWEEPS.tag()];
        family == Family::Meta && key.first().is_some_and(|tag| tags.contains(tag))
    }

    /// Runs a commit that may change cached records.
    pub fn change<T>(&self, commit: impl FnOnce() -> T) -> T {
        self.started_changes.fetch_add(1, Ordering::SeqCst);
        let result = commit();
        self.finished_changes.fetch_add(1, Ordering::SeqCst);
        result
    }

    /// Takes a snapshot, and returns it with its generation. It has none if a change was in progress.
    pub fn with_generation<T>(&self, snapshot: impl FnOnce() -> T) -> (T, Option<Generation>) {
        let finished = self.finished_changes.load(Ordering::SeqCst);
        let snapshot = snapshot();
        let is_settled = self.started_changes.load(Ordering::SeqCst) == finished;
        (snapshot, is_settled.then_some(Generation(finished)))
    }

    /// Returns the value of a key in the snapshots of a generation. `read` reads it from one of them.
    pub fn get(
        &self,
        generation: Generation,
        key: &[u8],
        read: impl FnOnce() -> Result<Option<Bytes>, Error>,
    ) -> Result<Option<Bytes>, Error> {
        if let Some((cached_in, value)) = self.entries.get(key)
            && cached_in == generation
        {
            return Ok(value);
        }
        let value = read()?;
        self.entries
            .insert(key.to_vec(), (generation, value.clone()));
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use kalam_model::{Scope, SeqId, TableNumber};

    use super::*;
    use crate::key_encoding::{Slice, prefix_range};
    use crate::{Batch, Snapshot, Store, StoreOptions, Sync, index};

    #[test]
    fn i4_each_snapshot_sees_the_records_of_its_own_time() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), &StoreOptions::default()).unwrap();
        let slice = Slice::new(TableNumber(1), &Scope::Shared);
        let request = |batch: &mut Batch, until| {
            index::request_sweep(batch, &slice, &Scope::Shared, SeqId(until), None).unwrap();
        };
        let read = |snapshot: &Snapshot| SWEEPS.get(snapshot, &slice).unwrap();
        let mut snapshots = vec![(store.snapshot(), None)];
        for (step, expected) in [Some(1), None, Some(2), None, Some(3)]
            .into_iter()
            .enumerate()
        {
            let mut batch = store.batch();
            match (step, expected) {
                (_, Some(until)) => request(&mut batch, until),
                (1, None) => SWEEPS.delete(&mut batch, &slice),
                (_, None) => batch.delete_range(Family::Meta, prefix_range(&[SWEEPS.tag()])),
            }
            if step == 4 {
                batch.encode_ahead(Sync::No);
            }
            batch.commit(Sync::No).unwrap();
            snapshots.push((store.snapshot(), expected));
            for (snapshot, expected) in snapshots.iter().rev().chain(&snapshots) {
                assert_eq!(read(snapshot).map(|sweep| sweep.until.0), *expected);
            }
        }
    }

    #[test]
    fn a_snapshot_that_overlaps_a_change_has_no_generation() {
        let cache = RecordCache::new();
        let generation = || cache.with_generation(|| ()).1;
        let before = generation();
        assert!(cache.change(generation).is_none());
        assert!(cache.with_generation(|| cache.change(|| ())).1.is_none());
        assert!(before.is_some() && generation().is_some() && generation() != before);
    }
}
