//! Conditions with subqueries as values: in SELECT, and inside of aggregates.
//!
//! DataFusion 55 joins what EXISTS and IN ask for only where they filter rows. So each gets a filter of its own, of which
//! the join stays and the condition becomes the value.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, Filter, LogicalPlan, lit};
use datafusion::optimizer::decorrelate_predicate_subquery::DecorrelatePredicateSubquery;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule as _};

use super::null_aware_predicates::IS_MEMBER;

/// DataFusion's rule that makes the joins, for values too.
pub(crate) fn join_questions(
    rule: &DecorrelatePredicateSubquery,
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    let has_values = matches!(plan, LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_));
    if !has_values || !has(&plan, is_question)? {
        return rule.rewrite(plan, config);
    }
    let plan = with_joins(plan, |part, input| {
        if is_question(&part) {
            joined(rule, part, input, config)
        } else {
            Ok(Transformed::no(part))
        }
    })?;
    Ok(Transformed::yes(plan))
}

/// The node with other expressions, for which `join` adds columns to its input.
pub(super) fn with_joins(
    plan: LogicalPlan,
    mut join: impl FnMut(Expr, &mut LogicalPlan) -> Result<Transformed<Expr>>,
) -> Result<LogicalPlan> {
    let names = NamePreserver::new(&plan);
    let mut input = plan.inputs()[0].clone();
    let plan = plan.map_expressions(|expr| {
        let name = names.save(&expr);
        let expr = expr.transform_down(|part| join(part, &mut input))?;
        Ok(expr.update_data(|expr| name.restore(expr)))
    })?;
    let plan = plan
        .data
        .map_children(|_| Ok(Transformed::yes(std::mem::take(&mut input))))?;
    plan.data.recompute_schema()
}

/// What `question` says as a column that a join adds to `input`; `question` itself if there is no such join.
fn joined(
    rule: &DecorrelatePredicateSubquery,
    question: Expr,
    input: &mut LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<Expr>> {
    // Inside of the call it lets no rows through by itself.
    let call = IS_MEMBER.call(vec![question.clone(), lit(false)]);
    let filter = Filter::try_new(call, Arc::new(input.clone()))?;
    let plan = rule.rewrite(LogicalPlan::Filter(filter), config)?;
    if let LogicalPlan::Projection(columns) = plan.data
        && let LogicalPlan::Filter(filter) = Arc::unwrap_or_clone(columns.input)
        && let Expr::ScalarFunction(mut call) = filter.predicate
    {
        *input = Arc::unwrap_or_clone(filter.input);
        return Ok(Transformed::yes(call.args.swap_remove(0)));
    }
    Ok(Transformed::no(question))
}

/// Whether an expression of the node needs a join with a subquery.
pub(super) fn needs_join(plan: &LogicalPlan) -> Result<bool> {
    has(plan, |part| match part {
        Expr::ScalarSubquery(value) => !value.outer_ref_columns.is_empty(),
        part => is_question(part),
    })
}

/// Whether an expression of the node has such a part.
pub(super) fn has(plan: &LogicalPlan, is_such: impl Fn(&Expr) -> bool) -> Result<bool> {
    let mut found = false;
    plan.apply_expressions(|expr| {
        found |= expr.exists(|part| Ok(is_such(part)))?;
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(found)
}

/// Whether the expression is a subquery, or compares with one.
pub(super) fn is_subquery(expr: &Expr) -> bool {
    is_question(expr) || matches!(expr, Expr::ScalarSubquery(_) | Expr::SetComparison(_))
}

/// Whether it asks for rows of a subquery, and not for a value.
fn is_question(expr: &Expr) -> bool {
    matches!(expr, Expr::Exists(_) | Expr::InSubquery(_))
}
