//! Names the keys that a transaction locks.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use kalam_model::{IndexNumber, RowKey, TableNumber};

use crate::hot_tier::KeyRange;
use crate::key_encoding::Slice;

/// The name of a row lock. It is a hash, so that it has a fixed size and keeps no user data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LockKey {
    pub table: TableNumber,
    hash: u64,
}

impl LockKey {
    /// The number of keys that one statement locks, which keeps the cost of a bulk write low.
    pub const PER_STATEMENT_MAX: usize = 100;

    /// Names a primary key, or a value of an index.
    #[must_use]
    pub fn new(slice: &Slice, index: Option<IndexNumber>, key: &RowKey) -> Self {
        Self::of_range(slice, index, &KeyRange::with_prefix(key))
    }

    pub(super) fn of_range(slice: &Slice, index: Option<IndexNumber>, keys: &KeyRange) -> Self {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        Self {
            table: slice.table(),
            hash: hasher.hash_one((slice.prefix(), index, keys)),
        }
    }
}
