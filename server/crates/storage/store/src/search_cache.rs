//! Caches what every search of a slice would otherwise read again: the codes of a vector index, and the fact that the slice
//! has many rows.
//!
//! Writes do not touch the cache. A reader compares an entry with its own snapshot instead.

use std::ops::Bound;
use std::sync::Arc;

use futures::lock::{Mutex, MutexGuard};
use kalam_model::{IndexNumber, SeqId};
use kalam_search::quantization::CodeList;
use quick_cache::sync::Cache;

use crate::error::Error;
use crate::key_encoding::Slice;
use crate::snapshot::Snapshot;
use crate::system_records::{LAST_SEQ, TABLE_FLOORS, TRUNCATIONS};
use crate::{hot_tier, raft_groups};

/// The number of slices that are remembered as large.
const LARGE_SLICES_MAX: usize = 1_024;

/// The memory of a [`CodePart`] without its codes.
const PART_BYTES: u64 = 256;

/// The entries of a vector index in one slice, including those of hidden rows. The first part was loaded from the index.
/// Each further part has the rows that were written since the part before it, so an older snapshot can use a prefix.
pub(crate) type CodeParts = Arc<[Arc<CodePart>]>;

/// The search caches of a store.
pub(crate) struct SearchCache {
    pub codes: Cache<(Slice, IndexNumber), CodeParts, Weighter>,
    /// The slices that had at least as many rows as a ranked search counts.
    pub large_slices: Cache<Slice, SliceVersion>,
    loading: Mutex<()>,
}

impl SearchCache {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            // An estimate of one entry yields one shard, so that one index can fill the cache.
            codes: Cache::with_weighter(1, bytes_max as u64, Weighter),
            large_slices: Cache::new(LARGE_SLICES_MAX),
            loading: Mutex::new(()),
        }
    }

    /// Returns the permission to collect codes for the cache. Only one search at a time has it, which bounds the memory.
    pub fn try_begin_load(&self) -> Option<MutexGuard<'_, ()>> {
        self.loading.try_lock()
    }

    pub fn has_room_for(&self, earlier: CodeTotals, codes: &CodeList) -> bool {
        earlier.bytes_with(codes) <= self.codes.capacity()
    }

    pub fn bytes(&self) -> u64 {
        self.codes.weight()
    }

    pub fn clear(&self) {
        self.codes.clear();
        self.large_slices.clear();
    }
}

/// The commit at which a cache entry was computed.
#[derive(Clone, Copy)]
pub(crate) struct SliceVersion {
    pub seq: SeqId,
    tombstone_floor: SeqId,
}

impl SliceVersion {
    pub fn of(snapshot: &Snapshot, slice: &Slice) -> Result<Self, Error> {
        let group = raft_groups::owner(snapshot, slice)?;
        let floors = TABLE_FLOORS.get(snapshot, &(group, slice.table()))?;
        Ok(Self {
            seq: LAST_SEQ.get(snapshot, &group)?.unwrap_or_default(),
            tombstone_floor: floors.unwrap_or_default().tombstones,
        })
    }

    /// Returns the number of rows that the snapshot has deleted since this version. Returns `None` if the snapshot is older,
    /// or if the number is unknown or above `deletes_max`.
    pub fn deletes_since(
        self,
        snapshot: &Snapshot,
        slice: &Slice,
        deletes_max: usize,
    ) -> Result<Option<usize>, Error> {
        let now = Self::of(snapshot, slice)?;
        if now.seq < self.seq
            || now.tombstone_floor != self.tombstone_floor
            || TRUNCATIONS.get(snapshot, &(slice.table(), slice.clone()))? > Some(self.seq)
        {
            return Ok(None);
        }
        let later = (Bound::Excluded(self.seq), Bound::Unbounded);
        let deletes = hot_tier::tombstones(snapshot, slice, later, deletes_max + 1)?.len();
        Ok((deletes <= deletes_max).then_some(deletes))
    }
}

/// The codes of the rows that were live at `version`, and are in no earlier part. Their ids are sequence numbers.
pub(crate) struct CodePart {
    pub version: SliceVersion,
    pub codes: CodeList,
    /// The totals of this part and all earlier parts.
    pub totals: CodeTotals,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct CodeTotals {
    pub codes: usize,
    /// The number of rows that were deleted after the first part was loaded.
    pub deletes: usize,
    pub bytes: u64,
}

impl CodePart {
    pub fn new(version: SliceVersion, mut codes: CodeList, earlier: CodeTotals) -> Arc<Self> {
        codes.finish();
        let totals = CodeTotals {
            codes: earlier.codes + codes.rows(),
            bytes: earlier.bytes_with(&codes),
            ..earlier
        };
        Arc::new(Self {
            version,
            codes,
            totals,
        })
    }
}

impl CodeTotals {
    const fn bytes_with(self, codes: &CodeList) -> u64 {
        self.bytes + PART_BYTES + codes.memory_bytes() as u64
    }
}

/// Weighs the codes of an index by their size in memory.
#[derive(Clone)]
pub(crate) struct Weighter;

impl<K> quick_cache::Weighter<K, CodeParts> for Weighter {
    fn weight(&self, _: &K, parts: &CodeParts) -> u64 {
        parts.last().map_or(0, |part| part.totals.bytes)
    }
}
