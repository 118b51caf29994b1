//! Row key locks for conditional writes. The locks are striped, so two keys may share one, which only causes an
//! unnecessary wait.
//!
//! A write of many rows would hold many stripes, and so block the writers of every other slice. It locks its whole
//! slice instead, as in lock escalation. Every other write holds its slice's lock in shared mode.
//!
//! A write can release its key locks as soon as its command is queued. The next owner then either waits for that
//! command's result, or reads the row from a [`Preview`]. Both are costly, so an owner of other keys in the stripe
//! usually does neither: see [`KeyBits`].

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::Arc;

use kalam_model::RowKey;
use kalam_store::Slice;
use tokio::sync::{Mutex, OwnedMutexGuard, OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

use crate::local_proposer::{BatchHold, Preview, Previews};

/// The number of key locks: a power of two, and many times the number of keys in concurrent commits. A shared lock makes a
/// write wait for another write's fsync.
const KEY_STRIPES: usize = 4_096;
const SLICE_STRIPES: usize = 1_024;

/// The number of keys in one slice from which the whole slice is locked.
const ESCALATION_KEYS: usize = 1_024;

/// A Bloom filter of keys in one stripe, with one bit per key. With eight writers of ten rows each, a third of the commits
/// have a write that shares a stripe with a queued write, but no key.
type KeyBits = u64;

type StripeGuard = OwnedMutexGuard<Option<Box<QueuedWrite>>>;

/// A guard that holds the locks of a set of keys.
#[must_use]
#[derive(Default)]
pub struct KeyGuard {
    keys: Vec<(StripeGuard, KeyBits)>,
    shared_slices: Vec<OwnedRwLockReadGuard<()>>,
    whole_slices: Vec<OwnedRwLockWriteGuard<()>>,
    /// The locks that mark this guard's write as queued, after its key locks were released.
    queued: Vec<OwnedRwLockReadGuard<()>>,
}

/// The writes of a key lock's previous owners, who have released the lock before their commits.
#[derive(Default)]
struct QueuedWrite {
    /// Includes the keys of all writes that have no result yet.
    keys: KeyBits,
    /// Locked for reading by this write and by earlier ones of the stripe, until each has its result.
    result: Arc<RwLock<()>>,
    /// Keeps the write's batch open until a waiting owner has asked for a preview.
    hold: parking_lot::Mutex<Option<BatchHold>>,
}

impl QueuedWrite {
    fn may_write(&self, keys: KeyBits) -> bool {
        self.keys & keys != 0 && self.result.try_write().is_err()
    }
}

impl KeyGuard {
    /// Releases the key locks once the command is queued. Keep the guard until the command has its result. `preview` is
    /// the one that the command was evaluated on.
    pub fn release_keys(&mut self, preview: Option<&mut Preview>) {
        let hold = preview.and_then(|preview| preview.hold.take());
        for (mut key, bits) in self.keys.drain(..) {
            // One reference is that of `KeyLocks`, and one is the guard's.
            let has_waiters = Arc::strong_count(OwnedMutexGuard::mutex(&key)) > 2;
            let write: &mut QueuedWrite = key.get_or_insert_default();
            if !write.may_write(KeyBits::MAX) {
                write.keys = 0;
            }
            write.keys |= bits;
            self.queued
                .extend(Arc::clone(&write.result).try_read_owned().ok());
            *write.hold.get_mut() = hold.clone().filter(|_| has_waiters);
        }
    }

    /// Returns a preview with the queued writes of previous owners, or `None` if there are none or no preview has them.
    pub(super) async fn preview(&self, previews: &Previews) -> Option<Preview> {
        let is_queued = self
            .previous_writes()
            .any(|(write, bits)| write.may_write(bits));
        let preview = is_queued.then(|| previews.request());
        self.release_holds();
        preview?.await.ok()
    }

    /// Waits until the writes of previous owners have their results.
    pub async fn wait_for_previous_writes(&mut self) {
        self.release_holds();
        for (key, bits) in &mut self.keys {
            if let Some(write) = &mut **key
                && write.may_write(*bits)
            {
                drop(write.result.write().await);
                write.keys = 0;
            }
        }
    }

    fn previous_writes(&self) -> impl Iterator<Item = (&QueuedWrite, KeyBits)> {
        self.keys
            .iter()
            .filter_map(|(key, bits)| Some((key.as_deref()?, *bits)))
    }

    fn release_holds(&self) {
        for (write, _) in self.previous_writes() {
            *write.hold.lock() = None;
        }
    }
}

/// A fixed set of locks, to which keys and slices are mapped by hash.
pub(crate) struct KeyLocks {
    keys: Vec<Arc<Mutex<Option<Box<QueuedWrite>>>>>,
    slices: Vec<Arc<RwLock<()>>>,
}

impl KeyLocks {
    pub(crate) fn new() -> Self {
        Self {
            keys: (0..KEY_STRIPES).map(|_| Arc::default()).collect(),
            slices: (0..SLICE_STRIPES).map(|_| Arc::default()).collect(),
        }
    }

    pub(crate) fn is_locked(&self, slice: &Slice, key: &RowKey) -> bool {
        self.slices[stripe(slice.prefix(), SLICE_STRIPES)]
            .try_read()
            .is_err()
            || self.keys[key_stripe(slice, key).0].try_lock().is_err()
    }

    /// Locks first the slices and then the keys, each in ascending stripe order, so that two statements cannot deadlock.
    pub(crate) async fn lock<'a>(
        &self,
        keys: impl IntoIterator<Item = (&'a Slice, &'a RowKey)>,
    ) -> KeyGuard {
        let mut by_slice = BTreeMap::<usize, Vec<(usize, KeyBits)>>::new();
        for (slice, key) in keys {
            let stripes = by_slice
                .entry(stripe(slice.prefix(), SLICE_STRIPES))
                .or_default();
            stripes.push(key_stripe(slice, key));
        }
        let (mut guard, mut wanted) = (KeyGuard::default(), BTreeMap::<usize, KeyBits>::new());
        for (slice, stripes) in by_slice {
            let lock = Arc::clone(&self.slices[slice]);
            if stripes.len() >= ESCALATION_KEYS {
                guard.whole_slices.push(lock.write_owned().await);
            } else {
                guard.shared_slices.push(lock.read_owned().await);
                for (stripe, bit) in stripes {
                    *wanted.entry(stripe).or_default() |= bit;
                }
            }
        }
        for (stripe, bits) in wanted {
            let lock = &self.keys[stripe];
            let key = match Arc::clone(lock).try_lock_owned() {
                Ok(key) => key,
                Err(_) => {
                    // The current owner may wait for a preview, which a hold would delay.
                    guard.release_holds();
                    Arc::clone(lock).lock_owned().await
                }
            };
            guard.keys.push((key, bits));
        }
        guard
    }
}

