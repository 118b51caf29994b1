//! Reduces the batch size of a running join when it encounters large rows.
//!
//! A join fixes its batch size before it reads a row. To change the size later, each partition of the probe side is
//! presented to the join as a series of virtual partitions, called lanes. The lanes run one after another, each with a
//! smaller batch size than the previous one. A lane ends at the first batch with a row that is too large for it, and
//! the next lane resumes there.
//!
//! The build side is read only once, before the first lane. Its largest row is added to the size of each probe row.

use std::collections::HashMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use arrow::array::RecordBatch;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{JoinType, Result};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::joins::{HashJoinExec, PartitionMode};
use datafusion::physical_plan::metrics::MetricsSet;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning,
    PlanProperties, ReplaceChildrenOptions,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;

use super::value_sizes::row_bytes;
use crate::common::plan_inspection::join_type;
use crate::limits::memory::batch_bytes_max;

/// The right shift that each lane applies to the default batch size, which gives 8,192, 256, 16 and 1 rows.
const LANE_SHIFTS: [u32; 4] = [0, 5, 9, 13];

/// The execution state of one join operator.
#[derive(Default)]
pub(super) struct JoinLanes {
    /// The running join, if all partitions share one build side.
    shared: Mutex<Option<RunningJoin>>,
    /// The metrics of finished partitions, if each partition has its own build side. Such a build side is freed when
    /// its partition finishes.
    finished_metrics: Arc<Mutex<MetricsSet>>,
}

impl JoinLanes {
    /// Runs a partition of `join`. `bytes` is the size of the subquery values that the join repeats for each output
    /// row.
    pub fn execute(
        &self,
        join: &Arc<dyn ExecutionPlan>,
        bytes: usize,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let hash = join.downcast_ref::<HashJoinExec>();
        if hash.is_some_and(|join| join.mode == PartitionMode::Partitioned) {
            let running = RunningJoin::new(join, partition, partition..partition + 1, bytes)?;
            return running.partition(0, context, Some(Arc::clone(&self.finished_metrics)));
        }
        let running = {
            let mut shared = self.shared.lock();
            match &*shared {
                Some(running) => running.clone(),
                None => {
                    let inputs = join.children();
                    let partitioning = inputs[1].properties().output_partitioning();
                    let running =
                        RunningJoin::new(join, 0, 0..partitioning.partition_count(), bytes)?;
                    shared.insert(running).clone()
                }
            }
        };
        running.partition(partition, context, None)
    }

    pub fn metrics(&self) -> Option<MetricsSet> {
        match &*self.shared.lock() {
            Some(running) => running.join.metrics(),
            None => Some(self.finished_metrics.lock().clone()),
        }
    }
}

/// A copy of a join whose probe side is divided into lanes.
#[derive(Clone)]
struct RunningJoin {
    /// The join, which has one partition for each lane of each entry of `probes`.
    join: Arc<dyn ExecutionPlan>,
    probes: Vec<Arc<Mutex<ProbePartition>>>,
}

impl RunningJoin {
    /// Copies `join` for one partition of its build side and a range of partitions of its probe side.
    fn new(
        join: &Arc<dyn ExecutionPlan>,
        build: usize,
        probes: Range<usize>,
        bytes: usize,
    ) -> Result<Self> {
        let first = probes.start;
        let largest = Arc::new(AtomicUsize::new(0));
        let probes = probes
            .map(|_| {
                Arc::new(Mutex::new(ProbePartition {
                    input: None,
                    pending: None,
                    subquery_bytes: bytes,
                    build: Arc::clone(&largest),
                }))
            })
            .collect::<Vec<_>>();
        let inputs = join.children();
        let sides: Vec<Arc<dyn ExecutionPlan>> = vec![
            Arc::new(build_side(inputs[0], build, largest)),
            Arc::new(probe_side(inputs[1], first, probes.clone())),
        ];
        let join = match join.downcast_ref::<HashJoinExec>() {
            Some(hash) => hash
                .builder()
                .reset_state()
                .with_partition_mode(PartitionMode::CollectLeft)
                .with_new_children(sides)?
                .build_exec()?,
            None => Arc::clone(join).replace_children(
                sides,
                ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep),
            )?,
        };
        Ok(Self { join, probes })
    }

    /// Returns the output of all lanes of the probe partition `number`.
    fn partition(
        self,
        number: usize,
        context: Arc<TaskContext>,
        finished_metrics: Option<Arc<Mutex<MetricsSet>>>,
    ) -> Result<SendableRecordBatchStream> {
        let mut lanes = number * LANE_SHIFTS.len()..(number + 1) * LANE_SHIFTS.len();
        let first = lanes.next().unwrap_or_default();
        let joined = LaneStream {
            current: self.join.execute(first, Arc::clone(&context))?,
            lanes,
            probe: Arc::clone(&self.probes[number]),
            default_batch_rows: context.session_config().batch_size(),
            rows_left: self.join.fetch().unwrap_or(usize::MAX),
            emits_build_rows_last: emits_build_rows_last(&self.join),
            context,
            join: self.join,
            finished_metrics,
        };
        let schema = joined.join.schema();
        let batches = stream::try_unfold(joined, |mut joined: LaneStream| async move {
            let next = joined.next().await;
            next.map(|batch| batch.map(|batch| (batch, joined)))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, batches)))
    }
}

