//! Brings correlated subqueries into a form that DataFusion decorrelates correctly, and rejects those that have no such
//! form.
//!
//! DataFusion 56 removes the conditions on outer columns from a subquery and joins on them. The rest of the subquery
//! then runs once over all rows, instead of once per outer row.
//! `SELECT id FROM t WHERE EXISTS (SELECT 1 FROM u WHERE u.t_id = t.id LIMIT 1 OFFSET 1)` therefore fails.
//!
//! The join also identifies columns by their unqualified names.
//! `SELECT id FROM t WHERE EXISTS (SELECT 1 FROM u x, u y WHERE x.id = t.id AND y.id = t.a + 1)` returns no rows
//! instead of 1 and 2.
//!
//! This module moves the correlated conditions up as far as possible, gives the compared expressions unique names where
//! necessary, and rejects subqueries whose result would still be wrong.
//!
//! Upstream, for OFFSET: <https://github.com/apache/datafusion/issues/25283>

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, DataFusionError, JoinType, Result, Spans};
use datafusion::logical_expr::expr::Exists;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{
    BinaryExpr, Distinct, Expr, ExprSchemable as _, Filter, LogicalPlan, Operator, Projection,
    Subquery, SubqueryAlias, lit,
};

use super::exists_and_in_as_values::is_subquery;
use crate::error::Error;

pub(super) const AFTER_FROM: &str = "WITH or a subquery in FROM";

/// Returns whether the plan refers to columns of an outer query. A LATERAL subquery does not count, because it refers
/// to its own FROM clause.
pub(super) fn is_correlated(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Subquery(_) => false,
        _ => plan.contains_outer_reference() || plan.inputs().into_iter().any(is_correlated),
    }
}

/// Builds an EXISTS expression over a correlated plan.
pub(super) fn exists(rows: LogicalPlan) -> Result<Expr> {
    // Project a constant, so that no output column has the name of a column that the join needs.
    let rows = Projection::try_new(vec![lit(true).alias("_row")], Arc::new(rows))?;
    let rows = joinable(LogicalPlan::Projection(rows))?;
    Ok(Expr::Exists(Exists::new(subquery(rows), false)))
}

/// Builds a scalar subquery expression over `plan`.
pub(super) fn scalar(mut plan: LogicalPlan) -> Result<Expr> {
    if is_correlated(&plan) {
        plan = plan.transform_up(pull_up)?.data;
        check(aggregated(&plan))?;
        plan = with_keys(plan)?;
    }
    Ok(Expr::ScalarSubquery(subquery(plan)))
}

/// Returns an equivalent plan that DataFusion can decorrelate correctly.
pub(super) fn joinable(plan: LogicalPlan) -> Result<LogicalPlan> {
    if !is_correlated(&plan) {
        return Ok(plan);
    }
    let plan = plan.transform_up(pull_up)?.data;
    check(&plan)?;
    with_keys(plan)
}

fn subquery(plan: LogicalPlan) -> Subquery {
    let outer_ref_columns = if is_correlated(&plan) {
        plan.all_out_ref_exprs()
    } else {
        Vec::new()
    };
    Subquery {
        subquery: Arc::new(plan),
        outer_ref_columns,
        spans: Spans::new(),
    }
}

/// Returns the input of a top-level aggregate without GROUP BY. DataFusion handles such an aggregate correctly, even
/// for empty input.
fn aggregated(plan: &LogicalPlan) -> &LogicalPlan {
    match plan {
        _ if plan.contains_outer_reference() => plan,
        LogicalPlan::Projection(projection) => match &*projection.input {
            LogicalPlan::Aggregate(_) => aggregated(&projection.input),
            _ => plan,
        },
        LogicalPlan::Aggregate(aggregate) if aggregate.group_expr.is_empty() => &aggregate.input,
        _ => plan,
    }
}

/// Pulls correlated conditions above a join where that keeps their meaning, and merges them into one filter.
fn pull_up(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let mut conditions = Vec::new();
    let plan = match plan {
        LogicalPlan::Filter(filter) => {
            conditions.push(filter.predicate);
            without_outer(filter.input, &mut conditions)?
        }
        LogicalPlan::Join(mut join) => {
            if join.join_type == JoinType::Inner
                && let Some(condition) = join.filter.take()
            {
                let (outer, own) = split(condition);
                join.filter = conjunction(own);
                conditions = outer;
            }
            if matches!(join.join_type, JoinType::Inner | JoinType::Left) {
                join.left = without_outer(join.left, &mut conditions)?;
            }
            if matches!(join.join_type, JoinType::Inner | JoinType::Right) {
                join.right = without_outer(join.right, &mut conditions)?;
            }
            Arc::new(LogicalPlan::Join(join))
        }
        plan => return Ok(Transformed::no(plan)),
    };
    let plan = filtered(plan, conditions)?;
    Ok(Transformed::yes(Arc::unwrap_or_clone(plan)))
}

