//! Passes notifications from commits to the cold tier thread, without ever making the writer thread wait for it.

use std::collections::{BTreeSet, HashMap};
use std::sync::OnceLock;

use kalam_model::TableNumber;
use parking_lot::Mutex;

use crate::apply::SliceName;

/// The maximum number of growing slices that are tracked in memory.
pub const SLICES_MAX: usize = 100_000;

/// The notifications that have accumulated since the cold tier thread last read them.
#[derive(Default)]
pub struct ColdTierUpdates {
    /// The number of hot rows that each slice has gained. Only tables with a flush policy are counted.
    pub added_hot_rows: HashMap<SliceName, u64>,
    /// Tables with growing slices that were not counted, because `SLICES_MAX` was reached.
    pub uncounted: BTreeSet<TableNumber>,
    pub has_file_work: bool,
}

/// A mailbox that merges notifications until the cold tier thread takes them.
#[derive(Default)]
pub struct ColdTierInbox {
    unread: Mutex<Option<ColdTierUpdates>>,
    wake: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl ColdTierInbox {
    /// Registers `wake`, which is called for the first notification after each [`take`](Self::take). It must not block.
    pub fn listen(&self, wake: impl Fn() + Send + Sync + 'static) {
        self.wake.get_or_init(|| Box::new(wake));
    }

    pub fn notify(&self, grown: Vec<(SliceName, u64)>, has_file_work: bool) {
        let mut unread = self.unread.lock();
        if unread.is_none()
            && let Some(wake) = self.wake.get()
        {
            wake();
        }
        let updates = unread.get_or_insert_default();
        updates.has_file_work |= has_file_work;
        for (slice, rows) in grown {
            if updates.added_hot_rows.len() < SLICES_MAX {
                *updates.added_hot_rows.entry(slice).or_default() += rows;
            } else {
                updates.uncounted.insert(slice.0);
            }
        }
    }

    pub fn has_updates(&self) -> bool {
        self.unread.lock().is_some()
    }

    pub fn take(&self) -> ColdTierUpdates {
        self.unread.lock().take().unwrap_or_default()
    }
}
