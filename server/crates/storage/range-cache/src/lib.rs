//! A cache of key ranges with their rows. It does no I/O: readers fill it, and commits keep it current.
//!
//! A [`Run`] has every entry between two keys, so it also shows that a key is absent. The cache keeps one version of each
//! run, which is valid for an interval of the database's sequence numbers. A snapshot outside that interval misses.
//!
//! Runs belong to a [`KeySpace`], such as one index of one slice. The spaces are divided among shards, each with one lock.

mod commit;
mod eviction;
mod map_key;
mod run;
mod run_map;
mod write_log;

use std::collections::BTreeMap;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock};

pub use commit::{SpaceWrites, Writes};
pub use run::{CachedRow, Entry, Run, RunBuilder};

use eviction::ClockHand;
use map_key::MapKey;
use run_map::{Change, RunMap};
use write_log::WriteLog;

const SHARDS: usize = 32;

/// The keys that have one prefix. The cache stores them without the prefix.
pub struct KeySpace {
    prefix: MapKey,
    hash: u32,
}

impl KeySpace {
    #[must_use]
    pub fn new(prefix: &[u8]) -> Self {
        // This is FNV-1a. A collision only makes two spaces share a lock and a log.
        let add = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
        Self {
            prefix: MapKey::new(prefix),
            hash: prefix.iter().fold(0x811c_9dc5, add),
        }
    }

    const fn shard(&self) -> usize {
        (self.hash ^ self.hash >> 16) as usize % SHARDS
    }
}

/// The range cache of one database.
pub struct RangeCache {
    shards: [RwLock<Shard>; SHARDS],
    bytes: AtomicUsize,
    bytes_max: usize,
    hand: Mutex<ClockHand>,
}

/// The alignment gives each lock its own cache line.
#[derive(Default)]
#[repr(align(128))]
struct Shard {
    spaces: BTreeMap<MapKey, RunMap>,
    log: WriteLog,
}

impl RangeCache {
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self {
            shards: Default::default(),
            bytes: AtomicUsize::new(0),
            bytes_max,
            hand: Mutex::default(),
        }
    }

    /// Returns the memory of the cached runs.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns the run that covers `key` in the snapshot with this sequence number.
    #[must_use]
    pub fn run_at(&self, space: &KeySpace, key: &[u8], sequence: u64) -> Option<Arc<Run>> {
        self.find(space, Bound::Included(key), Some(sequence))
    }

    /// Like [`run_at`](Self::run_at), for the keys immediately before `key`.
    #[must_use]
    pub fn run_before(&self, space: &KeySpace, key: &[u8], sequence: u64) -> Option<Arc<Run>> {
        self.find(space, Bound::Excluded(key), Some(sequence))
    }

    /// Returns the run that covers `key` in any snapshot. The row of an entry is valid wherever the entry has the same value.
    #[must_use]
    pub fn any_run_at(&self, space: &KeySpace, key: &[u8]) -> Option<Arc<Run>> {
        self.find(space, Bound::Included(key), None)
    }

    /// Returns true if no key in a range can have changed since the snapshot with this sequence number.
    #[must_use]
    pub fn is_unchanged(&self, space: &KeySpace, keys: Range<&[u8]>, sequence: u64) -> bool {
        let shard = self.shards[space.shard()].read();
        shard.log.last_write(space.hash, keys) <= sequence
    }

    /// Caches a run that was read from the snapshot with this sequence number, unless it may be outdated.
    pub fn fill(&self, space: &KeySpace, run: &Run, sequence: u64) {
        let mut shard = self.shards[space.shard()].write();
        let valid_from = shard.log.last_write(space.hash, run.bounds());
        if valid_from <= sequence {
            self.update(&mut shard, &space.prefix, |runs| runs.fill(run, valid_from));
        }
        drop(shard);
        self.evict();
    }

    /// Adds the rows of `entries` to the cached entries that have the same keys and values. The keys must be ascending.
    pub fn add_rows<'a>(&self, space: &KeySpace, entries: impl Iterator<Item = &'a Entry<'a>>) {
        let changes = Vec::from_iter(entries.map(|one| (one.key, Change::AddRow(one))));
        let mut shard = self.shards[space.shard()].write();
        self.update(&mut shard, &space.prefix, |runs| runs.add_rows(&changes));
        drop(shard);
        self.evict();
    }

    /// Removes all runs, and the keys in the logs.
    pub fn clear(&self) {
        let mut hand = self.hand.lock();
        *hand = ClockHand::default();
        for shard in &self.shards {
            let mut shard = shard.write();
            shard.log.erase_keys();
            self.remove_spaces(&mut shard, ..);
        }
    }

    fn find(&self, space: &KeySpace, key: Bound<&[u8]>, sequence: Option<u64>) -> Option<Arc<Run>> {
        let shard = self.shards[space.shard()].read();
        shard.spaces.get(&space.prefix)?.read(key, sequence)
    }

    /// Changes the runs of a space, and accounts for their memory. A space exists only while it has runs.
    fn update<T>(
        &self,
        shard: &mut Shard,
        prefix: &MapKey,
        change: impl FnOnce(&mut RunMap) -> T,
    ) -> T {
        let mut new = RunMap::default();
        let runs = shard.spaces.get_mut(prefix).unwrap_or(&mut new);
        let before = runs.bytes();
        let result = change(runs);
        let after = runs.bytes();
        if before == 0 && after > 0 {
            shard.spaces.insert(prefix.clone(), new);
        } else if before > 0 && after == 0 {
            shard.spaces.remove(prefix);
        }
        if after != before {
            (self.bytes).fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
        }
        result
    }

    fn remove_spaces(&self, shard: &mut Shard, prefixes: impl RangeBounds<MapKey>) {
        let removed = shard.spaces.extract_if(prefixes, |_, _| true);
        let bytes = removed.map(|(_, runs)| runs.bytes()).sum();
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