/// Moves the correlated conditions of a filter into `taken`, and returns the remaining plan.
fn without_outer(plan: Arc<LogicalPlan>, taken: &mut Vec<Expr>) -> Result<Arc<LogicalPlan>> {
    match &*plan {
        LogicalPlan::Filter(filter) if filter.predicate.contains_outer() => {
            let (outer, own) = split(filter.predicate.clone());
            taken.extend(outer);
            filtered(Arc::clone(&filter.input), own)
        }
        _ => Ok(plan),
    }
}

/// Splits a condition into its correlated and its uncorrelated conjuncts.
fn split(condition: Expr) -> (Vec<Expr>, Vec<Expr>) {
    let conditions = split_conjunction_owned(condition).into_iter();
    conditions.partition(Expr::contains_outer)
}

fn filtered(plan: Arc<LogicalPlan>, conditions: Vec<Expr>) -> Result<Arc<LogicalPlan>> {
    Ok(match conjunction(conditions) {
        Some(condition) => Arc::new(LogicalPlan::Filter(Filter::try_new(condition, plan)?)),
        None => plan,
    })
}

/// Rejects a plan whose result would change if its correlated conditions were applied after it.
fn check(plan: &LogicalPlan) -> Result<()> {
    plan.apply(|node| {
        if !is_correlated(node) {
            return Ok(TreeNodeRecursion::Jump);
        }
        if !matches!(node, LogicalPlan::Filter(_)) && node.contains_outer_reference() {
            let what = "a reference to an outer column outside the WHERE clause of a subquery";
            return Err(Error::unsupported(what).external());
        }
        match blocking_operation(node) {
            None => Ok(TreeNodeRecursion::Continue),
            Some(step) => Err(unsupported_step(step)),
        }
    })?;
    Ok(())
}

pub(super) fn unsupported_step(step: &str) -> DataFusionError {
    let what = format!("{step} in a correlated subquery");
    Error::unsupported(what).external()
}

/// Returns the SQL name of the node's operation if conditions cannot be pulled up through it.
fn blocking_operation(node: &LogicalPlan) -> Option<&'static str> {
    let (passes, step) = match node {
        LogicalPlan::Filter(_) | LogicalPlan::Projection(_) | LogicalPlan::Distinct(_) => {
            return None;
        }
        LogicalPlan::Aggregate(aggregate) => {
            let groups = &aggregate.group_expr;
            let is_set = |group: &Expr| matches!(group, Expr::GroupingSet(_));
            let passes = !groups.is_empty() && !groups.iter().any(is_set);
            (passes, "a nested aggregate without GROUP BY")
        }
        LogicalPlan::Join(join) => {
            let passes = match join.join_type {
                JoinType::Inner => true,
                JoinType::Left => !is_correlated(&join.right),
                JoinType::Right => !is_correlated(&join.left),
                _ => false,
            };
            (passes, "an outer join, INTERSECT or EXCEPT")
        }
        LogicalPlan::SubqueryAlias(alias) => (keeps_columns(alias), AFTER_FROM),
        LogicalPlan::Limit(_) => (false, "LIMIT or OFFSET"),
        LogicalPlan::Sort(_) => (false, "a nested ORDER BY"),
        LogicalPlan::Union(_) => (false, "UNION"),
        LogicalPlan::Window(_) => (false, "a window function"),
        LogicalPlan::Unnest(_) => (false, "UNNEST"),
        _ => (false, "WITH RECURSIVE"),
    };
    (!passes).then_some(step)
}

/// Returns whether the compared columns are still available above the alias, and cannot be mistaken for outer columns
/// there.
pub(super) fn keeps_columns(alias: &SubqueryAlias) -> bool {
    let outer = alias.input.all_out_ref_exprs();
    let is_outer = outer.iter().any(|outer| {
        matches!(outer, Expr::OuterReferenceColumn(_, column)
            if column.relation.as_ref() == Some(&alias.alias))
    });
    let conditions = conditions(&alias.input);
    let mut columns = conditions.iter().flat_map(Expr::column_refs);
    !is_outer && columns.all(|column| alias.input.schema().has_column(column))
}

/// Returns all correlated conditions of the plan.
pub(super) fn conditions(plan: &LogicalPlan) -> Vec<Expr> {
    let mut all = match plan {
        LogicalPlan::Subquery(_) => return Vec::new(),
        LogicalPlan::Filter(filter) => split(filter.predicate.clone()).0,
        _ => Vec::new(),
    };
    all.extend(plan.inputs().into_iter().flat_map(conditions));
    all
}

