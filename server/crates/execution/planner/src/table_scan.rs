//! The physical plan node that reads one slice of a table in one snapshot.
//!
//! Rows are decoded on demand, column by column, in batches of at most [`BATCH_ROWS`]. If there is a filter, its
//! columns are decoded first, and the other columns only for matching rows.

mod account_pages;
mod all_users_scan;
pub(crate) mod all_users_source;
mod clear_null_slots;
mod distribute_ranges;
pub(crate) mod index_join_rule;
mod join_key_lookup;
pub(crate) mod join_sides;
pub(crate) mod nearest_neighbors;
mod read_ahead;
mod row_filter;
pub(crate) mod text_search_source;

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::SortOptions;
use arrow::datatypes::{DataType as ArrowType, SchemaRef};
use datafusion::catalog::Session;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DataFusionError, Result, Statistics};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Expr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties,
    ReplaceChildrenOptions, SortOrderPushdownResult, StatisticsArgs,
};
use futures::{StreamExt as _, stream};
use kalam_engine::Table;
use kalam_model::{Restriction, SeqRange, TableKind};
use kalam_planner_rules::cancellation;
use kalam_store::{BatchScan, CandidateRows, Direction, IndexSelector, ScanRequest, SliceReader};

use super::filter_pushdown::{self, SEQ_COLUMN};
use super::table_provider::{ScanSource as _, TableSource};
use clear_null_slots::clear_null_slots;
use distribute_ranges::RangeQueue;
use join_key_lookup::JoinKeyLookup;
use nearest_neighbors::Nearest;
use read_ahead::ReadAhead;

/// The number of hot rows from which reading ahead saves more time than its tasks cost.
const READ_AHEAD_ROWS_MIN: usize = 2_048;

/// The description of a scan: its table, columns, filter and access path.
#[derive(Clone)]
pub(crate) struct Scan {
    table: Arc<Table>,
    reader: SliceReader,
    request: Arc<ScanRequest>,
    restrictions: Vec<Restriction>,
    /// The candidate rows, if the primary key or an index can identify them.
    candidates: Option<CandidateRows>,
    /// The small side of a join, whose values narrow the rows to read.
    join_lookup: Option<Arc<JoinKeyLookup>>,
    /// The search through a vector index that narrows the rows to read.
    nearest: Option<Arc<Nearest>>,
    range: SeqRange,
    schema: SchemaRef,
    condition: Option<Arc<dyn PhysicalExpr>>,
}

impl Scan {
    pub async fn new(
        source: &TableSource,
        reader: SliceReader,
        state: &dyn Session,
        projection: Vec<usize>,
        filters: &[Expr],
    ) -> Result<Self> {
        let whole = source.schema();
        let table = Arc::clone(&source.table);
        let (filter, condition) = row_filter::compile(&whole, state, filters)?.unzip();
        let restrictions = filter_pushdown::all_restrictions(filters, &table.def);
        let selector = IndexSelector {
            reader: &reader,
            indexes: &table.indexes,
            restrictions: &restrictions,
        };
        let candidates = selector.list_visible(reader.listed_rows_max()).await;
        Ok(Self {
            schema: Arc::new(whole.project(&projection)?),
            range: Restriction::seqs(&restrictions, &table.def),
            candidates: candidates.map_err(external)?,
            restrictions,
            join_lookup: None,
            nearest: None,
            request: Arc::new(ScanRequest {
                columns: projection,

                filter,
            }),
            reader,
            table,
            condition,
        })
    }

    async fn open(&self, range: SeqRange, direction: Direction) -> Result<BatchScan> {
        let joined = match &self.join_lookup {
            Some(lookup) => lookup.candidates(self).await?,
            None => None,
        };
        let nearest = match &self.nearest {
            Some(nearest) => Box::pin(nearest.candidates(self)).await?,
            None => None,
        };
        self.reader
            .batches(
                Arc::clone(&self.request),
                joined.or(nearest.as_ref()).or(self.candidates.as_ref()),
                range,
                direction,
            )
            .map_err(external)
    }

    fn seq_index(&self) -> Option<usize> {
        self.schema.index_of(SEQ_COLUMN).ok()
    }
}

