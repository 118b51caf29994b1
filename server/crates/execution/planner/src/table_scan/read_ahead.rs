//! The plan node that concatenates the partitions of a scan in order, while other threads already filter the next
//! partitions. DataFusion's own nodes either lose the order, or buffer too little for a selective filter to run ahead.

use std::fmt;
use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::common::runtime::SpawnedTask;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions,
};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};

/// The size of the matching rows at which a task stops reading ahead. The rest of its partition is read on demand.
const BUFFERED_BYTES_MAX: usize = 256 << 10;

/// A node with one output partition, which reads up to `tasks` input partitions concurrently.
#[derive(Debug)]
pub(super) struct ReadAhead {
    pub input: Arc<dyn ExecutionPlan>,
    pub tasks: usize,
    pub properties: Arc<PlanProperties>,
}

impl DisplayAs for ReadAhead {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ReadAhead: tasks={}", self.tasks)
    }
}

impl ExecutionPlan for ReadAhead {
    fn name(&self) -> &str {
        "ReadAhead"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
        _: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self.with_input(&children[0]))
    }

    fn with_new_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self.with_input(&children[0]))
    }

    fn execute(&self, _: usize, task: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let input = Arc::clone(&self.input);
        let batches = stream::iter(0..input.properties().partitioning.partition_count())
            .map(move |partition| {
                SpawnedTask::spawn(buffer(input.execute(partition, Arc::clone(&task))))
            })
            .buffered(self.tasks)
            .map(|joined| {
                joined.map_err(|error| DataFusionError::ExecutionJoin(Box::new(error)))?
            })
            .try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            self.schema(),
            batches,
        )))
    }
}

impl ReadAhead {
    fn with_input(&self, input: &Arc<dyn ExecutionPlan>) -> Arc<dyn ExecutionPlan> {
        Arc::new(Self {
            input: Arc::clone(input),
            tasks: self.tasks,
            properties: Arc::clone(&self.properties),
        })
    }
}

/// Reads the first batches of a partition, and returns a stream of all its batches. An error keeps its position, so a
/// query that stops earlier does not fail.
async fn buffer(
    partition: Result<SendableRecordBatchStream>,
) -> Result<BoxStream<'static, Result<RecordBatch>>> {
    let (mut rest, mut first, mut bytes) = (partition?.fuse(), Vec::new(), 0);
    while bytes < BUFFERED_BYTES_MAX
        && let Some(batch) = rest.next().await
    {
        bytes += batch
            .as_ref()
            .map_or(BUFFERED_BYTES_MAX, RecordBatch::get_array_memory_size);
        first.push(batch);
    }
    Ok(stream::iter(first).chain(rest).boxed())
}
