//! The in-memory state that a node's components share, and that each commit updates. It lets readers get the catalog
//! and accounts without reading the database, and wakes the consumers and jobs that a commit concerns.

mod account_last_seen;
mod cold_tier_inbox;
mod connector_activity;
pub mod consumers;
pub mod disk_reserve;
mod user_cache;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use kalam_model::{SeqId, TableNumber, UserId};
use kalam_store::worker::Signal;
use kalam_store::{Snapshot, Store};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

pub use account_last_seen::LAST_SEEN_RESOLUTION_MS;
pub use cold_tier_inbox::SLICES_MAX;
pub use connector_activity::{Activities, Activity};

use crate::apply::Effects;
use crate::catalog::Catalog;
use crate::clock_jumps::ExpiryClock;
use crate::injected_bugs::InjectedBugs;
use crate::policies::PolicyCache;
use crate::statement_log::StatementLog;
use crate::statement_totals::StatementTotals;
use crate::usage_cache::UsageCache;
use account_last_seen::LastSeenTimes;
use cold_tier_inbox::ColdTierInbox;
use consumers::ConsumerRegistry;
use disk_reserve::DiskReserve;
use user_cache::UserCache;

/// The shared in-memory state of a node. [`publish`](Self::publish) applies the effects of a commit to it.
pub struct NodeState {
    catalog: ArcSwap<Catalog>,
    /// The rows that belong to `catalog`, while the commit of the next catalog is in flight. `catalog` changes only under
    /// the write lock.
    rows_before_change: RwLock<Option<Snapshot>>,
    /// The channel that wakes the statements which wait for the schema lock.
    pub catalog_changes: watch::Sender<()>,
    pub users: UserCache,
    pub policy_cache: Arc<PolicyCache>,
    pub injected_bugs: InjectedBugs,
    pub last_seen: LastSeenTimes,
    pub cold_tier_inbox: ColdTierInbox,
    pub consumers: ConsumerRegistry,
    pub disk: DiskReserve,
    pub statement_log: StatementLog,
    pub statement_totals: StatementTotals,
    pub expiry_clock: ExpiryClock,
    pub usage: Arc<UsageCache>,
    /// The signal of the index thread.
    pub indexer: Signal,
    /// The signal of the retention thread.
    pub retention: OnceLock<Signal>,
    erasure_candidates: Mutex<Option<BTreeSet<UserId>>>,
    /// The channel that wakes the runner of EXECUTE FOR ALL USERS, and the statements that wait for it.
    pub all_users_jobs: watch::Sender<()>,
    /// The channel that wakes the task which purges owned rows.
    pub purges: watch::Sender<()>,
    /// The channel that wakes the supervisor of the connectors.
    pub connectors: watch::Sender<()>,
    pub connector_activity: Mutex<Activities>,
    /// The newest seq of each STREAM table that has received rows since startup. It lets the retention job skip idle
    /// tables.
    streams: Mutex<BTreeMap<TableNumber, SeqId>>,
    /// The last seq at startup, which bounds all STREAM rows written before it.
    started_at: SeqId,
}

impl NodeState {
    pub fn new(catalog: Arc<Catalog>, started_at: SeqId) -> Self {
        let injected_bugs = InjectedBugs::default();
        Self {
            catalog: ArcSwap::new(catalog),
            rows_before_change: RwLock::default(),
            catalog_changes: watch::Sender::new(()),
            users: UserCache::new(),
            policy_cache: Arc::new(PolicyCache::new(injected_bugs.clone())),
            injected_bugs,
            last_seen: LastSeenTimes::default(),
            cold_tier_inbox: ColdTierInbox::default(),
            consumers: ConsumerRegistry::default(),
            disk: DiskReserve::default(),
            statement_log: StatementLog::default(),
            statement_totals: StatementTotals::new(),
            expiry_clock: ExpiryClock::default(),
            usage: Arc::default(),
            indexer: Signal::default(),
            retention: OnceLock::new(),
            erasure_candidates: Mutex::new(Some(BTreeSet::new())),
            all_users_jobs: watch::Sender::new(()),
            purges: watch::Sender::new(()),
            connectors: watch::Sender::new(()),
            connector_activity: Mutex::default(),
            streams: Mutex::default(),
            started_at,
        }
    }

