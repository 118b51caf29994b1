//! The results of a policy's subqueries, and the keys by which changes to them are recorded.

use std::cmp::Ordering;
use std::sync::Arc;

use kalam_link_core::{ErrorCode, Value};
use twox_hash::XxHash64;

use crate::row::RowKey;
use crate::table::{ColumnId, TableNumber};

/// A sorted set of non-NULL values of one type. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ValueSet(Arc<[Value]>);

/// A set of values that can be tested but not listed. Other users may write a user's memberships, so their number must
/// not be limited.
pub trait LargeSet: Send + Sync {
    /// Returns whether the set contains the value. It never contains NULL.
    fn contains(&self, value: &Value) -> Result<bool, LookupError>;
}

/// The failure of a [`LargeSet`] that reads from storage.
#[derive(Debug, thiserror::Error)]
#[error("reading the user's memberships failed")]
pub struct LookupError {
    pub code: ErrorCode,
    pub source: Box<dyn std::error::Error + Send + Sync>,
}

/// The rows of a membership table that have one value in one column, such as the members of one organisation. A nested
/// subquery depends on the keys that it looks up. A collision of two hashes only causes a needless reload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LookupKey {
    pub table: TableNumber,
    pub hash: u64,
}

impl LookupKey {
    /// Creates the key for an encoded value. The hash is stored, so it must never change.
    #[must_use]
    pub fn new(table: TableNumber, column: ColumnId, value: &RowKey) -> Self {
        let hash = XxHash64::oneshot(u64::from(column.0), &value.0);
        Self { table, hash }
    }

    /// Returns the key that stands for all rows of the table.
    #[must_use]
    pub const fn any(table: TableNumber) -> Self {
        Self { table, hash: 0 }
    }
}

impl ValueSet {
    /// Creates a set. NULL is dropped, because it equals no value.
    #[must_use]
    pub fn new(mut values: Vec<Value>) -> Self {
        values.retain(|value| !value.is_null());
        values.sort_by(order);
        values.dedup();
        Self(values.into())
    }

    #[must_use]
    pub fn values(&self) -> &[Value] {
        &self.0
    }

    #[must_use]
    pub fn contains(&self, value: &Value) -> bool {
        self.0.binary_search_by(|known| order(known, value)).is_ok()
    }

    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.0) + self.0.iter().map(Value::heap_bytes).sum::<usize>()
    }

    pub(super) fn intersect(&self, values: &[Value]) -> Vec<Value> {
        let known = values.iter().filter(|value| self.contains(value));
        known.cloned().collect()
    }
}

/// Orders values for a set. Values of different types are never equal.
fn order(a: &Value, b: &Value) -> Ordering {
    a.compare(b).unwrap_or(Ordering::Less)
}
