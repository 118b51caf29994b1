//! Stops DataFusion from pushing a filter below an aggregate without GROUP BY, which returns a row even for empty
//! input. The same applies to grouping sets.
//!
//! DataFusion 56 pushes down any predicate that refers to no column:
//! `SELECT count(*) FROM t HAVING (SELECT max(id) FROM u) > 5` returns a row with 0 instead of no rows.
//!
//! A volatile condition stays where it is, too. DataFusion would evaluate it for other rows, or copy it to both inputs of a
//! join: `SELECT * FROM (SELECT a, count(*) FROM t GROUP BY a) s WHERE random() < 0.5` counts only half of the rows.
//!
//! Upstream: <https://github.com/apache/datafusion/pull/27117>, <https://github.com/apache/datafusion/pull/27076> and
//! <https://github.com/apache/datafusion/pull/28515>

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::push_down_filter::PushDownFilter;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule as _};

use super::subqueries::keep_correlated_filters::awaits_decorrelation;
use crate::limits::filter_growth::{keep_growing_conditions, merged_conditions, stack_filters};

/// Runs DataFusion's filter pushdown on any node other than a filter above such an aggregate, one that awaits
/// decorrelation, one that is volatile, or one that would grow too much.
pub(crate) fn push_down(
    rule: &PushDownFilter,
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    if blocks_pushdown(&plan) || awaits_decorrelation(&plan)? {
        return Ok(Transformed::no(plan));
    }
    if let LogicalPlan::Filter(filter) = &plan {
        let (conditions, input) = merged_conditions(filter);
        let (volatile, others): (Vec<&Expr>, Vec<&Expr>) =
            conditions.into_iter().partition(|part| part.is_volatile());
        if !volatile.is_empty() {
            // The optimizer visits the lower filter next.
            return stack_filters(input, [others, volatile]).map(Transformed::yes);
        }
        if let Some(kept) = keep_growing_conditions(filter)? {
            return Ok(Transformed::yes(kept));
        }
    }
    rule.rewrite(plan, config)
}

/// Returns whether `plan`, or the node below its filters, is such an aggregate or a join with a volatile condition.
fn blocks_pushdown(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Filter(filter) => blocks_pushdown(&filter.input),
        LogicalPlan::Join(join) => join.filter.as_ref().is_some_and(Expr::is_volatile),
        LogicalPlan::Aggregate(aggregate) => {
            let mut groups = aggregate.group_expr.iter();
            aggregate.group_expr.is_empty()
                || groups.any(|group| matches!(group, Expr::GroupingSet(_)))
        }
        _ => false,
    }
}
