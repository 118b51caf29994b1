//! [`Engine`], which starts and owns the components of a node, and is the entry point for reads and writes.

mod admission;
mod ddl;
mod key_locks;
mod packed_inserts;
mod private_state;
mod saved_statement_log;
mod schema_lock;
mod schema_transaction;
mod serial_blocks;
mod snowflake_watermark;
mod transaction_reads;
mod uploads;
mod value_appends;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kalam_jobs::{ColdTier, Indexer, Retention};
use kalam_link_core::SeqId;
use kalam_live::{Ledgers, Live, seq_gaps};
use kalam_model::{
    ApplyResult, Command, GroupId, GroupLayout, RaftGroup, RowKey, Scope, SnowflakeGenerator,
    TableWrite, Timestamp, UserId, WriteCommand,
};
use kalam_state::cluster::{Cluster, UserRows};
use kalam_state::concurrency::KeyedSemaphore;
use kalam_state::statement_totals::StatementTotals;
use kalam_state::{
    Applier, Catalog, EngineOptions, Error, InjectedBugs, NodeState, PolicyCache, Proposer,
    merge_groups, reconcile_schemas,
};
use kalam_store::cluster_records::Identity;
use kalam_store::{LastSeqs, Reclaimer, Slice, Snapshot, Store};

pub use admission::RejectedWrites;
pub use key_locks::KeyGuard;
pub use private_state::{PrivateState, SchemaSavepoint};
pub use schema_transaction::SchemaTransaction;
pub use uploads::{NewUpload, UploadGuard, UploadWriter};

use crate::audit_scope;
use crate::cluster_sockets::ClusterSockets;
use crate::local_proposer::{LocalProposer, Preview, Previews, unclean_shutdown};
use crate::users::Users;
use key_locks::KeyLocks;
use packed_inserts::AppendPacer;
use serial_blocks::SerialBlocks;
use snowflake_watermark::SnowflakeWatermark;

/// The maximum size of a command in bytes. It keeps a single statement from filling a group's log.
pub const COMMAND_BYTES_MAX: usize = 16 << 20;

/// A proposer, and its previews if it has any.
type StartedProposer = (Arc<dyn Proposer>, Option<Previews>);

/// A running database engine. Call [`close`](Self::close) before the process exits.
///
/// A [`SchemaTransaction`] has a *private* engine, which shares the services of the node's engine. `state.catalog()` is always
/// the committed catalog, so use [`catalog`](Self::catalog).
pub struct Engine {
    store: Store,
    pub(crate) state: Arc<NodeState>,
    pub(crate) proposer: Arc<dyn Proposer>,
    private: Option<Arc<PrivateState>>,
    previews: Option<Previews>,
    pub(crate) sockets: Arc<ClusterSockets>,
    live: Arc<Live>,
    retention: Arc<Retention>,
    reclaimer: Arc<Reclaimer>,
    cold: Arc<ColdTier>,
    indexer: Arc<Indexer>,
    users: Arc<Users>,
    snowflakes: Arc<SnowflakeGenerator>,
    snowflake_watermark: Arc<SnowflakeWatermark>,
    serial_blocks: SerialBlocks,
    locks: KeyLocks,
    turns: KeyLocks,
    append_pacer: AppendPacer,
    rows_written: AtomicU64,
    cross_group_writes: AtomicU64,
    user_quota_bytes: Option<u64>,
    sign_up_quota_bytes: Option<u64>,
    guest_quota_bytes: Option<u64>,
    ledgers: Arc<Ledgers>,
    rejected_writes: Arc<RejectedWrites>,
    upload_bytes_max: u64,
    upload_turns: KeyedSemaphore<UserId>,
}

impl Engine {
    /// Opens the engine of a single node: loads the stored state, reconciles the data group's schemas with the catalog
    /// and starts the threads. Blocks.
    pub fn open(store: Store, options: EngineOptions) -> Result<Arc<Self>, Error> {
        if let Some(identity) = Identity::read(&store.snapshot())? {
            return Err(Error::MemberDirectory(identity.member));
        }
        merge_groups(&store)?;
        unclean_shutdown::check_at_startup(&store, options.durability, Timestamp::now())?;
        seq_gaps::record_gap(&store, Timestamp::now())?;
        let mut applier = Applier::load(&store)?;
        reconcile_schemas(&mut applier, &store)?;
        Self::start(store.clone(), applier, &options, |applier, live| {
            let proposer = LocalProposer::start(store, applier, live, options.durability)?;
            let previews = proposer.previews();
            Ok((Arc::new(proposer) as Arc<dyn Proposer>, previews))
        })
    }

