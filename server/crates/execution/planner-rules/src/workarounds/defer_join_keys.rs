//! Keeps two kinds of join key in the join's filter until the logical optimizer has finished, because it mishandles them.
//!
//! DataFusion 56 has one flag per join for whether NULLs are equal, and later moves `=` conditions into such a join:
//! `SELECT count(*) FROM t x JOIN t y ON x.id IS NOT DISTINCT FROM y.id WHERE x.a = y.a` returns 3 instead of 2.
//!
//! Version 56.0 also drops a key that reads several tables, if it reorders those tables:
//! `SELECT count(*) FROM t x CROSS JOIN t y JOIN u ON u.t_id = x.id AND u.id = y.id - x.id` returns 9 instead of 2.

use datafusion::common::tree_node::Transformed;
use datafusion::common::{JoinType, NullEquality, Result};
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::extract_equijoin_predicate::ExtractEquijoinPredicate;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule as _};

/// Runs DataFusion's rule that turns conditions into join keys, except for the deferred keys.
pub(crate) fn extract_plain_keys(
    rule: &ExtractEquijoinPredicate,
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    let Some(known_keys) = key_count(&plan) else {
        return Ok(Transformed::no(plan));
    };
    let LogicalPlan::Join(mut join) = rule.rewrite(plan.clone(), config)?.data else {
        return Ok(Transformed::no(plan));
    };
    // An outer join can become an inner join, which is then reordered.
    let may_move = join.join_type == JoinType::Inner || join.join_type.is_outer();
    let is_deferred = |(left, right): &mut (Expr, Expr)| {
        may_move && (left.column_refs().len() > 1 || right.column_refs().len() > 1)
    };
    let deferred = Vec::from_iter(join.on.extract_if(known_keys.., is_deferred));
    if join.on.len() == known_keys || join.null_equality == NullEquality::NullEqualsNull {
        return Ok(Transformed::no(plan));
    }
    let deferred = deferred.into_iter().map(|(left, right)| left.eq(right));
    join.filter = conjunction(join.filter.take().into_iter().chain(deferred));
    Ok(Transformed::yes(LogicalPlan::Join(join)))
}

/// Turns the deferred conditions of an optimized plan into keys, so that their joins can use a hash table.
pub fn extract_deferred_keys(
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<LogicalPlan> {
    let extracted = plan.transform_up_with_subqueries(|node| match key_count(&node) {
        Some(_) => ExtractEquijoinPredicate::new().rewrite(node, config),
        None => Ok(Transformed::no(node)),
    })?;
    Ok(extracted.data)
}

/// Returns the number of keys of a join whose filter may give it more.
fn key_count(plan: &LogicalPlan) -> Option<usize> {
    match plan {
        LogicalPlan::Join(join)
            if join.filter.is_some() && join.null_equality == NullEquality::NullEqualsNothing =>
        {
            Some(join.on.len())
        }
        _ => None,
    }
}
