//! A bound on the text that one evaluation goes through. Rows by key and the filters of live queries are judged on threads
//! that everybody shares: a statement of a kilobyte that compares a long text a hundred times must not keep them.

use std::cell::Cell;

use kalam_link_core::Value;

use crate::error::Error;

/// Bytes of text that may still be gone through.
#[derive(Debug)]
pub struct Effort(Cell<usize>);

impl Effort {
    /// For what has to be evaluated here, since no planner can take over: a fraction of a second.
    pub const LARGE: usize = 256 << 20;

    /// For a constant of a statement.
    pub const TINY: usize = 4 << 20;

    /// For what a planner evaluates on its own threads if it is more, and for each row that a live query judges: some
    /// milliseconds.
    pub const SMALL: usize = 32 << 20;

    #[must_use]
    pub const fn new(bytes: usize) -> Self {
        Self(Cell::new(bytes))
    }

    pub(crate) fn spend(&self, bytes: usize) -> Result<(), Error> {
        let left = self.0.get().checked_sub(bytes);
        self.0.set(left.ok_or(Error::TooMuchText)?);
        Ok(())
    }

    /// A value is about to be gone through.
    pub(super) fn read(&self, value: &Value) -> Result<(), Error> {
        match value {
            Value::Text(text) | Value::Json(text) => self.spend(text.len()),
            Value::Bytes(bytes) => self.spend(bytes.len()),
            _ => Ok(()),
        }
    }
}
