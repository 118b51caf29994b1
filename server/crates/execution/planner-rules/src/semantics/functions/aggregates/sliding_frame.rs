//! Evaluates an aggregate over a window frame whose start moves, without subtracting the rows that leave the frame.
//!
//! DataFusion subtracts them, so one NaN or 1e20 in `sum(x) OVER (ROWS 1 PRECEDING)` corrupts the results of later
//! frames. Here the frame is a queue that consists of two stacks, which takes amortized constant time per row.

use arrow::array::{Array as _, ArrayRef};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, AggregateUDFImpl as _};

use super::{AggregateCall, CorrectedAggregate};
use crate::limits::{cancellation, memory};

/// The accumulator for a sliding frame. The aggregate must have a state of fixed size, which reading does not reset, and
/// must not depend on the order of rows.
#[derive(Debug)]
pub(super) struct SlidingFrame {
    call: AggregateCall,
    /// One state for each older row, with the oldest on top. A state covers its own row and those below it.
    older: Vec<Vec<ScalarValue>>,
    /// The arguments of the rows that arrived after `older` was filled.
    newer: Vec<Vec<ScalarValue>>,
    /// The aggregate of all rows in `newer`.
    newer_total: Box<dyn Accumulator>,
    /// The size of a state, which is at least that of a row's arguments.
    row_bytes: usize,
    /// The reservation for both stacks, or `None` on threads that do not run queries.
    memory: Option<MemoryReservation>,
}

impl SlidingFrame {
    pub fn new(function: CorrectedAggregate, args: &AccumulatorArgs<'_>) -> Result<Self> {
        let mut newer_total = function.accumulator(args.clone())?;
        Ok(Self {
            row_bytes: ScalarValue::size_of_vec(&newer_total.state()?),
            newer_total,
            call: AggregateCall::new(function, args),
            older: Vec::new(),
            newer: Vec::new(),
            memory: memory::empty_reservation(),
        })
    }

    /// Moves all newer rows onto the empty stack of older rows.
    fn refill_older(&mut self) -> Result<()> {
        let mut total = self.call.accumulator()?;
        while let Some(row) = self.newer.pop() {
            cancellation::check()?;
            total.update_batch(&as_columns(&row)?)?;
            self.older.push(total.state()?);
        }
        self.newer_total = self.call.accumulator()?;
        Ok(())
    }

    /// Returns an accumulator that covers the whole frame.
    fn total(&mut self) -> Result<Box<dyn Accumulator>> {
        let (mut total, newer) = (self.call.accumulator()?, self.newer_total.state()?);
        for state in self.older.last().into_iter().chain([&newer]) {
            total.merge_batch(&as_columns(state)?)?;
        }
        Ok(total)
    }
}

impl Accumulator for SlidingFrame {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let bytes = self.size() + values[0].len() * self.row_bytes;
        if let Some(memory) = self.memory.as_ref().filter(|memory| memory.size() < bytes) {
            memory.try_resize(bytes)?;
        }
        for row in 0..values[0].len() {
            let arguments = values
                .iter()
                .map(|column| ScalarValue::try_from_array(column, row));
            self.newer.push(arguments.collect::<Result<_>>()?);
        }
        self.newer_total.update_batch(values)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for _ in 0..values[0].len() {
            if self.older.is_empty() {
                self.refill_older()?;
            }
            self.older.pop();
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        self.total()?.evaluate()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.total()?.state()
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> Result<()> {
        internal_err!("window frames cannot be merged")
    }

    fn size(&self) -> usize {
        size_of_val(self) + (self.older.len() + self.newer.len()) * self.row_bytes
    }
}

fn as_columns(row: &[ScalarValue]) -> Result<Vec<ArrayRef>> {
    row.iter().map(ScalarValue::to_array).collect()
}
