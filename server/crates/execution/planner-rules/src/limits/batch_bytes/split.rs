//! Splits batches before an operator multiplies their size.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{Array as _, AsArray as _, ListArray, RecordBatch};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{DataType, Schema};
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::SendableRecordBatchStream;
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::unnest::ListUnnest;
use futures::{TryStreamExt as _, stream};

use super::value_sizes::{largest_value_bytes, lists};
use crate::limits::memory::batch_bytes_max;

/// Returns the total size of the values of scalar subqueries. Expressions repeat such a value for every row.
pub(super) fn subquery_bytes(subqueries: &[Arc<dyn PhysicalExpr>]) -> usize {
    let nothing = RecordBatch::new_empty(Arc::new(Schema::empty()));
    let bytes = |subquery: &Arc<dyn PhysicalExpr>| match subquery.evaluate(&nothing) {
        Ok(ColumnarValue::Scalar(value)) => value.size(),
        _ => 0,
    };
    subqueries.iter().map(bytes).sum()
}

/// Splits batches so that they stay within the limit when `bytes` are added to each row.
pub(super) fn for_added_bytes(
    bytes: usize,
    input: SendableRecordBatchStream,
) -> SendableRecordBatchStream {
    by_row_count((batch_bytes_max() / bytes.max(1)).max(1), input)
}

/// Splits batches into batches of at most `rows` rows.
pub(super) fn by_row_count(
    rows: usize,
    input: SendableRecordBatchStream,
) -> SendableRecordBatchStream {
    split_with(input, move |batch| {
        let all = batch.num_rows();
        let starts = (0..all).step_by(rows);
        Ok(starts
            .map(|start| batch.slice(start, rows.min(all - start)))
            .collect())
    })
}

/// Splits batches so that they stay within the limit when each row is repeated for every element of its `unnested`
/// lists.
pub(super) fn for_unnesting(
    unnested: Vec<ListUnnest>,
    input: SendableRecordBatchStream,
) -> SendableRecordBatchStream {
    split_with(input, move |batch| {
        let mut parts = Vec::new();
        halve(&unnested, batch, &mut parts)?;
        Ok(parts)
    })
}

fn split_with(
    input: SendableRecordBatchStream,
    mut parts: impl FnMut(RecordBatch) -> Result<Vec<RecordBatch>> + Send + 'static,
) -> SendableRecordBatchStream {
    let schema = input.schema();
    let batches = input
        .and_then(move |batch| std::future::ready(parts(batch)))
        .map_ok(|parts| stream::iter(parts.into_iter().map(Ok::<_, DataFusionError>)))
        .try_flatten();
    Box::pin(RecordBatchStreamAdapter::new(schema, batches))
}

/// Halves `batch` recursively until each part can be unnested within the limit.
fn halve(unnested: &[ListUnnest], batch: RecordBatch, parts: &mut Vec<RecordBatch>) -> Result<()> {
    let rows = batch.num_rows();
    let row_bytes = repeated_bytes(unnested, &batch);
    if row_bytes.saturating_mul(items(unnested, &batch).max(rows)) <= batch_bytes_max() {
        parts.push(batch);
        return Ok(());
    }
    if rows == 1 {
        parts.extend(by_items(
            unnested,
            &batch,
            (batch_bytes_max() / row_bytes).max(1),
        )?);
        return Ok(());
    }
    halve(unnested, batch.slice(0, rows / 2), parts)?;
    halve(unnested, batch.slice(rows / 2, rows - rows / 2), parts)
}

/// Returns an upper bound on the number of rows that unnesting `batch` produces.
fn items(unnested: &[ListUnnest], batch: &RecordBatch) -> usize {
    let items = |list: &ListUnnest| {
        let mut items = Arc::clone(batch.column(list.index_in_input_schema));
        for _ in 0..list.depth {
            if let Some((_, inner)) = lists(items.as_ref()) {
                items = inner;
            }
        }
        items.len()
    };
    unnested.iter().map(items).sum()
}

/// Returns the bytes that unnesting repeats for the largest row. This covers every column except the lists that are
/// unnested only to the greatest depth.
fn repeated_bytes(unnested: &[ListUnnest], batch: &RecordBatch) -> usize {
    let deepest = unnested.iter().map(|list| list.depth).max();
    let is_repeated = |column: usize| {
        let mut depths = unnested
            .iter()
            .filter(|list| list.index_in_input_schema == column)
            .map(|list| Some(list.depth))
            .peekable();
        depths.peek().is_none() || depths.any(|depth| depth != deepest)
    };
    let columns = batch.columns().iter().enumerate();
    columns
        .filter(|(column, _)| is_repeated(*column))
        .map(|(_, values)| largest_value_bytes(values.as_ref()))
        .sum()
}

/// Splits a batch of one row into copies of that row, each with at most `count` elements of its lists.
fn by_items(
    unnested: &[ListUnnest],
    batch: &RecordBatch,
    count: usize,
) -> Result<Vec<RecordBatch>> {
    let columns = unnested
        .iter()
        .map(|list| list.index_in_input_schema)
        .collect::<BTreeSet<_>>();
    let is_plain = unnested.iter().all(|list| list.depth == 1)
        && columns
            .iter()
            .all(|column| matches!(batch.column(*column).data_type(), DataType::List(_)));
    if count == 0 || !is_plain {
        return Err(DataFusionError::ResourcesExhausted(
            "a row repeated for each element of its lists".to_owned(),
        ));
    }
    let lists = columns
        .into_iter()
        .map(|column| {
            let list = batch.column(column).as_list::<i32>();
            let length = if list.is_null(0) {
                0
            } else {
                list.value(0).len()
            };
            (column, list, length)
        })
        .collect::<Vec<_>>();
    let part = |start: usize| -> Result<RecordBatch> {
        let mut values = batch.columns().to_vec();
        for (column, list, length) in &lists {
            let start = start.min(*length);
            let items = list.value(0).slice(start, count.min(length - start));
            let DataType::List(item) = list.data_type() else {
                continue;
            };
            let offsets = OffsetBuffer::from_lengths([items.len()]);
            let part = ListArray::try_new(Arc::clone(item), offsets, items, list.nulls().cloned())?;
            values[*column] = Arc::new(part);
        }
        Ok(RecordBatch::try_new(batch.schema(), values)?)
    };
    let longest = lists.iter().map(|(_, _, length)| *length).max();
    let starts = (0..longest.unwrap_or(0)).step_by(count);
    starts.map(part).collect()
}
