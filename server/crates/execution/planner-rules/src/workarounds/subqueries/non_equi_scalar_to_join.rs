//! Supports scalar aggregate subqueries that are correlated by a condition other than equality, such as a count of the
//! messages that are newer than a read marker.
//!
//! DataFusion 56 decorrelates a subquery by grouping it by the columns that must equal outer columns. It therefore
//! fails on `SELECT (SELECT count(*) FROM u WHERE u.id > t.id) FROM t` with "Physical plan does not support logical
//! expression ScalarSubquery".
//!
//! This rule joins the outer rows with the subquery's rows first, and then aggregates per outer row. No upstream issue
//! is known.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Column, DFSchema, JoinType, Result};
use datafusion::logical_expr::utils::split_conjunction_owned;
use datafusion::logical_expr::{
    Aggregate, BinaryExpr, Expr, LogicalPlan, LogicalPlanBuilder, Operator, ident, lit,
};
use datafusion::optimizer::scalar_subquery_to_join::ScalarSubqueryToJoin;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule as _};

use super::correlated_scalar_to_aggregate::through_projection;
use super::exists_and_in_as_values::{is_subquery, with_joins};
use super::pull_up_correlated_filters::is_correlated;
use crate::common::plan_inspection::any_expr;
use crate::workarounds::except_intersect_all::with_row_number;

/// Runs DataFusion's rule that turns scalar subqueries into joins, extended to any correlation condition.
pub(crate) fn join_scalar_subqueries(
    rule: &ScalarSubqueryToJoin,
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    let is_filter = matches!(plan, LogicalPlan::Filter(_));
    let has_values = is_filter || matches!(plan, LogicalPlan::Projection(_));
    if !has_values || !any_expr(&plan, |part| NonEquiAggregate::of(part).is_some())? {
        return rule.rewrite(plan, config);
    }
    let columns = plan.inputs()[0].schema().columns();
    let plan = with_joins(plan, |part, input| {
        let value = NonEquiAggregate::of(&part).map(|value| {
            let name = config.alias_generator().next("_matched");
            value.joined(input, &name)
        });
        Ok(match value.transpose()? {
            Some(value) => Transformed::yes(value),
            None => Transformed::no(part),
        })
    })?;
    if !is_filter {
        let plan = rule.rewrite(plan, config)?;
        return Ok(Transformed::yes(plan.data));
    }
    // The filter's other subqueries are joined when the rule visits the filter again.
    let columns = columns.into_iter().map(Expr::Column);
    let plan = LogicalPlanBuilder::from(plan).project(columns)?;
    plan.build().map(Transformed::yes)
}

/// A scalar subquery that aggregates the rows that satisfy a non-equality correlation.
struct NonEquiAggregate<'a> {
    /// An expression over the columns of the aggregate.
    value: Expr,
    aggregate: &'a Aggregate,
    /// The aggregate calls. Like the conditions, they refer to the columns of `rows`.
    calls: Vec<Expr>,
    conditions: Vec<Expr>,
    rows: &'a LogicalPlan,
}

impl<'a> NonEquiAggregate<'a> {
    /// Analyzes `expr`, and returns `None` if it is not such a subquery.
    fn of(expr: &'a Expr) -> Option<Self> {
        let Expr::ScalarSubquery(subquery) = expr else {
            return None;
        };
        let mut plan = &*subquery.subquery;
        let mut value = Expr::Column(Column::from(plan.schema().qualified_field(0)));
        while let LogicalPlan::Projection(projection) = plan {
            value = through_projection(value, projection).ok()?;
            plan = &projection.input;
        }
        let LogicalPlan::Aggregate(aggregate) = plan else {
            return None;
        };
        let mut calls = aggregate.aggr_expr.clone();
        let mut conditions = Vec::new();
        let mut rows = &*aggregate.input;
        loop {
            rows = match rows {
                LogicalPlan::Filter(filter) => {
                    conditions.extend(split_conjunction_owned(filter.predicate.clone()));
                    &filter.input
                }
                LogicalPlan::Projection(projection) if is_correlated(rows) => {
                    for expr in calls.iter_mut().chain(&mut conditions) {
                        *expr = through_projection(std::mem::take(expr), projection).ok()?;
                    }
                    &projection.input
                }
                _ => break,
            };
        }
        let is_supported = aggregate.group_expr.is_empty()
            && conditions
                .iter()
                .any(|condition| condition.contains_outer() && !is_equality(condition))
            && !conditions.iter().any(has_subquery)
            && !is_correlated(rows);
        is_supported.then_some(Self {
            value,
            aggregate,
            calls,
            conditions,
            rows,
        })
    }

