//! Lets sorts and aggregates spill to disk, and no other operator.
//!
//! DataFusion has one switch for all operators, but the others are not safe to spill. A nested loop join then executes
//! its left input twice (apache/datafusion#24676), and a repartition can deadlock (apache/datafusion#24883).

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{Array as _, RecordBatch, make_array};
use datafusion::common::Result;
use datafusion::common::scalar::copy_array_data;
use datafusion::common::tree_node::TreeNode as _;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::StreamExt as _;

/// The session extension of a query that may spill. Both runtimes have the query's memory pool.
pub struct SpillRuntimes {
    pub with_disk: Arc<RuntimeEnv>,
    pub without_disk: Arc<RuntimeEnv>,
}

/// Returns whether any operator of `plan` can spill.
pub fn can_spill(plan: &Arc<dyn ExecutionPlan>) -> Result<bool> {
    plan.exists(|operator| Ok(is_spilling_operator(operator)))
}

/// Runs a partition of `operator`, with access to the disk if it is an operator that may spill.
pub(crate) fn execute(
    operator: &Arc<dyn ExecutionPlan>,
    partition: usize,
    context: Arc<TaskContext>,
) -> Result<SendableRecordBatchStream> {
    let Some(runtimes) = context.session_config().get_extension::<SpillRuntimes>() else {
        return operator.execute(partition, context);
    };
    if !is_spilling_operator(operator) {
        return operator.execute(partition, with_runtime(&context, &runtimes.without_disk));
    }
    let batches = operator.execute(partition, with_runtime(&context, &runtimes.with_disk))?;
    if !operator.is::<AggregateExec>() {
        return Ok(batches);
    }
    let schema = batches.schema();
    let copies = batches.map(|batch| copied(&batch?));
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, copies)))
}

/// An aggregate with a limit is excluded, because it runs in an older implementation that can return a group twice
/// after spilling (apache/datafusion#24889).
fn is_spilling_operator(operator: &Arc<dyn ExecutionPlan>) -> bool {
    if let Some(aggregate) = operator.downcast_ref::<AggregateExec>() {
        return !aggregate.group_expr().is_empty() && aggregate.limit_options().is_none();
    }
    let sort = operator.downcast_ref::<SortExec>();
    sort.is_some_and(|sort| sort.fetch().is_none())
}

/// Returns a context with another runtime. It has no function registry, because operators do not look up functions.
fn with_runtime(context: &TaskContext, runtime: &Arc<RuntimeEnv>) -> Arc<TaskContext> {
    Arc::new(TaskContext::new(
        context.task_id(),
        context.session_id(),
        context.session_config().clone(),
        HashMap::new(),
        HashMap::new(),
        HashMap::new(),
        HashMap::new(),
        Arc::clone(runtime),
    ))
}

/// Copies a batch of an aggregate. These batches are slices of one large batch, and a sort would count the whole of it
/// for each slice, and so write one file per slice.
fn copied(batch: &RecordBatch) -> Result<RecordBatch> {
    let columns = batch.columns().iter();
    let columns = columns.map(|column| make_array(copy_array_data(&column.to_data())));
    Ok(RecordBatch::try_new(batch.schema(), columns.collect())?)
}
