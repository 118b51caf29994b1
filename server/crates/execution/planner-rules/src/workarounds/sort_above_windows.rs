//! Keeps DataFusion 56 from mishandling a sort above a window.
//!
//! - It takes the values of many window aggregates for sorted, and skips the sort in
//!   `SELECT count(a) OVER (ORDER BY a ROWS 1 PRECEDING) AS n FROM t ORDER BY n`. A function call hides their order.
//! - If the rows are sorted already, it moves the limit of the sort below the window, so that `count(*) OVER ()` counts only
//!   the returned rows. A separate limit stays in place, and is merged into the sort again if that remains.
//!
//! Upstream: <https://github.com/apache/datafusion/pull/27439> and <https://github.com/apache/datafusion/pull/26719>

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::logical_expr::{
    Expr, LogicalPlan, LogicalPlanBuilder, Projection, Window, WindowFunctionDefinition,
};

use crate::common::plan_inspection::any_expr;
use crate::limits::deep_expressions::checkpoint;

/// Rewrites an optimized plan. The logical optimizer would undo both changes.
pub fn keep_sorts_above_windows(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|node| match node {
        LogicalPlan::Window(window) if any_expr(&node, is_window_aggregate)? => {
            hide_orders(window).map(Transformed::yes)
        }
        LogicalPlan::Sort(mut sort) if sort.fetch.is_some() && merges_partitions(&sort.input)? => {
            let fetch = sort.fetch.take();
            let limited = LogicalPlanBuilder::from(LogicalPlan::Sort(sort)).limit(0, fetch)?;
            limited.build().map(Transformed::yes)
        }
        other => Ok(Transformed::no(other)),
    });
    Ok(plan?.data)
}

fn is_window_aggregate(expr: &Expr) -> bool {
    matches!(expr, Expr::WindowFunction(call) if matches!(call.fun, WindowFunctionDefinition::AggregateUDF(_)))
}

/// Returns whether the plan has an operator that can need one partition, and that keeps the order of its input.
fn merges_partitions(plan: &LogicalPlan) -> Result<bool> {
    plan.exists(|node| {
        Ok(matches!(
            node,
            LogicalPlan::Window(_) | LogicalPlan::Limit(_)
        ))
    })
}

fn hide_orders(window: Window) -> Result<LogicalPlan> {
    let first_result = window.input.schema().fields().len();
    let columns = window.schema.columns().into_iter().enumerate();
    let columns = Vec::from_iter(columns.map(|(index, column)| {
        if index < first_result {
            return Expr::Column(column);
        }
        let (table, name) = (column.relation.clone(), column.name.clone());
        checkpoint(Expr::Column(column)).alias_qualified(table, name)
    }));
    Projection::try_new(columns, Arc::new(LogicalPlan::Window(window))).map(LogicalPlan::Projection)
}
