//! Resource limits.

pub(crate) mod batch_bytes;
pub mod cancellation;
pub(crate) mod function_result_size;
pub mod memory;
pub(crate) mod reduce_batch_rows;
mod regex_search_time;
mod window_aggregate_size;
pub(crate) mod yield_after_batch;

use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::Expr;

/// Rows of one batch at most.
pub const BATCH_ROWS: usize = 8_192;

/// Bytes of values that one call of a function may give for one batch.
pub(crate) const VALUES_BYTES_MAX: usize = kalam_sql::TEXT_BYTES_MAX;

/// The call with the bound of its function. What `a || b` and `[a, b]` become is DataFusion's own function and not that of
/// [`all`]. Aggregates have a bound over windows only.
pub(crate) fn bounded_call(expr: Expr) -> Transformed<Expr> {
    let mut call = match expr {
        Expr::ScalarFunction(call) => call,
        Expr::WindowFunction(call) => return window_aggregate_size::counted(call),
        other => return Transformed::no(other),
    };
    let bounded = function_result_size::bounded(Arc::clone(&call.func));
    let changed = !Arc::ptr_eq(&bounded, &call.func);
    call.func = bounded;
    Transformed::new_transformed(Expr::ScalarFunction(call), changed)
}
