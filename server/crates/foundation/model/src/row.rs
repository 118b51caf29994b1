//! Rows and their keys.

use kalam_link_core::Value;
use serde::{Deserialize, Serialize};

use crate::versioned_msgpack;

/// The values of a row in column order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Row(pub Vec<Value>);

impl Row {
    /// Returns the memory used by the row, for enforcing limits.
    #[must_use]
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        self.0
            .iter()
            .map(|value| size_of::<Value>() + value.heap_bytes())
            .sum()
    }

    /// Estimates the row's size in an encoded command, erring slightly high.
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
        const LENGTH_BYTES: usize = 3;
        LENGTH_BYTES
            + self
                .0
                .iter()
                .map(versioned_msgpack::value_bytes)
                .sum::<usize>()
    }
}

/// The primary key of a row, encoded so that byte order equals value order.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RowKey(pub Vec<u8>);