/// Gives unique names to the expressions that are compared with outer columns, if they need them.
fn with_keys(plan: LogicalPlan) -> Result<LogicalPlan> {
    let conditions = conditions(&plan);
    let columns = conditions.iter().flat_map(Expr::column_refs);
    let columns = columns.collect::<BTreeSet<_>>();
    let names = columns.iter().map(|column| column.name.as_str());
    let are_names_unique = names.collect::<BTreeSet<_>>().len() == columns.len();
    if are_names_unique && !splits_groups(&plan)? && !repeats_filtered_input(&plan) {
        return Ok(plan);
    }
    let is_behind_alias = plan.exists(|node| {
        Ok(match node {
            LogicalPlan::SubqueryAlias(alias) => is_correlated(&alias.input),
            _ => false,
        })
    })?;
    if is_behind_alias {
        return Err(unsupported_step(AFTER_FROM));
    }
    let plan = plan.transform_down(|node| match node {
        LogicalPlan::Subquery(_) => Ok(Transformed::new(node, false, TreeNodeRecursion::Jump)),
        LogicalPlan::Filter(filter) if filter.predicate.contains_outer() => {
            with_key(filter).map(Transformed::yes)
        }
        node => Ok(Transformed::no(node)),
    })?;
    Ok(plan.data)
}

/// Returns whether the input of a correlated filter occurs twice. DataFusion remembers the compared columns per distinct plan,
/// so it forgets them in `EXISTS (SELECT 1 FROM (SELECT * FROM u WHERE u.t_id = t.id) x, u)`.
pub(super) fn repeats_filtered_input(plan: &LogicalPlan) -> bool {
    let mut nodes = vec![plan];
    let mut visited = 0;
    while let Some(&node) = nodes.get(visited) {
        nodes.extend(node.inputs());
        visited += 1;
    }
    nodes.iter().any(|node| {
        matches!(node, LogicalPlan::Filter(filter) if filter.predicate.contains_outer()
            && nodes.iter().filter(|other| ***other == *filter.input).count() > 1)
    })
}

/// Returns whether an aggregate would split the rows of one outer row into several groups. DataFusion groups by the
/// columns in the conditions, even if a condition maps several values to one, as in `CAST(at AS DATE) = outer.day`.
fn splits_groups(plan: &LogicalPlan) -> Result<bool> {
    let aggregates = |node: &LogicalPlan| match node {
        LogicalPlan::Aggregate(aggregate) => !aggregate.aggr_expr.is_empty(),
        node => matches!(node, LogicalPlan::Distinct(Distinct::On(_))),
    };
    let splits = |node: &LogicalPlan| match node {
        LogicalPlan::Filter(filter) => {
            let (outer, _) = split(filter.predicate.clone());
            let schema = filter.input.schema();
            !outer
                .iter()
                .all(|condition| fixes_column(condition, schema))
        }
        _ => false,
    };
    Ok(plan.exists(|node| Ok(aggregates(node)))? && plan.exists(|node| Ok(splits(node)))?)
}

/// Returns whether the compared column has the same value in all rows that satisfy the condition. Below an aggregate,
/// DataFusion itself rejects comparisons other than `=`.
fn fixes_column(condition: &Expr, schema: &DFSchema) -> bool {
    let Expr::BinaryExpr(BinaryExpr {
        left,
        op: Operator::Eq,
        right,
    }) = condition
    else {
        return true;
    };
    let is_column = |side: &Expr| match side {
        Expr::Column(_) => true,
        Expr::Cast(cast) => {
            matches!(*cast.expr, Expr::Column(_))
                && cast.field.data_type().is_integer()
                && cast.expr.get_type(schema).is_ok_and(|own| own.is_integer())
        }
        _ => false,
    };
    is_column(left) || is_column(right)
}

fn with_key(filter: Filter) -> Result<LogicalPlan> {
    let (outer, own) = split(filter.predicate);
    let input = filtered(filter.input, own)?;
    let columns = input.schema().columns().into_iter();
    let mut columns = columns.map(Expr::Column).collect::<Vec<_>>();
    let outer = outer
        .into_iter()
        .map(|condition| keyed(condition, &mut columns))
        .collect::<Result<Vec<_>>>()?;
    let input = Projection::try_new(columns, input)?;
    let plan = filtered(Arc::new(LogicalPlan::Projection(input)), outer)?;
    Ok(Arc::unwrap_or_clone(plan))
}

/// Replaces the parts of a condition that depend only on the subquery with new columns, which it adds to `columns`.
fn keyed(condition: Expr, columns: &mut Vec<Expr>) -> Result<Expr> {
    let is_shared = condition
        .exists(|part| Ok(matches!(part, Expr::OuterReferenceColumn(..)) || is_subquery(part)))?;
    if is_shared {
        let parts = condition.map_children(|part| keyed(part, columns).map(Transformed::yes))?;
        return Ok(parts.data);
    }
    if !condition.any_column_refs() {
        return Ok(condition);
    }
    let name = format!("_key {condition}");
    let key = condition.alias(&name);
    if !columns.contains(&key) {
        columns.push(key);
    }
    Ok(Expr::Column(Column::new_unqualified(name)))
}
