//! Classifies operators and plan nodes, and searches plans and syntax trees for expressions.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion};
use datafusion::common::{JoinType, Result};
use datafusion::logical_expr::{Expr, LogicalPlan, Operator};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec};
use kalam_sql::{ast, walk};

/// Returns whether `operator` is a comparison, including `IS [NOT] DISTINCT FROM`.
pub fn is_comparison(operator: Operator) -> bool {
    matches!(
        operator,
        Operator::Eq
            | Operator::NotEq
            | Operator::Lt
            | Operator::LtEq
            | Operator::Gt
            | Operator::GtEq
            | Operator::IsDistinctFrom
            | Operator::IsNotDistinctFrom
    )
}

/// Returns the join type of a hash join or nested loop join, and `None` for any other node.
pub(crate) fn join_type(node: &Arc<dyn ExecutionPlan>) -> Option<JoinType> {
    if let Some(join) = node.downcast_ref::<HashJoinExec>() {
        return Some(*join.join_type());
    }
    let join = node.downcast_ref::<NestedLoopJoinExec>()?;
    Some(*join.join_type())
}

/// Returns the number of direct operands of `expr`.
pub(crate) fn operand_count(expr: &Expr) -> Result<usize> {
    let mut count = 0;
    expr.apply_children(|_| {
        count += 1;
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(count)
}

/// Returns whether any subexpression of the plan node satisfies `is_wanted`. The node's inputs are not searched.
pub(crate) fn any_expr(plan: &LogicalPlan, is_wanted: impl Fn(&Expr) -> bool) -> Result<bool> {
    let mut found = false;
    plan.apply_expressions(|expr| {
        found = found || expr.exists(|part| Ok(is_wanted(part)))?;
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(found)
}

/// Returns whether any expression of the syntax tree satisfies `is_wanted`, including those in subqueries.
pub fn contains_expr(tree: &impl ast::Visit, is_wanted: impl Fn(&ast::Expr) -> bool) -> bool {
    let search = walk::expressions(tree, |expr| match is_wanted(expr) {
        true => ControlFlow::Break(()),
        false => ControlFlow::Continue(()),
    });
    search.is_break()
}