    /// Adds the subquery's value to `input` as a column, and returns that column. `name` is the prefix of all generated
    /// column names.
    fn joined(self, input: &mut LogicalPlan, name: &str) -> Result<Expr> {
        let own_columns = input.schema().columns();
        let (outer_rows, _) = with_row_number(std::mem::take(input).into(), Vec::new(), name)?;
        let groups = outer_rows.schema().columns().into_iter().map(Expr::Column);
        let groups = groups.collect::<Vec<_>>();
        let joined_columns = JoinedColumns {
            name,
            schema: self.rows.schema(),
        };
        let rewritten = |exprs: &[Expr]| {
            let exprs = exprs.iter().cloned();
            exprs
                .map(|expr| joined_columns.after_join(expr))
                .collect::<Result<Vec<_>>>()
        };
        let rows = LogicalPlanBuilder::from(self.rows.clone()).project(joined_columns.columns())?;
        let joined = LogicalPlanBuilder::from(outer_rows)
            .join_on(rows.build()?, JoinType::Left, rewritten(&self.conditions)?)?
            .build()?;
        let first_call = groups.len();
        let calls = rewritten(&self.calls)?;
        let group = Aggregate::try_new(Arc::new(joined), groups, calls)?;

        let value = self.value.transform_up(|part| match part {
            Expr::Column(column) => {
                let at = self.aggregate.schema.index_of_column(&column)?;
                let call = group.schema.qualified_field(first_call + at);
                Ok(Transformed::yes(Expr::Column(Column::from(call))))
            }
            part => Ok(Transformed::no(part)),
        })?;
        let value_name = format!("{name}.value");
        let columns = own_columns.into_iter().map(Expr::Column);
        let columns = columns.chain([value.data.alias(&value_name)]);
        *input = LogicalPlanBuilder::from(LogicalPlan::Aggregate(group))
            .project(columns)?
            .build()?;
        Ok(ident(value_name))
    }
}

/// The columns of the subquery's rows after the join with the outer rows, under unique names.
struct JoinedColumns<'a> {
    name: &'a str,
    schema: &'a DFSchema,
}

impl JoinedColumns<'_> {
    fn column(&self, at: usize) -> String {
        format!("{}.{at}", self.name)
    }

    /// Returns the name of the marker column, which is NULL for an outer row without a match.
    fn is_found(&self) -> String {
        format!("{}.is_found", self.name)
    }

    fn columns(&self) -> Vec<Expr> {
        let columns = self.schema.columns().into_iter().enumerate();
        let columns = columns.map(|(at, column)| Expr::Column(column).alias(self.column(at)));
        let is_found = lit(true).alias(self.is_found());
        columns.chain([is_found]).collect()
    }

    /// Rewrites an expression of the subquery for use after the join, where outer columns are ordinary columns.
    fn after_join(&self, expr: Expr) -> Result<Expr> {
        let rewritten = expr.transform_up(|part| match part {
            Expr::Column(column) => {
                let name = self.column(self.schema.index_of_column(&column)?);
                Ok(Transformed::yes(ident(name)))
            }
            Expr::OuterReferenceColumn(_, column) => Ok(Transformed::yes(Expr::Column(column))),
            Expr::AggregateFunction(mut call) => {
                let is_found = ident(self.is_found());
                call.params.filter = Some(Box::new(match call.params.filter.take() {
                    Some(filter) => is_found.and(*filter),
                    None => is_found,
                }));
                Ok(Transformed::yes(Expr::AggregateFunction(call)))
            }
            part => Ok(Transformed::no(part)),
        })?;
        Ok(rewritten.data)
    }
}

/// Returns whether the condition is an equality that DataFusion can decorrelate by grouping.
fn is_equality(condition: &Expr) -> bool {
    let Expr::BinaryExpr(BinaryExpr {
        left,
        op: Operator::Eq,
        right,
    }) = condition
    else {
        return false;
    };
    let parts = |own: &Expr, outer: &Expr| !own.contains_outer() && !outer.any_column_refs();
    parts(left, right) || parts(right, left)
}

fn has_subquery(condition: &Expr) -> bool {
    condition
        .exists(|part| Ok(is_subquery(part)))
        .unwrap_or(true)
}
