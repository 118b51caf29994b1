//! Workarounds for DataFusion's decorrelation, which turns subqueries into joins.
//!
//! A subquery is correlated if it refers to columns of an outer query. The analyzer rule in [`null_aware_predicates`]
//! visits every subquery and rewrites it with the help of `single_row_to_scalar`, `correlated_scalar_to_aggregate` and
//! `pull_up_correlated_filters`. [`exists_and_in_as_values`], [`non_equi_scalar_to_join`] and [`lateral_joins`] run
//! later, as extensions of DataFusion's optimizer rules. [`keep_correlated_filters`] protects the subqueries that
//! remain after the optimizer's first pass.

mod correlated_scalar_to_aggregate;
pub(crate) mod exists_and_in_as_values;
pub(crate) mod keep_correlated_filters;
pub(crate) mod lateral_joins;
pub(crate) mod non_equi_scalar_to_join;
pub(crate) mod null_aware_predicates;
mod pull_up_correlated_filters;
mod single_row_to_scalar;
