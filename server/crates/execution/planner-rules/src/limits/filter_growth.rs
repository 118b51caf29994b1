//! Stops filter pushdown where it would make a condition too large.
//!
//! Pushing a condition below a projection replaces each column with its expression. With `SELECT a + a AS a FROM (…)`,
//! the condition doubles at each level. Joins and unions copy it to each of their inputs.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Expr, Filter, LogicalPlan};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::projection::ProjectionExec;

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
    // DataFusion merges consecutive filters and pushes them in the same step.
    let (mut conditions, mut input) = (split_conjunction(&filter.predicate), &filter.input);
    while let LogicalPlan::Filter(below) = &**input {
        conditions.splice(..0, split_conjunction(&below.predicate));
        input = &below.input;
    }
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
    let mut plan = Arc::clone(input);
    for conditions in [pushed, kept] {
        if let Some(condition) = conjunction(conditions.into_iter().cloned()) {
            plan = Arc::new(LogicalPlan::Filter(Filter::try_new(condition, plan)?));
        }
    }
    Ok(Some(Arc::unwrap_or_clone(plan)))
}

/// Returns whether the physical optimizer may push filters down in `plan`. Its rule cannot be stopped at one operator.
pub(crate) fn allows_physical_pushdown(plan: &Arc<dyn ExecutionPlan>) -> Result<bool> {
    Ok(inlined_sizes(plan)?.is_some())
}

/// Returns the sizes of the computed columns by name, if each column in them is replaced with its own expression. Returns
/// `None` if that adds too much to one of them.
fn inlined_sizes(plan: &Arc<dyn ExecutionPlan>) -> Result<Option<HashMap<String, usize>>> {
    let mut inputs = HashMap::<String, usize>::new();
    for child in plan.children() {
        let Some(sizes) = inlined_sizes(child)? else {
            return Ok(None);
        };
        for (name, size) in sizes {
            let known = inputs.entry(name).or_default();
            *known = size.max(*known);
        }
    }
    let Some(projection) = plan.downcast_ref::<ProjectionExec>() else {
        return Ok(Some(inputs));
    };
    let mut outputs = HashMap::<String, usize>::new();
    for output in projection.expr() {
        let (mut own, mut added) = (0_usize, 0_usize);
        output.expr.apply(|part| {
            let column = part.downcast_ref::<Column>();
            match column.and_then(|column| inputs.get(column.name())) {
                Some(size) => added += size,
                None => own += 1,
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        if own > 0 && added > COPIED_NODES_MAX {
            return Ok(None);
        }
        let known = outputs.entry(output.alias.clone()).or_default();
        *known = (own + added).max(*known);
    }
    Ok(Some(outputs))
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
