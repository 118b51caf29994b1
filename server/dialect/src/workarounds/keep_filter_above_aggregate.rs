//! A filter stays above an aggregate that gives a row even for no rows.
//!
//! DataFusion lets conditions that name no column slip below it: `count(*) … HAVING false` would be 0 and not no row.

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::push_down_filter::PushDownFilter;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule as _};

/// DataFusion's rule for all other filters.
pub(crate) fn push_down(
    rule: &PushDownFilter,
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    if matches!(&plan, LogicalPlan::Filter(filter) if holds_filters(&filter.input)) {
        return Ok(Transformed::no(plan));
    }
    rule.rewrite(plan, config)
}

fn holds_filters(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Filter(filter) => holds_filters(&filter.input),
        LogicalPlan::Aggregate(aggregate) => {
            let mut groups = aggregate.group_expr.iter();
            aggregate.group_expr.is_empty()
                || groups.any(|group| matches!(group, Expr::GroupingSet(_)))
        }
        _ => false,
    }
}
