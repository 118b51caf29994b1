//! Keeps a filter in place until its subquery has become a join.
//!
//! DataFusion 56 decorrelates a subquery only in a filter or a projection. A subquery in a join condition, or one that
//! an aggregate repeats, gets there after filter pushdown has run. Pushdown ignores outer references, so below an alias
//! it confuses them with the columns of the aliased table:
//! `SELECT t.id FROM t s JOIN t ON EXISTS (SELECT 1 FROM u WHERE u.t_id = t.id)` tests `s.id` instead of `t.id`.
//!
//! Pushdown would also undo the unique names that `pull_up_correlated_filters` assigns. No upstream issue is known.

use datafusion::common::Result;
use datafusion::logical_expr::LogicalPlan;

use super::exists_and_in_as_values::needs_join;

/// Returns whether the node is a filter that refers to an outer query, or has a subquery that needs a join. The filters
/// directly below the node count too, because pushdown merges them.
pub(crate) fn awaits_decorrelation(plan: &LogicalPlan) -> Result<bool> {
    let LogicalPlan::Filter(filter) = plan else {
        return Ok(false);
    };
    Ok(filter.predicate.contains_outer()
        || needs_join(plan)?
        || awaits_decorrelation(&filter.input)?)
}
