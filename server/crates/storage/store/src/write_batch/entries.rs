//! The ordered map of a batch's writes to one column family.
//!
//! The new rows of a slice have ascending keys, and their primary keys usually do. That is the worst case for a `BTreeMap`, which
//! searches each node from its start. A key above all others therefore goes to a queue, after one comparison.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, Range};

/// The value of a written key. `None` marks a deleted key.
type Value = Option<Vec<u8>>;

/// The written keys with their values.
#[derive(Default)]
pub(crate) struct Entries {
    tree: BTreeMap<Vec<u8>, Value>,
    /// The keys are ascending, and greater than all keys of `tree`.
    queue: VecDeque<(Vec<u8>, Value)>,
}

impl Entries {
    pub fn len(&self) -> usize {
        self.tree.len() + self.queue.len()
    }

    pub fn is_empty(&self) -> bool {
        self.tree.is_empty() && self.queue.is_empty()
    }

    pub fn get(&self, key: &[u8]) -> Option<&Value> {
        if self.is_above_all(key) {
            return None;
        }
        match self.queue.get(self.queued_below(key)) {
            Some((own, value)) if own.as_slice() == key => Some(value),
            _ => self.tree.get(key),
        }
    }

    /// Writes a key, and returns its previous value.
    pub fn insert(&mut self, key: Vec<u8>, value: Value) -> Option<Value> {
        if self.is_above_all(&key) {
            self.queue.push_back((key, value));
            return None;
        }
        while self.queue.front().is_some_and(|(own, _)| *own <= key) {
            self.tree.extend(self.queue.pop_front());
        }
        self.tree.insert(key, value)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Vec<u8>, &Value)> {
        let queued = self.queue.iter().map(|entry| (&entry.0, &entry.1));
        self.tree.iter().chain(queued)
    }

    /// Returns the entries in a non-empty range.
    pub fn range(&self, keys: Range<&[u8]>) -> impl Iterator<Item = (&Vec<u8>, &Value)> {
        let bounds = (Bound::Included(keys.start), Bound::Excluded(keys.end));
        let positions = self.queued_below(keys.start)..self.queued_below(keys.end);
        let queued = self.queue.range(positions);
        (self.tree.range::<[u8], _>(bounds)).chain(queued.map(|entry| (&entry.0, &entry.1)))
    }

    /// Moves all entries to the tree and returns it, for the rarer operations.
    pub fn make_tree(&mut self) -> &mut BTreeMap<Vec<u8>, Value> {
        self.tree.extend(self.queue.drain(..));
        &mut self.tree
    }

    fn is_above_all(&self, key: &[u8]) -> bool {
        let last = self.queue.back().map(|entry| &entry.0);
        let last = last.or_else(|| self.tree.keys().next_back());
        last.is_none_or(|last| last.as_slice() < key)
    }

    fn queued_below(&self, key: &[u8]) -> usize {
        self.queue.partition_point(|(own, _)| own.as_slice() < key)
    }
}
