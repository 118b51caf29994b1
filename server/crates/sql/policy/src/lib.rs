//! Compiles the condition of a row-level security policy to its stored form, without I/O. `kalam-state` evaluates that form.

mod condition;
mod row_filter;
mod single_row;
mod subquery;
mod terms;

pub use condition::{ConditionContext, ConditionUse, Scans, compile_condition, compile_expanded};
pub use row_filter::not_allowed;
pub use single_row::{is_row_count, selected_value};
pub use subquery::is_scan;
