//! The limits on a statement's time, memory and result size.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use kalam_model::Field;
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// The longest SQL text that is cached. Longer texts contain literals and are unlikely to be repeated.
pub const CACHED_SQL_BYTES_MAX: usize = 32 << 10;

/// The size limit of a streamed row, on a server with enough memory.
pub(crate) const STREAMED_ROW_BYTES_MAX: usize = 64 << 20;

/// The resource limits of the executor. Exceeding a limit on a statement fails it with a specific error (I13).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The time limit of one statement. A write that the engine has accepted is awaited even after the deadline.
    pub statement_timeout_ms: u64,
    /// The maximum number of rows in one result.
    pub result_rows_max: u64,
    /// The maximum encoded size of all results of one request.
    pub result_bytes_max: u64,
    /// The memory limit that all running queries share.
    pub query_memory_bytes: u64,
    /// The memory limit for input buffers, parameters, syntax trees and prepared statements.
    pub request_memory_bytes: u64,
    /// The directory for the temporary files of sorts and aggregates. Without one, a query must fit in memory.
    pub spill_dir: Option<PathBuf>,
    /// The size limit of those files.
    pub spill_bytes_max: u64,
    /// The duration from which a statement is written to the slow-query log, or 0 for no log.
    pub slow_query_ms: u64,
    /// The maximum size of the rows that one statement or transaction writes.
    pub command_bytes_max: usize,
    /// The maximum size of the SQL text of one request.
    pub sql_bytes_max: usize,
    /// The memory limit for all responses that are being built, or that clients have not read yet.
    pub unsent_answers_bytes: u64,
    /// The number of durable writers that an account can create per hour on one node.
    pub writers_per_hour: u32,
    /// The size of the cache of parsed statements.
    pub statement_cache_bytes: u64,
    /// The size of the cache of logical plans.
    pub plan_cache_bytes: u64,
    /// The size of the cache of query results.
    pub result_cache_bytes: u64,
    /// A direct read of fewer rows bypasses the result cache, because validating a cached result would cost more.
    pub result_cache_rows_min: usize,
    /// The number of rows that a direct read may read before it falls back to the planner.
    pub direct_rows_max: usize,
    /// The time from BEGIN after which an interactive transaction is rolled back.
    pub transaction_timeout_ms: u64,
    /// The memory limit that all interactive transactions share.
    pub transaction_memory_bytes: u64,
    /// The part of that memory that one user's transactions may take.
    pub transaction_memory_per_user_bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            statement_timeout_ms: 30_000,
            result_rows_max: 1_000_000,
            result_bytes_max: 64 << 20,
            query_memory_bytes: 256 << 20,
            request_memory_bytes: 2 << 30,
            spill_dir: None,
            spill_bytes_max: 8 << 30,
            slow_query_ms: 1_000,
            unsent_answers_bytes: 512 << 20,
            writers_per_hour: 100,
            command_bytes_max: 16 << 20,
            sql_bytes_max: 64 << 20,
            statement_cache_bytes: 8 << 20,
            plan_cache_bytes: 16 << 20,
            result_cache_bytes: 16 << 20,
            result_cache_rows_min: 256,
            direct_rows_max: 4_096,
            transaction_timeout_ms: 300_000,
            transaction_memory_bytes: 256 << 20,
            transaction_memory_per_user_bytes: 64 << 20,
        }
    }
}

impl Limits {
    /// Returns the deadline of a statement that starts now.
    #[inline]
    pub fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_millis(self.statement_timeout_ms)
    }

    /// Returns the size limit of a row that is streamed to a client or to another statement.
    pub fn streamed_row_bytes_max(&self) -> usize {
        let half = usize::try_from(self.unsent_answers_bytes / 2).unwrap_or(usize::MAX);
        half.clamp(STREAMED_ROW_BYTES_MAX / 4, STREAMED_ROW_BYTES_MAX)
    }
}

/// The rows and bytes that a request may still return. A result that does not fit is an error, and is never truncated
/// (I13).
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ResultBudget {
    /// The row limit of each result.
    rows_max: u64,
    /// The byte limit of all results together.
    bytes_max: u64,
    /// The bytes used by the results so far.
    bytes: u64,
}

impl ResultBudget {
    #[inline]
    pub const fn new(limits: &Limits) -> Self {
        Self {
            rows_max: limits.result_rows_max,
            bytes_max: limits.result_bytes_max,
            bytes: 0,
        }
    }

    /// Returns the budget with lower limits.
    #[must_use]
    pub fn at_most(self, rows: u64, bytes: u64) -> Self {
        Self {
            rows_max: self.rows_max.min(rows),
            bytes_max: self.bytes_max.min(bytes),
            ..self
        }
    }

    /// Charges a finished result to the budget.
    #[inline]
    pub fn charge(&mut self, schema: &[Field], rows_bytes: usize) {
        let fields = schema
            .iter()
            .map(|field| size_of::<Field>() + field.name.len());
        self.bytes += (fields.sum::<usize>() + rows_bytes) as u64;
    }

    /// Fails if another result with `rows` rows and `bytes` bytes would exceed the budget.
    #[inline]
    pub fn check(&self, rows: u64, bytes: usize) -> Result<(), Error> {
        if rows > self.rows_max {
            return Err(Error::TooManyRows {
                rows_max: self.rows_max,
            });
        }
        self.check_bytes(bytes)
    }

    #[inline]
    pub fn check_bytes(&self, bytes: usize) -> Result<(), Error> {
        if self.bytes + bytes as u64 > self.bytes_max {
            return Err(Error::ResultTooLarge {
                bytes_max: self.bytes_max,
            });
        }
        Ok(())
    }
}
