//! Resource limits that keep one query from exhausting the server's memory or blocking its threads.
//!
//! DataFusion tracks only the memory that some of its operators buffer, sizes batches by row count alone, and cannot
//! interrupt a long computation. These modules close those gaps. They can make a query fail, but they do not change the
//! rows that it returns.

pub(crate) mod batch_bytes;
pub mod cancellation;
pub(crate) mod deep_expressions;
pub(crate) mod filter_growth;
pub(crate) mod function_result_size;
pub(crate) mod join_size;
pub mod memory;
pub(crate) mod nested_aliases;
pub(crate) mod nested_conditions;
pub(crate) mod nested_operands;
pub(crate) mod nested_results;
pub(crate) mod nested_types;
pub(crate) mod plan_size;
pub(crate) mod reduce_batch_rows;
pub(crate) mod regex_search_time;
pub(crate) mod repeated_operands;
pub(crate) mod sort_orders;
pub mod spilling;
pub(crate) mod syntax_size;
mod window_aggregate_size;
pub(crate) mod yield_after_batch;

use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::Expr;

/// The maximum number of rows in a batch.
pub const BATCH_ROWS: usize = 8_192;

/// The maximum number of bytes that one function call may return for one batch. Batches are sized against
/// [`memory::batch_bytes_max`], which is at most this limit.
pub(crate) const VALUES_BYTES_MAX: usize = kalam_sql::TEXT_BYTES_MAX;

/// Wraps a function call so that its size limit applies.
///
/// Registering wrapped functions is not enough, because the planner turns `a || b` and `[a, b]` into calls of
/// DataFusion's unwrapped functions. Aggregates are wrapped only when they are used as window functions.
pub(crate) fn bounded_call(expr: Expr) -> Transformed<Expr> {
    let mut call = match expr {
        Expr::ScalarFunction(call) => call,
        Expr::WindowFunction(call) => return window_aggregate_size::track_window_aggregate(call),
        other => return Transformed::no(other),
    };
    let bounded = function_result_size::with_size_limit(Arc::clone(&call.func));
    let changed = !Arc::ptr_eq(&bounded, &call.func);
    call.func = bounded;
    Transformed::new_transformed(Expr::ScalarFunction(call), changed)
}
