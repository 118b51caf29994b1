//! Schema transactions, which run DDL and writes on a private engine and commit them as one command (I26).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use kalam_model::{ApplyResult, Command, GroupId, LockCommand, LockHolder, Rejection, TableNumber};
use kalam_state::cluster::UserRows;
use kalam_state::concurrency::KeyedSemaphore;
use kalam_state::{Error, Proposer, unexpected};

use super::key_locks::KeyLocks;
use super::packed_inserts::AppendPacer;
use super::private_state::{PrivateState, SchemaSavepoint};
use super::schema_lock::LockGuard;
use super::serial_blocks::SerialBlocks;
use super::{Engine, uploads};

/// A transaction that holds the schema lock. Dropping it rolls it back.
pub struct SchemaTransaction {
    engine: Arc<Engine>,
    state: Arc<PrivateState>,
    lock: LockGuard,
}

impl Engine {
    /// Waits for the schema lock until `deadline`, and starts a transaction whose recorded writes may total `write_bytes_max`.
    pub async fn begin_schema_transaction(
        self: &Arc<Self>,
        holder: LockHolder,
        write_bytes_max: usize,
        deadline: Instant,
    ) -> Result<SchemaTransaction, Error> {
        debug_assert!(!self.is_private(), "schema transactions do not nest");
        let lock = LockGuard::acquire(self, holder, deadline).await?;
        let state = Arc::new(PrivateState::load(self, lock.id, write_bytes_max).await?);
        Ok(SchemaTransaction {
            engine: Arc::new(self.private_engine(&state)),
            state,
            lock,
        })
    }

    /// Returns an engine that shares this one's services, but has the rows, the catalog and the proposer of a transaction.
    fn private_engine(&self, private: &Arc<PrivateState>) -> Self {
        Self {
            store: private.store().clone(),
            state: Arc::clone(&self.state),
            proposer: Arc::clone(private) as Arc<dyn Proposer>,
            private: Some(Arc::clone(private)),
            previews: None,
            sockets: Arc::clone(&self.sockets),
            live: Arc::clone(&self.live),
            retention: Arc::clone(&self.retention),
            reclaimer: Arc::clone(&self.reclaimer),
            cold: Arc::clone(&self.cold),
            indexer: Arc::clone(&self.indexer),
            users: Arc::clone(&self.users),
            snowflakes: Arc::clone(&self.snowflakes),
            snowflake_watermark: Arc::clone(&self.snowflake_watermark),
            serial_blocks: SerialBlocks::default(),
            locks: KeyLocks::new(),
            turns: KeyLocks::new(),
            append_pacer: AppendPacer::default(),
            rows_written: AtomicU64::new(0),
            cross_group_writes: AtomicU64::new(0),
            user_quota_bytes: self.user_quota_bytes,
            sign_up_quota_bytes: self.sign_up_quota_bytes,
            guest_quota_bytes: self.guest_quota_bytes,
            ledgers: Arc::clone(&self.ledgers),
            rejected_writes: Arc::clone(&self.rejected_writes),
            upload_bytes_max: self.upload_bytes_max,
            upload_turns: KeyedSemaphore::new(uploads::CONCURRENT_PER_USER),
        }
    }
}

impl SchemaTransaction {
    /// Returns the private engine, which shows and records the transaction's changes.
    #[must_use]
    pub const fn engine(&self) -> &Arc<Engine> {
        &self.engine
    }

    /// Stops other sessions' writes to these tables, and shows their newest rows. Returns false if the snapshot is unchanged,
    /// because each table was already locked or was created by the transaction.
    pub fn lock_tables<T: IntoIterator<Item = TableNumber>>(
        &self,
        tables: T,
    ) -> impl Future<Output = Result<bool, Error>> + use<'_, T> {
        let tables = self.state.unlocked(tables.into_iter().collect());
        async move {
            if tables.is_empty() {
                return Ok(false);
            }
            let (node, locking) = (self.state.node(), LockCommand::LockTables(tables.clone()));
            self.lock.change(locking).await?;
            let catalog = node.catalog();
            let is_per_user = |table: &TableNumber| {
                (catalog.table_by_number(*table)).is_some_and(|table| !table.def.has_one_scope())
            };
            let has_user_rows = tables.iter().any(is_per_user);
            let rows = match node.lost_groups().first() {
                _ if !has_user_rows => UserRows::None,
                // The group has not received the lock, and this node may lack its newest rows.
                Some(group) => return Err(Error::NoGroupLeader { group: group.0 }),
                None => UserRows::All,
            };
            self.state.move_to_newest(rows, tables).await?;
            Ok(true)
        }
    }

    /// Returns the tables whose rows the private engine has read or written without their lock since the last call. The
    /// statement that used them must be rolled back, and run again with the locks.
    #[must_use]
    pub fn take_unlocked_tables(&self) -> Vec<TableNumber> {
        Vec::from_iter(self.state.take_unlocked_tables())
    }

    #[must_use]
    pub fn savepoint(&self) -> SchemaSavepoint {
        self.state.savepoint()
    }

    /// Discards the commands after the savepoint, which invalidates later savepoints. Locks and staged data stay until the
    /// transaction ends.
    pub async fn rollback_to(&self, savepoint: &SchemaSavepoint) -> Result<(), Error> {
        self.state.rollback_to(savepoint).await
    }

    /// Returns the memory of the overlay and of the recorded commands.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.state.memory_bytes()
    }

    /// Returns the size of the recorded writes.
    #[must_use]
    pub fn recorded_bytes(&self) -> usize {
        self.state.recorded_bytes()
    }

    /// Fails if the transaction has ended, or has lost the lock to an administrator or for lack of heartbeats.
    pub fn check_lock(&self) -> Result<(), Error> {
        self.state.check_lock()
    }

    /// Applies the recorded commands atomically. The transaction ends whatever the outcome is.
    pub async fn commit(&self) -> Result<(), Error> {
        let (commit, _reservations) = self.state.take_commit();
        if commit.commands.is_empty() {
            self.lock.release().await;
            return Ok(());
        }
        let rows = commit.commands.iter().map(|one| match &one.command {
            Command::Write(write) => write.row_count(),
            _ => 0,
        });
        let (node, rows) = (self.state.node(), rows.sum::<u64>());
        let command = Command::Transaction(Box::new(commit));
        let applied = node.proposer.propose(GroupId::Meta, command).await;
        // After an unknown outcome, the release ensures that the commit is not applied much later.
        let applied = applied.inspect_err(|_| self.lock.release_in_background())?;
        if applied == ApplyResult::Done {
            self.lock.mark_released();
            node.rows_written.fetch_add(rows, Ordering::Relaxed);
            return Ok(());
        }
        self.lock.release().await;
        match applied {
            ApplyResult::Replayed { .. } => Ok(()),
            other => Err(commit_error(other)),
        }
    }

    /// Releases the lock, which drops the staged data. Idempotent.
    pub async fn rollback(&self) {
        self.lock.release().await;
    }
}

/// Explains a rejected commit. The overlay has accepted each command, so something that no lock covers has changed since.
fn commit_error(applied: ApplyResult) -> Error {
    match applied {
        ApplyResult::Rejected(Rejection::Topic(rejection)) => rejection.into(),
        ApplyResult::Rejected(
            Rejection::LockLost | Rejection::UserPurged { .. } | Rejection::Malformed { .. },
        ) => unexpected(applied),
        ApplyResult::Rejected(_) => Error::Conflict,
        _ => unexpected(applied),
    }
}
