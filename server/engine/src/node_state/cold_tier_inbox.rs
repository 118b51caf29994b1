//! What commits have left for the thread of the cold tier. The writer never waits for that thread.

use std::collections::{BTreeSet, HashMap};
use std::sync::OnceLock;

use kalam_model::TableNumber;
use parking_lot::Mutex;

use crate::apply::SliceName;

/// Growing slices that are kept in memory.
pub(crate) const SLICES_MAX: usize = 100_000;

#[derive(Default)]
pub(crate) struct News {
    /// Hot rows that slices of tables with a flush policy have gained.
    pub grown: HashMap<SliceName, u64>,
    /// Tables with more such slices than were counted.
    pub uncounted: BTreeSet<TableNumber>,
    pub has_file_work: bool,
}

#[derive(Default)]
pub(crate) struct ColdNews {
    unread: Mutex<Option<News>>,
    wake: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl ColdNews {
    /// `wake` is called with the first news after each [`take`](Self::take), and must not block.
    pub fn listen(&self, wake: impl Fn() + Send + Sync + 'static) {
        self.wake.get_or_init(|| Box::new(wake));
    }

    pub fn tell(&self, grown: Vec<(SliceName, u64)>, has_file_work: bool) {
        let mut unread = self.unread.lock();
        if unread.is_none()
            && let Some(wake) = self.wake.get()
        {
            wake();
        }
        let news = unread.get_or_insert_default();
        news.has_file_work |= has_file_work;
        for (slice, rows) in grown {
            if news.grown.len() < SLICES_MAX {
                *news.grown.entry(slice).or_default() += rows;
            } else {
                news.uncounted.insert(slice.0);
            }
        }
    }

    pub fn is_unread(&self) -> bool {
        self.unread.lock().is_some()
    }

    pub fn take(&self) -> News {
        self.unread.lock().take().unwrap_or_default()
    }
}
