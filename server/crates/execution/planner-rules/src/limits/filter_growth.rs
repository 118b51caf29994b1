//! Stops filter pushdown where it would make a condition too large.
//!
//! Pushing a condition below a projection replaces each column with its expression. With `SELECT a + a AS a FROM (…)`,
//! the condition doubles at each level. Joins and unions copy it to each of their inputs.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Expr, Filter, LogicalPlan};

use super::plan_size::{ExprSize, NODES_MAX};

/// The number of nodes that one step may add by repeating the expressions of columns.
const COPIED_NODES_MAX: usize = 1_024;

/// The depth to which a condition may grow.
const DEPTH_MAX: usize = 256;

/// The depth to which CASE may become nested. The time to derive its type grows exponentially.
const CASE_DEPTH_MAX: usize = 4;

/// Returns the plan that replaces `filter` instead of a pushdown, if some of its conditions must stay where they are.
/// The other conditions get a filter of their own below, which the optimizer visits next.
pub(crate) fn keep_growing_conditions(filter: &Filter) -> Result<Option<LogicalPlan>> {
    let (conditions, input) = merged_conditions(filter);
    let columns = match &**input {
        LogicalPlan::Projection(projection) => &projection.expr,
        LogicalPlan::Aggregate(aggregate) => &aggregate.group_expr,
        LogicalPlan::Join(_) | LogicalPlan::Union(_) if has_many_copies(&conditions, input)? => {
            return Ok(Some(LogicalPlan::Filter(filter.clone())));
        }
        _ => return Ok(None),
    };
    let (mut kept, mut pushed, mut copied) = (Vec::new(), Vec::new(), 0);
    let sizes = columns.iter().map(computed_size);
    let sizes = sizes.collect::<Result<Vec<_>>>()?;
    for condition in conditions {
        let (own, mut is_kept) = (ExprSize::of(condition)?, false);
        for (column, uses) in condition.column_refs_counts() {
            let index = input.schema().maybe_index_of_column(column);
            if let Some(Some(size)) = index.and_then(|index| sizes.get(index)) {
                copied += (uses - 1) * size.nodes;
                is_kept |= (uses > 1 && copied > COPIED_NODES_MAX)
                    || own.depth + size.depth > DEPTH_MAX
                    || (own.case_depth.min(size.case_depth) > 0
                        && own.case_depth + size.case_depth > CASE_DEPTH_MAX);
            }
        }
        match is_kept {
            true => kept.push(condition),
            false => pushed.push(condition),
        }
    }
    if kept.is_empty() {
        return Ok(None);
    }
    stack_filters(input, [pushed, kept]).map(Some)
}

/// Returns the conditions of consecutive filters, which DataFusion merges and pushes in the same step, and their input.
pub(crate) fn merged_conditions(filter: &Filter) -> (Vec<&Expr>, &Arc<LogicalPlan>) {
    let (mut conditions, mut input) = (split_conjunction(&filter.predicate), &filter.input);
    while let LogicalPlan::Filter(below) = &**input {
        conditions.splice(..0, split_conjunction(&below.predicate));
        input = &below.input;
    }
    (conditions, input)
}

/// Returns `input` with a filter for each list of conditions. The first list is the lower one.
pub(crate) fn stack_filters(
    input: &Arc<LogicalPlan>,
    lists: [Vec<&Expr>; 2],
) -> Result<LogicalPlan> {
    let mut plan = Arc::clone(input);
    for conditions in lists {
        if let Some(condition) = conjunction(conditions.into_iter().cloned()) {
            plan = Arc::new(LogicalPlan::Filter(Filter::try_new(condition, plan)?));
        }
    }
    Ok(Arc::unwrap_or_clone(plan))
}

/// Returns the size of an output column's expression, or `None` if it only passes a column on.
fn computed_size(column: &Expr) -> Result<Option<ExprSize>> {
    match column {
        Expr::Alias(alias) => computed_size(&alias.expr),
        Expr::Column(_) => Ok(None),
        other => ExprSize::of(other).map(Some),
    }
}

/// Returns whether one copy of the conditions for each source of `input` would take much of a plan's size.
fn has_many_copies(conditions: &[&Expr], input: &LogicalPlan) -> Result<bool> {
    let (mut nodes, mut sources) = (0, 0);
    for condition in conditions {
        nodes += ExprSize::of(condition)?.nodes;
    }
    if nodes > COPIED_NODES_MAX {
        input.apply(|node| {
            sources += usize::from(node.inputs().is_empty());
            Ok(TreeNodeRecursion::Continue)
        })?;
    }
    Ok(nodes * sources > NODES_MAX / 2)
}
