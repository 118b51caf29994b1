//! Rewrites the expressions of a plan node without changing its output column names, by which parent nodes refer to the
//! columns.

use std::mem::take;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeContainer as _};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan};

/// Applies `rewrite` to each expression of `plan`. The schema of the node is not recomputed.
pub(crate) fn rewrite_expressions(
    plan: LogicalPlan,
    mut rewrite: impl FnMut(Expr) -> Result<Transformed<Expr>>,
) -> Result<Transformed<LogicalPlan>> {
    let names = NamePreserver::new(&plan);
    let mut column = |expr: Expr| {
        let name = names.save(&expr);
        Ok(rewrite(expr)?.update_data(|expr| name.restore(expr)))
    };
    map_expressions(plan, |expr| match expr {
        // Each member of a grouping set is an output column of its own.
        Expr::GroupingSet(_) => expr.map_children(&mut column),
        _ => column(expr),
    })
}

/// Like [`LogicalPlan::map_expressions`], but a projection keeps its schema too. Deriving the schema would fail for an
/// expression whose types are not yet resolved, or which reads a column that the input does not have yet.
pub(crate) fn map_expressions(
    plan: LogicalPlan,
    rewrite: impl FnMut(Expr) -> Result<Transformed<Expr>>,
) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Projection(mut projection) = plan else {
        return plan.map_expressions(rewrite);
    };
    let columns = take(&mut projection.expr).map_elements(rewrite)?;
    Ok(columns.update_data(|columns| {
        projection.expr = columns;
        LogicalPlan::Projection(projection)
    }))
}
