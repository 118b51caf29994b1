//! Swaps the inputs of a join so that the smaller one is on the left, which is the input that DataFusion keeps in memory.
//!
//! Slices store no row count, and DataFusion's own rule would request the sizes of all scans in every query. This rule
//! counts rows only for joins, and stops when it has found the smaller input.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::unnest::UnnestExec;

use super::{Scan, TableScan, external};

type Plan = Arc<dyn ExecutionPlan>;

/// The sizes that both inputs are compared with, in bytes. Inputs in the same class keep the order of the query.
const SIZE_CLASSES: [usize; 4] = [256 << 10, 2 << 20, 16 << 20, 64 << 20];

/// The estimated memory of a row's fixed-size columns and of its hash table entry.
const ROW_BYTES_MIN: usize = 64;

/// Puts the smaller input of each join on the left.
pub(crate) fn choose_join_sides(plan: Plan, _: &ConfigOptions) -> Result<Plan> {
    let swap =
        |node: Plan| Ok(swapped(&node)?.map_or_else(|| Transformed::no(node), Transformed::yes));
    Ok(plan.transform_up(swap)?.data)
}

fn swapped(node: &Plan) -> Result<Option<Plan>> {
    if let Some(join) = node.downcast_ref::<HashJoinExec>()
        && !join.null_aware
        && is_larger(join.left(), join.right())?
    {
        return join.swap_inputs(*join.partition_mode()).map(Some);
    }
    if let Some(join) = node.downcast_ref::<NestedLoopJoinExec>()
        && is_larger(join.left(), join.right())?
    {
        return join.swap_inputs().map(Some);
    }
    match node.downcast_ref::<CrossJoinExec>() {
        Some(join) if is_larger(join.left(), join.right())? => join.swap_inputs().map(Some),
        _ => Ok(None),
    }
}

fn is_larger(left: &Plan, right: &Plan) -> Result<bool> {
    if left.exists(|node| Ok(node.children().is_empty() && !node.is::<TableScan>()))? {
        return Ok(false);
    }
    for bytes_max in SIZE_CLASSES {
        if fits(left, bytes_max)? {
            break;
        }
        if fits(right, bytes_max)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Estimates whether the rows of `plan` fit into `bytes_max`. A plan of unknown size does not fit.
fn fits(plan: &Plan, bytes_max: usize) -> Result<bool> {
    let is_one_row = plan
        .downcast_ref::<AggregateExec>()
        .is_some_and(|node| node.group_expr().is_empty());
    if is_one_row
        || plan
            .fetch()
            .is_some_and(|rows| rows <= bytes_max / ROW_BYTES_MIN)
    {
        return Ok(true);
    }
    if let Some(scan) = plan.downcast_ref::<TableScan>() {
        return scan.scan.fits(bytes_max);
    }
    let multiplies_rows =
        plan.is::<CrossJoinExec>() || plan.is::<NestedLoopJoinExec>() || plan.is::<UnnestExec>();
    let inputs = plan.children();
    inputs
        .iter()
        .try_fold(!inputs.is_empty() && !multiplies_rows, |all, input| {
            Ok(all && fits(input, bytes_max)?)
        })
}

impl Scan {
    fn fits(&self, bytes_max: usize) -> Result<bool> {
        let mut row_bytes = ROW_BYTES_MIN;
        if self
            .schema
            .fields()
            .iter()
            .any(|field| !field.data_type().is_primitive())
        {
            row_bytes += self.reader.typical_row_bytes().map_err(external)?;
        }
        Ok(self.row_count_up_to(bytes_max / row_bytes)?.is_some())
    }
}
