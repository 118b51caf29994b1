//! Finds the feeds that a row change may affect.
//!
//! Feeds are indexed by table and scope, and then by the constant in an equality filter. Ten thousand subscriptions to
//! `conversation_id = k` with different `k` therefore cost a change as much as one. A feed without such a filter is
//! indexed by the values that its policy filter allows, such as the user's chat rooms.

mod by_lookup;
mod by_membership;

use std::borrow::Borrow;
use std::collections::hash_map::{Entry, RandomState};
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, Hash, Hasher};
use std::sync::{Arc, Weak};

use kalam_link_core::Value;
use kalam_model::{Change, ChangeKind, Row, TableNumber, UserId};
use kalam_sql::LiveQuery;
use kalam_state::Table;
use kalam_state::membership_changes::MembershipChange;
use kalam_store::{Slice, key_encoding};

use crate::feed::row_security::FeedPolicy;
use crate::feed::{Feed, FeedKey, QueryShape};
use by_lookup::LookupIndex;
use by_membership::{ColumnValue, MembershipIndex, remove_from_list};

/// The index of all feeds of a node.
#[derive(Default)]
pub(crate) struct FeedIndex {
    slices: HashMap<Arc<Slice>, SliceFeeds>,
    /// The shapes by table, schema version and hash. A select list with `CURRENT_USER()` has one shape per user.
    shapes: HashMap<(TableNumber, u32, u64), Vec<Weak<QueryShape>>>,
    /// The size of `shapes` above which the unused ones are removed.
    shapes_max: usize,
    /// The feeds that policies restrict, by user.
    by_user: HashMap<UserId, Vec<Arc<Feed>>>,
    by_lookup: LookupIndex,
    hasher: ValueHasher,
}

/// The way in which a feed is indexed within its slice.
enum IndexedBy<'a> {
    Equal(EqualColumn, ValueHash),
    /// By the values that each rule of its policy filter allows.
    Memberships(&'a FeedPolicy),
    Unindexed,
}

/// The feeds of one slice.
#[derive(Default)]
struct SliceFeeds {
    feeds: HashSet<ByKey>,
    /// The feeds whose filter contains `column = constant`.
    equal: Vec<(EqualColumn, FeedsByValue)>,
    by_membership: Option<Box<MembershipIndex>>,
    /// The remaining feeds, which are candidates for every change.
    unindexed: Vec<Arc<Feed>>,
}

/// A wrapper that hashes and compares a feed by its key.
struct ByKey(Arc<Feed>);

impl Borrow<FeedKey> for ByKey {
    fn borrow(&self) -> &FeedKey {
        &self.0.key
    }
}

impl Hash for ByKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.key.hash(state);
    }
}

impl PartialEq for ByKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.key == other.0.key
    }
}

impl Eq for ByKey {}

/// A column in one version of the table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct EqualColumn {
    schema_version: u32,
    index: usize,
}

/// The hash of a value. A collision only makes a feed evaluate a row unnecessarily.
type ValueHash = u64;

/// A randomly seeded hasher for column values, which hashes their key encoding.
#[derive(Default)]
struct ValueHasher(RandomState);

impl ValueHasher {
    /// Hashes a value. Returns `None` for NULL.
    fn hash(&self, value: &Value) -> Option<ValueHash> {
        Some(self.0.hash_one(key_encoding::encode_key(&[value])?))
    }

    /// Returns the column values that the policy filter lists. Every row that it allows has one of them.
    fn allowed_values(&self, feed: &Feed, policy: &FeedPolicy) -> Vec<ColumnValue> {
        let mut allowed = Vec::new();
        for (index, set) in policy.routing_lists(&feed.table().def).unwrap_or_default() {
            let column = EqualColumn {
                schema_version: feed.key.schema_version,
                index: *index,
            };
            let values = set.values().iter().filter_map(|value| self.hash(value));
            allowed.extend(values.map(|value| (column, value)));
        }
        allowed.sort_unstable();
        allowed.dedup();
        allowed
    }
}

