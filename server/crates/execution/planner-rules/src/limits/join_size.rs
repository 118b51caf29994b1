//! Bounds the work that planning a join of many tables takes.
//!
//! Each join in a chain lists the columns of all tables before it, and every pass over the plan builds these lists again.

use std::ops::ControlFlow;

use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{JoinType, Result};
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::eliminate_cross_join::EliminateCrossJoin;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule as _};
use kalam_sql::ast::{Query, Select, TableFactor, TableWithJoins, Visitor};
use kalam_sql::walk;
use parking_lot::Mutex;

use super::cancellation;
use super::plan_size::too_complex;
use crate::error::Error;

/// The maximum number of columns of all joins in one chain.
const COLUMNS_MAX: usize = 500_000;

/// The largest product of the columns that a chain of FULL JOINs merges and the square of its tables.
const MERGE_COST_MAX: usize = 256 * 256;

/// The largest product of a join's columns and the square of its tables for which the tables are reordered.
const REORDERING_COST_MAX: usize = 2_000_000;

/// The widths of a query's FROM items, which are checked while its first plan is built.
#[derive(Debug)]
pub(crate) struct JoinSize {
    /// The number of items in the longest FROM clause.
    items_max: usize,
    widths: Mutex<Vec<usize>>,
}

impl JoinSize {
    pub fn of(query: &Query) -> Self {
        let mut longest = LongestFrom(0);
        let _ = walk::visit(query, &mut longest);
        Self {
            items_max: longest.0,
            widths: Mutex::default(),
        }
    }

    /// Fails if a join of the next item would be too large, or if the query was cancelled. DataFusion does not tell which
    /// clause an item belongs to, so the latest items are assumed to form the longest one.
    pub fn add(&self, item: &LogicalPlan) -> Result<()> {
        cancellation::check()?;
        let mut widths = self.widths.lock();
        widths.push(item.schema().fields().len());
        let latest = widths.iter().rev().zip(1..=self.items_max);
        if latest.map(|(width, joins)| width * joins).sum::<usize>() > COLUMNS_MAX {
            return Err(too_complex().external());
        }
        Ok(())
    }
}

/// Fails if a chain of FULL JOINs must not merge `columns` columns of `tables` tables. The condition of each join repeats
/// these columns of all tables before it.
pub(crate) fn check_merged_columns(columns: usize, tables: usize) -> Result<(), Error> {
    if columns * tables * tables > MERGE_COST_MAX {
        return Err(too_complex());
    }
    Ok(())
}

/// The visitor that finds the number of items in the longest FROM clause.
struct LongestFrom(usize);

impl Visitor for LongestFrom {
    type Break = ();

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        self.0 = self.0.max(select.from.iter().map(items).sum());
        ControlFlow::Continue(())
    }
}

fn items(from: &TableWithJoins) -> usize {
    let joined = from.joins.iter().map(|join| &join.relation);
    let counts = joined.chain([&from.relation]).map(|item| match item {
        TableFactor::NestedJoin {
            table_with_joins, ..
        } => items(table_with_joins),
        _ => 1,
    });
    counts.sum()
}

/// Runs the rule that reorders inner joins to avoid cross joins, unless the plan has a very large join. The rule rebuilds
/// all joins below each join, and cannot be interrupted.
pub(crate) fn reorder_joins(
    rule: &EliminateCrossJoin,
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    let search = plan.apply_with_subqueries(|node| {
        let tables = inner_join_inputs(node);
        let cost = tables * tables * node.schema().fields().len();
        Ok(match cost > REORDERING_COST_MAX {
            true => TreeNodeRecursion::Stop,
            false => TreeNodeRecursion::Continue,
        })
    })?;
    if search == TreeNodeRecursion::Stop {
        return Ok(Transformed::no(plan));
    }
    rule.rewrite(plan, config)
}

fn inner_join_inputs(plan: &LogicalPlan) -> usize {
    match plan {
        LogicalPlan::Join(join) if join.join_type == JoinType::Inner => {
            inner_join_inputs(&join.left) + inner_join_inputs(&join.right)
        }
        _ => 1,
    }
}
