//! Limits the amount of text that one evaluation may scan.
//!
//! Primary key lookups and live query filters run on shared threads. Without a limit, a short statement that compares a
//! long string a hundred times could block them.

use std::cell::Cell;

use kalam_link_core::Value;

use crate::error::Error;

/// The number of bytes of text that an evaluation may still scan.
#[derive(Debug)]
pub struct ScanBudget {
    bytes: Cell<usize>,
}

impl ScanBudget {
    /// The budget for evaluations that cannot fall back to the planner. Using it up takes a fraction of a second.
    pub const LARGE: usize = 256 << 20;

    /// The budget for the constants of a statement.
    pub const TINY: usize = 4 << 20;

    /// The budget for evaluations that fall back to the planner's own threads when it runs out, and for each row that a
    /// live query filters. Using it up takes a few milliseconds.
    pub const SMALL: usize = 32 << 20;

    #[must_use]
    #[inline]
    pub const fn new(bytes: usize) -> Self {
        Self {
            bytes: Cell::new(bytes),
        }
    }

    #[must_use]
    pub const fn remaining(&self) -> usize {
        self.bytes.get()
    }

    #[inline]
    pub fn spend(&self, bytes: usize) -> Result<(), Error> {
        // `ok_or` would construct and drop an error for every value.
        let Some(left) = self.bytes.get().checked_sub(bytes) else {
            return Err(Error::TooMuchText);
        };
        self.bytes.set(left);
        Ok(())
    }

    /// Charges the budget for scanning `value`.
    #[inline]
    pub fn charge_for(&self, value: &Value) -> Result<(), Error> {
        match value {
            Value::Text(text) | Value::Json(text) => self.spend(text.len()),
            Value::Bytes(bytes) => self.spend(bytes.len()),
            _ => Ok(()),
        }
    }
}
