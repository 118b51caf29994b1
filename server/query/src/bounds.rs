//! Resource limits.

use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::Expr;

use crate::functions::{growth, windows};

/// Rows of one batch at most.
pub(crate) const BATCH_ROWS: usize = 8_192;

/// Bytes of values that one call of a function may give for one batch.
pub(crate) const VALUES_BYTES_MAX: usize = kalam_sql::TEXT_BYTES_MAX;

/// The call with the bound of its function. What `a || b` and `[a, b]` become is DataFusion's own function and not that of
/// [`all`]. Aggregates have a bound over windows only.
pub(crate) fn bounded_call(expr: Expr) -> Transformed<Expr> {
    let mut call = match expr {
        Expr::ScalarFunction(call) => call,
        Expr::WindowFunction(call) => return windows::counted(call),
        other => return Transformed::no(other),
    };
    let bounded = growth::bounded(Arc::clone(&call.func));
    let changed = !Arc::ptr_eq(&bounded, &call.func);
    call.func = bounded;
    Transformed::new_transformed(Expr::ScalarFunction(call), changed)
}
