//! Stops DataFusion from pushing a filter below an aggregate without GROUP BY, which returns a row even for empty
//! input. The same applies to grouping sets.
//!
//! DataFusion 56 pushes down any predicate that refers to no column:
//! `SELECT count(*) FROM t HAVING (SELECT max(id) FROM u) > 5` returns a row with 0 instead of no rows.
//!
//! No upstream issue is known.

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::push_down_filter::PushDownFilter;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule as _};

use super::subqueries::keep_correlated_filters::awaits_decorrelation;
use crate::limits::filter_growth::keep_growing_conditions;

/// Runs DataFusion's filter pushdown on any node other than a filter above such an aggregate, one that awaits
/// decorrelation, or one that would grow too much.
pub(crate) fn push_down(
    rule: &PushDownFilter,
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    if matches!(&plan, LogicalPlan::Filter(filter) if blocks_pushdown(&filter.input))
        || awaits_decorrelation(&plan)?
    {
        return Ok(Transformed::no(plan));
    }
    if let LogicalPlan::Filter(filter) = &plan
        && let Some(kept) = keep_growing_conditions(filter)?
    {
        return Ok(Transformed::yes(kept));
    }
    rule.rewrite(plan, config)
}

fn blocks_pushdown(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Filter(filter) => blocks_pushdown(&filter.input),
        LogicalPlan::Aggregate(aggregate) => {
            let mut groups = aggregate.group_expr.iter();
            aggregate.group_expr.is_empty()
                || groups.any(|group| matches!(group, Expr::GroupingSet(_)))
        }
        _ => false,
    }
}
