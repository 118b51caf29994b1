//! Takes snapshots. On a cluster member, a snapshot can hide recent commits, and can include the groups of other nodes.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError, RwLockReadGuard, RwLockWriteGuard};

use kalam_model::{GroupLayout, RaftGroup, UserId};

use super::Store;
use crate::Snapshot;
use crate::remote::{RemoteGroups, RemoteSource};

/// The state that determines what a cluster member's readers see.
#[derive(Default)]
pub(super) struct Visibility {
    /// The snapshot that readers get while the database is [frozen](Store::freeze).
    pub frozen: Option<Snapshot>,
    pub remote: Option<Arc<RemoteGroups>>,
}

impl Store {
    /// Returns a snapshot of the current state of this node's database, or of the state in which it was
    /// [frozen](Self::freeze). In a split cluster, it may lack user groups.
    pub fn snapshot(&self) -> Snapshot {
        self.visible_snapshot(self.visibility().as_deref())
    }

    /// Works like [`snapshot`](Self::snapshot), but reads the user groups that this node does not serve from other nodes.
    pub fn cluster_snapshot(&self) -> Snapshot {
        self.cluster_snapshot_at(None)
    }

    /// Works like [`cluster_snapshot`](Self::cluster_snapshot), but reads this node's keys from `local` if that is given.
    pub fn cluster_snapshot_at(&self, local: Option<&Snapshot>) -> Snapshot {
        let visibility = self.visibility();
        let snapshot = local.map_or_else(
            || self.visible_snapshot(visibility.as_deref()),
            Snapshot::clone,
        );
        match visibility
            .as_ref()
            .and_then(|visibility| visibility.remote.as_ref())
        {
            Some(remote) => snapshot.with_remote_groups(remote),
            None => snapshot,
        }
    }

    /// Returns a snapshot of the current state of the database, even if the database is frozen.
    pub fn latest_snapshot(&self) -> Snapshot {
        Snapshot::new(Arc::clone(&self.inner))
    }

    /// Hides all further commits from [`snapshot`](Self::snapshot) until [`unfreeze`](Self::unfreeze) is called.
    /// Installing a Raft snapshot takes many commits, and no reader or continuous backup may see only some of them.
    pub fn freeze(&self) {
        self.inner.capture.interrupt();
        self.visibility_mut().frozen = Some(self.latest_snapshot());
    }

    /// Makes the commits since [`freeze`](Self::freeze) visible atomically.
    pub fn unfreeze(&self) {
        self.visibility_mut().frozen = None;
    }

    /// Connects the store to the other nodes. All groups are local until [`set_remote`](Self::set_remote) is called.
    pub fn set_remote_source(&self, source: Arc<dyn RemoteSource>) {
        let remote = RemoteGroups {
            source,
            layout: GroupLayout::default(),
            groups: BTreeSet::new(),
        };
        self.visibility_mut().remote = Some(Arc::new(remote));
    }

    /// Returns the access to the other nodes, for the simulation, whose only thread must not block.
    pub fn remote_source(&self) -> Option<Arc<dyn RemoteSource>> {
        Some(Arc::clone(&self.visibility()?.remote.as_ref()?.source))
    }

    /// Decides whether later cluster snapshots read a user group from another node.
    pub fn set_remote(&self, layout: GroupLayout, group: RaftGroup, is_remote: bool) {
        if let Some(remote) = self.visibility_mut().remote.as_mut().map(Arc::make_mut) {
            remote.layout = layout;
            remote.groups.remove(&group);
            remote.groups.extend(is_remote.then_some(group));
        }
    }

    /// Returns the user's group if this node reads it from another node.
    pub fn remote_group_of(&self, user: &UserId) -> Option<RaftGroup> {
        let visibility = self.visibility()?;
        let remote = visibility.remote.as_ref()?;
        remote
            .groups
            .get(&remote.layout.group_of_user(user))
            .copied()
    }

    pub(super) fn visible_snapshot(&self, visibility: Option<&Visibility>) -> Snapshot {
        visibility
            .and_then(|visibility| visibility.frozen.clone())
            .unwrap_or_else(|| self.latest_snapshot())
    }

    pub(super) fn visibility(&self) -> Option<RwLockReadGuard<'_, Visibility>> {
        Some(
            self.visibility
                .as_ref()?
                .read()
                .unwrap_or_else(PoisonError::into_inner),
        )
    }

    pub(super) fn visibility_mut(&self) -> RwLockWriteGuard<'_, Visibility> {
        let visibility = self
            .visibility
            .as_ref()
            .expect("a cluster member's database has a Raft log");
        visibility.write().unwrap_or_else(PoisonError::into_inner)
    }
}
