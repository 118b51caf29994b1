//! Tracks the size of a write while its rows are collected, so that an oversized write fails early.

use kalam_engine::COMMAND_BYTES_MAX;
use kalam_model::Mutation;
use kalam_query_runtime::Error;

/// The number of bytes that a delete counts as row data: its sequence number.
const SEQ_BYTES: usize = 10;

/// The size of a write so far. The configured limit applies to its row data. The engine's fixed limit on a command also
/// counts the overhead of each mutation, which dominates for small rows.
#[derive(Clone, Copy, Debug)]
pub struct WriteBudget {
    bytes: usize,
    /// A lower bound on the overhead. The engine checks the exact size.
    overhead_bytes: usize,
    bytes_max: usize,
}

impl WriteBudget {
    pub const fn new(bytes_max: usize) -> Self {
        Self {
            bytes: 0,
            overhead_bytes: 0,
            bytes_max,
        }
    }

    /// Returns the budget after earlier writes of this size.
    #[must_use]
    pub const fn after(mut self, bytes: usize) -> Self {
        self.bytes += bytes;
        self
    }

    pub const fn row_bytes(&self) -> usize {
        self.bytes
    }

    /// Fails if `more` additional bytes of row data would exceed a limit.
    pub fn check(&self, more: usize) -> Result<(), Error> {
        let bytes = self.bytes + more;
        if bytes > self.bytes_max || bytes + self.overhead_bytes > COMMAND_BYTES_MAX {
            return Err(Error::StatementTooLarge {
                bytes_max: self.bytes_max.min(COMMAND_BYTES_MAX),
            });
        }
        Ok(())
    }

    pub fn add(&mut self, more: usize) -> Result<(), Error> {
        self.bytes += more;
        self.check(0)
    }

    pub fn add_overhead(&mut self, more: usize) -> Result<(), Error> {
        self.overhead_bytes += more;
        self.check(0)
    }

    pub fn add_delete(&mut self) -> Result<(), Error> {
        self.bytes += SEQ_BYTES;
        self.add_overhead(Mutation::DELETE_BYTES - SEQ_BYTES)
    }
}
