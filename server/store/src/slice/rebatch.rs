//! Makes batches whose form says nothing about hidden rows (I16).
//!
//! Where a piece of a scan ends, and how large its buffers are, follows from all rows of a file. A client sees both: in Arrow's
//! frames, and in EXPLAIN ANALYZE. So a reader with a permit copies its rows into batches that are full.

use std::collections::VecDeque;

use arrow::array::{Array, ArrayRef};
use arrow::compute::interleave;

use super::scan_request::Columns;

/// Pieces whose rows were not given out yet.
#[derive(Default)]
pub(super) struct Gathered {
    pieces: VecDeque<Columns>,
    /// Rows of the first piece that were.
    given: usize,
    rows: usize,
    /// Of all pieces.
    bytes: usize,
}

impl Gathered {
    pub fn push(&mut self, piece: Columns) {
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

    /// The first rows; `None` if there are none.
    pub fn take(&mut self, rows_max: usize) -> Option<Columns> {
        let width = self.pieces.front()?.arrays.len();
        let pieces = self.pieces.iter().enumerate();
        let places = pieces.flat_map(|(at, piece)| (0..piece.rows).map(move |row| (at, row)));
        let places = Vec::from_iter(places.skip(self.given).take(rows_max));
        let column = |column: usize| {
            let arrays = self.pieces.iter().map(|piece| &*piece.arrays[column]);
            interleave(&Vec::<&dyn Array>::from_iter(arrays), &places)
                .expect("the pieces of a scan have the same types, and few megabytes")
        };
        let (arrays, rows) = ((0..width).map(column).collect(), places.len());
        self.rows -= rows;
        self.given += rows;
        while let Some(first) = self.pieces.pop_front_if(|first| first.rows <= self.given) {
            self.given -= first.rows;
            self.bytes -= bytes_of(&first);
        }
        Some(Columns { arrays, rows })
    }
}

/// Of the values, whatever room their buffers have.
fn bytes_of(piece: &Columns) -> usize {
    let bytes = |array: &ArrayRef| array.to_data().get_slice_memory_size().unwrap_or(0);
    piece.arrays.iter().map(bytes).sum()
}
