//! [`Engine`], which starts and owns the other components of this crate, and is the entry point for reads and writes.

mod ddl;
mod key_locks;
mod snowflake_watermark;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kalam_link_core::SeqId;
use kalam_model::{Applied, Command, GroupId, RowKey, Snowflakes, Timestamp, WriteCommand};
use kalam_store::{Slice, Snapshot, Store, meta};
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard};

pub use key_locks::KeyGuard;

use crate::apply::{self, Applier};
use crate::catalog::{Catalog, Table};
use crate::error::Error;
use crate::job::{ColdTier, Indexer, Retention};
use crate::live::Live;
use crate::node_state::Published;
use crate::options::EngineOptions;
use crate::policies::Permits;
use crate::propose::{LocalOptions, LocalProposer, Proposer};
use crate::recovery::{seq_gaps, unclean_shutdown};
use crate::users::Users;
use key_locks::KeyLocks;
use snowflake_watermark::SnowflakeWatermark;

/// Largest command in bytes. Keeps one statement from filling the log of a group.
pub const COMMAND_BYTES_MAX: usize = 16 << 20;

/// The running domain core. [`close`](Self::close) it before the process ends.
pub struct Engine {
    store: Store,
    pub(crate) published: Arc<Published>,
    proposer: Arc<LocalProposer>,
    live: Arc<Live>,
    retention: Retention,
    cold: ColdTier,
    indexer: Indexer,
    users: Users,
    snowflakes: Snowflakes,
    snowflake_watermark: SnowflakeWatermark,
    locks: KeyLocks,
    rows_written: AtomicU64,
}

impl Engine {
    /// Loads what is stored, makes the data group's schemas equal to the catalog and starts the threads. Blocks.
    pub fn open(store: Store, options: EngineOptions) -> Result<Arc<Self>, Error> {
        unclean_shutdown::begin(&store, options.durability, Timestamp::now())?;
        seq_gaps::leave_out(&store, Timestamp::now())?;
        let mut applier = Applier::load(&store)?;
        apply::reconcile(&mut applier, &store)?;
        // Whoever drew an id wrote with it soon after.
        let last_change = Timestamp::from_unix_ms(applier.last_seq().unix_ms());
        let snowflake_watermark = SnowflakeWatermark::load(&store)?;
        let drawn_until = snowflake_watermark.get().max(last_change);
        let published = Arc::new(Published::new(applier.catalog(), applier.last_seq()));
        let live = Live::start(store.clone(), Arc::clone(&published))?;
        let local = LocalOptions {
            durability: options.durability,
        };
        let proposer = Arc::new(LocalProposer::start(
            store.clone(),
            applier,
            Arc::clone(&live),
            local,
        )?);
        let retention = Retention::start(
            store.clone(),
            Arc::clone(&proposer),
            Arc::clone(&published),
            &options,
        )?;
        let cold = ColdTier::start(
            store.clone(),
            Arc::clone(&proposer),
            Arc::clone(&published),
            &options,
        )?;
        let indexer = Indexer::start(
            store.clone(),
            Arc::clone(&proposer),
            Arc::clone(&published),
            Arc::clone(cold.jobs()),
        )?;
        let users = Users::new(store.clone(), Arc::clone(&proposer), Arc::clone(&published))?;
        Ok(Arc::new(Self {
            store,
            published,
            proposer,
            live,
            retention,
            cold,
            indexer,
            users,
            snowflakes: Snowflakes::new(options.node, drawn_until),
            snowflake_watermark,
            locks: KeyLocks::new(),
            rows_written: AtomicU64::new(0),
        }))
    }