    #[inline]
    pub fn catalog(&self) -> Arc<Catalog> {
        self.catalog.load_full()
    }

    /// Returns a cluster snapshot and the catalog of the same commit (I4). It never waits for a commit.
    #[inline]
    pub fn read_view(&self, store: &Store) -> (Snapshot, Arc<Catalog>) {
        let held = self.rows_before_change.read();
        (store.cluster_snapshot_at(held.as_ref()), self.catalog())
    }

    /// Returns a snapshot of this node that is not newer than the catalog which a later call gets.
    pub fn published_snapshot(&self, store: &Store) -> Snapshot {
        let held = self.rows_before_change.read();
        held.clone().unwrap_or_else(|| store.snapshot())
    }

    /// Hides a commit that changes the catalog from readers until it is published. Call it before the commit.
    #[inline]
    pub fn before_commit(&self, store: &Store, effects: &Effects) {
        if effects.catalog.is_some() {
            *self.rows_before_change.write() = Some(store.snapshot());
        }
    }

    /// Makes the rows of an installed Raft snapshot visible together with their catalog.
    pub fn unfreeze(&self, store: &Store, effects: &Effects) {
        let _switching = self.rows_before_change.write();
        if let Some(catalog) = &effects.catalog {
            self.catalog.store(Arc::clone(catalog));
        }
        store.unfreeze();
    }

    /// Returns the users whose data has been purged since the last call, or `None` if they are unknown.
    pub fn take_erasure_candidates(&self) -> Option<BTreeSet<UserId>> {
        self.erasure_candidates.lock().replace(BTreeSet::new())
    }

    fn wake_retention(&self) {
        self.purges.send_replace(());
        if let Some(signal) = self.retention.get() {
            signal.wake();
        }
    }

    /// Wakes the background jobs, so that they look for work in the database.
    pub fn wake_jobs(&self) {
        self.indexer.wake();
        *self.erasure_candidates.lock() = None;
        self.wake_retention();
        self.cold_tier_inbox.notify(Vec::new(), true);
        self.connectors.send_replace(());
        self.all_users_jobs.send_replace(());
    }

    /// Returns an upper bound on the seqs of a STREAM table's rows.
    pub fn newest_in_stream(&self, table: TableNumber) -> SeqId {
        self.streams
            .lock()
            .get(&table)
            .copied()
            .unwrap_or(self.started_at)
    }

    /// Publishes the effects of a commit. Call it after the commit and before its commands return, so that a caller
    /// always sees its own changes.
    pub fn publish(&self, effects: Effects) {
        let concerns_cold_tier = effects.catalog.is_some()
            || effects.has_file_work
            || !effects.added_hot_rows.is_empty();
        if let Some(catalog) = &effects.catalog {
            self.streams
                .lock()
                .retain(|table, _| catalog.table_by_number(*table).is_some());
            let mut held = self.rows_before_change.write();
            self.catalog.store(Arc::clone(catalog));
            *held = None;
        }
        self.usage
            .publish(&effects.usage_changes, effects.group, effects.last_seq);
        if effects.may_lower_usage {
            self.usage.record_removal();
        }
        self.consumers.wake(&effects.topics);
        if let Some(catalog) = &effects.catalog {
            self.consumers.retain(catalog);
            self.catalog_changes.send_replace(());
        }
        if concerns_cold_tier {
            self.cold_tier_inbox
                .notify(effects.added_hot_rows, effects.has_file_work);
        }
        if !effects.erasure_candidates.is_empty() {
            if let Some(users) = &mut *self.erasure_candidates.lock() {
                users.extend(effects.erasure_candidates);
            }
            self.wake_retention();
        }
        if effects.has_index_work {
            self.indexer.wake();
        }
        if effects.has_changed_all_users_jobs {
            self.all_users_jobs.send_replace(());
        }
        if effects.has_changed_connectors {
            self.connectors.send_replace(());
        }
        for user in &effects.users {
            self.users.invalidate(user);
        }
        if !effects.purged_users.is_empty() {
            (self.statement_log).erase(|user| effects.purged_users.contains(user));
        }
        for (table, seq) in effects.streams {
            // Another Raft group may have higher seqs in the same table.
            let mut streams = self.streams.lock();
            let newest = streams.entry(table).or_insert(self.started_at);
            *newest = seq.max(*newest);
        }
    }
}
