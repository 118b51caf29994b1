//! From a room to the feeds of its members that ask for all of their rooms. A user stands under each room once, however many
//! such feeds that user has.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kalam_model::Permit;

use super::{EqualColumn, ValueHash};
use crate::live::feed::Feed;

/// A column with one of its values: a room.
pub(super) type Room = (EqualColumn, ValueHash);

/// The address of a permit, which its feeds keep alive.
type PermitId = usize;

/// The feeds of one slice that are found by their permits.
#[derive(Default)]
pub(super) struct Audiences {
    feeds: HashMap<PermitId, Vec<Arc<Feed>>>,
    members: HashMap<Room, Vec<PermitId>>,
    /// Each column of those rooms, with how many of them it has.
    columns: BTreeMap<EqualColumn, usize>,
}

impl Audiences {
    /// `rooms` gives those of the permit, each once.
    pub(super) fn insert(
        &mut self,
        feed: &Arc<Feed>,
        permit: &Arc<Permit>,
        rooms: impl FnOnce() -> Vec<Room>,
    ) {
        let id = Arc::as_ptr(permit).addr();
        let feeds = self.feeds.entry(id).or_default();
        feeds.push(Arc::clone(feed));
        if feeds.len() > 1 {
            return;
        }
        for room in rooms() {
            let members = self.members.entry(room).or_insert_with(|| {
                *self.columns.entry(room.0).or_default() += 1;
                Vec::with_capacity(1)
            });
            members.push(id);
        }
    }

    pub(super) fn remove(
        &mut self,
        feed: &Arc<Feed>,
        permit: &Arc<Permit>,
        rooms: impl FnOnce() -> Vec<Room>,
    ) {
        let id = Arc::as_ptr(permit).addr();
        if !take_from(&mut self.feeds, id, |other| Arc::ptr_eq(other, feed)) {
            return;
        }
        for room in rooms() {
            if take_from(&mut self.members, room, |other| *other == id) {
                self.columns.entry(room.0).and_modify(|rooms| *rooms -= 1);
            }
        }
        self.columns.retain(|_, rooms| *rooms > 0);
    }

    /// Calls `visit` with each feed of the members of a row's rooms, once. `value_in` gives the row's value in a column.
    pub(super) fn candidates(
        &self,
        value_in: impl Fn(EqualColumn) -> Option<ValueHash>,
        visit: impl FnMut(&Arc<Feed>),
    ) {
        let members_by = |column: &EqualColumn| self.members.get(&(*column, value_in(*column)?));
        let mut found = Vec::from_iter(self.columns.keys().filter_map(members_by).flatten());
        if self.columns.len() > 1 {
            found.sort_unstable();
            found.dedup();
        }
        found
            .into_iter()
            .flat_map(|id| &self.feeds[id])
            .for_each(visit);
    }
}

/// Takes an item out of its list, and the list out of the map if nothing is left. True in that case.
pub(super) fn take_from<K: Eq + std::hash::Hash, T>(
    lists: &mut HashMap<K, Vec<T>>,
    key: K,
    is_it: impl Fn(&T) -> bool,
) -> bool {
    let Entry::Occupied(mut list) = lists.entry(key) else {
        return false;
    };
    if let Some(at) = list.get().iter().position(is_it) {
        list.get_mut().swap_remove(at);
    }
    let is_empty = list.get().is_empty();
    if is_empty {
        list.remove();
    }
    is_empty
}
