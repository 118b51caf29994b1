//! A size-limited cache of encoded row versions from both tiers.
//!
//! A row version never changes, so writes do not touch the cache. In return, the cache does not know whether a version is
//! still live. A reader must have found the sequence number in a key or index entry of its own snapshot.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kalam_model::{SeqId, TableNumber};
use quick_cache::sync::Cache;

use crate::key_encoding::Slice;

/// The size of the largest cached row. Copying a larger row costs more than finding it.
const ROW_BYTES_MAX: usize = 8 << 10;

/// The memory of an entry without its bytes: the key, the cache's links and hash table slot, and the reference counts.
const ENTRY_BYTES: usize = 88;

/// A typical size of an entry, only used to estimate the number of entries.
const TYPICAL_ENTRY_BYTES: usize = 512;

/// The table, the reader's schema version and the row version. A cold row is encoded in the reader's schema version,
/// so a query that uses an earlier schema version cannot decode it.
type Key = (TableNumber, u32, SeqId);

/// A set of column positions. Cold rows are cached with only the columns that were read.
#[derive(Clone, Copy)]
pub(crate) struct ColumnSet(u64);

impl ColumnSet {
    pub const ALL: Self = Self(u64::MAX);

    /// Returns the set of these positions, or `None` if a position is too high. The last bit stands for all further
    /// columns, and is set only in [`ALL`](Self::ALL).
    pub fn of<'a>(mut columns: impl Iterator<Item = &'a usize>) -> Option<Self> {
        let add = |bits: u64, &column: &usize| (column < 63).then(|| bits | 1 << column);
        columns.try_fold(0, add).map(Self)
    }

    const fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

/// A cached row version.
#[derive(Clone)]
struct Entry {
    /// The encoded scope, followed by the encoded row. With the scope, the isolation of users (I8) does not depend on
    /// sequence numbers being unique.
    bytes: Arc<[u8]>,
    columns: ColumnSet,
}

/// Weighs a cache entry by its size in memory.
#[derive(Clone)]
struct Weighter;

impl quick_cache::Weighter<Key, Entry> for Weighter {
    fn weight(&self, _: &Key, entry: &Entry) -> u64 {
        (ENTRY_BYTES + entry.bytes.len()) as u64
    }
}

/// The row cache of a store.
pub(crate) struct RowCache {
    entries: Cache<Key, Entry, Weighter>,
    is_enabled: bool,
    hits: AtomicU64,
    misses: AtomicU64,
}

/// The size of the row cache, and the number of rows that were looked up in it since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RowCacheStatistics {
    pub bytes: u64,
    pub hits: u64,
    pub misses: u64,
}

impl RowCache {
    pub fn new(bytes_max: usize) -> Self {
        let entries = (bytes_max / TYPICAL_ENTRY_BYTES).max(1);
        Self {
            entries: Cache::with_weighter(entries, bytes_max as u64, Weighter),
            is_enabled: bytes_max > 0,
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
        }
    }

    /// Returns the cache for the readers of one slice, or `None` if the cache is turned off.
    pub fn of<'a>(&'a self, slice: &'a Slice, schema_version: u32) -> Option<SliceCache<'a>> {
        self.is_enabled.then_some(SliceCache {
            cache: self,
            slice,
            schema_version,
        })
    }

    pub fn clear(&self) {
        self.entries.clear();
    }

    pub fn statistics(&self) -> RowCacheStatistics {
        RowCacheStatistics {
            bytes: self.entries.weight(),
            hits: self.hits.load(Ordering::Relaxed),
            misses: self.misses.load(Ordering::Relaxed),
        }
    }
}

/// The part of the row cache that belongs to one slice and schema version.
#[derive(Clone, Copy)]
pub(crate) struct SliceCache<'a> {
    cache: &'a RowCache,
    slice: &'a Slice,
    schema_version: u32,
}

impl SliceCache<'_> {
    /// Passes each encoded row that is cached with at least these columns to `read`, with its position in `seqs`. Returns
    /// the positions of the other rows.
    pub fn read<E>(
        self,
        seqs: &[SeqId],
        columns: ColumnSet,
        mut read: impl FnMut(usize, &[u8]) -> Result<(), E>,
    ) -> Result<Vec<usize>, E> {
        let (cache, mut missing) = (self.cache, Vec::new());
        for (position, seq) in seqs.iter().enumerate() {
            let entry = cache.entries.get(&self.key(*seq));
            let entry = entry
                .as_ref()
                .filter(|entry| entry.columns.contains(columns));
            match entry.and_then(|entry| entry.bytes.strip_prefix(self.slice.scope_bytes())) {
                Some(row) => read(position, row)?,
                None => missing.push(position),
            }
        }
        cache
            .hits
            .fetch_add((seqs.len() - missing.len()) as u64, Ordering::Relaxed);
        cache
            .misses
            .fetch_add(missing.len() as u64, Ordering::Relaxed);
        Ok(missing)
    }

    /// Caches an encoded row in which the values of `columns` are valid.
    pub fn insert(self, seq: SeqId, columns: ColumnSet, row: &[u8]) {
        if row.len() <= ROW_BYTES_MAX {
            let bytes = [self.slice.scope_bytes(), row].concat().into();
            self.cache
                .entries
                .insert(self.key(seq), Entry { bytes, columns });
        }
    }

    const fn key(self, seq: SeqId) -> Key {
        (self.slice.table(), self.schema_version, seq)
    }
}
