//! Takes, keeps and releases the schema lock, and lets other statements wait for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use kalam_model::{Command, GroupId, LockCommand, LockHolder, LockId, SchemaLock, TableNumber};
use kalam_state::{Error, expect_done};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout_at};

use super::Engine;

/// The retention job releases a lock after six missed heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

/// The pause before a rejected write is retried, if this node's catalog shows no lock. A user group learns of a lock and of its
/// release at other times than this node does.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// One acquisition of the schema lock. Dropping it releases the lock in the background.
pub(super) struct LockGuard {
    node: Arc<Engine>,
    pub id: LockId,
    runtime: Handle,
    heartbeat: JoinHandle<()>,
    may_be_held: AtomicBool,
}

impl LockGuard {
    /// Waits until the lock is free, and takes it.
    pub async fn acquire(
        node: &Arc<Engine>,
        holder: LockHolder,
        deadline: Instant,
    ) -> Result<Self, Error> {
        loop {
            (node.wait_for_schema_lock(!holder.is_preemptible, deadline)).await?;
            // The guard comes first, so that it also releases a lock whose result never arrives.
            let guard = Self::new(node)?;
            match guard.change(LockCommand::Acquire(holder.clone())).await {
                Err(Error::Locked { .. }) => guard.mark_released(),
                acquired => return acquired.map(|()| guard),
            }
        }
    }

    fn new(node: &Arc<Engine>) -> Result<Self, Error> {
        let mut random = [0; 8];
        getrandom::fill(&mut random).map_err(|_| Error::Random)?;
        let id = LockId(u64::from_le_bytes(random));
        Ok(Self {
            node: Arc::clone(node),
            id,
            runtime: Handle::current(),
            heartbeat: tokio::spawn(send_heartbeats(Arc::clone(node), id)),
            may_be_held: AtomicBool::new(true),
        })
    }

    pub async fn change(&self, command: LockCommand) -> Result<(), Error> {
        self.node.change_lock(self.id, command).await
    }

    pub async fn release(&self) {
        if self.may_be_held.load(Ordering::Acquire) {
            release(&self.node, self.id).await;
            self.mark_released();
        }
    }

    pub fn release_in_background(&self) {
        if self.may_be_held.load(Ordering::Acquire) {
            self.mark_released();
            let (node, id) = (Arc::clone(&self.node), self.id);
            self.runtime.spawn(async move { release(&node, id).await });
        }
    }

    pub fn mark_released(&self) {
        self.heartbeat.abort();
        self.may_be_held.store(false, Ordering::Release);
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        self.release_in_background();
    }
}

impl Engine {
    /// Waits until definitions can change outside a schema transaction. An administrator does not wait for a preemptible
    /// holder, but releases its lock.
    pub async fn wait_for_schema_lock(
        &self,
        is_administrator: bool,
        deadline: Instant,
    ) -> Result<(), Error> {
        let must_wait = |lock: &SchemaLock| !(is_administrator && lock.holder.is_preemptible);
        match self.wait_while_locked(must_wait, deadline).await? {
            Some(preemptible) => self.change_lock(preemptible, LockCommand::Release).await,
            None => Ok(()),
        }
    }

    /// Waits until a write that was rejected because of the table's lock should be evaluated again. The caller must hold no key
    /// locks, because other tables share them.
    pub async fn wait_for_table(&self, table: TableNumber, deadline: Instant) -> Result<(), Error> {
        if !self.catalog().is_locked(table) {
            let pause = timeout_at(deadline.into(), sleep(RETRY_PAUSE)).await;
            return pause.map_err(|_| Error::Locked { holder: None });
        }
        let must_wait = |lock: &SchemaLock| lock.tables.contains(&table);
        self.wait_while_locked(must_wait, deadline).await.map(drop)
    }

    /// Returns the id of the lock that is still held, if any. A private catalog never has a lock.
    async fn wait_while_locked(
        &self,
        must_wait: impl Fn(&SchemaLock) -> bool,
        deadline: Instant,
    ) -> Result<Option<LockId>, Error> {
        let mut changes = self.state.catalog_changes.subscribe();
        loop {
            let holder = match self.catalog().schema_lock() {
                Some(lock) if must_wait(lock) => lock.holder.clone(),
                other => return Ok(other.map(|lock| lock.id)),
            };
            let changed = timeout_at(deadline.into(), changes.changed()).await;
            if changed.is_err() {
                let holder = Some(holder);
                return Err(Error::Locked { holder });
            }
        }
    }

    async fn change_lock(&self, lock: LockId, command: LockCommand) -> Result<(), Error> {
        let command = Command::SchemaLock { lock, command };
        expect_done(self.proposer.propose(GroupId::Meta, command).await?)
    }
}

async fn release(node: &Engine, id: LockId) {
    match node.change_lock(id, LockCommand::Release).await {
        Ok(()) | Err(Error::ShuttingDown) => {}
        Err(error) => {
            tracing::warn!(%error, "could not release the schema lock, so it is held until its heartbeat expires");
        }
    }
}

async fn send_heartbeats(node: Arc<Engine>, id: LockId) {
    loop {
        sleep(HEARTBEAT_INTERVAL).await;
        match node.change_lock(id, LockCommand::Heartbeat).await {
            Ok(()) => {}
            Err(Error::SchemaLockLost | Error::ShuttingDown) => return,
            Err(error) => tracing::warn!(%error, "the heartbeat of the schema lock was not stored"),
        }
    }
}
