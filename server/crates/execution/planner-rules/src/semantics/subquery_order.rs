//! Passes the ORDER BY of a subquery, CTE or view on to the query that reads it, as PostgreSQL does.
//!
//! DataFusion treats such a relation as unordered, so `SELECT * FROM (SELECT … ORDER BY id DESC) s LIMIT 1` returns any
//! row. This pass carries the sort keys upwards as hidden columns, and states the order wherever it affects the result.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Column, JoinType, Result};
use datafusion::logical_expr::expr_rewriter::normalize_sorts;
use datafusion::logical_expr::{
    Distinct, DistinctOn, Expr, LogicalPlan, Projection, Sort, SortExpr, WindowFrameUnits,
};

use crate::common::preserve_column_names::rewrite_expressions;

/// The aggregates whose result depends on the order of their input. The JSON aggregates use `array_agg`.
const ORDERED_AGGREGATES: [&str; 4] = ["array_agg", "first_value", "last_value", "string_agg"];

/// The window functions for which all rows are peers unless the window itself has an ORDER BY.
const RANKS: [&str; 4] = ["cume_dist", "dense_rank", "percent_rank", "rank"];

/// Applies the order of subqueries to the result, LIMIT, aggregates, windows and DISTINCT ON. Then removes the sorts
/// that have no effect.
pub fn inherit_subquery_order(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut keys = SortKeys::default();
    let mut plan = plan
        .transform_up_with_subqueries(|node| keys.apply_to(node))?
        .data;
    if inherits_order(&plan) {
        plan = keys.sort_again(plan)?;
    }
    let plan = plan.transform_up_with_subqueries(|node| match node {
        LogicalPlan::SubqueryAlias(_) => node.map_children(without_sort),
        _ => Ok(Transformed::no(node)),
    });
    Ok(plan?.data)
}

/// Returns whether the rows of `plan` have the order of a sorted relation at the start of its FROM clause.
fn inherits_order(mut plan: &LogicalPlan) -> bool {
    let mut is_inside = false;
    loop {
        match plan {
            LogicalPlan::Sort(_) => return is_inside,
            LogicalPlan::Distinct(Distinct::On(on)) => return is_inside && on.sort_expr.is_some(),
            LogicalPlan::SubqueryAlias(_) => is_inside = true,
            LogicalPlan::Projection(_)
            | LogicalPlan::Filter(_)
            | LogicalPlan::Limit(_)
            | LogicalPlan::Window(_) => {}
            LogicalPlan::Join(join)
                if matches!(join.join_type, JoinType::Inner | JoinType::Left) => {}
            _ => return false,
        }
        plan = plan.inputs()[0];
    }
}

fn without_sort(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match plan {
        LogicalPlan::Sort(sort) => Ok(Transformed::yes(Arc::unwrap_or_clone(sort.input))),
        LogicalPlan::Projection(_) | LogicalPlan::Subquery(_) => plan.map_children(without_sort),
        _ => Ok(Transformed::no(plan)),
    }
}

/// The hidden columns that hold sort keys.
#[derive(Default)]
struct SortKeys {
    /// The number of hidden columns so far, which keeps their names unique.
    count: usize,
    /// The keys of the relation that was exposed last, without a qualifier.
    keys: Vec<SortExpr>,
}

impl SortKeys {
    fn apply_to(&mut self, node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
        if !uses_input_order(&node) || !inherits_order(node.inputs()[0]) {
            return Ok(Transformed::no(node));
        }
        if matches!(node, LogicalPlan::Limit(_)) {
            return node.map_children(|input| self.sort_again(input).map(Transformed::yes));
        }
        let node = self.expose_in_input(node)?;
        let keys = self.resolved_in(node.inputs()[0])?;
        if let LogicalPlan::Distinct(Distinct::On(on)) = node {
            let groups = on
                .on_expr
                .iter()
                .map(|group| group.clone().sort(true, false));
            let order = groups.chain(keys).collect();
            return Ok(Transformed::yes(LogicalPlan::Distinct(Distinct::On(
                on.with_sort_expr(order)?,
            ))));
        }
        let ordered = rewrite_expressions(node, |mut call| {
            if let Some(order) = missing_order(&mut call) {
                order.clone_from(&keys);
            }
            Ok(Transformed::yes(call))
        })?;
        ordered.map_data(LogicalPlan::recompute_schema)
    }

