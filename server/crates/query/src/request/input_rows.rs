//! Typed rows that come with a request, from COPY or from an Arrow stream, and the INSERT that stores them.

use kalam_link_core::http::SqlRequest;
use kalam_link_core::{Value, quote};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// The rows of a bulk insert. They take the place of the parameters of a one-row INSERT, so they get its permissions,
/// defaults, constraints and policies without being converted to JSON.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct InputRows {
    columns: Vec<String>,
    /// The values, row by row. The length is a multiple of the number of columns.
    values: Vec<Value>,
    heap_bytes: usize,
    /// A hash of the input, which a request id covers in place of the parameters.
    #[serde(skip)]
    pub hash: u64,
}

/// The size of some input rows.
#[derive(Clone, Copy, Debug, Default)]
pub struct InputSize {
    pub values: usize,
    pub heap_bytes: usize,
}

impl InputRows {
    /// The first cluster level at which a leader can replay a transaction that has input rows.
    pub const LEVEL: u32 = 10;

    /// Creates an empty list of rows. There must be at least one column.
    #[must_use]
    pub fn new(columns: Vec<String>) -> Self {
        Self {
            columns,
            ..Self::default()
        }
    }

    pub fn with_capacity(columns: Vec<String>, size: InputSize) -> Self {
        Self {
            values: Vec::with_capacity(size.values),
            ..Self::new(columns)
        }
    }

    /// Adds the next value of the last row, or starts the next row.
    #[inline]
    pub fn push(&mut self, value: Value) {
        self.heap_bytes += value.heap_bytes();
        self.values.push(value);
    }

    #[must_use]
    pub const fn size(&self) -> InputSize {
        InputSize {
            values: self.values.len(),
            heap_bytes: self.heap_bytes,
        }
    }

    /// Returns the request that inserts the rows into `table`, which is a name in SQL syntax. Run it with the rows in
    /// `RequestMeta::input_rows`.
    #[must_use]
    pub fn insert_into(&self, table: &str) -> SqlRequest {
        let names = Vec::from_iter(self.columns.iter().map(|name| quote::identifier(name)));
        let placeholders = Vec::from_iter((1..=names.len()).map(|number| format!("${number}")));
        SqlRequest {
            sql: format!(
                "INSERT INTO {table} ({}) VALUES ({})",
                names.join(", "),
                placeholders.join(", ")
            ),
            // These only satisfy the check of the parameter count. The INSERT reads the input rows instead.
            params: Some(vec![Json::Null; names.len()]),
            ..SqlRequest::default()
        }
    }

    pub fn rows(&self) -> impl ExactSizeIterator<Item = &[Value]> {
        self.values.chunks_exact(self.columns.len())
    }
}

impl InputSize {
    /// Returns a lower bound on the size that counts towards `limits.command_bytes_max`.
    #[must_use]
    pub const fn written_bytes_min(self) -> usize {
        const NULL_BYTES: usize = 5;
        (self.values.saturating_mul(NULL_BYTES)).saturating_add(self.heap_bytes)
    }

    /// Estimates the memory of the rows, including the copies that their INSERT makes.
    #[must_use]
    pub const fn insert_memory_bytes(self) -> usize {
        const COPIES: usize = 3;
        COPIES * self.memory_bytes()
    }

    pub const fn memory_bytes(self) -> usize {
        self.values * size_of::<Value>() + self.heap_bytes
    }
}
