//! The row cache of a store: a [`RangeCache`] of the column family `keys`, in which an entry can also have its row.
//!
//! Each slice has a key space for its primary keys, and one for each index. Another key space has the rows that were
//! fetched only by their sequence numbers, such as the results of a search. A row version never changes, so no commit
//! writes to that space.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use kalam_range_cache::{KeySpace, RangeCache, SpaceWrites, Writes};

use crate::key_encoding::{self, Slice};
use crate::write_batch::Entries;

/// The row cache and its counters.
pub(crate) struct RowCache {
    /// `None` if the cache is turned off.
    pub ranges: Option<RangeCache>,
    pub hits: AtomicU64,
    pub misses: AtomicU64,
    pub key_misses: AtomicU64,
}

/// The size of the row cache, and its use since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RowCacheStatistics {
    pub bytes: u64,
    /// The number of rows that were found in the cache.
    pub hits: u64,
    pub misses: u64,
    /// The number of keys and key ranges that were not found in the cache.
    pub key_misses: u64,
}

impl RowCache {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            ranges: (bytes_max > 0).then(|| RangeCache::new(bytes_max)),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
            key_misses: AtomicU64::new(0),
        }
    }

    /// Runs a commit that writes `keys`, and that may change anything in the ranges `dropped`.
    pub fn commit<E>(
        &self,
        keys: &Entries,
        dropped: &[Range<Vec<u8>>],
        sequence: impl Fn() -> u64,
        write: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let is_affected = !keys.is_empty() || !dropped.is_empty();
        let Some(cache) = self.ranges.as_ref().filter(|_| is_affected) else {
            return write();
        };
        let mut writes = Writes::default();
        for Range { start, end } in dropped {
            match prefix_of(start) {
                Some(prefix) if *end <= key_encoding::prefix_end(prefix) => {
                    let keys = cached_key(start, prefix.len())..cached_key(end, prefix.len());
                    (writes.spaces).push(SpaceWrites::of_range(KeySpace::new(prefix), keys));
                }
                prefix => {
                    let own = prefix.unwrap_or(start)..&end[..];
                    let all = writes.dropped_spaces.get_or_insert(own.clone());
                    *all = all.start.min(own.start)..all.end.max(own.end);
                }
            }
        }
        let mut keys = keys.iter().peekable();
        while let Some((first, _)) = keys.peek().copied() {
            let Some(prefix) = prefix_of(first) else {
                keys.next();
                continue;
            };
            let own = std::iter::from_fn(|| keys.next_if(|(key, _)| key.starts_with(prefix)));
            let own = own.map(|(key, value)| (cached_key(key, prefix.len()), value.as_deref()));
            (writes.spaces).push(SpaceWrites::of_keys(KeySpace::new(prefix), own));
        }
        cache.commit(writes, sequence, write)
    }

    pub fn clear(&self) {
        self.ranges.iter().for_each(RangeCache::clear);
    }

    pub fn statistics(&self) -> RowCacheStatistics {
        RowCacheStatistics {
            bytes: self.ranges.as_ref().map_or(0, RangeCache::bytes) as u64,
            hits: self.hits.load(Ordering::Relaxed),
            misses: self.misses.load(Ordering::Relaxed),
            key_misses: self.key_misses.load(Ordering::Relaxed),
        }
    }
}

/// Returns one range for each key space, which contains the written keys of that space.
pub(crate) fn spans_of(keys: &Entries) -> Vec<Range<Vec<u8>>> {
    let mut spans: Vec<Range<&Vec<u8>>> = Vec::new();
    for (key, _) in keys.iter() {
        match spans.last_mut() {
            Some(span) if prefix_of(span.start) == prefix_of(key) => span.end = key,
            _ => spans.push(key..key),
        }
    }
    let owned = |span: Range<&Vec<u8>>| span.start.clone()..key_encoding::joined(span.end, &[0]);
    spans.into_iter().map(owned).collect()
}

/// Returns a stored key as the cache has it. It keeps the last byte of its prefix, so that the end of the prefix is a key too.
#[inline]
pub(crate) fn cached_key(stored: &[u8], prefix_bytes: usize) -> &[u8] {
    &stored[prefix_bytes - 1..]
}

/// Returns the key space of a slice's rows by sequence number. Its prefix includes the scope (I8), and is that of no slot.
pub(crate) fn versions_of(slice: &Slice) -> KeySpace {
    KeySpace::new(&key_encoding::joined(&[u8::MAX], slice.prefix()))
}

/// Returns the slot, the table or index, and the scope with which a stored key starts.
fn prefix_of(key: &[u8]) -> Option<&[u8]> {
    key_encoding::scoped_prefix_bytes(key).map(|bytes| &key[..bytes])
}
