//! Scans whose rows DataFusion wants to have worked on by several threads are read by as many.
//!
//! It takes a scan for one source and deals out its batches in turn. So only what comes after the scan would run at the
//! same time, and reading the rows is most of the work.
//!
//! A query that only filters and projects one scan keeps a single thread, so that its rows come in the order of `_seq`.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::{ExecutionPlan, Partitioning};

use super::table_scan::TableScan;

/// The rule that puts partitioned scans in the place of dealt out ones.
#[derive(Debug)]
pub(crate) struct ParallelScans;

impl PhysicalOptimizerRule for ParallelScans {
    fn name(&self) -> &'static str {
        "parallel_scans"
    }

    fn schema_check(&self) -> bool {
        true
    }

    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let keeps_order = passes_scan_on(&plan);
        let changed = plan.transform_up(|node| {
            if keeps_order && let Some((dealing, _)) = dealing(&node) {
                return Ok(Transformed::yes(Arc::clone(dealing.input())));
            }
            Ok(match partitioned(&node)? {
                Some(scan) => Transformed::yes(scan),
                None => Transformed::no(node),
            })
        })?;
        Ok(changed.data)
    }
}

/// Whether only its threads would change the order in which the rows of one scan leave the plan.
fn passes_scan_on(plan: &Arc<dyn ExecutionPlan>) -> bool {
    let [input] = plan.children()[..] else {
        return plan.is::<TableScan>();
    };
    let passes = plan.is::<ProjectionExec>()
        || plan.is::<FilterExec>()
        || plan.is::<GlobalLimitExec>()
        || plan.is::<LocalLimitExec>()
        || plan.is::<CoalescePartitionsExec>()
        || plan.is::<CooperativeExec>()
        || dealing(plan).is_some();
    passes && passes_scan_on(input)
}

/// The node if it deals out batches, and to how many partitions.
fn dealing(node: &Arc<dyn ExecutionPlan>) -> Option<(&RepartitionExec, usize)> {
    let dealing = node.downcast_ref::<RepartitionExec>()?;
    match dealing.partitioning() {
        Partitioning::RoundRobinBatch(count) => Some((dealing, *count)),
        _ => None,
    }
}

/// What takes the place of `node` if it deals out the batches of a scan.
fn partitioned(node: &Arc<dyn ExecutionPlan>) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let Some((dealing, count)) = dealing(node) else {
        return Ok(None);
    };
    // DataFusion makes sources give way now and then.
    let source = match dealing.input().downcast_ref::<CooperativeExec>() {
        Some(cooperative) => cooperative.input(),
        None => dealing.input(),
    };
    let Some(scan) = source.downcast_ref::<TableScan>() else {
        return Ok(None);
    };
    let scan = scan.in_partitions(count)?;
    Ok(scan.map(|scan| Arc::new(CooperativeExec::new(Arc::new(scan))) as _))
}
