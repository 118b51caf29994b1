//! Workarounds for bugs and missing features in DataFusion.
//!
//! Each module comment shows a query that DataFusion gets wrong, and links to the upstream issue if one is known. It names
//! the latest version in which the query was seen to fail. When DataFusion is upgraded, run that query without the
//! workaround to find out whether it is still needed. A module that names an older version may be needless. Delete it
//! once its tests and the random queries pass without it.
//!
//! The examples use these tables, whose `id` columns are NOT NULL:
//! - `t (id, a)` has the rows `(1, 1)`, `(2, 2)` and `(3, NULL)`.
//! - `u (id, t_id, b)` has the rows `(1, 1, 10)`, `(2, 1, NULL)` and `(3, 2, 20)`.

pub(crate) mod align_recursive_cte_metadata;
pub(crate) mod cast_recursive_terms;
pub(crate) mod defer_join_keys;
pub(crate) mod except_intersect_all;
pub(crate) mod failed_limits;
pub(crate) mod functional_dependencies;
pub(crate) mod hide_input_orders;
pub(crate) mod keep_filter_above_aggregate;
pub(crate) mod keep_regex_backslashes;
pub(crate) mod lateral_limit;
pub(crate) mod lateral_unnest;
pub(crate) mod project_recursive_terms;
pub(crate) mod qualify_wildcards;
pub(crate) mod range_frames;
pub(crate) mod remove_repeated_sort_keys;
pub(crate) mod sort_above_windows;
pub(crate) mod strip_coalesce_metadata;
pub(crate) mod strip_comparison_metadata;
pub(crate) mod strip_values_metadata;
pub(crate) mod subqueries;
pub(crate) mod values_with_subqueries;
