//! The uncommitted writes of a transaction, which a snapshot shows on top of the database.
//!
//! They are kept in persistent (structurally shared) maps, so a clone takes constant time and later writes do not
//! change it. A savepoint is therefore a clone, and a running query keeps the version that it started with.

use std::collections::BTreeSet;
use std::ops::{Bound, Range};
use std::sync::{Arc, Mutex};

use kalam_model::TableNumber;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::db::Family;
use crate::hot_tier::Direction;
use crate::key_encoding::Slice;

/// The memory of a map entry without its key and value: a tree node and four allocation headers.
const ENTRY_BYTES: usize = 144;

/// A written key with its value, or with `None` if the key was deleted.
pub(super) type PendingEntry = (Arc<[u8]>, Option<Arc<[u8]>>);

/// The uncommitted writes to all column families.
#[derive(Clone, Default)]
pub(crate) struct PendingWrites {
    families: [FamilyWrites; Family::COUNT],
    /// The slices whose rows were written.
    pub slices: RedBlackTreeSetSync<Slice>,
    /// An upper bound on the memory of the entries. It includes those that were overwritten, which a savepoint may
    /// still hold.
    pub bytes: usize,
    /// The tables whose rows were used. Only private snapshots have the set, which all of a transaction share.
    pub used_tables: Option<Arc<Mutex<BTreeSet<TableNumber>>>>,
}

/// The uncommitted writes to one column family.
#[derive(Clone, Default)]
pub(crate) struct FamilyWrites {
    entries: RedBlackTreeMapSync<Arc<[u8]>, Option<Arc<[u8]>>>,
    /// The deleted ranges by their start. They are disjoint, and hide keys in the database, but not `entries`, which are newer.
    deleted: RedBlackTreeMapSync<Vec<u8>, Range<Vec<u8>>>,
}

impl PendingWrites {
    pub fn family(&self, family: Family) -> &FamilyWrites {
        &self.families[family as usize]
    }

    /// Writes a key. A `value` of `None` hides the key's value in the database.
    pub fn set(&mut self, family: Family, key: &[u8], value: Option<&[u8]>) {
        self.bytes += ENTRY_BYTES + key.len() + value.map_or(0, <[u8]>::len);
        let entries = &mut self.families[family as usize].entries;
        entries.insert_mut(Arc::from(key), value.map(Arc::from));
    }

    /// Removes the write to a key.
    pub fn unset(&mut self, family: Family, key: &[u8]) {
        self.families[family as usize].entries.remove_mut(key);
    }

    /// Deletes every key in a non-empty range.
    pub fn delete_range(&mut self, family: Family, mut range: Range<Vec<u8>>) {
        let writes = &mut self.families[family as usize];
        let from = Bound::Included(range.start.as_slice());
        while let Some((key, _)) = writes.nearest(Direction::Forward, from)
            && *key < *range.end
        {
            writes.entries.remove_mut(&*key);
        }
        self.bytes += ENTRY_BYTES + range.start.len() + range.end.len();
        while let Some(other) = writes.last_deleted_from(&range.end).cloned()
            && other.end >= range.start
        {
            writes.deleted.remove_mut(&other.start);
            range = range.start.min(other.start)..range.end.max(other.end);
        }
        writes.deleted.insert_mut(range.start.clone(), range);
    }
}

impl FamilyWrites {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.deleted.is_empty()
    }

    /// Returns the value of a key that was written, `Some(None)` for a deleted key, and `None` if the database has the
    /// key's current value.
    pub fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        match self.entries.get(key) {
            Some(value) => Some(value.as_deref()),
            None => self.deleted_range(key).map(|_| None),
        }
    }

    /// Returns a deleted range that contains the key.
    pub(super) fn deleted_range(&self, key: &[u8]) -> Option<&Range<Vec<u8>>> {
        (self.last_deleted_from(key)).filter(|range| key < range.end.as_slice())
    }

    /// Returns the last deleted range that starts at or before the key.
    fn last_deleted_from(&self, key: &[u8]) -> Option<&Range<Vec<u8>>> {
        if self.deleted.is_empty() {
            return None;
        }
        let starts = (Bound::Unbounded, Bound::Included(key));
        let (_, range) = self.deleted.range::<[u8], _>(starts).next_back()?;
        Some(range)
    }

    /// Returns the first entry from `start` on, in the given direction.
    pub(super) fn nearest(
        &self,
        direction: Direction,
        start: Bound<&[u8]>,
    ) -> Option<PendingEntry> {
        let (key, value) = match direction {
            Direction::Forward => self
                .entries
                .range::<[u8], _>((start, Bound::Unbounded))
                .next(),
            Direction::Reverse => self
                .entries
                .range::<[u8], _>((Bound::Unbounded, start))
                .next_back(),
        }?;
        Some((Arc::clone(key), value.clone()))
    }
}
