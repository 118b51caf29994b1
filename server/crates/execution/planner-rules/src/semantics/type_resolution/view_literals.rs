//! Marks the times without an offset in a view. They are read in UTC, so that a reader's time zone cannot change a view's filter.
//!
//! The mark is empty metadata, which changes neither the name nor the field of a literal.

use datafusion::common::Result;
use datafusion::common::metadata::FieldMetadata;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::logical_expr::{Expr, LogicalPlan};
use kalam_sql::time_literals;

use crate::common::preserve_column_names::map_expressions;

/// Marks the literals in the plan of a view.
pub fn mark_view_plan(plan: LogicalPlan) -> Result<LogicalPlan> {
    let marked = plan.transform_up_with_subqueries(|node| map_expressions(node, mark_view_expr))?;
    Ok(marked.data)
}

/// Marks the literals in an expression of a view.
pub fn mark_view_expr(expr: Expr) -> Result<Transformed<Expr>> {
    expr.transform_up(|part| {
        Ok(match part {
            Expr::Literal(value, None)
                if (value.try_as_str().flatten()).is_some_and(time_literals::lacks_offset) =>
            {
                Transformed::yes(Expr::Literal(value, Some(FieldMetadata::new_empty())))
            }
            other => Transformed::no(other),
        })
    })
}

/// Returns the text of a marked literal.
pub(super) fn marked_text(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Literal(value, Some(metadata)) if metadata.is_empty() => value.try_as_str().flatten(),
        _ => None,
    }
}