/// The plan node for a [`Scan`]. Its partitions return disjoint sets of rows, each in sequence number order.
pub(crate) struct TableScan {
    scan: Arc<Scan>,
    ranges: RangeQueue,
    partitions: usize,
    /// The row limit of each partition.
    limit: Option<usize>,
    direction: Direction,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl TableScan {
    pub fn new(scan: Scan, limit: Option<usize>) -> Result<Self> {
        let whole = RangeQueue::one(scan.range);
        Self::planned(Arc::new(scan), whole, 1, limit, Direction::Forward)
    }

    /// Splits the scan into `count` partitions that are read in parallel. Returns `None` if the scan cannot be split or
    /// has too few rows.
    pub fn in_partitions(&self, count: usize) -> Result<Option<Self>> {
        let scan = &self.scan;
        if !self.can_split() {
            return Ok(None);
        }
        RangeQueue::split(&scan.reader, &scan.request, scan.range, count)
            .map_err(external)?
            .map(|ranges| Self::planned(Arc::clone(scan), ranges, count, None, self.direction))
            .transpose()
    }

    /// Returns a plan that yields the same rows in the same order, and filters them in parallel. Returns `None` if
    /// the scan has no filter, cannot be split or has too few hot rows.
    pub fn with_read_ahead(&self, threads: usize) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let Scan {
            reader,
            request,
            range,
            ..
        } = &*self.scan;
        if request.filter.is_none()
            || !self.can_split()
            || !reader
                .has_more_hot_rows(*range, READ_AHEAD_ROWS_MIN)
                .map_err(external)?
        {
            return Ok(None);
        }
        let Some(ranges) = RangeQueue::split(reader, request, *range, threads).map_err(external)?
        else {
            return Ok(None);
        };
        let count = ranges.len();
        let input = Self::planned(Arc::clone(&self.scan), ranges, count, None, self.direction)?;
        Ok(Some(Arc::new(ReadAhead {
            input: Arc::new(input),
            // Bulk writes leave some ranges empty, and those must not keep a thread idle.
            tasks: 2 * threads,
            properties: Arc::clone(&self.properties),
        })))
    }

    fn can_split(&self) -> bool {
        let scan = &self.scan;
        // Range boundaries depend on all rows, including those that policies hide, so a scan under policies is not
        // split (I16).
        let is_whole_range = scan.candidates.is_none()
            && scan.reader.policy_filter().is_none()
            && scan.join_lookup.is_none()
            && scan.nearest.is_none()
            && scan.table.def.kind != TableKind::Stream;
        is_whole_range && self.partitions == 1 && self.limit.is_none()
    }

    fn planned(
        scan: Arc<Scan>,
        ranges: RangeQueue,
        partitions: usize,
        limit: Option<usize>,
        direction: Direction,
    ) -> Result<Self> {
        let mut equivalence = EquivalenceProperties::new(Arc::clone(&scan.schema));
        if let Some(index) = scan.seq_index() {
            let descending = direction == Direction::Reverse;
            let options = SortOptions {
                descending,
                nulls_first: descending,
            };
            equivalence.add_ordering([PhysicalSortExpr::new(
                Arc::new(Column::new(SEQ_COLUMN, index)),
                options,
            )]);
        }
        let properties = PlanProperties::new(
            equivalence,
            Partitioning::UnknownPartitioning(partitions),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Ok(Self {
            scan,
            ranges,
            partitions,
            limit,
            direction,
            properties: Arc::new(properties),
            metrics: ExecutionPlanMetricsSet::new(),
        })
    }

    /// Returns a copy of the scan with another limit and direction.
    fn with_limit_and_direction(
        &self,
        limit: Option<usize>,
        direction: Direction,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let (scan, ranges) = (Arc::clone(&self.scan), self.ranges.restarted());
        let scan = Self::planned(scan, ranges, self.partitions, limit, direction)?;
        Ok(Arc::new(scan))
    }
}

impl std::fmt::Debug for TableScan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TableScan")
            .field("table", &self.scan.table.def.id)
            .finish_non_exhaustive()
    }
}

impl DisplayAs for TableScan {
    /// Shows only information from the statement itself, and never the user or any row data.
    fn fmt_as(&self, _: DisplayFormatType, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let scan = &self.scan;
        let columns = scan
            .schema
            .fields()
            .iter()
            .map(|field| field.name().as_str())
            .collect::<Vec<_>>();
        write!(
            f,
            "TableScan: table={}, columns=[{}]",
            scan.table.def.id,
            columns.join(", ")
        )?;
        if let Some(condition) = &scan.condition {
            write!(f, ", filter={condition}")?;
        }
        if let Some(lookup) = &scan.join_lookup {
            write!(f, ", {lookup}")?;
        } else if let Some(listed) = &scan.candidates {
            write!(f, ", {}", listed.via)?;
        } else if scan.range != SeqRange::ALL {
            write!(f, ", _seq={}..={}", scan.range.first, scan.range.last)?;
        }
        if let Some(nearest) = &scan.nearest {
            write!(f, ", {nearest}")?;
        }
        if self.direction == Direction::Reverse {
            f.write_str(", reverse")?;
        }
        if self.partitions > 1 {
            write!(f, ", partitions={}", self.partitions)?;
        }
        match self.limit {
            Some(limit) => write!(f, ", limit={limit}"),
            None => Ok(()),
        }
    }
}

impl ExecutionPlan for TableScan {
    fn name(&self) -> &str {
        "TableScan"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        match &self.scan.condition {
            Some(condition) => f(condition),
            None => Ok(TreeNodeRecursion::Continue),
        }
    }

