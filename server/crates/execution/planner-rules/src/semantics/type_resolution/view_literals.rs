//! Identifies the time literals of views, which are read in UTC so that a reader's time zone cannot change a view's filter.

use std::cell::RefCell;
use std::collections::BTreeSet;

use datafusion::common::Result;

use crate::error::Error;

thread_local! {
    static CURRENT: RefCell<ViewLiterals> = RefCell::default();
}

/// The times without an offset in a statement. A plan does not record the origin of a literal, so its text identifies it.
#[derive(Debug, Default)]
pub struct ViewLiterals {
    /// The literals of the views that the statement reads.
    pub of_views: BTreeSet<String>,
    /// The statement's own literals and parameters.
    pub of_statement: BTreeSet<String>,
}

impl ViewLiterals {
    /// Runs `resolve`, which resolves the types of a plan with these literals.
    pub fn scope<T>(self, resolve: impl FnOnce() -> T) -> T {
        struct Restore(ViewLiterals);
        impl Drop for Restore {
            fn drop(&mut self) {
                CURRENT.set(std::mem::take(&mut self.0));
            }
        }
        let _outer = Restore(CURRENT.replace(self));
        resolve()
    }
}

/// Returns whether a view has this literal.
pub(super) fn contains(text: &str) -> bool {
    CURRENT.with_borrow(|literals| literals.of_views.contains(text))
}

/// Returns whether a literal is read in UTC. Fails if both a view and the statement have it.
pub(super) fn is_in_utc(text: &str) -> Result<bool> {
    let is_in_view = contains(text);
    if is_in_view && CURRENT.with_borrow(|literals| literals.of_statement.contains(text)) {
        let what = format!("using '{text}' both in a query and in its view in this time zone");
        let hint = "add an offset to the query's value, or write it as a DATE or TIMESTAMP literal";
        return Err(Error::unsupported_with_hint(what, hint).external());
    }
    Ok(is_in_view)
}
