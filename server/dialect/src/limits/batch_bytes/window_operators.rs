//! Window functions whose rows and results are counted.
//!
//! DataFusion makes one column of results for all rows of a window, with a copy of its text for each, and counts neither
//! these nor the rows that it gathers. Here functions that need all rows at once, and those with results of any size,
//! run partition by partition; others stay with DataFusion, which gives rows as soon as their results are known.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, RecordBatch, UInt64Array};
use arrow::compute::{concat, concat_batches, take};
use arrow::datatypes::{ArrowNativeType as _, SchemaRef};
use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion};
use datafusion::common::utils::evaluate_partition_ranges;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::window_state::WindowFrameContext;
use datafusion::logical_expr::{PartitionEvaluator, WindowFrameBound, WindowFrameUnits};
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::metrics::{
    BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet, RecordOutput as _,
};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::windows::{
    BoundedWindowAggExec, StandardWindowExpr, WindowAggExec, WindowExpr, WindowUDFExpr,
};
use datafusion::physical_plan::{ExecutionPlan, InputOrderMode};
use futures::{TryStreamExt as _, stream};
use parking_lot::Mutex;

use super::value_sizes::{columns_bytes, has_any_size, largest, total, value_bytes};
use super::{Bound, split, subqueries, with_input};
use crate::limits::{BATCH_ROWS, VALUES_BYTES_MAX, cancellation, memory};

/// What a row takes beside its values, roughly: their offsets, and results before they are a column.
const ROW_BYTES: usize = 32;

/// Runs a partition of `operator`, which is one for window functions.
pub(super) fn execute(
    operator: &Arc<dyn ExecutionPlan>,
    partition: usize,
    context: Arc<TaskContext>,
    metrics: &Mutex<MetricsSet>,
) -> Result<SendableRecordBatchStream> {
    let batch_rows = context.session_config().batch_size();
    let kept = Kept {
        memory: Arc::new(memory::reservation(context.memory_pool())),
        row_bytes: ROW_BYTES.saturating_add(constant_bytes(operator)?),
    };
    let batches: SendableRecordBatchStream = match partition_keys(operator)? {
        None => streamed(operator, kept, partition, context, metrics)?,
        Some(keys) => {
            let own_metrics = ExecutionPlanMetricsSet::new();
            let windows = Windows {
                functions: functions(operator).to_vec(),
                schema: operator.schema(),
                rows: RecordBatch::new_empty(operator.children()[0].schema()),
                partitions: Vec::new().into_iter(),
                batch_rows,
                results: memory::reservation(context.memory_pool()),
                metrics: BaselineMetrics::new(&own_metrics, partition),
                _kept: kept.clone(),
            };
            metrics.lock().extend(own_metrics.clone_inner());
            let input = operator.children()[0].execute(partition, context)?;
            let results = windows.over(kept.read(input), keys);
            let results = stream::once(results).map_ok(stream::iter).try_flatten();
            Box::pin(RecordBatchStreamAdapter::new(operator.schema(), results))
        }
    };
    Ok(split::in_rows(batch_rows, batches))
}

fn functions(operator: &Arc<dyn ExecutionPlan>) -> &[Arc<dyn WindowExpr>] {
    if let Some(window) = operator.downcast_ref::<WindowAggExec>() {
        return window.window_expr();
    }
    let window = operator.downcast_ref::<BoundedWindowAggExec>();
    window.map_or(&[], BoundedWindowAggExec::window_expr)
}

/// What the partitions of a window differ in, if their rows have to be gathered.
fn partition_keys(operator: &Arc<dyn ExecutionPlan>) -> Result<Option<Vec<PhysicalSortExpr>>> {
    if let Some(window) = operator.downcast_ref::<WindowAggExec>() {
        return window.partition_by_sort_keys().map(Some);
    }
    let Some(window) = operator.downcast_ref::<BoundedWindowAggExec>() else {
        return Ok(None);
    };
    if window.input_order_mode != InputOrderMode::Sorted {
        return Ok(None);
    }
    for function in window.window_expr() {
        if has_any_size(function.field()?.data_type()) {
            return window.partition_by_sort_keys().map(Some);
        }
    }
    Ok(None)
}

