//! The store of a schema transaction: a handle whose snapshots show the transaction's writes on top of the database.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError, RwLock};

use kalam_model::TableNumber;

use super::Store;
use super::visibility::Visibility;
use crate::Snapshot;

/// A [`Store`] handle whose snapshots are [private](Snapshot::is_private). It shows no later commit until it is refreshed.
pub struct PrivateStore {
    node: Store,
    handle: Store,
}

impl PrivateStore {
    /// Creates a handle for the current state of `node`, without writes.
    #[must_use]
    pub fn new(node: &Store) -> Self {
        let visibility = node.frozen_visibility(Snapshot::into_private);
        Self {
            node: node.clone(),
            handle: Store {
                inner: Arc::clone(&node.inner),
                visibility: Some(Arc::new(RwLock::new(visibility))),
            },
        }
    }

    #[must_use]
    pub const fn handle(&self) -> &Store {
        &self.handle
    }

    /// Replaces the handle's writes with those of one of its snapshots, or of a batch over one.
    pub fn show_writes_of(&self, written: &Snapshot) {
        let frozen = self.handle.snapshot().with_writes_of(written);
        self.handle.visibility_mut().frozen = Some(frozen);
    }

    /// Moves the handle's writes onto the current state of the database.
    pub fn refresh(&self) {
        let written = self.handle.snapshot();
        let visibility = (self.node).frozen_visibility(|base| base.with_writes_of(&written));
        *self.handle.visibility_mut() = visibility;
    }

    /// Returns the tables whose rows the handle's snapshots have read since the last call.
    #[must_use]
    pub fn take_used_tables(&self) -> BTreeSet<TableNumber> {
        let snapshot = self.handle.snapshot();
        let used = snapshot.used_tables().expect("the snapshot is private");
        std::mem::take(&mut *used.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Store {
    /// Returns the visibility of a handle that keeps showing the current snapshot, as `convert` has changed it.
    fn frozen_visibility(&self, convert: impl FnOnce(Snapshot) -> Snapshot) -> Visibility {
        let visibility = self.visibility();
        Visibility {
            frozen: Some(convert(self.visible_snapshot(visibility.as_deref()))),
            remote: visibility.and_then(|visibility| visibility.remote.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Batch, Family, Reader as _, Sync};

    #[test]
    fn i26_private_writes_stay_private_and_survive_a_refresh() {
        let node = Store::open_in_memory().unwrap();
        let private = PrivateStore::new(&node);
        let has = |store: &Store, key: &[u8]| {
            let snapshot = store.snapshot().committed();
            snapshot.get(Family::Rows, key).unwrap().is_some()
        };
        let empty = private.handle().snapshot();
        let mut batch = Batch::over(&empty);
        batch.put(Family::Rows, b"own".to_vec(), Vec::new());
        private.show_writes_of(&batch.into_snapshot([]));
        let mut batch = node.batch();
        batch.put(Family::Rows, b"other".to_vec(), Vec::new());
        batch.commit(Sync::No).unwrap();
        assert!(has(private.handle(), b"own") && !has(&node, b"own"));
        assert!(!has(private.handle(), b"other"));

        private.refresh();
        assert!(has(private.handle(), b"own") && has(private.handle(), b"other"));

        private.show_writes_of(&empty);
        assert!(!has(private.handle(), b"own") && has(private.handle(), b"other"));
        assert!(private.handle().snapshot().is_private() && !node.snapshot().is_private());
    }
}
