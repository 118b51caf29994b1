//! Joins whose batches have fewer rows once rows are large.
//!
//! A join wants to know how many rows a batch may have before it reads any. So it gets each partition of its probe side
//! in lanes: partitions that follow each other, each with fewer rows in a batch than the one before. A lane ends where
//! a row is too large for it, and the next goes on from there. The build side is read by then, and only once; its
//! largest row counts too.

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
use crate::limits::VALUES_BYTES_MAX;

/// By how many bits the batches of a lane have fewer rows than usual: 8,192, 256, 16 and 1.
const LANES: [u32; 4] = [0, 5, 9, 13];

/// The runs of one join.
#[derive(Default)]
pub(super) struct Lanes {
    /// Of a join whose partitions have one build side.
    shared: Mutex<Option<Running>>,
    /// Of partitions with a build side each, which is given back when they end.
    ended: Arc<Mutex<MetricsSet>>,
}

impl Lanes {
    /// Runs a partition of `join`, which has `bytes` beside each row that it makes.
    pub fn execute(
        &self,
        join: &Arc<dyn ExecutionPlan>,
        bytes: usize,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let hash = join.downcast_ref::<HashJoinExec>();
        if hash.is_some_and(|join| join.mode == PartitionMode::Partitioned) {
            let running = Running::new(join, partition, partition..partition + 1, bytes)?;
            return running.partition(0, context, Some(Arc::clone(&self.ended)));
        }
        let running = {
            let mut shared = self.shared.lock();
            match &*shared {
                Some(running) => running.clone(),
                None => {
                    let inputs = join.children();
                    let partitioning = inputs[1].properties().output_partitioning();
                    let running = Running::new(join, 0, 0..partitioning.partition_count(), bytes)?;
                    shared.insert(running).clone()
                }
            }
        };
        running.partition(partition, context, None)
    }

    pub fn metrics(&self) -> Option<MetricsSet> {
        match &*self.shared.lock() {
            Some(running) => running.join.metrics(),
            None => Some(self.ended.lock().clone()),
        }
    }
}

/// A join that runs.
#[derive(Clone)]
struct Running {
    /// Has the lanes of all `probes` as its partitions.
    join: Arc<dyn ExecutionPlan>,
    probes: Vec<Arc<Mutex<Probe>>>,
}