/// Bytes of the constants that the functions of `operator` put beside each row.
fn constant_bytes(operator: &Arc<dyn ExecutionPlan>) -> Result<usize> {
    let mut bytes = split::subquery_bytes(&subqueries(operator)?);
    let mut add = |expr: &Arc<dyn PhysicalExpr>| -> Result<TreeNodeRecursion> {
        // Of several, such as those of a CASE, a row gets one.
        let mut most = 0_usize;
        expr.apply(|part| {
            if let Some(literal) = part.downcast_ref::<Literal>() {
                most = most.max(value_bytes(literal.value())?);
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        bytes += most;
        Ok(TreeNodeRecursion::Continue)
    };
    operator.apply_expressions(&mut add)?;
    // LAG and LEAD do not show what they give where there is no row.
    for function in functions(operator) {
        let standard = function.as_any().downcast_ref::<StandardWindowExpr>();
        let call = standard.map(|standard| standard.get_standard_func_expr().as_any());
        if let Some(call) = call.and_then(|call| call.downcast_ref::<WindowUDFExpr>()) {
            for argument in call.args().iter().skip(1) {
                add(argument)?;
            }
        }
    }
    Ok(bytes)
}

/// The rows that an operator has read and may still need, in the memory of all queries.
#[derive(Clone)]
pub(super) struct Kept {
    memory: Arc<MemoryReservation>,
    row_bytes: usize,
}

impl Kept {
    /// Counts the rows that are read.
    pub fn read(self, input: SendableRecordBatchStream) -> SendableRecordBatchStream {
        let schema = input.schema();
        let batches = input.and_then(move |batch| {
            let bytes = self.bytes(batch.columns(), batch.num_rows());
            std::future::ready(self.memory.try_grow(bytes).map(|()| batch))
        });
        Box::pin(RecordBatchStreamAdapter::new(schema, batches))
    }

    /// Counts rows no more.
    fn give(&self, columns: &[ArrayRef], rows: usize) {
        let bytes = self.bytes(columns, rows);
        self.memory.shrink(bytes.min(self.memory.size()));
    }

    fn bytes(&self, columns: &[ArrayRef], rows: usize) -> usize {
        columns_bytes(columns).saturating_add(self.row_bytes.saturating_mul(rows))
    }
}

/// Has DataFusion run a partition of `operator`, whose results are small.
fn streamed(
    operator: &Arc<dyn ExecutionPlan>,
    kept: Kept,
    partition: usize,
    context: Arc<TaskContext>,
    metrics: &Mutex<MetricsSet>,
) -> Result<SendableRecordBatchStream> {
    let mut looks_far_back = false;
    for function in functions(operator) {
        looks_far_back |= looks_back(function)? > BATCH_ROWS;
    }
    let operator = with_input(Arc::clone(operator), &Bound::Kept(kept.clone()))?;
    let columns_read = operator.children()[0].schema().fields().len();
    let batches = operator.execute(partition, context)?;
    if let Some(own_metrics) = operator.metrics() {
        metrics.lock().extend(own_metrics);
    }
    let schema = batches.schema();
    let batches = batches.inspect_ok(move |batch| {
        if !looks_far_back {
            kept.give(&batch.columns()[..columns_read], batch.num_rows());
        }
    });
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, batches)))
}

/// How many rows `function` needs again after they were given; very many if nobody knows.
fn looks_back(function: &Arc<dyn WindowExpr>) -> Result<usize> {
    const FAR: usize = usize::MAX / 2;
    if let Some(standard) = function.as_any().downcast_ref::<StandardWindowExpr>() {
        let evaluator = standard.get_standard_func_expr().create_evaluator()?;
        if evaluator.uses_window_frame() {
            return Ok(FAR);
        }
        return Ok(FAR.saturating_sub(evaluator.get_range(FAR, FAR)?.start));
    }
    let frame = function.get_window_frame();
    Ok(match &frame.start_bound {
        start if start.is_unbounded() => 0,
        WindowFrameBound::Preceding(ScalarValue::UInt64(Some(rows)))
            if frame.units == WindowFrameUnits::Rows =>
        {
            usize::try_from(*rows).unwrap_or(FAR)
        }
        WindowFrameBound::Preceding(_) => FAR,
        WindowFrameBound::CurrentRow | WindowFrameBound::Following(_) => 0,
    })
}

/// Gathered rows on their way to their results.
struct Windows {
    functions: Vec<Arc<dyn WindowExpr>>,
    schema: SchemaRef,
    rows: RecordBatch,
    /// Parts of `rows` that have no results yet.
    partitions: std::vec::IntoIter<Range<usize>>,
    /// Rows after which a batch ends with the next partition.
    batch_rows: usize,
    /// Counts the results of one batch.
    results: MemoryReservation,
    metrics: BaselineMetrics,
    _kept: Kept,
}

impl Windows {
    /// Gathers the rows of `input`.
    async fn over(
        mut self,
        input: SendableRecordBatchStream,
        keys: Vec<PhysicalSortExpr>,
    ) -> Result<Self> {
        let schema = input.schema();
        let batches = input.try_collect::<Vec<_>>().await?;
        self.rows = concat_batches(&schema, &batches)?;
        if self.rows.num_rows() > 0 {
            let keys = keys.iter();
            let keys = keys.map(|key| key.evaluate_to_sort_column(&self.rows));
            let keys = keys.collect::<Result<Vec<_>>>()?;
            self.partitions = evaluate_partition_ranges(self.rows.num_rows(), &keys)?.into_iter();
        }
        Ok(self)
    }