/// Returns whether the join emits build rows after its last partition has finished. Every lane of such a join must run,
/// even if it has no input.
fn emits_build_rows_last(join: &Arc<dyn ExecutionPlan>) -> bool {
    matches!(
        join_type(join),
        Some(
            JoinType::Left
                | JoinType::LeftAnti
                | JoinType::LeftMark
                | JoinType::LeftSemi
                | JoinType::Full
        )
    )
}

/// The output stream of one partition, which runs its lanes one after another.
struct LaneStream {
    current: SendableRecordBatchStream,
    /// The lanes that have not started yet.
    lanes: Range<usize>,
    probe: Arc<Mutex<ProbePartition>>,
    default_batch_rows: usize,
    /// The number of rows that may still be returned. A LIMIT applies to all lanes together.
    rows_left: usize,
    emits_build_rows_last: bool,
    context: Arc<TaskContext>,
    join: Arc<dyn ExecutionPlan>,
    finished_metrics: Option<Arc<Mutex<MetricsSet>>>,
}

impl LaneStream {
    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        while self.rows_left > 0 {
            if let Some(batch) = self.current.try_next().await? {
                let rows = batch.num_rows().min(self.rows_left);
                self.rows_left -= rows;
                return Ok(Some(batch.slice(0, rows)));
            }
            if !self.change_lane()? {
                break;
            }
        }
        Ok(None)
    }

    /// Starts the next lane. Returns `false` if the partition is finished.
    fn change_lane(&mut self) -> Result<bool> {
        let has_more_input = self.probe.lock().pending.is_some();
        if !has_more_input && !self.emits_build_rows_last {
            return Ok(false);
        }
        let Some(lane) = self.lanes.next() else {
            return Ok(false);
        };
        if has_more_input {
            let rows = self.default_batch_rows >> LANE_SHIFTS[lane % LANE_SHIFTS.len()];
            self.context = Arc::new(with_batch_size(&self.context, rows.max(1)));
        }
        self.current = self.join.execute(lane, Arc::clone(&self.context))?;
        Ok(true)
    }
}

impl Drop for LaneStream {
    fn drop(&mut self) {
        // A LIMIT may stop the join early. The plan outlives this stream and would keep the unread input in memory.
        let mut probe = self.probe.lock();
        (probe.input, probe.pending) = (None, None);
        drop(probe);
        if let (Some(finished_metrics), Some(metrics)) =
            (&self.finished_metrics, self.join.metrics())
        {
            finished_metrics.lock().extend(metrics);
        }
    }
}

/// Returns a context with the batch size `rows`. It has no function registry, because a join does not look up
/// functions.
fn with_batch_size(context: &TaskContext, rows: usize) -> TaskContext {
    TaskContext::new(
        context.task_id(),
        context.session_id(),
        context.session_config().clone().with_batch_size(rows),
        HashMap::new(),
        HashMap::new(),
        HashMap::new(),
        HashMap::new(),
        context.runtime_env(),
    )
}

/// One partition of the probe side, which its lanes read in turn.
struct ProbePartition {
    /// The input stream, or `None` before the first lane starts and after the last row.
    input: Option<SendableRecordBatchStream>,
    /// A batch that was read but not yet passed to the join, with the size of its largest row in bytes.
    pending: Option<(RecordBatch, usize)>,
    /// The size of the subquery values that the join repeats for each row.
    subquery_bytes: usize,
    /// The size of the largest row of the build side, which is read before the first lane.
    build: Arc<AtomicUsize>,
}