    /// Gives `plan` a sort of its own, by the order that it inherits.
    fn sort_again(&mut self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let columns = columns_of(&plan);
        let input = Arc::new(self.expose(plan)?);
        let expr = self.resolved_in(&input)?;
        project(
            columns,
            Arc::new(LogicalPlan::Sort(Sort {
                expr,
                input,
                fetch: None,
            })),
        )
    }

    /// Adds the sort keys to the columns of a plan that [`inherits_order`].
    fn expose(&mut self, plan: LogicalPlan) -> Result<LogicalPlan> {
        match plan {
            LogicalPlan::Sort(ref sort) => {
                let columns = [columns_of(&plan), self.define(&sort.expr)].concat();
                project(columns, Arc::new(plan))
            }
            LogicalPlan::Distinct(Distinct::On(mut on)) => {
                on.select_expr
                    .extend(self.define(on.sort_expr.as_deref().unwrap_or_default()));
                let on = DistinctOn::try_new(on.on_expr, on.select_expr, on.sort_expr, on.input)?;
                Ok(LogicalPlan::Distinct(Distinct::On(on)))
            }
            LogicalPlan::Join(mut join) => {
                join.left = Arc::new(self.expose(Arc::unwrap_or_clone(join.left))?);
                LogicalPlan::Join(join).recompute_schema()
            }
            _ => match self.expose_in_input(plan)? {
                LogicalPlan::Projection(Projection {
                    mut expr, input, ..
                }) => {
                    expr.extend(self.resolved_in(&input)?.into_iter().map(|key| key.expr));
                    project(expr, input)
                }
                other => other.recompute_schema(),
            },
        }
    }

    fn expose_in_input(&mut self, node: LogicalPlan) -> Result<LogicalPlan> {
        Ok(node
            .map_children(|input| self.expose(input).map(Transformed::yes))?
            .data)
    }

    /// Returns a hidden column for each key of `order`, and makes those columns the current keys.
    fn define(&mut self, order: &[SortExpr]) -> Vec<Expr> {
        self.keys.clear();
        Vec::from_iter(order.iter().map(|key| {
            self.count += 1;
            let name = format!("sort key {}", self.count);
            self.keys
                .push(key.with_expr(Expr::Column(Column::from_name(&name))));
            key.expr.clone().unalias().alias(name)
        }))
    }

    fn resolved_in(&self, plan: &LogicalPlan) -> Result<Vec<SortExpr>> {
        normalize_sorts(self.keys.clone(), plan)
    }
}

fn uses_input_order(node: &LogicalPlan) -> bool {
    let lacks_order = |call: &Expr| missing_order(&mut call.clone()).is_some();
    match node {
        LogicalPlan::Limit(_) => true,
        LogicalPlan::Aggregate(aggregate) => aggregate.aggr_expr.iter().any(lacks_order),
        // The functions of one node must have the same order.
        LogicalPlan::Window(window) => window.window_expr.iter().all(lacks_order),
        LogicalPlan::Distinct(Distinct::On(on)) => on.sort_expr.is_none(),
        _ => false,
    }
}

/// Returns the empty ORDER BY of a call that processes rows in the order of its input.
fn missing_order(call: &mut Expr) -> Option<&mut Vec<SortExpr>> {
    let order = match call {
        Expr::Alias(alias) => return missing_order(&mut alias.expr),
        Expr::AggregateFunction(call)
            if ORDERED_AGGREGATES.contains(&call.func.name()) && !call.params.distinct =>
        {
            &mut call.params.order_by
        }
        Expr::WindowFunction(call)
            if !RANKS.contains(&call.fun.name())
                && call.params.window_frame.units == WindowFrameUnits::Rows =>
        {
            &mut call.params.order_by
        }
        _ => return None,
    };
    order.is_empty().then_some(order)
}

fn columns_of(plan: &LogicalPlan) -> Vec<Expr> {
    Vec::from_iter(plan.schema().columns().into_iter().map(Expr::Column))
}

fn project(columns: Vec<Expr>, input: Arc<LogicalPlan>) -> Result<LogicalPlan> {
    Projection::try_new(columns, input).map(LogicalPlan::Projection)
}
