//! Subqueries that read columns from outside of them, in a form that DataFusion's joins get right.
//!
//! DataFusion 55 takes the conditions on outer columns out of such a subquery and joins by them. What the subquery does to
//! its rows then happens to all of them, and the join tells columns apart by their last name alone. So conditions move up
//! as far as they can, what they compare gets a name of its own where others are like it, and what would still give other
//! rows is refused.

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

use super::predicate_value_to_join::is_subquery;
use crate::error::Error;

const AFTER_FROM: &str = "WITH or a subquery after FROM";

/// Whether the plan reads columns from outside of it. LATERAL reads those of its own FROM.
pub(super) fn reads_outer(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Subquery(_) => false,
        _ => plan.contains_outer_reference() || plan.inputs().into_iter().any(reads_outer),
    }
}

/// Whether there are such rows, which depends on columns from outside.
pub(super) fn exists(rows: LogicalPlan) -> Result<Expr> {
    // No other column may have the name of one that the join needs.
    let rows = Projection::try_new(vec![lit(true).alias("_row")], Arc::new(rows))?;
    let rows = joinable(LogicalPlan::Projection(rows))?;
    Ok(Expr::Exists(Exists::new(subquery(rows), false)))
}

/// The one value that the plan gives.
pub(super) fn scalar(mut plan: LogicalPlan) -> Result<Expr> {
    if reads_outer(&plan) {
        plan = plan.transform_up(raised)?.data;
        check(aggregated(&plan))?;
        plan = with_keys(plan)?;
    }
    Ok(Expr::ScalarSubquery(subquery(plan)))
}

/// The same rows from a plan that can be joined.
pub(super) fn joinable(plan: LogicalPlan) -> Result<LogicalPlan> {
    if !reads_outer(&plan) {
        return Ok(plan);
    }
    let plan = plan.transform_up(raised)?.data;
    check(&plan)?;
    with_keys(plan)
}

pub(super) fn refused(error: Error) -> DataFusionError {
    DataFusionError::External(Box::new(error))
}

fn subquery(plan: LogicalPlan) -> Subquery {
    let outer_ref_columns = if reads_outer(&plan) {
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

/// The rows that an aggregate makes one of. DataFusion knows its value where there are none.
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

/// Takes conditions on outer columns out of joins where they mean the same behind them, and puts them into one filter.
fn raised(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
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

/// The plan without its conditions on outer columns, if it is a filter.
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

/// The conditions on outer columns, and the others.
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

/// Refuses a plan that gives other rows when its conditions on outer columns come after it.
fn check(plan: &LogicalPlan) -> Result<()> {
    plan.apply(|node| {
        if !reads_outer(node) {
            return Ok(TreeNodeRecursion::Jump);
        }
        if !matches!(node, LogicalPlan::Filter(_)) && node.contains_outer_reference() {
            let what = "a column from outside of a subquery anywhere but in its WHERE";
            return Err(refused(Error::unsupported(what)));
        }
        match obstacle(node) {
            None => Ok(TreeNodeRecursion::Continue),
            Some(step) => Err(unsupported_step(step)),
        }
    })?;
    Ok(())
}

fn unsupported_step(step: &str) -> DataFusionError {
    let what = format!("{step} in a subquery that reads columns from outside of it");
    refused(Error::unsupported(what))
}

/// What the node does if conditions cannot be taken from below it.
fn obstacle(node: &LogicalPlan) -> Option<&'static str> {
    let (passes, step) = match node {
        LogicalPlan::Filter(_) | LogicalPlan::Projection(_) | LogicalPlan::Distinct(_) => {
            return None;
        }
        LogicalPlan::Aggregate(aggregate) => {
            let groups = &aggregate.group_expr;
            let is_set = |group: &Expr| matches!(group, Expr::GroupingSet(_));
            let passes = !groups.is_empty() && !groups.iter().any(is_set);
            (passes, "an inner aggregate over all rows")
        }
        LogicalPlan::Join(join) => {
            let passes = match join.join_type {
                JoinType::Inner => true,
                JoinType::Left => !reads_outer(&join.right),
                JoinType::Right => !reads_outer(&join.left),
                _ => false,
            };
            (passes, "an outer join, INTERSECT or EXCEPT")
        }
        LogicalPlan::SubqueryAlias(alias) => (keeps_columns(alias), AFTER_FROM),
        LogicalPlan::Limit(_) => (false, "LIMIT or OFFSET"),
        LogicalPlan::Sort(_) => (false, "an inner ORDER BY"),
        LogicalPlan::Union(_) => (false, "UNION"),
        LogicalPlan::Window(_) => (false, "a window function"),
        LogicalPlan::Unnest(_) => (false, "UNNEST"),
        _ => (false, "WITH RECURSIVE"),
    };
    (!passes).then_some(step)
}

/// Whether what is compared below is there above too, and is not taken for a column from outside.
fn keeps_columns(alias: &SubqueryAlias) -> bool {
    let outer = alias.input.all_out_ref_exprs();
    let is_outer = outer.iter().any(|outer| {
        matches!(outer, Expr::OuterReferenceColumn(_, column)
            if column.relation.as_ref() == Some(&alias.alias))
    });
    let conditions = conditions(&alias.input);
    let mut columns = conditions.iter().flat_map(Expr::column_refs);
    !is_outer && columns.all(|column| alias.input.schema().has_column(column))
}

/// All conditions on outer columns.
fn conditions(plan: &LogicalPlan) -> Vec<Expr> {
    let mut all = match plan {
        LogicalPlan::Subquery(_) => return Vec::new(),
        LogicalPlan::Filter(filter) => split(filter.predicate.clone()).0,
        _ => Vec::new(),
    };
    all.extend(plan.inputs().into_iter().flat_map(conditions));
    all
}

/// Gives what is compared with outer columns names of its own, if it needs them.
fn with_keys(plan: LogicalPlan) -> Result<LogicalPlan> {
    let conditions = conditions(&plan);
    let columns = conditions.iter().flat_map(Expr::column_refs);
    let columns = columns.collect::<BTreeSet<_>>();
    let names = columns.iter().map(|column| column.name.as_str());
    let are_told_apart = names.collect::<BTreeSet<_>>().len() == columns.len();
    if are_told_apart && !splits_groups(&plan)? {
        return Ok(plan);
    }
    let is_behind_alias = plan.exists(|node| {
        Ok(match node {
            LogicalPlan::SubqueryAlias(alias) => reads_outer(&alias.input),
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

/// Whether an aggregate would see apart what belongs to one outer row. It groups by the columns of the conditions, also
/// where they compare what is the same for several values: `CAST(at AS DATE) = outer.day`.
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

/// Whether the column that it compares is the same in all rows for which it holds. Below an aggregate DataFusion itself
/// refuses other comparisons than `=`.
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

/// The condition with columns for those parts that are the subquery's alone. They are added to `columns`.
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
