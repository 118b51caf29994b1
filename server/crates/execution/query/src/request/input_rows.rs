//! Typed rows that come with a request, from COPY or from an Arrow stream, and the INSERT that stores them.

use std::ops::Range;

use kalam_link_core::http::SqlRequest;
use kalam_link_core::{Value, quote};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value as Json;

/// The rows of a bulk insert. They take the place of the parameters of a one-row INSERT, so they get its permissions,
/// defaults, constraints and policies without being converted to JSON.
///
/// The INSERT copies each value, because a conflict or a replay can make it run again.
#[derive(Debug, Default, Deserialize)]
#[serde(from = "SentRows")]
pub struct InputRows {
    columns: Vec<String>,
    /// The values, row by row. The length is a multiple of the number of columns.
    values: Vec<InputValue>,
    /// The borrowed strings, which would otherwise be allocated once here and once more for their rows.
    strings: String,
    heap_bytes: usize,
    /// A hash of the input, which a request id covers in place of the parameters.
    pub hash: u64,
}

/// One value of [`InputRows`].
#[derive(Debug)]
enum InputValue {
    Owned(Value),
    /// The position of a TEXT value in the strings.
    Text(Range<usize>),
}

/// The form in which input rows are sent to another node.
#[derive(Serialize, Deserialize)]
struct SentRows {
    columns: Vec<String>,
    values: Vec<Value>,
    heap_bytes: usize,
}

impl From<SentRows> for InputRows {
    fn from(sent: SentRows) -> Self {
        Self {
            values: sent.values.into_iter().map(InputValue::Owned).collect(),
            heap_bytes: sent.heap_bytes,
            ..Self::new(sent.columns)
        }
    }
}

impl Serialize for InputRows {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let sent = SentRows {
            columns: self.columns.clone(),
            values: self
                .values
                .iter()
                .map(|value| self.copy_of(value))
                .collect(),
            heap_bytes: self.heap_bytes,
        };
        sent.serialize(serializer)
    }
}

/// The size of some input rows.
#[derive(Clone, Copy, Debug, Default)]
pub struct InputSize {
    pub values: usize,
    pub heap_bytes: usize,
}

impl InputRows {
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
        self.values.push(InputValue::Owned(value));
    }

    /// Works like [`push`](Self::push) for a TEXT value.
    #[inline]
    pub fn push_text(&mut self, text: &str) {
        let start = self.strings.len();
        self.strings.push_str(text);
        self.heap_bytes += text.len();
        self.values
            .push(InputValue::Text(start..self.strings.len()));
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

    /// Returns a copy of the rows from `start` on that have about `bytes` bytes. It has at least one row.
    #[must_use]
    pub fn part(&self, start: usize, bytes: usize) -> Self {
        let mut part = Self::new(self.columns.clone());
        for row in self.values.chunks(self.columns.len()).skip(start) {
            for value in row {
                match value {
                    InputValue::Owned(value) => part.push(value.clone()),
                    InputValue::Text(range) => part.push_text(&self.strings[range.clone()]),
                }
            }
            if part.size().written_bytes_min() >= bytes {
                break;
            }
        }
        part
    }

    /// Returns the number of complete rows.
    pub fn row_count(&self) -> usize {
        self.values.len() / self.columns.len()
    }

    /// Returns a copy of the value at a position of a row.
    #[inline]
    pub fn value(&self, row: usize, position: usize) -> Value {
        self.copy_of(&self.values[row * self.columns.len() + position])
    }

    #[inline]
    fn copy_of(&self, value: &InputValue) -> Value {
        match value {
            InputValue::Owned(value) => value.clone(),
            InputValue::Text(range) => Value::Text(self.strings[range.clone()].to_owned()),
        }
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
