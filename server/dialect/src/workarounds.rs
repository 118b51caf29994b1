//! Workarounds for DataFusion bugs.

pub(crate) mod align_recursive_cte_metadata;
pub(crate) mod except_intersect_all;
pub(crate) mod hide_outer_join_constants;
pub(crate) mod keep_filter_above_aggregate;
pub(crate) mod keep_nulls_in_simplifier;
pub(crate) mod lead_lag_ignore_nulls;
pub(crate) mod strip_comparison_metadata;
pub(crate) mod subqueries;
