//! What stops a statement, and how much room its results have left.

use std::time::{Duration, Instant};

use kalam_link_core::Field;

use crate::error::Error;

/// Longer texts hold literals and do not come twice.
pub(crate) const TEXT_BYTES_MAX: usize = 32 << 10;

/// What stops a statement. Each limit is an error of its own (I13).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Milliseconds for one statement. A write that was handed to the engine is waited for all the same.
    pub statement_timeout_ms: u64,
    /// Rows of one result.
    pub result_rows_max: u64,
    /// Bytes of the results of one request in their encoded form.
    pub result_bytes_max: u64,
    /// Memory of all running queries together.
    pub query_memory_bytes: u64,
    /// Bytes of rows that one statement or transaction writes.
    pub command_bytes_max: usize,
    /// Bytes of SQL text of one request.
    pub sql_bytes_max: usize,
    /// Memory of all answers that clients have not read yet.
    pub unsent_answers_bytes: u64,
    /// Memory of parsed statements that are kept for their next use.
    pub statement_cache_bytes: u64,
    /// Memory of plans that are kept for their next use.
    pub plan_cache_bytes: u64,
    /// Rows that a plain query may read before it is left to the planner.
    pub direct_rows_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            statement_timeout_ms: 30_000,
            result_rows_max: 1_000_000,
            result_bytes_max: 64 << 20,
            query_memory_bytes: 256 << 20,
            unsent_answers_bytes: 512 << 20,
            command_bytes_max: 16 << 20,
            sql_bytes_max: 4 << 20,
            statement_cache_bytes: 8 << 20,
            plan_cache_bytes: 16 << 20,
            direct_rows_max: 4_096,
        }
    }
}

impl Limits {
    /// Of a statement that begins now.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_millis(self.statement_timeout_ms)
    }
}

/// What the results of a request may still hold. One that does not fit is an error and never shorter (I13).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    /// Of each result.
    rows_max: u64,
    /// Of all results together.
    bytes_max: u64,
    /// Of the results that are there.
    bytes: u64,
}

impl Room {
    pub const fn new(limits: &Limits) -> Self {
        Self {
            rows_max: limits.result_rows_max,
            bytes_max: limits.result_bytes_max,
            bytes: 0,
        }
    }

    /// Counts a result that is there.
    pub fn take(&mut self, schema: &[Field], rows_bytes: usize) {
        let fields = schema
            .iter()
            .map(|field| size_of::<Field>() + field.name.len());
        self.bytes += (fields.sum::<usize>() + rows_bytes) as u64;
    }

    /// Whether another result may have as much.
    pub fn check(&self, rows: u64, bytes: usize) -> Result<(), Error> {
        if rows > self.rows_max {
            return Err(Error::TooManyRows {
                rows_max: self.rows_max,
            });
        }
        self.check_bytes(bytes)
    }

    pub fn check_bytes(&self, bytes: usize) -> Result<(), Error> {
        if self.bytes + bytes as u64 > self.bytes_max {
            return Err(Error::ResultTooLarge {
                bytes_max: self.bytes_max,
            });
        }
        Ok(())
    }
}
