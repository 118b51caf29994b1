//! Rejects the LATERAL subqueries that DataFusion would decorrelate incorrectly, so that a long run takes over.
//!
//! DataFusion 55 moves the correlated conditions into the join, past almost any operation.
//! `SELECT n FROM t, LATERAL (SELECT row_number() OVER () AS n FROM u WHERE u.t_id = t.id) l` numbers all rows of `u`
//! together, instead of starting at 1 for each row of `t`.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, JoinType, Result};
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{Aggregate, Expr, ExprSchemable as _, Join, LogicalPlan, Operator};
use datafusion::optimizer::decorrelate_lateral_join::DecorrelateLateralJoin;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule as _};

use super::pull_up_correlated_filters::{
    AFTER_FROM, conditions, is_correlated, keeps_columns, repeats_filtered_input, unsupported_step,
};

/// Runs DataFusion's rule, and fails if that has changed the meaning of a subquery.
pub(crate) fn decorrelate(
    rule: &DecorrelateLateralJoin,
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Join(join) = &plan else {
        return Ok(Transformed::no(plan));
    };
    let rewritten = rule.rewrite(with_keys_in_filter(join.clone()), config)?;
    if !rewritten.transformed {
        return Ok(Transformed::no(plan));
    }
    match obstacle(&join.right, join.join_type) {
        Some(step) => Err(unsupported_step(step)),
        None => Ok(rewritten),
    }
}

/// Moves the keys of a join into its filter, because the rule discards them. `JOIN LATERAL (…) s USING (id)` has such a key.
fn with_keys_in_filter(mut join: Join) -> LogicalPlan {
    let keys = join.on.drain(..).map(|(left, right)| left.eq(right));
    join.filter = conjunction(keys.chain(join.filter.take()));
    LogicalPlan::Join(join)
}

/// Returns the part of a join's right input that must run once for each outer row, if that input is lateral.
fn obstacle(right: &LogicalPlan, join_type: JoinType) -> Option<&'static str> {
    match right {
        LogicalPlan::SubqueryAlias(alias) => obstacle(&alias.input, join_type),
        LogicalPlan::Subquery(lateral) if has_ambiguous_key(&lateral.subquery) => {
            Some("a repeated column name")
        }
        LogicalPlan::Subquery(lateral) if repeats_filtered_input(&lateral.subquery) => {
            Some("a repeated table alias")
        }
        LogicalPlan::Subquery(lateral) => {
            blocking_operation(&lateral.subquery, join_type, EmptyGroup::Restored)
        }
        _ => None,
    }
}

/// Returns whether the join, which finds the compared columns by their unqualified names, would read another column.
fn has_ambiguous_key(plan: &LogicalPlan) -> bool {
    let (schema, conditions) = (plan.schema(), conditions(plan));
    let keys: Vec<&Column> = conditions.iter().flat_map(Expr::column_refs).collect();
    keys.iter().any(|key| {
        let output = schema
            .fields()
            .iter()
            .position(|field| *field.name() == key.name);
        output != schema.maybe_index_of_column(key)
            || keys
                .iter()
                .any(|other| other.name == key.name && other != key)
    })
}

/// The fate of the row that an aggregate without GROUP BY returns for empty input. It depends on the nodes above.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EmptyGroup {
    Restored,
    Lost,
}

/// Returns the SQL name of an operation whose result would change if the correlated conditions were applied after it.
fn blocking_operation(
    node: &LogicalPlan,
    join_type: JoinType,
    empty_group: EmptyGroup,
) -> Option<&'static str> {
    if !is_correlated(node) {
        return None;
    }
    let own = match node {
        LogicalPlan::Filter(_) | LogicalPlan::Projection(_) | LogicalPlan::Unnest(_) => None,
        LogicalPlan::SubqueryAlias(alias) => (!keeps_columns(alias)).then_some(AFTER_FROM),
        LogicalPlan::Join(join) => (!passes_join(join)).then_some("this join"),
        LogicalPlan::Aggregate(aggregate) => {
            let loses_row = aggregate.group_expr.is_empty() && empty_group == EmptyGroup::Lost;
            (loses_row || !keeps_groups(aggregate)).then_some("this aggregate or DISTINCT")
        }
        LogicalPlan::Window(window) => {
            let (conditions, mut calls) = (conditions(node), window.window_expr.iter());
            (!calls.all(|call| keeps_partitions(call, &conditions))).then_some("a window function")
        }
        _ => Some("this operation"),
    };
    let restores_row = match node {
        // A constant would become NULL.
        LogicalPlan::Projection(projection) => projection.expr.iter().all(|output| {
            output.any_column_refs()
                || matches!(output.clone().unalias(), Expr::Literal(value, _) if value.is_null())
        }),
        // The aggregate turns an inner join into a left join, which keeps the rows that HAVING rejects.
        LogicalPlan::Filter(filter) => {
            join_type == JoinType::Left && !filter.predicate.contains_outer()
        }
        _ => matches!(node, LogicalPlan::SubqueryAlias(_)),
    };
    let below = if restores_row {
        empty_group
    } else {
        EmptyGroup::Lost
    };
    own.or_else(|| {
        node.inputs()
            .into_iter()
            .find_map(|input| blocking_operation(input, join_type, below))
    })
}

