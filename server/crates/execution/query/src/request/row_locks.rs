//! The row locks with which the PostgreSQL connections of one node take turns.
//!
//! The locks only avoid conflicts, because `apply` still validates every commit (I10). A transaction can therefore continue
//! without a lock, and does so instead of deadlocking or waiting without a bound.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use kalam_model::TableNumber;
use kalam_query_runtime::error::transaction::TransactionError;
use kalam_store::read_log::LockKey;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The memory of a held lock.
const LOCK_BYTES: usize = 128;

/// The size of one generation of remembered releases. A transaction whose snapshot predates a forgotten release finds the
/// conflict at its commit.
const RELEASES_MAX: usize = 7_000;

/// The number of flags that all tables share.
const TABLE_FLAGS: usize = 1_024;

/// The behaviour of a request when another transaction holds a lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LockWait {
    /// The request takes no locks.
    #[default]
    Never,
    /// The statement waits for half of its remaining time, and then continues without the lock.
    Bounded,
    /// The statement fails after this time.
    Timeout(Duration),
}

/// The row locks of a node.
pub struct LockTable {
    state: Mutex<LockState>,
    next_owner: AtomicU64,
    /// Whether a table has ever had a lock. The commits to other tables skip the lock table.
    used_tables: [AtomicBool; TABLE_FLAGS],
}

/// The locks of one transaction. Dropping it releases them, and abandons its wait.
pub struct RowLocks {
    table: Arc<LockTable>,
    owner: Owner,
    /// The held keys in the order of their acquisition, and then the awaited key.
    keys: Vec<LockKey>,
    /// Whether a bounded wait has expired. The transaction then stops waiting, or each statement would wait again.
    has_given_up: bool,
}

/// The identity of a transaction in the lock table.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Owner(u64);

#[derive(Default)]
struct LockState {
    locks: HashMap<LockKey, Lock>,
    /// The key that each transaction waits for. Following the owners of these keys never leads to a cycle.
    awaited: HashMap<Owner, LockKey>,
    /// The times of recent releases in two generations, the newer one first.
    releases: [HashMap<LockKey, Instant>; 2],
}

struct Lock {
    owner: Owner,
    /// The waiters, at most one per connection. Dropping a sender wakes its waiter.
    queue: VecDeque<(Owner, oneshot::Sender<()>)>,
}

/// The outcome of asking for a lock.
enum Grant {
    Immediate {
        released_at: Option<Instant>,
    },
    Queued(oneshot::Receiver<()>),
    AlreadyHeld,
    /// The lock's owner waits for this transaction, directly or through others.
    Deadlock,
}

impl Default for LockTable {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            next_owner: AtomicU64::new(0),
            used_tables: [const { AtomicBool::new(false) }; TABLE_FLAGS],
        }
    }
}

impl LockTable {
    pub(crate) fn is_used_for(&self, table: TableNumber) -> bool {
        self.flag(table).load(Ordering::Relaxed)
    }

    const fn flag(&self, table: TableNumber) -> &AtomicBool {
        &self.used_tables[table.0 as usize % TABLE_FLAGS]
    }
}

impl RowLocks {
    pub fn new(table: &Arc<LockTable>) -> Self {
        Self {
            table: Arc::clone(table),
            owner: Owner(table.next_owner.fetch_add(1, Ordering::Relaxed)),
            keys: Vec::new(),
            has_given_up: false,
        }
    }

    pub const fn count(&self) -> usize {
        self.keys.len()
    }

    pub const fn memory_bytes(&self) -> usize {
        self.keys.len() * LOCK_BYTES
    }

