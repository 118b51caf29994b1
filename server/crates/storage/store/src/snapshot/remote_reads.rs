//! The methods of a snapshot that concern its [remote groups](crate::remote).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kalam_model::{RaftGroup, UserId};

use super::{BorrowedValue, Snapshot};
use crate::db::Family;
use crate::error::Error;
use crate::remote::{RemoteGroups, RemoteView};

impl Snapshot {
    pub(crate) fn with_remote_groups(mut self, remote: &Arc<RemoteGroups>) -> Self {
        if !remote.groups.is_empty() {
            // The view compares the groups' definitions with the committed ones.
            let local = Self {
                pending: None,
                previewed: None,
                ..self.clone()
            };
            self.remote = Some(Arc::new(RemoteView::new(Arc::clone(remote), local)));
        }
        self
    }

    /// Returns this snapshot with the remote groups of an earlier one, as that has pinned them.
    pub(crate) fn with_pins_of(self, earlier: &Self) -> Self {
        Self {
            remote: earlier.remote.clone(),
            ..self
        }
    }

    /// Stops reading these groups from other nodes. The snapshot shows this node's keys of them, if any. Call it before any read.
    #[must_use]
    pub fn without_remote(mut self, groups: &BTreeSet<RaftGroup>) -> Self {
        let Some(view) = self.remote.take_if(|_| !groups.is_empty()) else {
            return self;
        };
        let mut remote = RemoteGroups::clone(&view.remote);
        remote.groups.retain(|group| !groups.contains(group));
        self.with_remote_groups(&Arc::new(remote))
    }

    /// Returns the user groups that this snapshot reads from other nodes.
    pub fn remote_groups(&self) -> impl Iterator<Item = RaftGroup> {
        self.remote
            .iter()
            .flat_map(|view| view.remote.groups.iter().copied())
    }

    /// Pins remote groups now, instead of at their first reads. Reads of a group that could not be pinned fail. Blocks.
    pub fn pin_remote_groups(&self, is_wanted: impl Fn(RaftGroup) -> bool) -> Result<(), Error> {
        self.remote
            .as_ref()
            .map_or(Ok(()), |view| view.pin_all(is_wanted))
    }

    /// Returns the remote view and the user's group, if that group has all the rows that this snapshot shows of the user.
    pub(crate) fn remote_owner_of(&self, user: &UserId) -> Option<(&RemoteView, RaftGroup)> {
        let view = self.remote.as_deref().filter(|_| self.pending.is_none())?;
        let group = view.remote.layout.group_of_user(user);
        view.remote.groups.contains(&group).then_some((view, group))
    }

    /// Returns the next of a remote group's [`Parts`](crate::replicated_keys::Parts), or `None` after the last. Blocks.
    pub fn next_remote_part(&self, group: RaftGroup) -> Result<Option<Bytes>, Error> {
        self.remote
            .as_ref()
            .map_or(Ok(None), |view| view.next_part(group))
    }

    pub(super) fn get_many_remotely(
        &self,
        view: &RemoteView,
        family: Family,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<BorrowedValue<'_>>>, Error> {
        let (fetched, pending) = (view.get(family, keys)?, self.pending_in(family));
        let value_of = |key: &Vec<u8>| match pending.and_then(|writes| writes.get(key)) {
            Some(value) => Ok(value.map(BorrowedValue::Pending)),
            None => self.remote_or_local(view, &fetched, family, key),
        };
        keys.iter().map(value_of).collect()
    }

    /// Returns the fetched value of a key, or else the local value if this node serves its group.
    pub(super) fn remote_or_local(
        &self,
        view: &RemoteView,
        fetched: &BTreeMap<Bytes, Bytes>,
        family: Family,
        key: &[u8],
    ) -> Result<Option<BorrowedValue<'_>>, Error> {
        if let Some(value) = fetched.get(key) {
            return Ok(Some(BorrowedValue::Shared(value.clone())));
        }
        match self.stored_locally(family, key)? {
            Some(value) if !view.owns(family, key, &value)? => Ok(Some(value)),
            _ => Ok(None),
        }
    }
}
