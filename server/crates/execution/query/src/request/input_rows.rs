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
    names: Vec<String>,
    /// One for each name.
    columns: Vec<InputColumn>,
    /// The position of the next pushed value in its row.
    next: usize,
    /// The borrowed strings, which would otherwise be allocated once here and once more for their rows.
    strings: String,
    size: InputSize,
    /// A hash of the input, which a request id covers in place of the parameters.
    pub hash: u64,
}

/// The values of one column of [`InputRows`].
#[derive(Debug)]
pub(super) enum InputColumn {
    Values(Vec<InputValue>),
    /// Numbers or timestamps without NULLs, in a quarter of the memory, and the function that restores each.
    Words(Vec<i64>, fn(i64) -> Value),
}

/// One value of an [`InputColumn`].
#[derive(Debug)]
pub(super) enum InputValue {
    Owned(Value),
    /// The position of a TEXT value in the strings.
    Text(Range<usize>),
}

/// The form in which input rows are sent to another node.
#[derive(Serialize, Deserialize)]
struct SentRows {
    columns: Vec<String>,
    /// The values, row by row.
    values: Vec<Value>,
    heap_bytes: usize,
}

impl From<SentRows> for InputRows {
    fn from(sent: SentRows) -> Self {
        let mut rows = Self::new(sent.columns);
        sent.values.into_iter().for_each(|value| rows.push(value));
        rows
    }
}

impl Serialize for InputRows {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let sent = SentRows {
            columns: self.names.clone(),
            values: (0..self.row_count())
                .flat_map(|row| self.row(row))
                .collect(),
            heap_bytes: self.size.heap_bytes,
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
    pub fn new(names: Vec<String>) -> Self {
        let columns = names.iter().map(|_| InputColumn::Values(Vec::new()));
        let columns = columns.collect();
        Self::of_columns(names, columns, InputSize::default())
    }

    /// Creates complete rows from columns of equal length. No value may be pushed to them.
    pub(super) fn of_columns(
        names: Vec<String>,
        columns: Vec<InputColumn>,
        size: InputSize,
    ) -> Self {
        Self {
            names,
            columns,
            size,
            ..Self::default()
        }
    }

    /// Adds the next value of the last row, or starts the next row.
    #[inline]
    pub fn push(&mut self, value: Value) {
        self.size.heap_bytes += value.heap_bytes();
        self.append(InputValue::Owned(value));
    }

    /// Works like [`push`](Self::push) for a TEXT value.
    #[inline]
    pub fn push_text(&mut self, text: &str) {
        let start = self.strings.len();
        self.strings.push_str(text);
        self.size.heap_bytes += text.len();
        self.append(InputValue::Text(start..self.strings.len()));
    }

    #[inline]
    fn append(&mut self, value: InputValue) {
        let InputColumn::Values(values) = &mut self.columns[self.next] else {
            unreachable!("only complete rows have words");
        };
        values.push(value);
        self.size.values += 1;
        self.next += 1;
        if self.next == self.columns.len() {
            self.next = 0;
        }
    }

    #[must_use]
    pub const fn size(&self) -> InputSize {
        self.size
    }

    /// Returns the request that inserts the rows into `table`, which is a name in SQL syntax. Run it with the rows in
    /// `RequestMeta::input_rows`.
    #[must_use]
    pub fn insert_into(&self, table: &str) -> SqlRequest {
        let names = Vec::from_iter(self.names.iter().map(|name| quote::identifier(name)));
        let placeholders = Vec::from_iter((1..=names.len()).map(|number| format!("${number}")));
        SqlRequest {
            sql: format!(
                "INSERT INTO {table} ({}) OVERRIDING SYSTEM VALUE VALUES ({})",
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
        let mut part = Self::new(self.names.clone());
        for row in start..self.row_count() {
            self.row(row).for_each(|value| part.push(value));
            if part.size().written_bytes_min() >= bytes {
                break;
            }
        }
        part
    }

    /// Returns the number of complete rows.
    pub fn row_count(&self) -> usize {
        self.size.values / self.columns.len()
    }

    /// Returns a copy of the value at a position of a row.
    #[inline]
    pub fn value(&self, row: usize, position: usize) -> Value {
        match &self.columns[position] {
            InputColumn::Words(words, restore) => restore(words[row]),
            InputColumn::Values(values) => match &values[row] {
                InputValue::Owned(value) => value.clone(),
                InputValue::Text(range) => Value::Text(self.strings[range.clone()].to_owned()),
            },
        }
    }

    fn row(&self, row: usize) -> impl Iterator<Item = Value> {
        (0..self.columns.len()).map(move |position| self.value(row, position))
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
