//! Caches what every search of a slice would otherwise read again: the codes of a vector index, and the fact that the slice
//! has many rows.
//!
//! Writes do not touch the cache. A reader compares an entry with its own snapshot instead.

use std::ops::Bound;
use std::sync::Arc;

use futures::lock::{Mutex, MutexGuard};
use kalam_model::{IndexNumber, SeqId};
use quick_cache::sync::Cache;

use crate::error::Error;
use crate::key_encoding::Slice;
use crate::snapshot::Snapshot;
use crate::system_records::{LAST_SEQ, TABLE_FLOORS, TRUNCATIONS};
use crate::{hot_tier, raft_groups};

/// The number of slices that are remembered as large.
const LARGE_SLICES_MAX: usize = 1_024;

/// The memory of a cached index without its codes.
const LIST_BYTES: usize = 512;

/// The memory that a cached code needs besides its bytes.
const CODE_OVERHEAD_BYTES: usize = size_of::<SeqId>() + size_of::<u32>();

/// The search caches of a store.
pub(crate) struct SearchCache {
    pub codes: Cache<(Slice, IndexNumber), Arc<CodeList>, Weighter>,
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

    pub fn has_room_for(&self, codes: &CodeList) -> bool {
        codes.memory_bytes() <= self.codes.capacity()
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

    /// Returns whether the snapshot includes this version, and is known to have deleted at most `deletes_max` rows since.
    pub fn is_recent(
        self,
        snapshot: &Snapshot,
        slice: &Slice,
        deletes_max: usize,
    ) -> Result<bool, Error> {
        let (now, later) = (
            Self::of(snapshot, slice)?,
            (Bound::Excluded(self.seq), Bound::Unbounded),
        );
        Ok(now.seq >= self.seq
            && now.tombstone_floor == self.tombstone_floor
            && TRUNCATIONS.get(snapshot, &(slice.table(), slice.clone()))? <= Some(self.seq)
            && hot_tier::tombstones(snapshot, slice, later, deletes_max + 1)?.len() <= deletes_max)
    }
}

/// The entries of a vector index in one slice, including those of hidden rows.
pub(crate) struct CodeList {
    pub version: SliceVersion,
    code_bytes: usize,
    seqs: Vec<SeqId>,
    codes: Vec<u8>,
    /// The positions in `seqs`, ordered by sequence number. [`finish`](Self::finish) fills it.
    by_seq: Vec<u32>,
}

impl CodeList {
    pub const fn new(version: SliceVersion, code_bytes: usize) -> Self {
        Self {
            version,
            code_bytes,
            seqs: Vec::new(),
            codes: Vec::new(),
            by_seq: Vec::new(),
        }
    }

    pub fn push(&mut self, seq: SeqId, code: &[u8]) {
        self.seqs.push(seq);
        self.codes.extend_from_slice(code);
    }

    pub fn finish(mut self) -> Arc<Self> {
        self.seqs.shrink_to_fit();
        self.codes.shrink_to_fit();
        self.by_seq = (0..u32::MAX).take(self.seqs.len()).collect();
        self.by_seq
            .sort_unstable_by_key(|position| self.seqs[*position as usize]);
        Arc::new(self)
    }

    pub const fn rows(&self) -> usize {
        self.seqs.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = (SeqId, &[u8])> {
        self.seqs
            .iter()
            .copied()
            .zip(self.codes.chunks_exact(self.code_bytes))
    }

    pub fn get(&self, seq: SeqId) -> Option<&[u8]> {
        let found = self
            .by_seq
            .binary_search_by_key(&seq, |position| self.seqs[*position as usize])
            .ok()?;
        self.codes
            .chunks_exact(self.code_bytes)
            .nth(self.by_seq[found] as usize)
    }

    const fn memory_bytes(&self) -> u64 {
        (LIST_BYTES + self.seqs.len() * (self.code_bytes + CODE_OVERHEAD_BYTES)) as u64
    }
}

/// Weighs a list of codes by its size in memory.
#[derive(Clone)]
pub(crate) struct Weighter;

impl<K> quick_cache::Weighter<K, Arc<CodeList>> for Weighter {
    fn weight(&self, _: &K, codes: &Arc<CodeList>) -> u64 {
        codes.memory_bytes()
    }
}