    /// The next partitions with their results.
    fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        self.results.free();
        let mut results = vec![Vec::new(); self.functions.len()];
        let Some(first) = self.partitions.next() else {
            return Ok(None);
        };
        let (start, mut end) = (first.start, first.start);
        let mut next = Some(first);
        while let Some(partition) = next {
            let rows = self.rows.slice(partition.start, partition.len());
            for (function, results) in self.functions.iter().zip(&mut results) {
                results.push(self.results_of(function, &rows)?);
            }
            end = partition.end;
            let is_full = end - start >= self.batch_rows || self.results.size() >= VALUES_BYTES_MAX;
            next = if is_full {
                None
            } else {
                self.partitions.next()
            };
        }
        let mut columns = self.rows.slice(start, end - start).columns().to_vec();
        for parts in &results {
            let parts = parts.iter().map(AsRef::as_ref).collect::<Vec<_>>();
            columns.push(concat(&parts)?);
        }
        let batch = RecordBatch::try_new(Arc::clone(&self.schema), columns)?;
        Ok(Some(batch))
    }

    /// What `function` gives for the rows of one partition.
    fn results_of(&self, function: &Arc<dyn WindowExpr>, rows: &RecordBatch) -> Result<ArrayRef> {
        cancellation::check()?;
        let results = match picking(function)? {
            Some(evaluator) => self.picked_by(function, evaluator, rows)?,
            None => function.evaluate(rows)?,
        };
        self.results.try_grow(total(results.as_ref()))?;
        Ok(results)
    }

    /// The same for a function that gives values of certain rows, such as the first of its frame.
    fn picked_by(
        &self,
        function: &Arc<dyn WindowExpr>,
        evaluator: Box<dyn PartitionEvaluator>,
        rows: &RecordBatch,
    ) -> Result<ArrayRef> {
        let values = function.evaluate_args(rows)?.swap_remove(0);
        let picked = picked(function, evaluator, rows, &values)?;
        if largest(values.as_ref()).saturating_mul(picked.len()) > VALUES_BYTES_MAX {
            // What does not fit is not copied at all.
            let picked = picked.iter().flatten();
            let bytes = picked.map(|row| total(values.slice(row.as_usize(), 1).as_ref()));
            let bytes = bytes.sum::<usize>();
            self.results.try_grow(bytes)?;
            self.results.shrink(bytes);
        }
        Ok(take(&values, &picked, None)?)
    }
}

impl Iterator for Windows {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        let time = self.metrics.elapsed_compute().clone();
        let _timer = time.timer();
        let next = self.next_batch().transpose()?;
        Some(next.record_output(&self.metrics))
    }
}

/// What runs `function` if it picks values that can be large.
fn picking(function: &Arc<dyn WindowExpr>) -> Result<Option<Box<dyn PartitionEvaluator>>> {
    let Some(standard) = function.as_any().downcast_ref::<StandardWindowExpr>() else {
        return Ok(None);
    };
    if !has_any_size(function.field()?.data_type()) {
        return Ok(None);
    }
    let evaluator = standard.get_standard_func_expr().create_evaluator()?;
    Ok(evaluator.uses_window_frame().then_some(evaluator))
}

/// The row whose value `function` gives, for each row. To find them it gets their numbers in the place of `values`.
fn picked(
    function: &Arc<dyn WindowExpr>,
    mut evaluator: Box<dyn PartitionEvaluator>,
    rows: &RecordBatch,
    values: &ArrayRef,
) -> Result<UInt64Array> {
    let count = rows.num_rows();
    let numbers = (0..count as u64).collect::<Vec<_>>();
    let numbers = UInt64Array::new(numbers.into(), values.nulls().cloned());
    let numbers = [Arc::new(numbers) as ArrayRef];
    let order = function.order_by_columns(rows)?.into_iter();
    let order = order.map(|column| column.values).collect::<Vec<_>>();
    let options = function.order_by().iter().map(|key| key.options).collect();
    let mut frame = WindowFrameContext::new(Arc::clone(function.get_window_frame()), options);
    let mut range = 0..0;
    let mut picked = Vec::with_capacity(count);
    for row in 0..count {
        range = frame.calculate_range(&order, &range, count, row)?;
        let ScalarValue::UInt64(number) = evaluator.evaluate(&numbers, &range)? else {
            return internal_err!("{} makes values of its own", function.name());
        };
        picked.push(number);
    }
    Ok(picked.into())
}
