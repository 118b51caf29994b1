//! What readers see without asking the database: the catalog, the accounts in use, and when those were used last.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use kalam_model::topic::TopicNumber;
use kalam_model::{Change, SeqId, TableNumber, UserId, UserRecord};
use kalam_store::Slice;
use parking_lot::Mutex;
use quick_cache::sync::Cache;

use crate::apply::member_changes::MemberChange;
use crate::catalog::Catalog;
use crate::cold_news::{ColdNews, SliceName};
use crate::error::Error;
use crate::permits::Permits;
use crate::seen::Seen;
use crate::topics::Dispatch;

/// Accounts in memory. The others are read when they are asked for.
const USERS_CACHED: usize = 16_384;

/// What a commit means to others than readers of rows: to be published after it.
#[derive(Debug, Default)]
pub struct Effects {
    pub(crate) durable: bool,
    pub(crate) catalog: Option<Arc<Catalog>>,
    pub(crate) users: BTreeSet<UserId>,
    /// STREAM tables that got rows, with the newest sequence number.
    pub(crate) streams: BTreeMap<TableNumber, SeqId>,
    /// What happened to the rows of watched tables, in commit order.
    pub(crate) changes: Vec<Change>,
    /// Watched slices with changes that are missing there, since their old rows were cold and not sent.
    pub(crate) untold: BTreeSet<Slice>,
    /// Changes of the rows that policies read.
    pub(crate) members: Vec<MemberChange>,
    /// Hot rows that slices of tables with a flush policy have gained, or more.
    pub(crate) grown: Vec<(SliceName, u64)>,
    /// Topics whose messages or groups have changed.
    pub(crate) topics: BTreeSet<TopicNumber>,
    pub(crate) has_file_work: bool,
    /// An index is to be built or swept.
    pub(crate) has_index_work: bool,
}

impl Effects {
    /// Whether the commit must reach the disk before it is acknowledged (I12). What expires by itself need not.
    #[must_use]
    pub fn needs_sync(&self) -> bool {
        self.durable
    }

    pub(crate) fn has_stream_rows(&self) -> bool {
        !self.streams.is_empty()
    }
}

pub(crate) struct Published {
    catalog: ArcSwap<Catalog>,
    pub(crate) users: UserCache,
    pub(crate) permits: Arc<Permits>,
    pub(crate) seen: Seen,
    pub(crate) cold: ColdNews,
    pub(crate) topics: Dispatch,
    /// Wakes the thread that builds and sweeps indexes.
    pub(crate) indexer: OnceLock<SyncSender<()>>,
    /// The newest row of each STREAM table that got rows since the start. Lets the retention job leave idle tables alone.
    streams: Mutex<BTreeMap<TableNumber, SeqId>>,
    /// What earlier runs left in a STREAM table is not newer.
    started_at: SeqId,
}

impl Published {
    pub(crate) fn new(catalog: Arc<Catalog>, started_at: SeqId) -> Self {
        Self {
            catalog: ArcSwap::new(catalog),
            users: UserCache::new(),
            permits: Arc::new(Permits::new()),
            seen: Seen::default(),
            cold: ColdNews::default(),
            topics: Dispatch::default(),
            indexer: OnceLock::new(),
            streams: Mutex::default(),
            started_at,
        }
    }

    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        self.catalog.load_full()
    }

    /// If its queue is full, the thread is going to look anyway.
    pub(crate) fn wake_indexer(&self) {
        if let Some(indexer) = self.indexer.get() {
            let _ = indexer.try_send(());
        }
    }

    /// The table has no row after this.
    pub(crate) fn newest_in_stream(&self, table: TableNumber) -> SeqId {
        self.streams
            .lock()
            .get(&table)
            .copied()
            .unwrap_or(self.started_at)
    }

    /// After the commit, before its commands are answered: whoever got an answer sees what it did.
    pub(crate) fn publish(&self, effects: Effects) {
        let concerns_cold_tier =
            effects.catalog.is_some() || effects.has_file_work || !effects.grown.is_empty();
        if let Some(catalog) = &effects.catalog {
            self.streams
                .lock()
                .retain(|table, _| catalog.table_by_number(*table).is_some());
            self.catalog.store(Arc::clone(catalog));
        }
        self.topics.wake(&effects.topics);
        if let Some(catalog) = &effects.catalog {
            self.topics.retain(catalog);
        }
        if concerns_cold_tier {
            self.cold.tell(effects.grown, effects.has_file_work);
        }
        if effects.has_index_work {
            self.wake_indexer();
        }
        for user in &effects.users {
            self.users.forget(user);
        }
        if !effects.streams.is_empty() {
            self.streams.lock().extend(effects.streams);
        }
    }
}

/// Accounts by name, absent ones included.
pub(crate) struct UserCache {
    users: Cache<UserId, Option<Arc<UserRecord>>>,
    /// Counts the changes, so that a reader never puts back what it read before one.
    changes: Mutex<u64>,
}

impl UserCache {
    fn new() -> Self {
        Self {
            users: Cache::new(USERS_CACHED),
            changes: Mutex::new(0),
        }
    }

    pub(crate) fn get_or_load(
        &self,
        id: &UserId,
        load: impl FnOnce() -> Result<Option<UserRecord>, Error>,
    ) -> Result<Option<Arc<UserRecord>>, Error> {
        if let Some(known) = self.users.get(id) {
            return Ok(known);
        }
        let seen = *self.changes.lock();
        let loaded = load()?.map(Arc::new);
        let changes = self.changes.lock();
        if *changes == seen {
            self.users.insert(id.clone(), loaded.clone());
        }
        Ok(loaded)
    }

    fn forget(&self, id: &UserId) {
        let mut changes = self.changes.lock();
        *changes += 1;
        self.users.remove(id);
    }
}