fn passes_join(join: &Join) -> bool {
    use JoinType as J;
    match join.join_type {
        // DataFusion treats every aggregate that it visits after a correlated condition as correlated.
        _ if is_correlated(&join.left) && has_ungrouped_aggregate(&join.right) => false,
        J::Inner => true,
        J::Left | J::LeftSemi | J::LeftAnti | J::LeftMark => !is_correlated(&join.right),
        J::Right => !is_correlated(&join.left),
        _ => false,
    }
}

fn has_ungrouped_aggregate(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Subquery(_) => false,
        LogicalPlan::Aggregate(aggregate) if aggregate.group_expr.is_empty() => true,
        _ => plan.inputs().into_iter().any(has_ungrouped_aggregate),
    }
}

/// Returns whether the groups of one outer row stay the same when DataFusion also groups by the compared columns.
fn keeps_groups(aggregate: &Aggregate) -> bool {
    let (mut keys, conditions) = (aggregate.group_expr.clone(), conditions(&aggregate.input));
    // The select list below DISTINCT may lack the compared columns.
    let mut source = &aggregate.input;
    while let LogicalPlan::Projection(projection) = &**source {
        source = &projection.input;
    }
    for condition in &conditions {
        if let Expr::BinaryExpr(equality) = condition
            && equality.op == Operator::Eq
        {
            let (left, right) = (&*equality.left, &*equality.right);
            for (own, outer) in [(left, right), (right, left)] {
                if !outer.any_column_refs() {
                    keys.push(without_widening(own, source.schema()).clone());
                }
            }
        }
    }
    let mut compared = conditions.iter().flat_map(Expr::column_refs);
    !keys.iter().any(|key| matches!(key, Expr::GroupingSet(_)))
        && compared.all(|column| keys.iter().any(|key| key.try_as_col() == Some(column)))
}

/// Removes a cast under which different values stay different.
fn without_widening<'a>(expr: &'a Expr, schema: &DFSchema) -> &'a Expr {
    use DataType as T;
    let Expr::Cast(cast) = expr else {
        return expr;
    };
    let own = cast.expr.get_type(schema).unwrap_or(T::Null);
    let widens = match (&own, cast.field.data_type()) {
        (T::Decimal128(_, from), T::Decimal128(_, to)) => from <= to,
        (T::Timestamp(from, _), T::Timestamp(to, _)) => from <= to,
        (T::Date32, T::Timestamp(..))
        | (T::Int16 | T::Int32 | T::Float32, T::Float64)
        | (_, T::Utf8 | T::Utf8View | T::LargeUtf8) => true,
        (from, to) => from.is_integer() && (to.is_integer() || matches!(to, T::Decimal128(..))),
    };
    if widens { cast.expr.as_ref() } else { expr }
}

/// Returns whether the conditions read only the partition keys of a window call, and so select whole partitions.
fn keeps_partitions(call: &Expr, conditions: &[Expr]) -> bool {
    let keys = match call {
        Expr::Alias(alias) => return keeps_partitions(&alias.expr, conditions),
        Expr::WindowFunction(function) => &function.params.partition_by,
        _ => return false,
    };
    conditions.iter().all(|condition| {
        let search = condition.apply(|part| {
            Ok(match part {
                _ if keys.contains(part) => TreeNodeRecursion::Jump,
                Expr::Column(_) => TreeNodeRecursion::Stop,
                _ => TreeNodeRecursion::Continue,
            })
        });
        search.is_ok_and(|end| end != TreeNodeRecursion::Stop)
    })
}