impl Running {
    /// `join` over one partition of its build side and some of its probe side.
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
                Arc::new(Mutex::new(Probe {
                    input: None,
                    waiting: None,
                    beside: bytes,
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

    /// What the lanes of one of the `probes` give.
    fn partition(
        self,
        number: usize,
        context: Arc<TaskContext>,
        ended: Option<Arc<Mutex<MetricsSet>>>,
    ) -> Result<SendableRecordBatchStream> {
        let mut lanes = number * LANES.len()..(number + 1) * LANES.len();
        let first = lanes.next().unwrap_or_default();
        let joined = Joined {
            current: self.join.execute(first, Arc::clone(&context))?,
            lanes,
            probe: Arc::clone(&self.probes[number]),
            rows_usual: context.session_config().batch_size(),
            rows_left: self.join.fetch().unwrap_or(usize::MAX),
            ends_with_build: ends_with_build(&self.join),
            context,
            join: self.join,
            ended,
        };
        let schema = joined.join.schema();
        let batches = stream::try_unfold(joined, |mut joined: Joined| async move {
            let next = joined.next().await;
            next.map(|batch| batch.map(|batch| (batch, joined)))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, batches)))
    }
}

/// Whether rows of the build side come once all partitions have ended, however little these have read.
fn ends_with_build(join: &Arc<dyn ExecutionPlan>) -> bool {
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

/// The lanes of one partition, one after the other.
struct Joined {
    current: SendableRecordBatchStream,
    /// Those to come.
    lanes: Range<usize>,
    probe: Arc<Mutex<Probe>>,
    rows_usual: usize,
    /// Rows that may still be given: a limit counts those of all lanes.
    rows_left: usize,
    ends_with_build: bool,
    context: Arc<TaskContext>,
    join: Arc<dyn ExecutionPlan>,
    ended: Option<Arc<Mutex<MetricsSet>>>,
}

impl Joined {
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

    fn change_lane(&mut self) -> Result<bool> {
        let goes_on = self.probe.lock().waiting.is_some();
        if !goes_on && !self.ends_with_build {
            return Ok(false);
        }
        let Some(lane) = self.lanes.next() else {
            return Ok(false);
        };
        if goes_on {
            let rows = self.rows_usual >> LANES[lane % LANES.len()];
            self.context = Arc::new(with_rows(&self.context, rows.max(1)));
        }
        self.current = self.join.execute(lane, Arc::clone(&self.context))?;
        Ok(true)
    }
}

impl Drop for Joined {
    fn drop(&mut self) {
        // A limit may end the join early: its plan lives on, and would keep what is left unread.
        let mut probe = self.probe.lock();
        (probe.input, probe.waiting) = (None, None);
        drop(probe);
        if let (Some(ended), Some(metrics)) = (&self.ended, self.join.metrics()) {
            ended.lock().extend(metrics);
        }
    }
}

/// The context for a join alone, which looks up no functions.
fn with_rows(context: &TaskContext, rows: usize) -> TaskContext {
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

/// What the lanes of one partition read in turn.
struct Probe {
    /// `None` before the first lane and after the last row.
    input: Option<SendableRecordBatchStream>,
    /// What is read and not yet given, and the bytes of its largest row.
    waiting: Option<(RecordBatch, usize)>,
    /// Bytes beside each row.
    beside: usize,
    /// Bytes of the largest row of the build side, which is read before the first lane is.
    build: Arc<AtomicUsize>,
}

impl Probe {
    /// The next batch for a lane whose batches have up to `rows` rows, or `None` if it needs a narrower one.
    fn poll_next(
        &mut self,
        rows: usize,
        is_last: bool,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<RecordBatch>>> {
        let (batch, bytes) = match self.waiting.take() {
            Some(waiting) => waiting,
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
        let joined = bytes + self.beside + self.build.load(Ordering::Relaxed);
        if !is_last && joined.saturating_mul(rows) > VALUES_BYTES_MAX {
            self.waiting = Some((batch, bytes));
            return Poll::Ready(None);
        }
        let count = batch.num_rows();
        if count <= rows {
            return Poll::Ready(Some(Ok(batch)));
        }
        self.waiting = Some((batch.slice(rows, count - rows), bytes));
        Poll::Ready(Some(Ok(batch.slice(0, rows))))
    }
}

/// One partition of the build side.
fn build_side(input: &Arc<dyn ExecutionPlan>, partition: usize, largest: Arc<AtomicUsize>) -> Side {
    let source = Arc::clone(input);
    Side::new(input, 1, move |_, context| {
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

/// The partitions of the probe side from `first` on, in lanes.
fn probe_side(
    input: &Arc<dyn ExecutionPlan>,
    first: usize,
    probes: Vec<Arc<Mutex<Probe>>>,
) -> Side {
    let source = Arc::clone(input);
    let partitions = probes.len() * LANES.len();
    Side::new(input, partitions, move |partition, context| {
        let (number, lane) = (partition / LANES.len(), partition % LANES.len());
        let probe = Arc::clone(&probes[number]);
        let rows = context.session_config().batch_size();
        if lane == 0 {
            probe.lock().input = Some(source.execute(first + number, context)?);
        }
        let is_last = lane + 1 == LANES.len();
        let batches = stream::poll_fn(move |context| {
            let mut probe = probe.lock();
            probe.poll_next(rows, is_last, context)
        });
        let batches = RecordBatchStreamAdapter::new(source.schema(), batches);
        Ok(Box::pin(batches))
    })
}

type Open = dyn Fn(usize, Arc<TaskContext>) -> Result<SendableRecordBatchStream> + Send + Sync;

/// What a join under way has for an input.
struct Side {
    properties: Arc<PlanProperties>,
    open: Box<Open>,
}

impl Side {
    /// Rows in the order of `input`.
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

impl fmt::Debug for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DisplayAs for Side {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for Side {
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
