//! Finds joins in which the values of one scan can select the rows that the other scan reads. See
//! [`JoinKeyLookup`](super::join_key_lookup::JoinKeyLookup).

use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{JoinType, NullEquality, Result};
use datafusion::physical_expr::PhysicalExprRef;
use datafusion::physical_expr::expressions::{CastExpr, Column};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{ExecutionPlan, replace_children_if_necessary};

use super::TableScan;

type Plan = Arc<dyn ExecutionPlan>;

/// The scan that a column comes from.
struct Origin<'a> {
    scan: &'a TableScan,
    column: usize,
    /// The child index at each level, from the scan upwards.
    path: Vec<usize>,
    /// Whether skipping a row in the scan only removes the output rows that have that row's value.
    may_skip_rows: bool,
}

/// Adds key lookups to joins. It runs first, while the plan still has the shape of the query.
///
/// Applies the rule bottom-up and then top-down, so that a small table narrows a chain of joins from either end.
pub(crate) fn narrow_joins(plan: Plan, _: &ConfigOptions) -> Result<Plan> {
    let narrow =
        |node: Plan| Ok(narrowed(&node)?.map_or_else(|| Transformed::no(node), Transformed::yes));
    Ok(plan.transform_up(narrow)?.data.transform_down(narrow)?.data)
}

fn narrowed(node: &Plan) -> Result<Option<Plan>> {
    let Some(join) = node.downcast_ref::<HashJoinExec>() else {
        return Ok(None);
    };
    // The sides whose rows only affect the result if they have a match.
    let sides: &[usize] = match join.join_type() {
        _ if join.null_aware || join.null_equality() == NullEquality::NullEqualsNull => &[],
        JoinType::Inner | JoinType::LeftSemi | JoinType::RightSemi => &[1, 0],
        JoinType::Left | JoinType::LeftAnti | JoinType::LeftMark => &[1],
        JoinType::Right | JoinType::RightAnti | JoinType::RightMark => &[0],
        JoinType::Full => &[],
    };
    for (left, right) in join.on() {
        let (Some(left), Some(right)) =
            (origin_of(join.left(), left), origin_of(join.right(), right))
        else {
            continue;
        };
        let origins = [left, right];
        for &side in sides {
            let (own, other) = (&origins[side], &origins[1 - side]);
            if own.may_skip_rows
                && let Some(scan) =
                    own.scan
                        .scan
                        .with_join_lookup(own.column, &other.scan.scan, other.column)?
            {
                return replaced(
                    node,
                    &[&own.path[..], &[side]].concat(),
                    Arc::new(TableScan::new(scan, None)?),
                )
                .map(Some);
            }
        }
    }
    Ok(None)
}

/// Traces `expr` to its scan, if it is a column of `plan` or an integer cast of such a column.
fn origin_of<'a>(plan: &'a Plan, expr: &PhysicalExprRef) -> Option<Origin<'a>> {
    let is_integer = |expr: &PhysicalExprRef| {
        expr.data_type(&plan.schema())
            .is_ok_and(|found| found.is_integer())
    };
    match expr.downcast_ref::<CastExpr>() {
        Some(cast) if is_integer(expr) && is_integer(cast.expr()) => origin_of(plan, cast.expr()),
        _ => origin(plan, expr.downcast_ref::<Column>()?.index()),
    }
}

fn origin(plan: &Plan, column: usize) -> Option<Origin<'_>> {
    if let Some(scan) = plan.downcast_ref::<TableScan>() {
        return Some(Origin {
            scan,
            column,
            path: Vec::new(),
            may_skip_rows: scan.limit.is_none(),
        });
    }
    let (child, mut found) = if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        (
            0,
            origin_of(projection.input(), &projection.expr()[column].expr)?,
        )
    } else if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
        origin_in_join(join, column)?
    } else if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        (
            0,
            origin(
                filter.input(),
                filter
                    .projection()
                    .as_ref()
                    .map_or(column, |columns| columns[column]),
            )?,
        )
    } else if plan.is::<SortExec>() || plan.is::<GlobalLimitExec>() {
        (
            0,
            Origin {
                may_skip_rows: false,
                ..origin(plan.children()[0], column)?
            },
        )
    } else {
        return None;
    };
    found.path.push(child);
    found.may_skip_rows &= plan.fetch().is_none();
    Some(found)
}

fn origin_in_join(join: &HashJoinExec, column: usize) -> Option<(usize, Origin<'_>)> {
    let column = join
        .projection
        .as_ref()
        .map_or(column, |columns| columns[column]);
    match (
        join.join_type(),
        column.checked_sub(join.left().schema().fields().len()),
    ) {
        (JoinType::Inner | JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti, None) => {
            Some((0, origin(join.left(), column)?))
        }
        (JoinType::Inner, Some(column)) => Some((1, origin(join.right(), column)?)),
        (JoinType::Left, Some(column)) => Some((
            1,
            Origin {
                may_skip_rows: false,
                ..origin(join.right(), column)?
            },
        )),
        _ => None,
    }
}

/// Replaces a node of `plan`. `path` has the child index at each level, from that node upwards.
pub(super) fn replaced(plan: &Plan, path: &[usize], scan: Plan) -> Result<Plan> {
    let Some((&child, rest)) = path.split_last() else {
        return Ok(scan);
    };
    let mut children: Vec<_> = plan.children().into_iter().cloned().collect();
    children[child] = replaced(&children[child], rest, scan)?;
    replace_children_if_necessary(Arc::clone(plan), children)
}
