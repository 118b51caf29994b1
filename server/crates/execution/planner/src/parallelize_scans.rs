//! Replaces a round-robin repartition above a table scan with a scan that has several partitions.
//!
//! DataFusion treats a scan as a single source and distributes its batches round-robin. Only the operators above the
//! scan would then run in parallel, although reading the rows is most of the work.
//!
//! The filters and projections at the top of a plan are not repartitioned, so that they keep the `_seq` order of a scan or
//! the order of a sort. A scan that keeps a single partition reads ahead instead.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::scalar_subquery::ScalarSubqueryExec;
use datafusion::physical_plan::{ExecutionPlan, Partitioning};

use super::table_scan::TableScan;

/// Replaces a round-robin repartition of a scan with a partitioned scan.
pub(crate) fn parallelize_scans(
    plan: Arc<dyn ExecutionPlan>,
    config: &ConfigOptions,
) -> Result<Arc<dyn ExecutionPlan>> {
    let changed = keep_result_order(plan)?.transform_up(|node| {
        Ok(match partitioned(&node)? {
            Some(scan) => Transformed::yes(scan),
            None => Transformed::no(node),
        })
    })?;
    match config.execution.target_partitions {
        1 => Ok(changed.data),
        threads => add_read_ahead(changed.data, threads),
    }
}

fn add_read_ahead(plan: Arc<dyn ExecutionPlan>, threads: usize) -> Result<Arc<dyn ExecutionPlan>> {
    let changed = plan.transform_up(|node| {
        let Some(scan) = node.downcast_ref::<TableScan>() else {
            return Ok(Transformed::no(node));
        };
        Ok(scan
            .with_read_ahead(threads)?
            .map_or(Transformed::no(node), Transformed::yes))
    })?;
    Ok(changed.data)
}

/// Removes the round-robin repartitions among the row-by-row operators at the top of the plan.
fn keep_result_order(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    if let Some((repartition, _)) = as_round_robin(&plan) {
        return keep_result_order(Arc::clone(repartition.input()));
    }
    let passes_rows = plan.is::<ProjectionExec>()
        || plan.is::<FilterExec>()
        || plan.is::<GlobalLimitExec>()
        || plan.is::<LocalLimitExec>()
        || plan.is::<CoalescePartitionsExec>()
        || plan.is::<CooperativeExec>()
        || plan.is::<ScalarSubqueryExec>();
    if !passes_rows {
        return Ok(plan);
    }
    let changed = plan.map_children(|input| keep_result_order(input).map(Transformed::yes))?;
    Ok(changed.data)
}

/// Returns the node and its partition count if it is a round-robin repartition.
fn as_round_robin(node: &Arc<dyn ExecutionPlan>) -> Option<(&RepartitionExec, usize)> {
    let repartition = node.downcast_ref::<RepartitionExec>()?;
    match repartition.partitioning() {
        Partitioning::RoundRobinBatch(count) => Some((repartition, *count)),
        _ => None,
    }
}

/// Returns the partitioned scan that replaces `node`, if `node` is a round-robin repartition of a scan.
fn partitioned(node: &Arc<dyn ExecutionPlan>) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let Some((repartition, count)) = as_round_robin(node) else {
        return Ok(None);
    };
    // DataFusion wraps sources in a `CooperativeExec`, which makes them yield periodically.
    let source = match repartition.input().downcast_ref::<CooperativeExec>() {
        Some(cooperative) => cooperative.input(),
        None => repartition.input(),
    };
    let Some(scan) = source.downcast_ref::<TableScan>() else {
        return Ok(None);
    };
    let scan = scan.in_partitions(count)?;
    Ok(scan.map(|scan| Arc::new(CooperativeExec::new(Arc::new(scan))) as _))
}
