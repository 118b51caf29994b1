//! Accounts for the memory of window operators.
//!
//! DataFusion builds one result column for all rows of a window, with a separate copy of a string for each row. It
//! reserves memory neither for these results nor for the input rows that it buffers.
//!
//! This module evaluates two kinds of function itself, one window partition at a time: functions that need all rows at
//! once, and functions with variable-size results. DataFusion still evaluates the others, and emits their rows as soon
//! as the results are known.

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

use super::value_sizes::{
    columns_bytes, is_variable_size, largest_value_bytes, total_bytes, value_bytes,
};
use super::{BatchLimit, split, subqueries, with_limited_inputs};
use crate::limits::{BATCH_ROWS, VALUES_BYTES_MAX, cancellation, memory};

/// The approximate overhead of a row: the offsets of its values, and its results before they are collected into a
/// column.
const ROW_BYTES: usize = 32;

/// Runs a partition of the window operator `operator`.
pub(super) fn execute(
    operator: &Arc<dyn ExecutionPlan>,
    partition: usize,
    context: Arc<TaskContext>,
    metrics: &Mutex<MetricsSet>,
) -> Result<SendableRecordBatchStream> {
    let batch_rows = context.session_config().batch_size();
    let buffered = BufferedRows {
        memory: Arc::new(memory::reservation(context.memory_pool())),
        row_bytes: ROW_BYTES.saturating_add(constant_bytes(operator)?),
    };
    let batches: SendableRecordBatchStream = match partition_keys(operator)? {
        None => streamed(operator, buffered, partition, context, metrics)?,
        Some(keys) => {
            let own_metrics = ExecutionPlanMetricsSet::new();
            let windows = WindowEvaluator {
                functions: functions(operator).to_vec(),
                schema: operator.schema(),
                rows: RecordBatch::new_empty(operator.children()[0].schema()),
                partitions: Vec::new().into_iter(),
                batch_rows,
                results: memory::reservation(context.memory_pool()),
                metrics: BaselineMetrics::new(&own_metrics, partition),
                _buffered: buffered.clone(),
            };
            metrics.lock().extend(own_metrics.clone_inner());
            let input = operator.children()[0].execute(partition, context)?;
            let results = windows.buffer_input(buffered.track(input), keys);
            let results = stream::once(results).map_ok(stream::iter).try_flatten();
            Box::pin(RecordBatchStreamAdapter::new(operator.schema(), results))
        }
    };
    Ok(split::by_row_count(batch_rows, batches))
}

fn functions(operator: &Arc<dyn ExecutionPlan>) -> &[Arc<dyn WindowExpr>] {
    if let Some(window) = operator.downcast_ref::<WindowAggExec>() {
        return window.window_expr();
    }
    let window = operator.downcast_ref::<BoundedWindowAggExec>();
    window.map_or(&[], BoundedWindowAggExec::window_expr)
}

/// Returns the PARTITION BY keys if this module must evaluate the functions, and `None` if DataFusion can stream them.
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
        if is_variable_size(function.field()?.data_type()) {
            return window.partition_by_sort_keys().map(Some);
        }
    }
    Ok(None)
}

