//! Supports EXISTS and IN subqueries as values, in a SELECT list or inside an aggregate.
//!
//! DataFusion 55 turns them into joins only in filters. `SELECT EXISTS (SELECT 1 FROM u WHERE u.t_id = t.id) FROM t`
//! fails with "Physical plan does not support logical expression Exists".
//!
//! This rule puts each such predicate into a temporary filter and lets DataFusion decorrelate it. It keeps the join,
//! and uses the rewritten condition as the value.
//!
//! Upstream: <https://github.com/apache/datafusion/issues/23022>

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, Filter, LogicalPlan, lit};
use datafusion::optimizer::decorrelate_predicate_subquery::DecorrelatePredicateSubquery;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule as _};

use super::null_aware_predicates::IS_MEMBER;
use crate::common::plan_inspection::any_expr;
use crate::common::preserve_column_names::map_expressions;

/// Runs DataFusion's rule that turns predicate subqueries into joins, extended to predicates that are used as values.
pub(crate) fn join_predicate_subqueries(
    rule: &DecorrelatePredicateSubquery,
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    let has_values = matches!(plan, LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_));
    if !has_values || !any_expr(&plan, is_predicate_subquery)? {
        return rule.rewrite(plan, config);
    }
    let plan = with_joins(plan, |part, input| {
        if is_predicate_subquery(&part) {
            joined(rule, part, input, config)
        } else {
            Ok(Transformed::no(part))
        }
    })?;
    Ok(Transformed::yes(plan))
}

/// Rewrites the expressions of a node with `join`, which may add columns to the node's input.
pub(super) fn with_joins(
    plan: LogicalPlan,
    mut join: impl FnMut(Expr, &mut LogicalPlan) -> Result<Transformed<Expr>>,
) -> Result<LogicalPlan> {
    let names = NamePreserver::new(&plan);
    let mut input = plan.inputs()[0].clone();
    let plan = map_expressions(plan, |expr| {
        let name = names.save(&expr);
        let expr = expr.transform_down(|part| join(part, &mut input))?;
        Ok(expr.update_data(|expr| name.restore(expr)))
    })?;
    let plan = plan
        .data
        .map_children(|_| Ok(Transformed::yes(std::mem::take(&mut input))))?;
    plan.data.recompute_schema()
}

/// Joins the subquery of a predicate to `input`, and returns the expression that replaces the predicate. Returns the
/// predicate unchanged if DataFusion finds no join.
fn joined(
    rule: &DecorrelatePredicateSubquery,
    predicate: Expr,
    input: &mut LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<Expr>> {
    // Inside a function call, the predicate cannot become a join that removes rows.
    let call = IS_MEMBER.call(vec![predicate.clone(), lit(false)]);
    let filter = Filter::try_new(call, Arc::new(input.clone()))?;
    let plan = rule.rewrite(LogicalPlan::Filter(filter), config)?;
    if let LogicalPlan::Projection(columns) = plan.data
        && let LogicalPlan::Filter(filter) = Arc::unwrap_or_clone(columns.input)
        && let Expr::ScalarFunction(mut call) = filter.predicate
    {
        *input = Arc::unwrap_or_clone(filter.input);
        return Ok(Transformed::yes(call.args.swap_remove(0)));
    }
    Ok(Transformed::no(predicate))
}

/// Returns whether an expression of the node has a subquery that needs a join.
pub(super) fn needs_join(plan: &LogicalPlan) -> Result<bool> {
    any_expr(plan, |part| match part {
        Expr::ScalarSubquery(value) => !value.outer_ref_columns.is_empty(),
        part => is_predicate_subquery(part),
    })
}

/// Returns whether the expression is a subquery or a comparison with one.
pub(crate) fn is_subquery(expr: &Expr) -> bool {
    is_predicate_subquery(expr) || matches!(expr, Expr::ScalarSubquery(_) | Expr::SetComparison(_))
}

/// Returns whether the expression is an EXISTS or IN subquery.
fn is_predicate_subquery(expr: &Expr) -> bool {
    matches!(expr, Expr::Exists(_) | Expr::InSubquery(_))
}