    fn replace_children(
        self: Arc<Self>,
        _: Vec<Arc<dyn ExecutionPlan>>,
        _: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn with_new_children(
        self: Arc<Self>,
        _: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    /// Knows no statistics. The optimizer asks again for each join above the scan, so a cancelled query stops here.
    fn statistics_from_inputs(
        &self,
        _: &[Arc<Statistics>],
        _: &StatisticsArgs,
    ) -> Result<Arc<Statistics>> {
        cancellation::check()?;
        Ok(Arc::new(Statistics::new_unknown(&self.schema())))
    }

    /// Resets the scan, so that another execution reads all ranges again.
    fn reset_state(self: Arc<Self>) -> Result<Arc<dyn ExecutionPlan>> {
        self.with_limit_and_direction(self.limit, self.direction)
    }

    fn with_fetch(&self, limit: Option<usize>) -> Option<Arc<dyn ExecutionPlan>> {
        self.with_limit_and_direction(limit, self.direction).ok()
    }

    fn fetch(&self) -> Option<usize> {
        self.limit
    }

    fn try_pushdown_sort(
        &self,
        order: &[PhysicalSortExpr],
    ) -> Result<SortOrderPushdownResult<Arc<dyn ExecutionPlan>>> {
        let by_seq = match order {
            [only] => only
                .expr
                .downcast_ref::<Column>()
                .filter(|column| column.name() == SEQ_COLUMN)
                .map(|_| only),
            _ => None,
        };
        // An existing limit applies to the current order, so the direction cannot change.
        let (Some(by_seq), None) = (by_seq, self.limit) else {
            return Ok(SortOrderPushdownResult::Unsupported);
        };
        let direction = if by_seq.options.descending {
            Direction::Reverse
        } else {
            Direction::Forward
        };
        let inner = self.with_limit_and_direction(None, direction)?;
        Ok(SortOrderPushdownResult::Exact { inner })
    }

    fn execute(
        &self,
        partition: usize,
        task: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        // `ReadAhead` relies on this: with one partition per range, the partitions are in scan order.
        let ranges = if self.partitions == self.ranges.len() {
            self.ranges.only(partition, self.direction)
        } else {
            self.ranges.clone()
        };
        let reading = PartitionScan {
            scan: Arc::clone(&self.scan),
            direction: self.direction,
            ranges,
            batches: None,
            batch_rows: task
                .session_config()
                .batch_size()
                .min(vector_batch_rows(&self.schema())),
            rows_left: self.limit.unwrap_or(usize::MAX),
        };
        let mut batches = stream::try_unfold(reading, PartitionScan::next)
            .boxed()
            .fuse();
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let measured = stream::poll_fn(move |context| {
            let _timer = metrics.elapsed_compute().timer();
            metrics.record_poll(batches.poll_next_unpin(context))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            self.schema(),
            measured,
        )))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }
}

fn external(error: kalam_store::Error) -> DataFusionError {
    match error {
        kalam_store::Error::Filter(error) => error
            .downcast()
            .map_or_else(DataFusionError::External, |own| *own),
        error => DataFusionError::External(Box::new(kalam_query_runtime::Error::Store(error))),
    }
}

/// The state of one partition of a running scan.
struct PartitionScan {
    scan: Arc<Scan>,
    direction: Direction,
    ranges: RangeQueue,
    /// The batches of the current range.
    batches: Option<BatchScan>,
    batch_rows: usize,
    /// The number of rows that the limit still allows.
    rows_left: usize,
}

impl PartitionScan {
    /// Returns the next batch of matching rows, or `None` at the end.
    async fn next(mut self) -> Result<Option<(RecordBatch, Self)>> {
        while self.rows_left > 0 {
            let Some(batches) = &mut self.batches else {
                let Some(range) = self.ranges.take(self.direction) else {
                    break;
                };
                self.batches = Some(self.scan.open(range, self.direction).await?);
                continue;
            };
            match batches
                .next(self.batch_rows, self.rows_left)
                .await
                .map_err(external)?
            {
                None => self.batches = None,
                // Yield while the filter matches nothing, so that other tasks can run and a cancelled query can stop.
                Some(columns) if columns.rows == 0 => kalam_segment::yield_now().await,
                Some(mut columns) => {
                    self.rows_left -= columns.rows;
                    if self.scan.reader.policy_filter().is_some() {
                        for array in &mut columns.arrays {
                            *array = clear_null_slots(array)?;
                        }
                    }
                    return Ok(Some((row_filter::batch(&self.scan.schema, columns)?, self)));
                }
            }
        }
        Ok(None)
    }
}

/// Returns the number of rows whose vectors fit into the CPU's cache. The allocator also reuses buffers of this size, whereas
/// it returns larger ones to the operating system.
fn vector_batch_rows(schema: &SchemaRef) -> usize {
    const BATCH_FLOATS: usize = 128 << 10;
    const ROWS_MIN: usize = 32;
    let floats = schema.fields().iter().map(|field| match field.data_type() {
        ArrowType::FixedSizeList(_, length) => *length as usize,
        _ => 0,
    });
    BATCH_FLOATS
        .checked_div(floats.sum())
        .map_or(usize::MAX, |rows| rows.max(ROWS_MIN))
}
