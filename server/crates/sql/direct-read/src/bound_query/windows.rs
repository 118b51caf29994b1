//! Computes the window functions of a block.

use std::ops::Range;

use kalam_link_core::{SeqId, Value};
use kalam_model::Row;
use kalam_sql::Error;

use super::group_and_sort::compare_by;
use super::{BoundQuery, Rows};
use crate::aggregate::Accumulator;
use crate::window::{WindowCall, WindowFunction};
use crate::{AggregateCall, ExprId};

/// The budget for adding one row to a frame. A frame whose start moves is added again for each row.
const FRAME_ROW_COST: usize = 128;

/// A working row with the values by which a window sorts it.
type SortedRow = (Vec<Value>, (SeqId, Row));

/// The state of an aggregate over a frame.
struct FrameTotal {
    rows: Range<usize>,
    accumulator: Accumulator,
}

impl BoundQuery<'_> {
    /// Adds the results of the window functions to the rows. As in PostgreSQL, that leaves them in the order of a window.
    pub(super) fn compute_windows(&self, mut rows: Rows) -> Result<Rows, Error> {
        for call in self.block.windows.iter().rev() {
            let mut sorted = Vec::with_capacity(rows.len());
            for (seq, row) in rows.drain(..) {
                sorted.push((self.eval_all(&call.order_values, seq, &row)?, (seq, row)));
            }
            sorted.sort_by(|(a, _), (b, _)| compare_by(&call.order, a, b));
            let partitioning = &call.order[..call.partition_terms];
            for partition in
                sorted.chunk_by_mut(|(a, _), (b, _)| compare_by(partitioning, a, b).is_eq())
            {
                let results = self.window_results(call, partition)?;
                for ((_, (_, row)), result) in partition.iter_mut().zip(results) {
                    self.store(row, call.position, result);
                }
            }
            rows.extend(sorted.into_iter().map(|(_, row)| row));
        }
        Ok(rows)
    }

    /// Returns the result for each row of a partition.
    fn window_results(
        &self,
        call: &WindowCall,
        partition: &[SortedRow],
    ) -> Result<Vec<Value>, Error> {
        use WindowFunction as F;
        let count = partition.len();
        let number = |index: usize| Value::BigInt(index as i64 + 1);
        let value_at = |id: ExprId, index: Option<usize>| match index {
            Some(index) => {
                let (seq, row) = &partition[index].1;
                self.copy(self.eval(&self.exprs[id.0], *seq, row)?)
            }
            None => Ok(Value::Null),
        };
        let (mut results, mut total) = (Vec::with_capacity(count), None);
        let groups = partition.chunk_by(|(a, _), (b, _)| compare_by(&call.order, a, b).is_eq());
        for (group, peers) in groups.enumerate() {
            let peers = results.len()..results.len() + peers.len();
            for row in peers.clone() {
                let mut frame = call.frame.rows(row, &peers, count);
                results.push(match &call.function {
                    F::RowNumber => number(row),
                    F::Rank => number(peers.start),
                    F::DenseRank => number(group),
                    F::PercentRank => Value::Double(peers.start as f64 / (count - 1).max(1) as f64),
                    F::CumeDist => Value::Double(peers.end as f64 / count as f64),
                    F::Ntile(buckets) => number(bucket(row, count, *buckets)),
                    F::Shift {
                        value,
                        offset,
                        default,
                    } => {
                        match (
                            row.checked_add_signed(*offset)
                                .filter(|other| *other < count),
                            default,
                        ) {
                            (None, Some(default)) => value_at(*default, Some(row))?,
                            (other, _) => value_at(*value, other)?,
                        }
                    }
                    F::Nth(value, index) => value_at(*value, frame.nth(*index))?,
                    F::Last(value) => value_at(*value, frame.next_back())?,
                    F::Aggregate(aggregate) => {
                        self.aggregate_frame(aggregate, partition, frame, &mut total)?
                    }
                });
            }
        }
        Ok(results)
    }

    /// Aggregates a frame. `total` has the previous row's frame, which is extended if it has the same start.
    fn aggregate_frame(
        &self,
        call: &AggregateCall,
        partition: &[SortedRow],
        frame: Range<usize>,
        total: &mut Option<FrameTotal>,
    ) -> Result<Value, Error> {
        total.take_if(|total| total.rows.start != frame.start);
        let total = total.get_or_insert_with(|| FrameTotal {
            rows: frame.start..frame.start,
            accumulator: Accumulator::new(call.function),
        });
        for (_, (seq, row)) in &partition[total.rows.end..frame.end] {
            self.budget.spend(FRAME_ROW_COST)?;
            if self.holds(&call.filter, *seq, row)? {
                let value = self.input(call, *seq, row)?;
                self.accumulate(call, &value, (*seq, row), &mut total.accumulator)?;
            }
        }
        total.rows = frame;
        let result = total.accumulator.clone().finish();
        self.budget.spend(result.heap_bytes())?;
        Ok(result)
    }
}

/// Returns the 0-based bucket of a row for `ntile`. The first buckets take one more row than the others.
const fn bucket(row: usize, count: usize, buckets: usize) -> usize {
    let (size, larger) = (count / buckets, count % buckets);
    if row < larger * (size + 1) {
        row / (size + 1)
    } else {
        (row - larger) / size
    }
}