    /// Opens the engine of a cluster member, which changes replicated state only through the log. `start_proposer`
    /// receives the state machine and the service to which it must publish each commit. Blocks.
    pub fn open_member<E: From<Error>>(
        store: Store,
        options: &EngineOptions,
        start_proposer: impl FnOnce(Applier, Arc<Live>) -> Result<Arc<dyn Proposer>, E>,
    ) -> Result<Arc<Self>, E> {
        let applier = Applier::load(&store)?;
        Self::start(store, applier, options, |applier, live| {
            Ok((start_proposer(applier, live)?, None))
        })
    }

    fn start<E: From<Error>>(
        store: Store,
        mut applier: Applier,
        options: &EngineOptions,
        start_proposer: impl FnOnce(Applier, Arc<Live>) -> Result<StartedProposer, E>,
    ) -> Result<Arc<Self>, E> {
        let last_seq = LastSeqs::read(&store.snapshot())
            .map_err(Error::from)?
            .highest();
        // An id is written soon after it is generated, so the last commit usually bounds the ids that are in use.
        let last_change = Timestamp::from_unix_ms(last_seq.unix_ms());
        let snowflake_watermark = SnowflakeWatermark::load(&store)?;
        let used_until = snowflake_watermark.get().max(last_change);
        let state = Arc::new(NodeState::new(applier.catalog(), last_seq));
        state.catalog().log_outdated_definitions();
        state.users.set_capacity(options.cached_accounts);
        (state.usage.retained).set_keep_hours(options.keep_replaced_hours);
        admission::saved_counts::load(&store, &state.usage.retained);
        saved_statement_log::load(&store, &state.statement_log);
        applier.report_usage_to(Arc::clone(&state.usage));
        let live = Live::start(store.clone(), Arc::clone(&state))?;
        let reclaimer = Reclaimer::start(store.clone()).map_err(Error::Thread)?;
        let (proposer, previews) = start_proposer(applier, Arc::clone(&live))?;
        let cold = ColdTier::start(store.clone(), &proposer, Arc::clone(&state), options)?;
        let jobs = Arc::clone(cold.jobs());
        let retention =
            Retention::start(store.clone(), &proposer, Arc::clone(&state), jobs, options)?;
        let indexer = Indexer::start(
            store.clone(),
            &proposer,
            Arc::clone(&state),
            Arc::clone(cold.jobs()),
        )?;
        let users = Users::new(
            store.clone(),
            Arc::clone(&proposer),
            Arc::clone(&state),
            options.concurrent_hashes,
        )?;
        Ok(Arc::new(Self {
            store,
            state,
            proposer,
            private: None,
            previews,
            sockets: Arc::default(),
            live,
            retention: Arc::new(retention),
            reclaimer: Arc::new(reclaimer),
            cold: Arc::new(cold),
            indexer: Arc::new(indexer),
            users: Arc::new(users),
            snowflakes: Arc::new(SnowflakeGenerator::new(options.node, used_until)),
            snowflake_watermark: Arc::new(snowflake_watermark),
            serial_blocks: SerialBlocks::default(),
            locks: KeyLocks::new(),
            turns: KeyLocks::new(),
            append_pacer: AppendPacer::default(),
            rows_written: AtomicU64::new(0),
            cross_group_writes: AtomicU64::new(0),
            user_quota_bytes: options.user_quota_bytes,
            sign_up_quota_bytes: options.sign_up_quota_bytes,
            guest_quota_bytes: options.guest_quota_bytes,
            ledgers: Arc::default(),
            rejected_writes: Arc::default(),
            upload_bytes_max: options.upload_bytes_max,
            upload_turns: KeyedSemaphore::new(uploads::CONCURRENT_PER_USER),
        }))
    }

    /// Returns the current catalog.
    #[must_use]
    pub fn catalog(&self) -> Arc<Catalog> {
        match &self.private {
            None => self.state.catalog(),
            Some(private) => private.catalog(),
        }
    }

    /// Returns whether this is the engine of a [`SchemaTransaction`]. It behaves like a single node, also in a cluster.
    #[must_use]
    pub const fn is_private(&self) -> bool {
        self.private.is_some()
    }

    #[must_use]
    #[inline]
    pub const fn private(&self) -> Option<&Arc<PrivateState>> {
        self.private.as_ref()
    }

