//! Rebuilds batches so that their shape reveals nothing about hidden rows (I16).
//!
//! The boundaries and buffer sizes of a scan's pieces depend on all rows in a file. A client can observe both, in Arrow
//! IPC frames and in EXPLAIN ANALYZE. A reader with a policy filter therefore copies its rows into full batches.

use std::collections::VecDeque;

use arrow::array::{Array, ArrayRef};
use arrow::compute::interleave;

use super::scan_request::ColumnBatch;

/// A buffer of scan pieces whose rows have not been returned yet.
#[derive(Default)]
pub(super) struct Rebatcher {
    pieces: VecDeque<ColumnBatch>,
    /// The number of rows of the first piece that were already returned.
    returned: usize,
    rows: usize,
    /// The total size of all buffered pieces.
    bytes: usize,
}

impl Rebatcher {
    pub fn push(&mut self, piece: ColumnBatch) {
        if piece.rows > 0 {
            self.rows += piece.rows;
            self.bytes += bytes_of(&piece);
            self.pieces.push_back(piece);
        }
    }

    pub const fn rows(&self) -> usize {
        self.rows
    }

    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes up to `rows_max` rows from the front. Returns `None` if the buffer is empty.
    pub fn take(&mut self, rows_max: usize) -> Option<ColumnBatch> {
        let width = self.pieces.front()?.arrays.len();
        let pieces = self.pieces.iter().enumerate();
        let positions = pieces.flat_map(|(at, piece)| (0..piece.rows).map(move |row| (at, row)));
        let positions = Vec::from_iter(positions.skip(self.returned).take(rows_max));
        let column = |column: usize| {
            let arrays = self.pieces.iter().map(|piece| &*piece.arrays[column]);
            interleave(&Vec::<&dyn Array>::from_iter(arrays), &positions)
                .expect("the pieces of a scan have the same types, and total only a few megabytes")
        };
        let (arrays, rows) = ((0..width).map(column).collect(), positions.len());
        self.rows -= rows;
        self.returned += rows;
        while let Some(first) = self
            .pieces
            .pop_front_if(|first| first.rows <= self.returned)
        {
            self.returned -= first.rows;
            self.bytes -= bytes_of(&first);
        }
        Some(ColumnBatch { arrays, rows })
    }
}

/// Returns the size of the values, regardless of their buffers' capacity.
fn bytes_of(piece: &ColumnBatch) -> usize {
    let bytes = |array: &ArrayRef| array.to_data().get_slice_memory_size().unwrap_or(0);
    piece.arrays.iter().map(bytes).sum()
}
