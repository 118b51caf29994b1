//! The memory that all queries share, with an account for each query.
//!
//! Any query may use memory that is free, so a user who is alone can use all of it. When it is full, the `eviction`
//! module decides who gives way. DataFusion's operators cannot wait for memory, so a request is granted as soon as its
//! victims are cancelled, shortly before they have released their memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use kalam_model::UserId;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::RunMode;
use super::eviction::{Account, choose_victims};
use crate::error::Error;

/// A sort or aggregate spills once it holds a quarter of the memory that is available to it. A sort can need twice its
/// reservation to write its rows, and the operators around it need memory too.
/// Upstream: <https://github.com/apache/datafusion/issues/16979>, <https://github.com/apache/datafusion/issues/17334>
const RUN_MAX_DIVISOR: usize = 4;

/// A sort or aggregate does not spill before it holds this fraction of the limit, so that its files are not tiny.
const RUN_MIN_DIVISOR: usize = 32;

/// The query memory of a server.
#[derive(Debug)]
pub(crate) struct SharedMemory {
    bytes_max: usize,
    ledger: Mutex<Ledger>,
}

/// The accounts of all queries.
#[derive(Debug, Default)]
struct Ledger {
    accounts: BTreeMap<u64, Account>,
    next_id: u64,
    /// The sum of all accounts, including evicted ones.
    bytes: usize,
    evictions: u64,
}

impl SharedMemory {
    pub fn new(bytes_max: u64) -> Self {
        Self {
            // Sums of a few times the limit must not overflow.
            bytes_max: usize::try_from(bytes_max)
                .unwrap_or(usize::MAX)
                .min(usize::MAX / 4),
            ledger: Mutex::default(),
        }
    }

    /// Returns the reserved bytes and the number of evictions.
    pub fn usage(&self) -> (u64, u64) {
        let ledger = self.ledger.lock();
        (ledger.bytes as u64, ledger.evictions)
    }

    /// Opens the account of a query. An eviction cancels `token`.
    pub fn open(
        self: &Arc<Self>,
        user: Option<UserId>,
        token: CancellationToken,
        mode: RunMode,
    ) -> Arc<QueryMemory> {
        let account = Account {
            user,
            bytes: 0,
            can_restart: false,
            waiting_since: None,
            is_evicted: false,
            token,
        };
        let mut ledger = self.ledger.lock();
        let id = ledger.next_id;
        ledger.next_id += 1;
        ledger.accounts.insert(id, account);
        Arc::new(QueryMemory {
            shared: Arc::clone(self),
            id,
            mode,
        })
    }
}

impl Ledger {
    fn account(&mut self, id: u64) -> &mut Account {
        self.accounts
            .get_mut(&id)
            .expect("an account exists until its pool is dropped")
    }

    fn add(&mut self, id: u64, bytes: usize) {
        self.account(id).bytes += bytes;
        self.bytes += bytes;
    }

    /// Adds `bytes` to an account if they fit, or if evicting other queries makes room. Returns the tokens of those
    /// queries, or `None` if the request is denied.
    fn try_add(
        &mut self,
        id: u64,
        bytes: usize,
        bytes_max: usize,
    ) -> Option<Vec<CancellationToken>> {
        if self.account(id).is_evicted {
            return None;
        }
        let mut tokens = Vec::new();
        if self.bytes.saturating_add(bytes) > bytes_max {
            for victim in choose_victims(&self.accounts, id, bytes, bytes_max, Instant::now())? {
                self.evictions += 1;
                let victim = self.account(victim);
                victim.is_evicted = true;
                tokens.push(victim.token.clone());
            }
        }
        self.add(id, bytes);
        Some(tokens)
    }
}

/// One query's account.
#[derive(Debug)]
pub struct QueryMemory {
    shared: Arc<SharedMemory>,
    id: u64,
    mode: RunMode,
}

impl QueryMemory {
    pub(crate) fn is_evicted(&self) -> bool {
        self.shared.ledger.lock().account(self.id).is_evicted
    }

