//! Row key locks for conditional writes. The locks are striped, so two keys may share one, which only causes an
//! unnecessary wait.
//!
//! A write of many rows would hold many stripes, and so block the writers of every other slice. It locks its whole
//! slice instead, as in lock escalation. Every other write holds its slice's lock in shared mode.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::Arc;

use kalam_model::RowKey;
use kalam_store::Slice;
use tokio::sync::{Mutex, OwnedMutexGuard, OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

/// The number of key locks: a power of two, and many times the number of keys in concurrent commits. A shared lock makes a
/// write wait for another write's fsync.
const KEY_STRIPES: usize = 4_096;
const SLICE_STRIPES: usize = 1_024;

/// The number of keys in one slice from which the whole slice is locked.
const ESCALATION_KEYS: usize = 1_024;

/// A guard that holds the locks of a set of keys.
#[must_use]
#[derive(Default)]
pub struct KeyGuard {
    keys: Vec<OwnedMutexGuard<()>>,
    shared_slices: Vec<OwnedRwLockReadGuard<()>>,
    whole_slices: Vec<OwnedRwLockWriteGuard<()>>,
}

/// A fixed set of locks, to which keys and slices are mapped by hash.
pub(crate) struct KeyLocks {
    keys: Vec<Arc<Mutex<()>>>,
    slices: Vec<Arc<RwLock<()>>>,
}

impl KeyLocks {
    pub(crate) fn new() -> Self {
        Self {
            keys: (0..KEY_STRIPES).map(|_| Arc::default()).collect(),
            slices: (0..SLICE_STRIPES).map(|_| Arc::default()).collect(),
        }
    }

    /// Locks first the slices and then the keys, each in ascending stripe order, so that two statements cannot deadlock.
    pub(crate) async fn lock<'a>(
        &self,
        keys: impl IntoIterator<Item = (&'a Slice, &'a RowKey)>,
    ) -> KeyGuard {
        let mut by_slice = BTreeMap::<usize, Vec<usize>>::new();
        for (slice, key) in keys {
            let stripes = by_slice
                .entry(stripe(slice.prefix(), SLICE_STRIPES))
                .or_default();
            stripes.push(stripe((slice.prefix(), key), KEY_STRIPES));
        }
        let (mut guard, mut wanted) = (KeyGuard::default(), BTreeSet::<usize>::new());
        for (slice, stripes) in by_slice {
            let lock = Arc::clone(&self.slices[slice]);
            if stripes.len() >= ESCALATION_KEYS {
                guard.whole_slices.push(lock.write_owned().await);
            } else {
                guard.shared_slices.push(lock.read_owned().await);
                wanted.extend(stripes);
            }
        }
        for stripe in wanted {
            let lock = Arc::clone(&self.keys[stripe]);
            guard.keys.push(lock.lock_owned().await);
        }
        guard
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "only the low bits are used"
)]
fn stripe(value: impl Hash, stripes: usize) -> usize {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish() as usize % stripes
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use kalam_model::{Scope, TableNumber};
    use std::time::Duration;

    #[tokio::test]
    async fn a_key_is_locked_once_and_many_keys_do_not_deadlock() {
        let locks = Arc::new(KeyLocks::new());
        let slice = Slice::new(TableNumber(1), &Scope::Shared);
        let keys = (0..2_000_u32)
            .map(|n| RowKey(n.to_be_bytes().to_vec()))
            .collect::<Vec<_>>();
        let one = locks.lock([(&slice, &keys[7])]).await;
        let again =
            tokio::time::timeout(Duration::from_millis(20), locks.lock([(&slice, &keys[7])])).await;
        assert!(again.is_err());
        drop(one);
        let mut tasks = tokio::task::JoinSet::new();
        for turn in 0..8 {
            let (locks, slice, mut keys) = (Arc::clone(&locks), slice.clone(), keys.clone());
            keys.rotate_left(turn * 200);
            // Some of the tasks lock single keys, and the others the whole slice.
            keys.truncate(600 + turn * 150);
            tasks
                .spawn(async move { drop(locks.lock(keys.iter().map(|key| (&slice, key))).await) });
        }
        tasks.join_all().await;
    }

    #[test]
    fn many_keys_block_only_their_own_slice() {
        let locks = KeyLocks::new();
        let [large, other] = [1, 2].map(|table| Slice::new(TableNumber(table), &Scope::Shared));
        let keys = Vec::from_iter((0..20_000_u32).map(|n| RowKey(n.to_be_bytes().to_vec())));
        let all = keys.iter().map(|key| (&large, key));
        let _held = locks.lock(all).now_or_never().unwrap();
        assert!(locks.lock([(&large, &keys[7])]).now_or_never().is_none());
        assert!(locks.lock([(&other, &keys[7])]).now_or_never().is_some());
    }
}