/// The feeds that a row may affect, by the row's value in one column.
#[derive(Default)]
struct FeedsByValue {
    /// The first feed for each value, which is usually the only one.
    first: HashMap<ValueHash, Arc<Feed>>,
    more: HashMap<ValueHash, Vec<Arc<Feed>>>,
}

impl FeedsByValue {
    fn insert(&mut self, value: ValueHash, feed: &Arc<Feed>) {
        if let Entry::Vacant(first) = self.first.entry(value) {
            first.insert(Arc::clone(feed));
        } else {
            self.more.entry(value).or_default().push(Arc::clone(feed));
        }
    }

    fn remove(&mut self, value: ValueHash, feed: &Arc<Feed>) {
        let mut others = self.more.remove(&value).unwrap_or_default();
        if self
            .first
            .get(&value)
            .is_some_and(|first| Arc::ptr_eq(first, feed))
        {
            match others.pop() {
                Some(other) => self.first.insert(value, other),
                None => self.first.remove(&value),
            };
        } else {
            others.retain(|other| !Arc::ptr_eq(other, feed));
        }
        if !others.is_empty() {
            self.more.insert(value, others);
        }
    }

    fn get(&self, value: ValueHash) -> impl Iterator<Item = &Arc<Feed>> {
        let more = self.more.get(&value).into_iter().flatten();
        self.first.get(&value).into_iter().chain(more)
    }
}

impl FeedIndex {
    pub(crate) fn get(&self, key: &FeedKey) -> Option<&Arc<Feed>> {
        let slice_feeds = self.slices.get(&key.slice)?;
        slice_feeds.feeds.get(key).map(|found| &found.0)
    }

    pub(crate) fn insert(&mut self, feed: &Arc<Feed>) {
        let indexed_by = self.indexed_by(feed);
        let slice = Arc::clone(&feed.key.slice);
        let slice_feeds = self.slices.entry(slice).or_default();
        slice_feeds.feeds.insert(ByKey(Arc::clone(feed)));
        if let Some(policy) = &feed.policy {
            let feeds = self.by_user.entry(policy.user.clone()).or_default();
            feeds.push(Arc::clone(feed));
            self.by_lookup.insert(feed);
        }
        let (column, value) = match indexed_by {
            IndexedBy::Equal(column, value) => (column, value),
            IndexedBy::Memberships(policy) => {
                let allowed = || self.hasher.allowed_values(feed, policy);
                let by_membership = slice_feeds.by_membership.get_or_insert_default();
                return by_membership.insert(feed, &policy.filter, allowed);
            }
            IndexedBy::Unindexed => return slice_feeds.unindexed.push(Arc::clone(feed)),
        };
        let found = slice_feeds
            .equal
            .iter()
            .position(|(known, _)| *known == column);
        let at = found.unwrap_or_else(|| {
            slice_feeds.equal.push((column, FeedsByValue::default()));
            slice_feeds.equal.len() - 1
        });
        slice_feeds.equal[at].1.insert(value, feed);
    }

    pub(crate) fn remove(&mut self, feed: &Arc<Feed>) {
        let indexed_by = self.indexed_by(feed);
        let Some(slice_feeds) = self.slices.get_mut(&feed.key.slice) else {
            return;
        };
        slice_feeds.feeds.remove(&feed.key);
        if let Some(policy) = &feed.policy {
            let user = policy.user.clone();
            remove_from_list(&mut self.by_user, user, |other| Arc::ptr_eq(other, feed));
            self.by_lookup.remove(feed);
        }
        match indexed_by {
            IndexedBy::Unindexed => slice_feeds
                .unindexed
                .retain(|other| !Arc::ptr_eq(other, feed)),
            IndexedBy::Memberships(policy) => {
                let allowed = || self.hasher.allowed_values(feed, policy);
                if let Some(by_membership) = &mut slice_feeds.by_membership {
                    by_membership.remove(feed, &policy.filter, allowed);
                }
            }
            IndexedBy::Equal(column, value) => {
                for (known, feeds) in &mut slice_feeds.equal {
                    if *known == column {
                        feeds.remove(value, feed);
                    }
                }
                slice_feeds
                    .equal
                    .retain(|(_, feeds)| !feeds.first.is_empty());
            }
        }
        if slice_feeds.feeds.is_empty() {
            self.slices.remove(&feed.key.slice);
        }
    }

