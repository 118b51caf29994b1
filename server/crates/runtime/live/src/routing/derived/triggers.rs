//! Finds the derived feeds that a commit may affect.
//!
//! A feed listens for *triggers*. The trigger of a key range is the prefix that its keys share, such as the id of a
//! chat room, so a change costs one lookup per distinct prefix length. A trigger may cover more than its range: the
//! feed's task compares each change with the exact ranges.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use kalam_model::{Change, ChangeKind, IndexDef, IndexNumber, LookupKey, Row, TableNumber, UserId};
use kalam_state::membership_changes::MembershipChange;
use kalam_store::{Slice, index, key_encoding};
use parking_lot::Mutex;

use super::feed::DerivedFeed;

/// The maximum length of a trigger's prefix, which limits the lookups per change.
pub(super) const PREFIX_BYTES_MAX: usize = 64;

/// The maximum number of changes that are looked up one by one. A larger commit affects all feeds of its slices, which
/// limits the time for which the index is locked.
const COMMIT_CHANGES_MAX: usize = 16_384;

/// The part of a commit that concerns derived feeds.
pub(crate) struct Commit<'a> {
    pub(crate) changes: &'a [Arc<Change>],
    /// The slices whose changes are missing from `changes`.
    pub(crate) incomplete_slices: &'a BTreeSet<Slice>,
    pub(crate) membership_changes: &'a [MembershipChange],
    /// The tables whose changes were dropped from the router's queue.
    pub(crate) dropped_tables: &'a BTreeSet<TableNumber>,
}

/// An event that feeds listen for.
#[derive(Hash)]
pub(super) enum Trigger<'a> {
    /// Unknown rows of the table have changed.
    Table(TableNumber),
    /// Unknown rows of the slice have changed.
    Slice(&'a Slice),
    /// The user's memberships in the table have changed.
    Memberships(TableNumber, &'a UserId),
    /// The memberships of unknown users in the table have changed.
    AnyMemberships(TableNumber),
    /// The rows that a nested subquery of a policy finds by this key have changed.
    Lookup(LookupKey),
    /// A row has changed whose index entry or primary key starts with these bytes.
    Keys(&'a Slice, Option<IndexNumber>, &'a [u8]),
}

/// The hash of a trigger. A collision only notifies a feed unnecessarily.
type TriggerHash = u64;

/// An index of a table, or its primary key.
type KeyOrder = (TableNumber, Option<IndexNumber>);

impl Trigger<'_> {
    fn hashed(&self) -> TriggerHash {
        BuildHasherDefault::<DefaultHasher>::default().hash_one(self)
    }
}

/// The triggers of one listener.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct TriggerSet {
    hashes: BTreeSet<TriggerHash>,
    /// The prefix lengths that must be looked up.
    prefixes: BTreeMap<(KeyOrder, usize), Option<Arc<IndexDef>>>,
}

impl TriggerSet {
    pub(super) fn add(&mut self, trigger: &Trigger<'_>) {
        self.hashes.insert(trigger.hashed());
    }

    /// Adds the trigger of a prefix. The empty prefix covers every row of the slice.
    pub(super) fn add_keys(&mut self, slice: &Slice, index: Option<&Arc<IndexDef>>, prefix: &[u8]) {
        let number = index.map(|index| index.number);
        self.add(&Trigger::Keys(slice, number, prefix));
        let length = ((slice.table(), number), prefix.len());
        self.prefixes.insert(length, index.cloned());
    }
}

/// The index of all listeners of a node. A whole commit is looked up under one lock, so a feed that adds a listener
/// before it drops another one misses nothing.
#[derive(Default)]
pub(super) struct TriggerIndex(Mutex<Listeners>);

/// The contents of a [`TriggerIndex`].
#[derive(Default)]
struct Listeners {
    /// The feeds by trigger and listener number.
    feeds: BTreeMap<(TriggerHash, u64), Arc<DerivedFeed>>,
    prefixes: BTreeMap<KeyOrder, Prefixes>,
    next_number: u64,
}

/// The prefixes that are looked up in one index.
struct Prefixes {
    index: Option<Arc<IndexDef>>,
    /// The number of listeners for each length.
    lengths: BTreeMap<usize, usize>,
}

/// A guard that keeps a feed listening for a set of triggers.
pub(super) struct Listener {
    index: Arc<TriggerIndex>,
    number: u64,
    triggers: TriggerSet,
}

impl TriggerIndex {
    pub(super) fn listen(
        self: &Arc<Self>,
        feed: &Arc<DerivedFeed>,
        triggers: TriggerSet,
    ) -> Listener {
        let mut listeners = self.0.lock();
        let number = listeners.next_number;
        listeners.next_number += 1;
        for hash in &triggers.hashes {
            listeners.feeds.insert((*hash, number), Arc::clone(feed));
        }
        for ((order, length), index) in &triggers.prefixes {
            let prefixes = listeners
                .prefixes
                .entry(*order)
                .or_insert_with(|| Prefixes {
                    index: index.clone(),
                    lengths: BTreeMap::new(),
                });
            *prefixes.lengths.entry(*length).or_default() += 1;
        }
        Listener {
            index: Arc::clone(self),
            number,
            triggers,
        }
    }