    /// Returns the engine that has the committed state, which is this one unless it is private.
    #[must_use]
    #[inline]
    pub fn node(&self) -> &Self {
        match &self.private {
            None => self,
            Some(private) => private.node(),
        }
    }

    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Returns a consistent snapshot of all rows, which later commits do not affect (I4). In a split cluster, reading
    /// the rows of a group on other nodes blocks.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        self.store.cluster_snapshot()
    }

    /// Returns the cluster that this node belongs to, or `None` on a single node.
    #[must_use]
    pub fn cluster(&self) -> Option<&dyn Cluster> {
        self.proposer.cluster()
    }

    /// Returns the assignment of slices to Raft groups.
    #[must_use]
    pub fn layout(&self) -> GroupLayout {
        self.cluster().map(Cluster::layout).unwrap_or_default()
    }

    /// Returns the user groups that have lost their majority.
    #[must_use]
    pub fn lost_groups(&self) -> BTreeSet<RaftGroup> {
        let cluster = self.node().cluster();
        cluster.map(Cluster::lost_groups).unwrap_or_default()
    }

    /// Returns whether this node runs the background jobs, as a single node and the leader of a cluster do.
    #[must_use]
    pub fn runs_jobs(&self) -> bool {
        self.proposer.leading_term().is_some()
    }

    /// Returns a receiver that is notified when a job of EXECUTE FOR ALL USERS or [`runs_jobs`](Self::runs_jobs) changes.
    #[must_use]
    pub fn watch_all_users_jobs(&self) -> tokio::sync::watch::Receiver<()> {
        self.state.all_users_jobs.subscribe()
    }

    /// Returns a receiver that is notified when an account is purged or [`runs_jobs`](Self::runs_jobs) changes.
    #[must_use]
    pub fn watch_purges(&self) -> tokio::sync::watch::Receiver<()> {
        self.state.purges.subscribe()
    }

    /// Works like [`catch_up_with`](Self::catch_up_with), for an operation that reads no per-user table.
    pub async fn catch_up(&self, age_max: Duration) -> Result<Duration, Error> {
        self.catch_up_with(UserRows::None, age_max).await
    }

    /// Waits until this node has every write that was acknowledged more than `age_max` ago, on any node, except for the
    /// users' rows outside `rows`. Returns the actual age. A single node never waits.
    pub async fn catch_up_with(
        &self,
        rows: UserRows,
        age_max: Duration,
    ) -> Result<Duration, Error> {
        match self.cluster() {
            Some(cluster) => cluster.catch_up_with(rows, age_max).await,
            None => Ok(Duration::ZERO),
        }
    }

    #[must_use]
    pub fn statement_totals(&self) -> &StatementTotals {
        &self.state.statement_totals
    }

    /// Returns the cache of policy filters for recently active users.
    #[must_use]
    pub fn policy_cache(&self) -> &Arc<PolicyCache> {
        &self.state.policy_cache
    }

    #[must_use]
    pub fn injected_bugs(&self) -> &InjectedBugs {
        &self.state.injected_bugs
    }

    /// Returns the live query service, which manages connections and subscriptions.
    #[must_use]
    pub fn live(&self) -> &Arc<Live> {
        &self.live
    }

    /// Returns the cold tier, which runs flushes and compactions and manages storages.
    #[must_use]
    pub fn cold(&self) -> &ColdTier {
        &self.cold
    }

    /// Returns the highest sequence number of any change.
    pub fn last_seq(&self) -> Result<SeqId, Error> {
        Ok(LastSeqs::read(&self.snapshot())?.highest())
    }

    #[must_use]
    pub fn users(&self) -> &Users {
        &self.users
    }

    /// Writes the last-seen times to the account records. Call it periodically, and before [`close`](Self::close).
    pub async fn store_last_seen(&self) -> Result<(), Error> {
        self.live.record_last_seen();
        self.users.store_last_seen().await
    }

    #[must_use]
    pub fn snowflakes(&self) -> &SnowflakeGenerator {
        &self.snowflakes
    }

    /// Proposes a command to `group`. Returns once it is applied and as durable as the options require (I12). Dropping
    /// the future does not cancel the command.
    pub async fn propose(&self, group: GroupId, command: Command) -> Result<ApplyResult, Error> {
        audit_scope::propose(&*self.proposer, group, command).await
    }

    /// Proposes a row write, after checking it against [`COMMAND_BYTES_MAX`], the disk reserve and the quotas.
    #[inline]
    pub async fn write(&self, command: WriteCommand) -> Result<ApplyResult, Error> {
        self.write_as(command, Command::Write).await
    }

    /// Returns false if a write of the table's current version is shared although the table is per-user, or the reverse.
    fn fits_table_type(&self, write: &TableWrite) -> bool {
        let catalog = self.catalog();
        catalog.table_by_number(write.table).is_none_or(|table| {
            table.def.schema_version != write.schema_version
                || table.def.has_one_scope() == (write.scope == Scope::Shared)
        })
    }

    /// Works like [`write`](Self::write), but proposes the command that `wrap` returns.
    pub(crate) async fn write_as(
        &self,
        mut command: WriteCommand,
        wrap: impl FnOnce(WriteCommand) -> Command,
    ) -> Result<ApplyResult, Error> {
        debug_assert!(
            command
                .writes
                .iter()
                .all(|write| self.fits_table_type(write)),
            "I8: a write has a scope that its table cannot have"
        );
        command.packs_rows = self.is_bulk_append(&command);
        if command.packs_rows {
            Box::pin(self.pace_append(command.row_count())).await;
        }
        self.snowflake_watermark
            .cover(
                &*self.node().proposer,
                self.snowflakes.last_timestamp(),
                command.time,
            )
            .await?;
        // The stored response of an idempotent request is already bounded by the result limits. Neither it nor the
        // included cold rows count towards the size of a write.
        let response_bytes = command
            .request
            .as_ref()
            .map_or(0, |request| request.response_bytes());
        let bytes = command.encoded_bytes() - response_bytes - command.cold_bytes();
        if bytes > COMMAND_BYTES_MAX {
            return Err(Error::StatementTooLarge {
                bytes,
                bytes_max: COMMAND_BYTES_MAX,
            });
        }
        let count = |error: &Error| self.rejected_writes.count(error);
        let admitted = self.admit(&command, bytes, response_bytes).await;
        let admission = admitted.inspect_err(count)?;
        self.prepare_appends(&mut command);
        let applied = self.proposer.propose(GroupId::LOCAL, wrap(command)).await;
        let applied = applied.inspect_err(count)?;
        if let ApplyResult::Written(outcome) = &applied {
            self.rows_written.fetch_add(outcome.rows, Ordering::Relaxed);
            if let Some(private) = &self.private {
                private.keep_reservations(admission.quotas);
            }
        }
        Ok(applied)
    }

    /// Runs the retention job now, including the work that is otherwise done once per hour. Blocks.
    pub fn apply_retention(&self) -> Result<(), Error> {
        self.retention.run_now()?;
        // A purge is complete once the file of the log is rewritten.
        self.save_statement_log();
        Ok(())
    }

    /// Returns whether the expiry of data ignores a recent forward jump of the clock.
    #[must_use]
    pub fn are_purges_postponed(&self) -> bool {
        self.state.expiry_clock.is_postponed()
    }

    /// Returns the number of rows inserted, updated and deleted since startup.
    #[must_use]
    pub fn rows_written(&self) -> u64 {
        self.node().rows_written.load(Ordering::Relaxed)
    }

    /// Counts a transaction whose writes a split cluster cannot apply atomically.
    pub fn count_cross_group_write(&self) {
        self.cross_group_writes.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of such transactions since startup.
    #[must_use]
    pub fn cross_group_writes(&self) -> u64 {
        self.node().cross_group_writes.load(Ordering::Relaxed)
    }

    /// Locks these keys against other conditional writes (I10), so that concurrent writers of a contended key queue up
    /// instead of conflicting. Lock all keys of a statement in one call: a second call while a guard is held can
    /// deadlock.
    pub async fn lock_keys<'a>(
        &self,
        keys: impl IntoIterator<Item = (&'a Slice, &'a RowKey)>,
    ) -> KeyGuard {
        self.locks.lock(keys).await
    }

    /// Returns whether [`lock_keys`](Self::lock_keys) would wait for this key.
    #[must_use]
    pub fn is_key_locked(&self, slice: &Slice, key: &RowKey) -> bool {
        self.locks.is_locked(slice, key)
    }

    /// Returns whether a write should [release its key locks](KeyGuard::release_keys) before its commit.
    #[must_use]
    pub const fn has_previews(&self) -> bool {
        self.previews.is_some()
    }

    /// Returns a preview if the previous owners of the locked keys have writes in the open batch. Without one, the caller
    /// must [wait for those writes](KeyGuard::wait_for_previous_writes).
    pub async fn preview_for(&self, guard: &KeyGuard) -> Option<Preview> {
        guard.preview(self.previews.as_ref()?).await
    }

    /// Works like [`lock_keys`](Self::lock_keys) on a separate set of locks, for statements that take turns before they
    /// know their rows. Call it before `lock_keys`.
    pub async fn lock_turns<'a>(
        &self,
        turns: impl IntoIterator<Item = (&'a Slice, &'a RowKey)>,
    ) -> KeyGuard {
        self.turns.lock(turns).await
    }

    /// Returns false after a commit or fsync has failed, or while the engine is closing. It is true at the disk reserve.
    #[must_use]
    pub fn is_accepting_writes(&self) -> bool {
        self.proposer.is_accepting()
    }

    /// Stops the jobs, completes all queued commands, fsyncs and joins the threads. Blocks, and is idempotent. Later
    /// writes fail with `ShuttingDown`.
    pub fn close(&self) {
        if self.cluster().is_some() {
            // Without a majority, a job would wait many seconds for the result of its command.
            self.proposer.close();
        }
        self.indexer.close(|| self.cold.close());
        self.retention.close();
        self.reclaimer.close();
        self.proposer.close();
        self.live.close();
        self.save_counts();
        self.save_statement_log();
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        if !self.is_private() {
            self.close();
        }
    }
}