    /// Records that the query restarts if it is evicted before it has output.
    pub(crate) fn allow_restart(&self) {
        self.shared.ledger.lock().account(self.id).can_restart = true;
    }

    /// Runs `waiting`, which waits for the client to read the query's output.
    pub(crate) async fn wait_for_reader<T>(
        &self,
        waiting: impl Future<Output = T>,
    ) -> Result<T, Error> {
        self.set_waiting_since(Some(Instant::now()))?;
        let outcome = waiting.await;
        self.set_waiting_since(None)?;
        Ok(outcome)
    }

    fn set_waiting_since(&self, since: Option<Instant>) -> Result<(), Error> {
        let mut ledger = self.shared.ledger.lock();
        let account = ledger.account(self.id);
        if account.is_evicted {
            return Err(Error::Evicted);
        }
        account.waiting_since = since;
        account.can_restart = false;
        Ok(())
    }

    /// Returns whether to deny a request so that its operator, which holds `held` bytes, spills. An operator that holds nothing
    /// would fail instead of spilling.
    pub fn must_spill(&self, held: usize, bytes: usize) -> bool {
        if self.mode != RunMode::Spilling || held == 0 {
            return false;
        }
        let bytes_max = self.bytes_max();
        let available = (bytes_max + held).saturating_sub(self.shared.ledger.lock().bytes);
        held.saturating_add(bytes) > (available / RUN_MAX_DIVISOR).max(bytes_max / RUN_MIN_DIVISOR)
    }

    /// Adds bytes even if they exceed the limit.
    pub fn grow(&self, bytes: usize) {
        self.shared.ledger.lock().add(self.id, bytes);
    }

    pub fn shrink(&self, bytes: usize) {
        let mut ledger = self.shared.ledger.lock();
        ledger.account(self.id).bytes -= bytes;
        ledger.bytes -= bytes;
    }

    pub fn try_grow(&self, bytes: usize) -> Result<(), Error> {
        let bytes_max = self.bytes_max();
        // Cancelling can drop a task, which then releases its memory, so the lock must be released first.
        let victims = self.shared.ledger.lock().try_add(self.id, bytes, bytes_max);
        let Some(victims) = victims else {
            let bytes_max = bytes_max as u64;
            return Err(Error::QueryMemory { bytes_max });
        };
        victims.iter().for_each(CancellationToken::cancel);
        Ok(())
    }

    pub fn reserved(&self) -> usize {
        self.shared.ledger.lock().account(self.id).bytes
    }

    /// Returns the limit that all queries share.
    pub fn bytes_max(&self) -> usize {
        self.shared.bytes_max
    }
}

impl Drop for QueryMemory {
    fn drop(&mut self) {
        self.shared.ledger.lock().accounts.remove(&self.id);
    }
}

/// A reservation in the caller's share of the query memory, for the rows that a statement keeps from a query.
pub struct OutputMemory {
    account: Arc<QueryMemory>,
    bytes: AtomicUsize,
}

impl OutputMemory {
    pub(crate) fn new(account: Arc<QueryMemory>) -> Self {
        let bytes = AtomicUsize::new(0);
        Self { account, bytes }
    }

    pub fn try_grow(&self, bytes: usize) -> Result<(), Error> {
        if bytes > 0 {
            self.account.try_grow(bytes)?;
            self.bytes.fetch_add(bytes, Ordering::Relaxed);
        }
        Ok(())
    }

    pub fn shrink(&self, bytes: usize) {
        if bytes > 0 {
            let held = self.bytes.fetch_sub(bytes, Ordering::Relaxed);
            assert!(held >= bytes, "a reservation releases only what it holds");
            self.account.shrink(bytes);
        }
    }

    pub fn try_resize(&self, bytes: usize) -> Result<(), Error> {
        let held = self.bytes.load(Ordering::Relaxed);
        self.shrink(held.saturating_sub(bytes));
        self.try_grow(bytes.saturating_sub(held))
    }
}

impl Drop for OutputMemory {
    fn drop(&mut self) {
        self.shrink(self.bytes.load(Ordering::Relaxed));
    }
}
