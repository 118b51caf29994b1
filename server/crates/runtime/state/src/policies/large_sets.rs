//! Tests memberships that are too many to list. Other users may write a user's memberships, as they do with
//! invitations, so no number of them may cause an error.
//!
//! [`MembershipKeys`] looks each value up in the primary key of the membership table, in constant time and memory.
//! [`HashedSet`] serves the subqueries for which that is impossible, and live queries.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use kalam_model::{DataType, LargeSet, LookupError, MemberQuery, Scope, TableDef, Value};
use kalam_store::key_encoding::encode_key;
use kalam_store::{Slice, Snapshot, hot_tier};

use super::as_type;

/// One user's rows in a membership table whose primary key begins with the user column and the selected column, in
/// either order. Keys are always in RocksDB, so a lookup reads no segment.
pub(super) struct MembershipKeys {
    slice: Slice,
    user: Value,
    is_user_first: bool,
    has_longer_key: bool,
    selected_type: DataType,
}

impl MembershipKeys {
    /// Returns `None` if the primary key begins with other columns, or if a key does not show whether the subquery
    /// returns a value.
    pub(super) fn new(table: &TableDef, query: &MemberQuery, user: &Value) -> Option<Self> {
        let ([selected], true) = (&query.selected[..], query.filter.is_empty()) else {
            return None;
        };
        let user_column = table.position_of(query.user_column()?)?;
        let selected = table.position_of(*selected)?;
        let key = Vec::from_iter(table.key_indexes());
        let is_user_first = key.starts_with(&[user_column, selected]);
        (is_user_first || key.starts_with(&[selected, user_column])).then(|| Self {
            slice: Slice::new(table.number, &Scope::Shared),
            user: user.clone(),
            is_user_first,
            has_longer_key: key.len() > 2,
            selected_type: table.columns[selected].data_type,
        })
    }

    /// Returns the set of the selected values in a snapshot, which the set keeps open.
    pub(super) fn in_snapshot(self: Arc<Self>, snapshot: &Snapshot) -> Arc<dyn LargeSet> {
        Arc::new(StoredSet {
            keys: self,
            snapshot: snapshot.clone(),
        })
    }

    fn contains(&self, snapshot: &Snapshot, value: &Value) -> Result<bool, kalam_store::Error> {
        let value = as_type(value.clone(), self.selected_type);
        let columns = if self.is_user_first {
            [&self.user, &value]
        } else {
            [&value, &self.user]
        };
        let Some(prefix) = encode_key(&columns) else {
            return Ok(false);
        };
        let seq = if self.has_longer_key {
            hot_tier::live_seqs_under(snapshot, &self.slice, &prefix)
                .next()
                .transpose()?
        } else {
            hot_tier::live_seq(snapshot, &self.slice, &prefix)?
        };
        Ok(seq.is_some())
    }
}

/// A user's memberships in one snapshot.
struct StoredSet {
    keys: Arc<MembershipKeys>,
    snapshot: Snapshot,
}

impl LargeSet for StoredSet {
    fn contains(&self, value: &Value) -> Result<bool, LookupError> {
        let found = self.keys.contains(&self.snapshot, value);
        found.map_err(|error| LookupError {
            code: error.code(),
            source: Box::new(error),
        })
    }
}

/// A set that keeps 16 bytes per value or tuple, however long the values are. The 128-bit hashes have a random key, so
/// a collision can be neither expected nor constructed.
#[derive(Default)]
pub(super) struct HashedSet {
    hasher: RandomState,
    /// Sorted by [`finish`](Self::finish).
    hashes: Vec<[u64; 2]>,
}

impl HashedSet {
    /// Adds a tuple, unless it contains NULL.
    pub(super) fn insert(&mut self, values: &[&Value]) {
        let hash = self.hash(values);
        self.hashes.extend(hash);
    }

    pub(super) fn contains_tuple(&self, values: &[&Value]) -> bool {
        let hash = self.hash(values);
        hash.is_some_and(|hash| self.hashes.binary_search(&hash).is_ok())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    /// Prepares the set for lookups, after all values were added.
    pub(super) fn finish(mut self) -> Self {
        self.hashes.sort_unstable();
        self.hashes.dedup();
        self.hashes.shrink_to_fit();
        self
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of_val(self.hashes.as_slice())
    }

    /// Hashes a tuple. Returns `None` if it contains NULL.
    fn hash(&self, values: &[&Value]) -> Option<[u64; 2]> {
        let key = encode_key(values)?;
        Some([0_u8, 1].map(|half| self.hasher.hash_one((half, &key))))
    }
}

impl LargeSet for HashedSet {
    fn contains(&self, value: &Value) -> Result<bool, LookupError> {
        Ok(self.contains_tuple(&[value]))
    }
}
