//! The cache for values that are derived from a user's memberships.

use std::hash::Hash;

use kalam_model::SeqId;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder};

/// The memory limit of each cache. A user who is a member of 200 chat rooms takes 7 KB.
const CACHE_BYTES_MAX: u64 = 64 << 20;

/// The initial capacity of each cache. The caches grow beyond it.
const CACHE_ENTRIES: usize = 1_024;

/// A cache that holds the newest version of each key's value.
pub(super) struct VersionedCache<K, V>(Cache<K, Entry<V>, ByBytes>);

/// A cached value with its version and size.
#[derive(Clone)]
pub(super) struct Entry<V> {
    /// The seq of the last membership change that the value reflects.
    pub as_of: SeqId,
    pub value: V,
    pub bytes: usize,
}

/// The cache weighter that measures entries in bytes.
#[derive(Clone)]
struct ByBytes;

impl<K, V> quick_cache::Weighter<K, Entry<V>> for ByBytes {
    fn weight(&self, _: &K, entry: &Entry<V>) -> u64 {
        const KEY_AND_FILTER_BYTES: usize = 512;
        (KEY_AND_FILTER_BYTES + entry.bytes) as u64
    }
}

impl<K: Eq + Hash, V: Clone> VersionedCache<K, V> {
    pub fn new() -> Self {
        Self(Cache::with_weighter(
            CACHE_ENTRIES,
            CACHE_BYTES_MAX,
            ByBytes,
        ))
    }

    /// Creates a cache in which one value may take nearly all the memory. A sharded cache rejects a value that exceeds
    /// its shard.
    pub fn unsharded() -> Self {
        let options = OptionsBuilder::new()
            .shards(1)
            .estimated_items_capacity(CACHE_ENTRIES)
            .weight_capacity(CACHE_BYTES_MAX)
            .build()
            .expect("both capacities are set");
        Self(Cache::with_options(
            options,
            ByBytes,
            DefaultHashBuilder::default(),
            DefaultLifecycle::default(),
        ))
    }

    pub fn get(&self, key: &K) -> Option<Entry<V>> {
        self.0.get(key)
    }

    /// Caches a value and returns the shared instance, which is another thread's if that thread cached the same version
    /// first.
    pub fn insert(&self, key: K, as_of: SeqId, value: V, bytes: usize) -> V {
        match self.0.get(&key) {
            Some(known) if known.as_of == as_of => return known.value,
            Some(known) if known.as_of > as_of => {}
            _ => {
                let value = value.clone();
                self.0.insert(
                    key,
                    Entry {
                        as_of,
                        value,
                        bytes,
                    },
                );
            }
        }
        value
    }
}
