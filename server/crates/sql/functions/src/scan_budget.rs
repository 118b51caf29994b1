//! Limits the amount of text that one evaluation may scan.
//!
//! Primary key lookups and live query filters run on shared threads. Without a limit, a short statement that compares a
//! long string a hundred times could block them.

use std::borrow::Cow;
use std::cell::Cell;

use kalam_link_core::Value;
use kalam_model::Edition;

use crate::error::Error;
use crate::json_operators::replace_unpaired_surrogates;

/// The number of bytes of text that an evaluation may still scan.
#[derive(Debug)]
pub struct ScanBudget {
    bytes: Cell<usize>,
    /// In edition 1, deep nesting and unpaired surrogates in JSON are errors.
    edition: Edition,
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
        Self::with_edition(bytes, Edition::NEWEST)
    }

    pub const fn with_edition(bytes: usize, edition: Edition) -> Self {
        Self {
            bytes: Cell::new(bytes),
            edition,
        }
    }

    pub(crate) const fn edition(&self) -> Edition {
        self.edition
    }

    /// Returns JSON in the form in which this evaluation reads it.
    #[inline]
    pub fn readable_json<'j>(&self, json: &'j str) -> Cow<'j, str> {
        if self.edition == Edition::V1 {
            Cow::Borrowed(json)
        } else {
            replace_unpaired_surrogates(json)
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
