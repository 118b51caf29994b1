//! Workarounds for the way DataFusion turns subqueries into joins.

mod multi_row_to_aggregate;
pub(crate) mod non_equi_scalar_to_join;
pub(crate) mod null_aware_predicates;
pub(crate) mod predicate_value_to_join;
mod pull_up_correlated_filters;
mod single_row_to_scalar;