    /// What exists at this moment.
    #[must_use]
    pub fn catalog(&self) -> Arc<Catalog> {
        self.published.catalog()
    }

    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// A view of all rows that later commits do not change (I4).
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        self.store.snapshot()
    }

    /// What policies allow the users that were active last.
    #[must_use]
    pub fn permits(&self) -> &Arc<Permits> {
        &self.published.permits
    }

    /// Live queries: connections, subscriptions and what they are told.
    #[must_use]
    pub fn live(&self) -> &Arc<Live> {
        &self.live
    }

    /// Flushes, compactions and storages.
    #[must_use]
    pub fn cold(&self) -> &ColdTier {
        &self.cold
    }

    /// The number of the newest change.
    pub fn last_seq(&self) -> Result<SeqId, Error> {
        let last = meta::LAST_SEQ.get(&self.snapshot(), &GroupId::LOCAL)?;
        Ok(last.unwrap_or_default())
    }

    #[must_use]
    pub fn users(&self) -> &Users {
        &self.users
    }

    /// Writes into the records of the accounts when they were used last. Call it from time to time, and before
    /// [`close`](Self::close).
    pub async fn store_last_seen(&self) -> Result<(), Error> {
        self.live.note_seen();
        self.users.store_last_seen().await
    }

    #[must_use]
    pub fn snowflakes(&self) -> &Snowflakes {
        &self.snowflakes
    }

    /// Has `group` order the command; answers when it is applied and as durable as the options say (I12). Dropping the
    /// future does not take the command back.
    pub async fn propose(&self, group: GroupId, command: Command) -> Result<Applied, Error> {
        self.proposer.propose(group, command).await
    }

    /// [`propose`](Self::propose) for rows, with the limit on commands.
    pub async fn write(&self, command: WriteCommand) -> Result<Applied, Error> {
        self.snowflake_watermark
            .cover(&*self.proposer, self.snowflakes.reached(), command.time)
            .await?;
        // The answer is bounded as a result: a request id does not make a write too large, and neither do cold rows.
        let answer_bytes = command
            .request
            .as_ref()
            .map_or(0, |request| request.answer.len());
        let bytes = command.encoded_bytes() - answer_bytes - command.cold_bytes();
        if bytes > COMMAND_BYTES_MAX {
            return Err(Error::StatementTooLarge {
                bytes,
                bytes_max: COMMAND_BYTES_MAX,
            });
        }
        let applied = self
            .proposer
            .propose(GroupId::LOCAL, Command::Write(command))
            .await?;
        if let Applied::Written(outcome) = &applied {
            self.rows_written.fetch_add(outcome.rows, Ordering::Relaxed);
        }
        Ok(applied)
    }

    /// Runs the retention job now, including the work that is otherwise done once per hour. Blocks.
    pub fn apply_retention(&self) -> Result<(), Error> {
        self.retention.run_now()
    }

    /// Rows inserted, updated and deleted since the start.
    #[must_use]
    pub fn rows_written(&self) -> u64 {
        self.rows_written.load(Ordering::Relaxed)
    }

    /// Waits for exclusive use of these keys among conditional writes (I10), so that honest users of a hot key do not
    /// meet conflicts. Take all keys of a statement in one call: a second call while a guard is held can deadlock.
    pub async fn lock_keys<'a>(
        &self,
        keys: impl IntoIterator<Item = (&'a Slice, &'a RowKey)>,
    ) -> KeyGuard {
        self.locks.lock(keys).await
    }

    /// Keeps ALTER from looking at the rows of `table` while a write is under way. Hold it from before the write is
    /// proposed until it is answered. What the write has read before needs no gate: apply refuses another schema version.
    pub async fn table_gate_read(&self, table: &Table) -> OwnedRwLockReadGuard<()> {
        Arc::clone(&table.gate).read_owned().await
    }

    /// Waits for the writes that hold the gate and keeps others out, while ALTER checks rows and changes the schema.
    pub async fn table_gate_write(&self, table: &Table) -> OwnedRwLockWriteGuard<()> {
        Arc::clone(&table.gate).write_owned().await
    }

    /// False once a commit or sync has failed or the engine is closing.
    #[must_use]
    pub fn is_accepting_writes(&self) -> bool {
        self.proposer.is_accepting()
    }

    /// A setting kept in the database.
    pub fn setting(&self, name: &str) -> Result<Option<String>, Error> {
        Ok(meta::SETTINGS
            .get(&self.store.snapshot(), name)?
            .map(|(_, value)| value))
    }

    /// Ends the jobs, answers every command that waits, syncs and joins the threads. Blocks; later writes get
    /// `ShuttingDown`. Idempotent.
    pub fn close(&self) {
        self.indexer.close(|| self.cold.close());
        self.retention.close();
        self.proposer.close();
        self.live.close();
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.close();
    }
}
