//! Enforces the time and memory limits of the interactive transactions of one node.
//!
//! An open snapshot pins old row versions and segment files, and postpones the erasure of purged users. A background
//! task therefore rolls back an expired transaction even if its client stays silent.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use kalam_engine::supervise;
use kalam_link_core::UserId;
use kalam_query::request::transaction_counters::TransactionUsage;
use kalam_query_runtime::Limits;
use kalam_query_runtime::error::transaction::TransactionError;
use kalam_store::worker::Workers;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::interactive::InteractiveTransaction;

/// The memory that is counted for every transaction, which also limits their number.
const TRANSACTION_BYTES: u64 = 4 << 10;

/// The shortest pause of the background task. An expired transaction that is running a statement is tried again then.
const EXPIRY_PAUSE_MIN: Duration = Duration::from_millis(50);

/// The place where a transaction waits for its next statement.
pub(super) type Slot = Mutex<Option<Box<InteractiveTransaction>>>;

/// The registry of open transactions.
pub(crate) struct OpenTransactions {
    timeout: Duration,
    user_bytes_max: u64,
    bytes_max: u64,
    state: Mutex<Registry>,
    timeouts: AtomicU64,
    workers: Workers,
    /// The task that rolls back expired transactions. It starts with the first transaction.
    expiry_task: OnceLock<AbortOnDropHandle<()>>,
}

/// The mutable state of [`OpenTransactions`].
#[derive(Default)]
struct Registry {
    next_id: u64,
    /// The deadline and slot of each transaction. All have the same timeout, and a new deadline gets a new id, so the
    /// deadlines ascend with the ids.
    slots: BTreeMap<u64, (Instant, Weak<Slot>)>,
    bytes: u64,
    user_bytes: HashMap<UserId, u64>,
}

/// One transaction's entry in the registry, which lasts until this guard is dropped.
pub(super) struct Registration {
    pub deadline: Instant,
    registry: Arc<OpenTransactions>,
    id: u64,
    user: UserId,
    bytes: u64,
    /// The memory that counts only towards the node's limit.
    schema_bytes: u64,
}

impl OpenTransactions {
    pub fn new(limits: &Limits, workers: &Workers) -> Self {
        Self {
            timeout: Duration::from_millis(limits.transaction_timeout_ms),
            user_bytes_max: limits.transaction_memory_per_user_bytes,
            bytes_max: limits.transaction_memory_bytes,
            state: Mutex::default(),
            timeouts: AtomicU64::new(0),
            workers: workers.clone(),
            expiry_task: OnceLock::new(),
        }
    }

    /// Completes `usage` with the figures of the open transactions.
    pub fn add_usage(&self, usage: TransactionUsage) -> TransactionUsage {
        let state = self.state.lock();
        TransactionUsage {
            open: state.slots.len() as u64,
            memory_bytes: state.bytes,
            timeouts: self.timeouts.load(Ordering::Relaxed),
            ..usage
        }
    }

    pub(super) fn register(
        self: &Arc<Self>,
        user: &UserId,
        slot: &Arc<Slot>,
    ) -> Result<Registration, TransactionError> {
        self.expiry_task.get_or_init(|| {
            let registry = Arc::downgrade(self);
            let start = move || expire_forever(Weak::clone(&registry));
            AbortOnDropHandle::new(tokio::spawn(supervise(
                &self.workers,
                "transactions",
                start,
            )))
        });
        let (id, deadline) = self.state.lock().add(Arc::downgrade(slot), self.timeout);
        let mut registration = Registration {
            deadline,
            registry: Arc::clone(self),
            id,
            user: user.clone(),
            bytes: 0,
            schema_bytes: 0,
        };
        registration.resize(0, 0)?;
        Ok(registration)
    }

    pub(super) fn count_timeouts(&self, count: usize) {
        self.timeouts.fetch_add(count as u64, Ordering::Relaxed);
    }

    /// Rolls back the expired transactions, and returns the time until the next one expires.
    fn expire(&self) -> Duration {
        let now = Instant::now();
        let state = self.state.lock();
        let slots = state.slots.values();
        let expired = slots.take_while(|(deadline, _)| *deadline <= now);
        let expired = Vec::from_iter(expired.map(|(_, slot)| Weak::clone(slot)));
        let first = state.slots.values().next().map(|(deadline, _)| *deadline);
        // Dropping a transaction locks the registry.
        drop(state);
        for slot in expired.iter().filter_map(Weak::upgrade) {
            let open = slot.lock().take();
            self.count_timeouts(open.iter().len());
        }
        first.map_or(self.timeout, |first| first.saturating_duration_since(now))
    }
}

impl Registry {
    /// Returns the id and the deadline of a new entry.
    fn add(&mut self, slot: Weak<Slot>, timeout: Duration) -> (u64, Instant) {
        let (id, deadline) = (self.next_id, Instant::now() + timeout);
        self.next_id += 1;
        self.slots.insert(id, (deadline, slot));
        (id, deadline)
    }
}

async fn expire_forever(registry: Weak<OpenTransactions>) {
    while let Some(pause) = registry.upgrade().map(|registry| registry.expire()) {
        tokio::time::sleep(pause.max(EXPIRY_PAUSE_MIN)).await;
    }
}

impl Registration {
    pub fn restart_timeout(&mut self) {
        let mut state = self.registry.state.lock();
        if let Some((_, slot)) = state.slots.remove(&self.id) {
            (self.id, self.deadline) = state.add(slot, self.registry.timeout);
        }
    }

    /// Sets the memory of the transaction's contents, and of its private engine. Fails, and changes nothing, if that would
    /// exceed a limit.
    pub fn resize(
        &mut self,
        content_bytes: usize,
        schema_bytes: usize,
    ) -> Result<(), TransactionError> {
        let (registry, bytes) = (&self.registry, TRANSACTION_BYTES + content_bytes as u64);
        let mut state = registry.state.lock();
        let of_user = state.user_bytes.get(&self.user).copied().unwrap_or(0) - self.bytes + bytes;
        let of_node = state.bytes - self.bytes - self.schema_bytes + bytes + schema_bytes as u64;
        if of_user > registry.user_bytes_max {
            return Err(TransactionError::Memory {
                owner: "user",
                bytes_max: registry.user_bytes_max,
                setting: "transaction_memory_per_user_bytes",
            });
        }
        if of_node > registry.bytes_max {
            return Err(TransactionError::Memory {
                owner: "server",
                bytes_max: registry.bytes_max,
                setting: "transaction_memory_bytes",
            });
        }
        state.user_bytes.insert(self.user.clone(), of_user);
        state.bytes = of_node;
        (self.bytes, self.schema_bytes) = (bytes, schema_bytes as u64);
        Ok(())
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut state = self.registry.state.lock();
        state.slots.remove(&self.id);
        state.bytes -= self.bytes + self.schema_bytes;
        if let Some(bytes) = state.user_bytes.get_mut(&self.user) {
            *bytes -= self.bytes;
            if *bytes == 0 {
                state.user_bytes.remove(&self.user);
            }
        }
    }
}
