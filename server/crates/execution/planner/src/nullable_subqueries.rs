//! Corrects the nullability of result columns that come from a scalar subquery. DataFusion gives them the nullability of the
//! subquery's column, although a subquery without rows is NULL.

use datafusion::common::tree_node::TreeNode as _;
use datafusion::logical_expr::{Expr, LogicalPlan};
use kalam_link_core::value::FieldFlag;
use kalam_model::Field;

/// Removes NOT NULL from the fields of a plan that may have the value of a scalar subquery.
pub(crate) fn correct(plan: &LogicalPlan, fields: &mut [Field]) {
    let is_affected = match plan {
        LogicalPlan::Sort(sort) => return correct(&sort.input, fields),
        LogicalPlan::Limit(limit) => return correct(&limit.input, fields),
        LogicalPlan::Projection(list) if !returns_subquery(&list.input) => {
            Vec::from_iter(list.expr.iter().map(has_subquery))
        }
        other => vec![returns_subquery(other); fields.len()],
    };
    for (field, is_affected) in fields.iter_mut().zip(is_affected) {
        (field.flags).retain(|flag| !is_affected || *flag != FieldFlag::NotNull);
    }
}

/// Returns whether any node of the plan computes a value from a scalar subquery. A condition is no value.
fn returns_subquery(plan: &LogicalPlan) -> bool {
    let computes = |node: &LogicalPlan| {
        let is_condition = matches!(node, LogicalPlan::Filter(_) | LogicalPlan::Join(_));
        Ok(!is_condition && node.expressions().iter().any(has_subquery))
    };
    plan.exists(computes).unwrap_or(true)
}

fn has_subquery(expr: &Expr) -> bool {
    let found = expr.exists(|part| Ok(matches!(part, Expr::ScalarSubquery(_))));
    found.unwrap_or(true)
}