    /// Locks the keys, and returns the last time at which one of the new locks was released. An older snapshot may lack the
    /// writes of the previous owner.
    pub async fn acquire(
        &mut self,
        mut keys: Vec<LockKey>,
        wait: LockWait,
        deadline: Instant,
    ) -> Result<Option<Instant>, TransactionError> {
        // A common order avoids most deadlocks between single statements.
        keys.sort_unstable();
        let (earlier, mut last_release) = (self.keys.len(), None);
        while let Some(key) = keys.pop() {
            self.table.flag(key.table).store(true, Ordering::Relaxed);
            let grant = self.table.state.lock().request(key, self.owner);
            let released_at = match grant {
                // Nothing relies on this statement's locks yet, so it gives way, and asks for them again after this key.
                Grant::Deadlock if self.keys.len() > earlier && Instant::now() < deadline => {
                    keys.extend_from_slice(&self.keys[earlier..]);
                    keys.push(key);
                    self.truncate(earlier);
                    continue;
                }
                Grant::AlreadyHeld | Grant::Deadlock => continue,
                Grant::Immediate { released_at } => {
                    self.keys.push(key);
                    released_at
                }
                Grant::Queued(turn) => {
                    self.keys.push(key);
                    Box::pin(self.wait_for(turn, wait, deadline)).await?
                }
            };
            last_release = last_release.max(released_at);
        }
        Ok(last_release)
    }

    /// Releases all locks except the first `count`.
    pub fn truncate(&mut self, count: usize) {
        if count < self.keys.len() {
            let (mut state, now) = (self.table.state.lock(), Instant::now());
            for key in self.keys.drain(count..) {
                state.release(key, self.owner, now);
            }
        }
    }

    /// Waits for the last key, and returns the time at which the lock was granted.
    async fn wait_for(
        &mut self,
        turn: oneshot::Receiver<()>,
        wait: LockWait,
        deadline: Instant,
    ) -> Result<Option<Instant>, TransactionError> {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let limit = match wait {
            LockWait::Timeout(limit) => limit.min(remaining),
            LockWait::Bounded if !self.has_given_up => remaining / 2,
            LockWait::Bounded | LockWait::Never => Duration::ZERO,
        };
        if !limit.is_zero() && tokio::time::timeout(limit, turn).await.is_ok() {
            return Ok(Some(Instant::now()));
        }
        self.truncate(self.keys.len() - 1);
        if matches!(wait, LockWait::Timeout(_)) {
            return Err(TransactionError::LockTimeout);
        }
        self.has_given_up = true;
        Ok(None)
    }
}

impl Drop for RowLocks {
    fn drop(&mut self) {
        self.truncate(0);
    }
}

impl LockState {
    fn request(&mut self, key: LockKey, owner: Owner) -> Grant {
        let next = |lock: &&Lock| self.locks.get(self.awaited.get(&lock.owner)?);
        let mut chain = std::iter::successors(self.locks.get(&key), next);
        match chain.position(|lock| lock.owner == owner) {
            Some(0) => return Grant::AlreadyHeld,
            Some(_) => return Grant::Deadlock,
            None => {}
        }
        match self.locks.entry(key) {
            Entry::Vacant(free) => {
                let queue = VecDeque::new();
                free.insert(Lock { owner, queue });
                let mut generations = self.releases.iter();
                let released_at = generations.find_map(|times| times.get(&key).copied());
                Grant::Immediate { released_at }
            }
            Entry::Occupied(held) => {
                let (sender, turn) = oneshot::channel();
                held.into_mut().queue.push_back((owner, sender));
                self.awaited.insert(owner, key);
                Grant::Queued(turn)
            }
        }
    }

    /// Passes a lock to its first waiter, or leaves the lock's queue.
    fn release(&mut self, key: LockKey, owner: Owner, now: Instant) {
        let Entry::Occupied(mut held) = self.locks.entry(key) else {
            return;
        };
        let lock = held.get_mut();
        if lock.owner != owner {
            lock.queue.retain(|(waiter, _)| *waiter != owner);
            self.awaited.remove(&owner);
        } else if let Some((next, _)) = lock.queue.pop_front() {
            lock.owner = next;
            self.awaited.remove(&next);
        } else {
            held.remove();
            if self.releases[0].len() == RELEASES_MAX {
                self.releases.swap(0, 1);
                self.releases[0].clear();
            }
            self.releases[0].insert(key, now);
        }
    }
}