    /// Removes and returns the feeds whose visible rows these membership changes may affect.
    pub(crate) fn take_outdated(&mut self, changes: &[MembershipChange]) -> Vec<Arc<Feed>> {
        let mut outdated = Vec::new();
        for change in changes {
            let feeds: Vec<&Arc<Feed>> = match (&change.member, &change.nested) {
                (Some(member), _) => {
                    let of_user = self.by_user.get(&member.user);
                    of_user.into_iter().flatten().collect()
                }
                (None, Some(nested)) => self.by_lookup.get(nested.key).collect(),
                (None, None) => self.by_user.values().flatten().collect(),
            };
            for feed in feeds {
                if let Some(policy) = &feed.policy
                    && !policy.is_outdated()
                    && policy.is_affected_by(&feed.table().def, change)
                    && policy.mark_outdated()
                {
                    outdated.push(Arc::clone(feed));
                }
            }
        }
        outdated.iter().for_each(|feed| self.remove(feed));
        outdated
    }

    fn indexed_by<'a>(&self, feed: &'a Feed) -> IndexedBy<'a> {
        let (table, policy) = (&feed.table().def, feed.policy.as_deref());
        let pinned = policy.and_then(|policy| policy.pinned.clone());
        let equality = pinned.or_else(|| feed.predicate.as_ref()?.equality(table));
        if let Some(policy) = policy
            && policy.routes_by_lists(table, equality.as_ref().map(|(_, value)| value))
        {
            return IndexedBy::Memberships(policy);
        }
        let indexed_by = equality.and_then(|(index, value)| {
            let column = EqualColumn {
                schema_version: feed.key.schema_version,
                index,
            };
            Some(IndexedBy::Equal(column, self.hasher.hash(&value)?))
        });
        indexed_by.unwrap_or(IndexedBy::Unindexed)
    }

    /// Returns the shared instance of an equal slice, if the index has one.
    pub(crate) fn slice(&self, slice: &Arc<Slice>) -> Arc<Slice> {
        let known = self.slices.get_key_value(slice);
        Arc::clone(known.map_or(slice, |(known, _)| known))
    }

    /// Returns the shared shape for a query, and creates it if needed.
    pub(crate) fn shape(&mut self, table: &Arc<Table>, query: &LiveQuery) -> Arc<QueryShape> {
        if self.shapes.len() > self.shapes_max {
            self.remove_unused_shapes();
        }
        let hash = self.shapes.hasher().hash_one(QueryShape::identity(query));
        let key = (table.def.number, table.def.schema_version, hash);
        let known = self.shapes.entry(key).or_default();
        known.retain(|shape| shape.strong_count() > 0);
        if let Some(shape) = known
            .iter()
            .filter_map(Weak::upgrade)
            .find(|shape| shape.matches_query(query))
        {
            return shape;
        }
        let shape = Arc::new(QueryShape::new(table, query));
        known.push(Arc::downgrade(&shape));
        shape
    }

    /// Removes the shapes that no feed uses.
    pub(crate) fn remove_unused_shapes(&mut self) {
        self.shapes.retain(|_, shapes| {
            shapes.retain(|shape| shape.strong_count() > 0);
            !shapes.is_empty()
        });
        self.shapes.shrink_to_fit();
        self.shapes_max = 2 * self.shapes.len();
    }

    pub(crate) fn feeds(&self) -> impl Iterator<Item = &Arc<Feed>> {
        let feeds = self
            .slices
            .values()
            .flat_map(|slice_feeds| &slice_feeds.feeds);
        feeds.map(|found| &found.0)
    }

    pub(crate) fn feeds_of(&self, slice: &Slice) -> impl Iterator<Item = &Arc<Feed>> + use<'_> {
        let of_slice = self.slices.get(slice).into_iter();
        of_slice.flat_map(|own| &own.feeds).map(|feed| &feed.0)
    }

    /// Calls `visit` once for each feed that the change may affect.
    pub(crate) fn candidates(&self, change: &Change, mut visit: impl FnMut(&Arc<Feed>)) {
        let slice = Slice::new(change.table.number, &change.scope);
        let Some(slice_feeds) = self.slices.get(&slice) else {
            return;
        };
        let version = change.table.schema_version;
        for feed in &slice_feeds.unindexed {
            if feed.key.schema_version == version {
                visit(feed);
            }
        }
        for (column, feeds) in &slice_feeds.equal {
            if column.schema_version == version {
                for value in self.values_of(change, column.index) {
                    feeds.get(value).for_each(&mut visit);
                }
            }
        }
        if let Some(by_membership) = &slice_feeds.by_membership {
            by_membership.candidates(version, |column| self.values_of(change, column), visit);
        }
    }

    /// Returns whether a change has at most `subscribers_max` candidate subscribers, none of which evaluates more than an
    /// equality. The check itself stops at that limit.
    pub(crate) fn is_cheap(&self, change: &Change, subscribers_max: usize) -> bool {
        let Some(slice_feeds) = self
            .slices
            .get(&Slice::new(change.table.number, &change.scope))
        else {
            return true;
        };
        let mut subscribers = 0;
        let mut is_cheap = |feed: &Arc<Feed>| {
            subscribers += feed.subscribers.lock().len();
            subscribers <= subscribers_max && !feed.evaluates_expressions()
        };
        slice_feeds.by_membership.is_none()
            && slice_feeds.unindexed.iter().all(&mut is_cheap)
            && slice_feeds.equal.iter().all(|(column, feeds)| {
                let values = self.values_of(change, column.index);
                values.flat_map(|value| feeds.get(value)).all(&mut is_cheap)
            })
    }

    /// Returns the column's distinct values before and after the change. NULL is omitted, because it equals nothing.
    fn values_of(&self, change: &Change, column: usize) -> impl Iterator<Item = ValueHash> {
        let value_in = |row: &Row| row.0.get(column).and_then(|value| self.hasher.hash(value));
        let (first, second) = match &change.kind {
            ChangeKind::Insert { new } => (value_in(new), None),
            ChangeKind::Delete { old, .. } => (value_in(old), None),
            ChangeKind::Update { old, new, .. } => (value_in(old), value_in(new)),
        };
        let second = second.filter(|second| Some(*second) != first);
        first.into_iter().chain(second)
    }
}

#[cfg(test)]
mod tests {
    use kalam_model::UserId;

    use super::*;
    use crate::tests::Fixture;

    #[test]
    fn unused_shapes_of_any_table_are_removed() {
        let table = Arc::new(Table::of(Fixture::new().table));
        let user = UserId::new("alice").unwrap();
        let mut index = FeedIndex::default();
        let mut shape = |sql| {
            let parsed =
                kalam_sql::LiveSelect::parse(sql, kalam_sql::PublicSchema::Literal).unwrap();
            let query = parsed
                .row_by_row()
                .unwrap()
                .bind(&table.def, &[], &user)
                .unwrap();
            index.shape(&table, &query)
        };
        let used = shape("SELECT id FROM notes WHERE n = 1");
        assert!(Arc::ptr_eq(&used, &shape("SELECT id FROM notes")));
        drop(shape("SELECT n FROM notes"));
        index.remove_unused_shapes();
        assert_eq!(index.shapes.values().flatten().count(), 1);
        drop(used);
        index.remove_unused_shapes();
        assert!(index.shapes.is_empty());
    }
}