fn key_stripe(slice: &Slice, key: &RowKey) -> (usize, KeyBits) {
    let hash = stripe((slice.prefix(), key), KEY_STRIPES * KeyBits::BITS as usize);
    (hash % KEY_STRIPES, 1 << (hash / KEY_STRIPES))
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
    fn a_queued_write_delays_its_key_but_not_its_whole_stripe() {
        let locks = KeyLocks::new();
        let slice = Slice::new(TableNumber(1), &Scope::Shared);
        let mut keys = (0..1_000_000_u32).map(|n| RowKey(n.to_be_bytes().to_vec()));
        let first = keys.next().unwrap();
        let (stripe, bit) = key_stripe(&slice, &first);
        let second = keys.find(|key| {
            let own = key_stripe(&slice, key);
            own.0 == stripe && own.1 != bit
        });
        let second = second.unwrap();
        let try_queue = |key: &RowKey| {
            let mut guard = locks.lock([(&slice, key)]).now_or_never().unwrap();
            guard.wait_for_previous_writes().now_or_never()?;
            guard.release_keys(None);
            Some(guard)
        };
        for _ in 0..2 {
            let _queued = [try_queue(&first).unwrap(), try_queue(&second).unwrap()];
            assert!(try_queue(&first).is_none() && try_queue(&second).is_none());
        }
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
