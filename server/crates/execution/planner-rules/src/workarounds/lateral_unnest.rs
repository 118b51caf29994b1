//! Turns an inner join with a lateral `unnest` into an `unnest` of the join's left input.
//!
//! DataFusion 56 plans `SELECT * FROM t, unnest(ARRAY[t.id, t.a]) AS n (x)`, but cannot execute the references to `t`.

use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{DFSchema, JoinType, Result, TableReference};
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder};

use super::subqueries::exists_and_in_as_values::is_subquery;
use crate::common::plan_inspection::any_expr;

pub fn flatten_lateral_unnests(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut has_flattened = false;
    let flatten = |mut node: LogicalPlan| {
        // DataFusion has also listed the lateral references as outer columns of the enclosing subqueries.
        if has_flattened && let LogicalPlan::Subquery(enclosing) = &mut node {
            enclosing.outer_ref_columns = enclosing.subquery.all_out_ref_exprs();
            return Ok(Transformed::yes(node));
        }
        if let LogicalPlan::Join(join) = &node
            && join.join_type == JoinType::Inner
            && join.on.is_empty()
            && let LogicalPlan::SubqueryAlias(right) = &*join.right
            && let LogicalPlan::Subquery(lateral) = &*right.input
            && only_unnests(&lateral.subquery, join.left.schema())?
        {
            let mut rows = over(&lateral.subquery, &join.left, Some(&right.alias))?;
            if let Some(condition) = &join.filter {
                rows = rows.filter(condition.clone())?;
            }
            has_flattened = true;
            return rows.build().map(Transformed::yes);
        }
        Ok(Transformed::no(node))
    };
    Ok(plan.transform_up_with_subqueries(flatten)?.data)
}

/// Returns whether a subquery does nothing but unnest values that it computes from the columns of `left`.
fn only_unnests(subquery: &LogicalPlan, left: &DFSchema) -> Result<bool> {
    let reads_more = |expr: &Expr| match expr {
        Expr::OuterReferenceColumn(_, column) => !left.has_column(column),
        _ => is_subquery(expr),
    };
    let does_more = |node: &LogicalPlan| match node {
        LogicalPlan::Projection(_) => any_expr(node, reads_more),
        LogicalPlan::Unnest(_) => Ok(false),
        LogicalPlan::EmptyRelation(empty) => Ok(!empty.produce_one_row),
        _ => Ok(true),
    };
    Ok(matches!(subquery, LogicalPlan::Projection(_))
        && subquery.exists(|node| Ok(matches!(node, LogicalPlan::Unnest(_))))?
        && !subquery.exists(does_more)?)
}

/// Rebuilds a subquery on top of `left`, whose columns every node passes on. `alias` qualifies the subquery's own columns.
fn over(
    node: &LogicalPlan,
    left: &LogicalPlan,
    alias: Option<&TableReference>,
) -> Result<LogicalPlanBuilder> {
    match node {
        LogicalPlan::Projection(projection) => {
            let mut exprs = Vec::from_iter(left.schema().columns().into_iter().map(Expr::Column));
            for (expr, field) in projection.expr.iter().zip(projection.schema.fields()) {
                let own = expr.clone().unalias().transform_up(|part| {
                    Ok(match part {
                        Expr::OuterReferenceColumn(_, column) => {
                            Transformed::yes(Expr::Column(column))
                        }
                        other => Transformed::no(other),
                    })
                })?;
                exprs.push(own.data.alias_qualified(alias.cloned(), field.name()));
            }
            over(&projection.input, left, None)?.project(exprs)
        }
        LogicalPlan::Unnest(unnest) => over(&unnest.input, left, None)?
            .unnest_columns_with_options(unnest.exec_columns.clone(), unnest.options.clone()),
        _ => Ok(LogicalPlanBuilder::from(left.clone())),
    }
}