impl ProbePartition {
    /// Returns the next batch for a lane whose batch size is `rows`. Ends the lane with `None` if the batch needs a
    /// smaller batch size.
    fn poll_next(
        &mut self,
        rows: usize,
        is_last: bool,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<RecordBatch>>> {
        let (batch, bytes) = match self.pending.take() {
            Some(pending) => pending,
            None => {
                let Some(input) = &mut self.input else {
                    return Poll::Ready(None);
                };
                let next = ready!(input.poll_next_unpin(context)).transpose()?;
                let Some(batch) = next else {
                    self.input = None;
                    return Poll::Ready(None);
                };
                let bytes = row_bytes(&batch);
                (batch, bytes)
            }
        };
        let joined = bytes + self.subquery_bytes + self.build.load(Ordering::Relaxed);
        if !is_last && joined.saturating_mul(rows) > batch_bytes_max() {
            self.pending = Some((batch, bytes));
            return Poll::Ready(None);
        }
        let count = batch.num_rows();
        if count <= rows {
            return Poll::Ready(Some(Ok(batch)));
        }
        self.pending = Some((batch.slice(rows, count - rows), bytes));
        Poll::Ready(Some(Ok(batch.slice(0, rows))))
    }
}

/// Returns one partition of the build side, which records the size of its largest row in `largest`.
fn build_side(
    input: &Arc<dyn ExecutionPlan>,
    partition: usize,
    largest: Arc<AtomicUsize>,
) -> JoinInputExec {
    let source = Arc::clone(input);
    JoinInputExec::new(input, 1, move |_, context| {
        let largest = Arc::clone(&largest);
        let measured = source
            .execute(partition, context)?
            .inspect_ok(move |batch| {
                largest.fetch_max(row_bytes(batch), Ordering::Relaxed);
            });
        let measured = RecordBatchStreamAdapter::new(source.schema(), measured);
        Ok(Box::pin(measured))
    })
}

/// Returns the partitions of the probe side from `first` onwards, each divided into lanes.
fn probe_side(
    input: &Arc<dyn ExecutionPlan>,
    first: usize,
    probes: Vec<Arc<Mutex<ProbePartition>>>,
) -> JoinInputExec {
    let source = Arc::clone(input);
    let partitions = probes.len() * LANE_SHIFTS.len();
    JoinInputExec::new(input, partitions, move |partition, context| {
        let (number, lane) = (partition / LANE_SHIFTS.len(), partition % LANE_SHIFTS.len());
        let probe = Arc::clone(&probes[number]);
        let rows = context.session_config().batch_size();
        if lane == 0 {
            probe.lock().input = Some(source.execute(first + number, context)?);
        }
        let is_last = lane + 1 == LANE_SHIFTS.len();
        let batches = stream::poll_fn(move |context| {
            let mut probe = probe.lock();
            probe.poll_next(rows, is_last, context)
        });
        let batches = RecordBatchStreamAdapter::new(source.schema(), batches);
        Ok(Box::pin(batches))
    })
}

/// A function that opens the stream of one partition.
type OpenPartition =
    dyn Fn(usize, Arc<TaskContext>) -> Result<SendableRecordBatchStream> + Send + Sync;

/// A leaf operator that replaces one input of a [`RunningJoin`].
struct JoinInputExec {
    properties: Arc<PlanProperties>,
    open: Box<OpenPartition>,
}

impl JoinInputExec {
    /// Creates an operator that declares the same row order as `input`.
    fn new(
        input: &Arc<dyn ExecutionPlan>,
        partitions: usize,
        open: impl Fn(usize, Arc<TaskContext>) -> Result<SendableRecordBatchStream>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        let mut equivalence = EquivalenceProperties::new(input.schema());
        if let Some(ordering) = input.properties().output_ordering() {
            equivalence.add_ordering(ordering.clone());
        }
        let properties = PlanProperties::new(
            equivalence,
            Partitioning::UnknownPartitioning(partitions),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Self {
            properties: Arc::new(properties),
            open: Box::new(open),
        }
    }
}

impl fmt::Debug for JoinInputExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DisplayAs for JoinInputExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for JoinInputExec {
    fn name(&self) -> &str {
        "Side"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        _: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        (self.open)(partition, context)
    }
}
