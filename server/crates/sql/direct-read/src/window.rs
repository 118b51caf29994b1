//! The window functions of plain queries, and the frames that they read.

use std::ops::Range;

use kalam_model::OrderColumn;

use crate::{AggregateCall, ExprId};

/// A call with OVER.
#[derive(Debug)]
pub(crate) struct WindowCall {
    pub function: WindowFunction,
    /// The terms of PARTITION BY, followed by those of ORDER BY. They refer to `order_values`.
    pub order: Vec<OrderColumn>,
    pub order_values: Vec<ExprId>,
    /// The number of terms in PARTITION BY.
    pub partition_terms: usize,
    pub frame: Frame,
    /// The position of its result in the working row.
    pub position: usize,
}

/// A function that computes a value from the rows of a partition.
#[derive(Debug)]
pub(crate) enum WindowFunction {
    RowNumber,
    Rank,
    DenseRank,
    PercentRank,
    CumeDist,
    /// `ntile`, with its number of buckets.
    Ntile(usize),
    /// `lead`, or `lag` if the offset is negative.
    Shift {
        value: ExprId,
        offset: isize,
        default: Option<ExprId>,
    },
    /// `first_value` or `nth_value`, with a 0-based index into the frame.
    Nth(ExprId, usize),
    Last(ExprId),
    Aggregate(AggregateCall),
}

/// The first and the last row that a function reads, relative to the current row. Both move only forward.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Frame {
    pub start: FrameBound,
    pub end: FrameBound,
}

/// One end of a frame.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FrameBound {
    /// The first or last row of the partition.
    Unbounded,
    /// The first or last of the current row's *peers*, which are the rows with the same ORDER BY values.
    Peers,
    /// The row at this distance from the current one.
    Rows(isize),
}

impl WindowCall {
    /// Returns the expressions that it evaluates for each row.
    pub fn inputs(&self) -> Vec<ExprId> {
        let mut inputs = self.order_values.clone();
        match &self.function {
            WindowFunction::Shift { value, default, .. } => {
                inputs.extend(default.iter().chain([value]))
            }
            WindowFunction::Nth(value, _) | WindowFunction::Last(value) => inputs.push(*value),
            WindowFunction::Aggregate(call) => inputs.extend(call.inputs()),
            _ => {}
        }
        inputs
    }
}

impl Frame {
    /// Returns the frame of `row` in a partition of `count` rows.
    pub fn rows(self, row: usize, peers: &Range<usize>, count: usize) -> Range<usize> {
        let start = match self.start {
            FrameBound::Unbounded => 0,
            FrameBound::Peers => peers.start,
            FrameBound::Rows(offset) => row.saturating_add_signed(offset),
        };
        let end = match self.end {
            FrameBound::Unbounded => count,
            FrameBound::Peers => peers.end,
            FrameBound::Rows(offset) => (row + 1).saturating_add_signed(offset).min(count),
        };
        start.min(end)..end
    }
}
