//! Rebuilds batches so that their shape reveals nothing about hidden rows (I16).
//!
//! The boundaries and buffer sizes of a scan's pieces depend on all rows in a file. A client can observe both, in Arrow
//! IPC frames and in EXPLAIN ANALYZE. A reader with a policy filter therefore copies its rows into full batches.
//! A LIMIT would reveal the boundaries too, if the filter failed on a later row of a piece. Such an error is deferred.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use arrow::array::{Array, ArrayRef, AsArray as _, BooleanArray};
use arrow::compute::interleave;
use arrow::datatypes::DataType;

use super::scan_request::{ColumnBatch, FilterError, ScanFilter, ScanRequest};
use crate::error::Error;
use crate::hot_tier::Direction;

/// A buffer of scan pieces whose rows have not been returned yet.
#[derive(Default)]
pub(super) struct Rebatcher {
    pieces: VecDeque<ColumnBatch>,
    /// The number of rows of the first piece that were already returned.
    returned: usize,
    /// The size of each row that has not been returned.
    sizes: VecDeque<usize>,
    /// The sum of `sizes`.
    bytes: usize,
}

impl Rebatcher {
    pub fn push(&mut self, piece: ColumnBatch) {
        if piece.rows > 0 {
            let sizes = row_sizes(&piece);
            self.bytes += sizes.iter().sum::<usize>();
            self.sizes.extend(sizes);
            self.pieces.push_back(piece);
        }
    }

    pub fn rows(&self) -> usize {
        self.sizes.len()
    }

    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes up to `rows_max` rows from the front, and stops at the row that reaches `bytes_max`. Returns `None` if the
    /// buffer is empty.
    pub fn take(&mut self, rows_max: usize, bytes_max: usize) -> Option<ColumnBatch> {
        let width = self.pieces.front()?.arrays.len();
        let (mut rows, mut bytes) = (0, 0);
        while rows < rows_max
            && bytes < bytes_max
            && let Some(size) = self.sizes.pop_front()
        {
            (rows, bytes) = (rows + 1, bytes + size);
        }
        let pieces = self.pieces.iter().enumerate();
        let positions = pieces.flat_map(|(at, piece)| (0..piece.rows).map(move |row| (at, row)));
        let positions = Vec::from_iter(positions.skip(self.returned).take(rows));
        let column = |column: usize| {
            let arrays = self.pieces.iter().map(|piece| &*piece.arrays[column]);
            interleave(&Vec::<&dyn Array>::from_iter(arrays), &positions)
                .expect("the pieces of a scan have the same types, and total only a few megabytes")
        };
        let arrays = (0..width).map(column).collect();
        self.bytes -= bytes;
        self.returned += rows;
        while let Some(first) = self
            .pieces
            .pop_front_if(|first| first.rows <= self.returned)
        {
            self.returned -= first.rows;
        }
        Some(ColumnBatch { arrays, rows })
    }
}

/// The error of a filter, which a scan reports only if it needs more rows than those before the failing row.
#[derive(Clone, Default)]
pub(super) struct DeferredError(Arc<Mutex<Option<FilterError>>>);

impl DeferredError {
    /// Returns a request whose filter stores its first error here, and matches no later row of that piece. `order` is the
    /// order in which the scan returns the rows that the filter receives.
    pub fn wrap(&self, request: &ScanRequest, order: Direction) -> Arc<ScanRequest> {
        let filter = request.filter.as_ref().map(|filter| {
            let (inner, slot) = (filter.clone(), self.clone());
            ScanFilter {
                passes: Arc::new(move |piece: ColumnBatch| Ok(slot.passing(&inner, &piece, order))),
                ..filter.clone()
            }
        });
        let columns = request.columns.clone();
        Arc::new(ScanRequest { columns, filter })
    }

    pub fn check(&self) -> Result<(), Error> {
        let error = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        error.map_or(Ok(()), |error| Err(Error::Filter(error)))
    }

    fn passing(&self, filter: &ScanFilter, piece: &ColumnBatch, order: Direction) -> BooleanArray {
        let of_first = |rows: usize| {
            let start = match order {
                Direction::Forward => 0,
                Direction::Reverse => piece.rows - rows,
            };
            let arrays = Vec::from_iter(piece.arrays.iter().map(|array| array.slice(start, rows)));
            (filter.passes)(ColumnBatch { arrays, rows })
        };
        let mut error = match of_first(piece.rows) {
            Ok(passed) => return passed,
            Err(error) => error,
        };
        let (mut passed, mut failing_rows) = (BooleanArray::new_null(0), piece.rows);
        while passed.len() + 1 < failing_rows {
            let rows = passed.len().midpoint(failing_rows);
            match of_first(rows) {
                Ok(longer) => passed = longer,
                Err(earlier) => (error, failing_rows) = (earlier, rows),
            }
        }
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
        let rest = std::iter::repeat_n(Some(false), piece.rows - passed.len());
        match order {
            Direction::Forward => passed.iter().chain(rest).collect(),
            Direction::Reverse => rest.chain(passed.iter()).collect(),
        }
    }
}

/// Returns the size of each row, which depends only on its values.
fn row_sizes(piece: &ColumnBatch) -> Vec<usize> {
    let mut sizes = vec![0; piece.rows];
    for array in &piece.arrays {
        let (offsets, width) = variable_and_fixed_size(array);
        for (row, size) in sizes.iter_mut().enumerate() {
            *size += width + offsets.map_or(0, |own| (own[row + 1] - own[row]) as usize);
        }
    }
    sizes
}

/// Returns the offsets of an array's values if their length varies, and the bytes that every value has.
fn variable_and_fixed_size(array: &ArrayRef) -> (Option<&[i32]>, usize) {
    match array.data_type() {
        DataType::Utf8 => (Some(array.as_string::<i32>().value_offsets()), 4),
        DataType::Binary => (Some(array.as_binary::<i32>().value_offsets()), 4),
        DataType::FixedSizeList(_, floats) => (None, 4 * *floats as usize),
        other => (None, other.primitive_width().unwrap_or(1)),
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::StringArray;

    use super::*;

    #[test]
    fn i16_the_size_limit_ends_a_batch_at_the_same_row_for_all_pieces() {
        for pieces in [[1, 4], [4, 1]] {
            let mut rebatcher = Rebatcher::default();
            for rows in pieces {
                let array: ArrayRef = Arc::new(StringArray::from(vec!["sixsix"; rows]));
                let arrays = vec![array];
                rebatcher.push(ColumnBatch { arrays, rows });
            }
            let batches = std::iter::from_fn(|| rebatcher.take(100, 15));
            assert_eq!(Vec::from_iter(batches.map(|batch| batch.rows)), [2, 2, 1]);
        }
    }
}