    /// Passes each feed all of its changes in one call, so that it never shows a part of a commit.
    pub(super) fn route(&self, commit: &Commit<'_>) {
        let listeners = self.0.lock();
        if listeners.feeds.is_empty() {
            return;
        }
        let mut stale = Vec::new();
        for hash in unknown_changes(commit) {
            stale.extend(listeners.feeds_of(hash).cloned());
        }
        let mut by_trigger = HashMap::new();
        if commit.changes.len() <= COMMIT_CHANGES_MAX {
            by_trigger = listeners.changes_by_trigger(commit.changes);
        }
        let mut affected = BTreeMap::new();
        for (hash, changes) in &by_trigger {
            for feed in listeners.feeds_of(*hash) {
                let entry = affected.entry(Arc::as_ptr(feed));
                let (_, groups) = entry.or_insert_with(|| (Arc::clone(feed), Vec::new()));
                groups.push(changes.as_slice());
            }
        }
        drop(listeners);
        // These come first, so that a user who left a chat room counts nothing that was written there afterwards (I16).
        stale.iter().for_each(|feed| feed.request_run());
        for (feed, groups) in affected.values() {
            feed.push_changes(groups);
        }
    }
}

impl Listeners {
    fn feeds_of(&self, hash: TriggerHash) -> impl Iterator<Item = &Arc<DerivedFeed>> {
        let found = self.feeds.range((hash, 0)..=(hash, u64::MAX));
        found.map(|(_, feed)| feed)
    }

    /// Groups changes by the triggers that have listeners.
    fn changes_by_trigger(
        &self,
        changes: &[Arc<Change>],
    ) -> HashMap<TriggerHash, Vec<Arc<Change>>> {
        let mut found: HashMap<TriggerHash, Vec<Arc<Change>>> = HashMap::new();
        for change in changes {
            for hash in self.triggers_of(change) {
                if self.feeds_of(hash).next().is_some() {
                    found.entry(hash).or_default().push(Arc::clone(change));
                }
            }
        }
        found
    }

    fn triggers_of(&self, change: &Change) -> BTreeSet<TriggerHash> {
        let (table, mut hashes) = (change.table.number, BTreeSet::new());
        let orders = (table, None)..=(table, Some(IndexNumber(u32::MAX)));
        for ((_, number), prefixes) in self.prefixes.range(orders) {
            let slice = Slice::new(table, &change.scope);
            for key in entry_keys(prefixes.index.as_deref(), change) {
                for (length, _) in prefixes.lengths.range(..=key.len()) {
                    hashes.insert(Trigger::Keys(&slice, *number, &key[..*length]).hashed());
                }
            }
        }
        hashes
    }
}

/// Returns the triggers of the changes whose rows are not passed to feeds.
fn unknown_changes(commit: &Commit<'_>) -> BTreeSet<TriggerHash> {
    let mut triggers = TriggerSet::default();
    for table in commit.dropped_tables {
        triggers.add(&Trigger::Table(*table));
    }
    for slice in commit.incomplete_slices {
        triggers.add(&Trigger::Slice(slice));
    }
    for change in commit.membership_changes {
        match (&change.member, &change.nested) {
            (Some(member), _) => triggers.add(&Trigger::Memberships(change.table, &member.user)),
            (None, Some(nested)) => {
                triggers.add(&Trigger::Lookup(nested.key));
                triggers.add(&Trigger::Lookup(LookupKey::any(change.table)));
            }
            (None, None) => triggers.add(&Trigger::AnyMemberships(change.table)),
        }
    }
    if commit.changes.len() > COMMIT_CHANGES_MAX {
        let by_slice = (commit.changes)
            .chunk_by(|a, b| a.table.number == b.table.number && a.scope == b.scope);
        for changes in by_slice {
            let slice = Slice::new(changes[0].table.number, &changes[0].scope);
            triggers.add(&Trigger::Slice(&slice));
        }
    }
    triggers.hashes
}

/// Returns the index entries of a row before and after a change, or its primary key if `index` is `None`. There are
/// none if the index does not fit the table's version, whose feeds are then outdated.
pub(super) fn entry_keys(
    index: Option<&IndexDef>,
    change: &Change,
) -> impl Iterator<Item = Vec<u8>> {
    let table = &change.table;
    let rows = match &change.kind {
        ChangeKind::Insert { new: row } | ChangeKind::Delete { old: row, .. } => [Some(row), None],
        // An update never changes the primary key.
        ChangeKind::Update { old, new, .. } => [Some(new), index.map(|_| old)],
    };
    let key_of = |row: &Row| -> Option<Vec<u8>> {
        let values = Vec::from_iter(table.key_indexes().map(|column| &row.0[column]));
        let key = key_encoding::encode_key(&values)?.0;
        match index {
            Some(index) if !index.fits(table) => None,
            Some(index) => Some([index::values_of(index, table, row).bytes, key].concat()),
            None => Some(key),
        }
    };
    rows.map(|row| row.and_then(key_of)).into_iter().flatten()
}

impl Listener {
    pub(super) const fn triggers(&self) -> &TriggerSet {
        &self.triggers
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let mut listeners = self.index.0.lock();
        for hash in &self.triggers.hashes {
            listeners.feeds.remove(&(*hash, self.number));
        }
        for (order, length) in self.triggers.prefixes.keys() {
            let Some(prefixes) = listeners.prefixes.get_mut(order) else {
                continue;
            };
            if let Some(count) = prefixes.lengths.get_mut(length) {
                *count -= 1;
            }
            prefixes.lengths.retain(|_, count| *count > 0);
            if prefixes.lengths.is_empty() {
                listeners.prefixes.remove(order);
            }
        }
    }
}
