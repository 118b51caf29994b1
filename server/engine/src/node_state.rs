//! What readers see without asking the database: the catalog, the accounts in use, and when those were used last.

mod cold_tier_inbox;
mod last_seen;
mod user_cache;

use std::collections::BTreeMap;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use kalam_model::{SeqId, TableNumber};
use parking_lot::Mutex;

pub(crate) use cold_tier_inbox::SLICES_MAX;
pub use last_seen::SEEN_STEP_MS;

use crate::apply::Effects;
use crate::catalog::Catalog;
use crate::consumers::Dispatch;
use crate::policies::Permits;
use cold_tier_inbox::ColdNews;
use last_seen::Seen;
use user_cache::UserCache;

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