/// Returns the size of the constants that the functions of `operator` repeat for each row.
fn constant_bytes(operator: &Arc<dyn ExecutionPlan>) -> Result<usize> {
    let mut bytes = split::subquery_bytes(&subqueries(operator)?);
    let mut add = |expr: &Arc<dyn PhysicalExpr>| -> Result<TreeNodeRecursion> {
        // A row receives only one of several alternative constants, such as the branches of a CASE, so only the largest
        // counts.
        let mut largest = 0_usize;
        expr.apply(|part| {
            if let Some(literal) = part.downcast_ref::<Literal>() {
                largest = largest.max(value_bytes(literal.value())?);
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        bytes += largest;
        Ok(TreeNodeRecursion::Continue)
    };
    operator.apply_expressions(&mut add)?;
    // LAG and LEAD do not list their default value among their expressions.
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

/// The memory reservation for the input rows that a window operator has read and may still need.
#[derive(Clone)]
pub(super) struct BufferedRows {
    memory: Arc<MemoryReservation>,
    row_bytes: usize,
}

impl BufferedRows {
    /// Returns `input` unchanged, but reserves memory for each batch that is read from it.
    pub fn track(self, input: SendableRecordBatchStream) -> SendableRecordBatchStream {
        let schema = input.schema();
        let batches = input.and_then(move |batch| {
            let bytes = self.bytes(batch.columns(), batch.num_rows());
            std::future::ready(self.memory.try_grow(bytes).map(|()| batch))
        });
        Box::pin(RecordBatchStreamAdapter::new(schema, batches))
    }

    /// Releases the memory that was reserved for these rows.
    fn release(&self, columns: &[ArrayRef], rows: usize) {
        let bytes = self.bytes(columns, rows);
        self.memory.shrink(bytes.min(self.memory.size()));
    }

    fn bytes(&self, columns: &[ArrayRef], rows: usize) -> usize {
        columns_bytes(columns).saturating_add(self.row_bytes.saturating_mul(rows))
    }
}

/// Lets DataFusion run a partition of `operator`, whose results have a fixed size.
fn streamed(
    operator: &Arc<dyn ExecutionPlan>,
    buffered: BufferedRows,
    partition: usize,
    context: Arc<TaskContext>,
    metrics: &Mutex<MetricsSet>,
) -> Result<SendableRecordBatchStream> {
    let mut looks_far_back = false;
    for function in functions(operator) {
        looks_far_back |= lookback_rows(function)? > BATCH_ROWS;
    }
    let operator = with_limited_inputs(
        Arc::clone(operator),
        &BatchLimit::Buffered(buffered.clone()),
    )?;
    let columns_read = operator.children()[0].schema().fields().len();
    let batches = operator.execute(partition, context)?;
    if let Some(own_metrics) = operator.metrics() {
        metrics.lock().extend(own_metrics);
    }
    let schema = batches.schema();
    let batches = batches.inspect_ok(move |batch| {
        if !looks_far_back {
            buffered.release(&batch.columns()[..columns_read], batch.num_rows());
        }
    });
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, batches)))
}

/// Returns how many rows `function` still needs after they were emitted, or a very large number if that is unknown.
fn lookback_rows(function: &Arc<dyn WindowExpr>) -> Result<usize> {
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

/// An iterator that evaluates window functions over fully buffered rows.
struct WindowEvaluator {
    functions: Vec<Arc<dyn WindowExpr>>,
    schema: SchemaRef,
    rows: RecordBatch,
    /// The window partitions of `rows` that have not been evaluated yet.
    partitions: std::vec::IntoIter<Range<usize>>,
    /// The target size of an output batch. A batch always ends at the end of a window partition.
    batch_rows: usize,
    /// The memory reservation for the results of one batch.
    results: MemoryReservation,
    metrics: BaselineMetrics,
    _buffered: BufferedRows,
}

impl WindowEvaluator {
    /// Buffers all rows of `input` and finds the boundaries of the window partitions.
    async fn buffer_input(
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

    /// Evaluates the next window partitions and returns their rows with the result columns appended.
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

    /// Evaluates `function` over the rows of one window partition.
    fn results_of(&self, function: &Arc<dyn WindowExpr>, rows: &RecordBatch) -> Result<ArrayRef> {
        cancellation::check()?;
        let results = match selecting_evaluator(function)? {
            Some(evaluator) => self.select_values(function, evaluator, rows)?,
            None => function.evaluate(rows)?,
        };
        self.results.try_grow(total_bytes(results.as_ref()))?;
        Ok(results)
    }

    /// Evaluates a function that selects the value of some row, such as `first_value`.
    fn select_values(
        &self,
        function: &Arc<dyn WindowExpr>,
        evaluator: Box<dyn PartitionEvaluator>,
        rows: &RecordBatch,
    ) -> Result<ArrayRef> {
        let values = function.evaluate_args(rows)?.swap_remove(0);
        let picked = selected_rows(function, evaluator, rows, &values)?;
        if largest_value_bytes(values.as_ref()).saturating_mul(picked.len()) > VALUES_BYTES_MAX {
            // Check that the result fits before any value is copied.
            let picked = picked.iter().flatten();
            let bytes = picked.map(|row| total_bytes(values.slice(row.as_usize(), 1).as_ref()));
            let bytes = bytes.sum::<usize>();
            self.results.try_grow(bytes)?;
            self.results.shrink(bytes);
        }
        Ok(take(&values, &picked, None)?)
    }
}

impl Iterator for WindowEvaluator {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        let time = self.metrics.elapsed_compute().clone();
        let _timer = time.timer();
        let next = self.next_batch().transpose()?;
        Some(next.record_output(&self.metrics))
    }
}

/// Returns the evaluator of `function` if the function selects variable-size values from its frame.
fn selecting_evaluator(
    function: &Arc<dyn WindowExpr>,
) -> Result<Option<Box<dyn PartitionEvaluator>>> {
    let Some(standard) = function.as_any().downcast_ref::<StandardWindowExpr>() else {
        return Ok(None);
    };
    if !is_variable_size(function.field()?.data_type()) {
        return Ok(None);
    }
    let evaluator = standard.get_standard_func_expr().create_evaluator()?;
    Ok(evaluator.uses_window_frame().then_some(evaluator))
}

/// Returns, for each row, the index of the row whose value `function` selects. It evaluates the function over row
/// numbers instead of `values`.
fn selected_rows(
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
            return internal_err!(
                "{} returned a value that is not a row number",
                function.name()
            );
        };
        picked.push(number);
    }
    Ok(picked.into())
}
