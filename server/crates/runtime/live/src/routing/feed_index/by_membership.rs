//! Indexes feeds by the values that their policy filter allows. For example, it maps a chat room to the feeds of those
//! members who subscribe to all of their rooms. A user is listed once per value, however many such feeds the user has.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kalam_model::PolicyFilter;

use super::{EqualColumn, ValueHash};
use crate::feed::Feed;

/// A column and one of its values, such as the id of a chat room.
pub(super) type ColumnValue = (EqualColumn, ValueHash);

/// The address of a policy filter, which its feeds keep alive.
type FilterId = usize;

/// The feeds of one slice that are indexed by their policy filters.
#[derive(Default)]
pub(super) struct MembershipIndex {
    feeds: HashMap<FilterId, Vec<Arc<Feed>>>,
    members: HashMap<ColumnValue, Vec<FilterId>>,
    /// The indexed columns, each with its number of indexed values.
    columns: BTreeMap<EqualColumn, usize>,
}

impl MembershipIndex {
    /// Adds a feed. `allowed` returns the distinct values that its policy filter lists.
    pub(super) fn insert(
        &mut self,
        feed: &Arc<Feed>,
        policy_filter: &Arc<PolicyFilter>,
        allowed: impl FnOnce() -> Vec<ColumnValue>,
    ) {
        let id = Arc::as_ptr(policy_filter).addr();
        let feeds = self.feeds.entry(id).or_default();
        feeds.push(Arc::clone(feed));
        if feeds.len() > 1 {
            return;
        }
        for value in allowed() {
            let members = self.members.entry(value).or_insert_with(|| {
                *self.columns.entry(value.0).or_default() += 1;
                Vec::with_capacity(1)
            });
            members.push(id);
        }
    }

    pub(super) fn remove(
        &mut self,
        feed: &Arc<Feed>,
        policy_filter: &Arc<PolicyFilter>,
        allowed: impl FnOnce() -> Vec<ColumnValue>,
    ) {
        let id = Arc::as_ptr(policy_filter).addr();
        if !remove_from_list(&mut self.feeds, id, |other| Arc::ptr_eq(other, feed)) {
            return;
        }
        for value in allowed() {
            if remove_from_list(&mut self.members, value, |other| *other == id) {
                self.columns
                    .entry(value.0)
                    .and_modify(|allowed| *allowed -= 1);
            }
        }
        self.columns.retain(|_, allowed| *allowed > 0);
    }

    /// Calls `visit` once for each feed whose policy filter lists one of a row's values. `values_in` returns the row's
    /// values in a column, before and after its change.
    pub(super) fn candidates<V: Iterator<Item = ValueHash>>(
        &self,
        schema_version: u32,
        values_in: impl Fn(usize) -> V,
        visit: impl FnMut(&Arc<Feed>),
    ) {
        let (mut found, mut lists) = (Vec::<FilterId>::new(), 0);
        let columns = self.columns.keys();
        for column in columns.filter(|column| column.schema_version == schema_version) {
            for value in values_in(column.index) {
                if let Some(members) = self.members.get(&(*column, value)) {
                    found.extend(members);
                    lists += 1;
                }
            }
        }
        if lists > 1 {
            found.sort_unstable();
            found.dedup();
        }
        found.iter().flat_map(|id| &self.feeds[id]).for_each(visit);
    }
}

/// Removes an item from its list, and removes the list from the map if it is then empty. Returns true in that case.
pub(super) fn remove_from_list<K: Eq + std::hash::Hash, T>(
    lists: &mut HashMap<K, Vec<T>>,
    key: K,
    is_match: impl Fn(&T) -> bool,
) -> bool {
    let Entry::Occupied(mut list) = lists.entry(key) else {
        return false;
    };
    if let Some(at) = list.get().iter().position(is_match) {
        list.get_mut().swap_remove(at);
    }
    let is_empty = list.get().is_empty();
    if is_empty {
        list.remove();
    }
    is_empty
}
