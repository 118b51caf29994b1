//! The check that ALTER runs across all slices of a table: whether any row exists, or any row with NULL in a column. It
//! reveals nothing else (I8).

use std::ops::ControlFlow;
use std::sync::Arc;

use arrow::array::Array as _;
use kalam_model::{Segment, SeqId, SeqRange, TableKind, Timestamp};
use kalam_segment::block_on;

use super::{ScanRequest, SliceReader};
use crate::cold_tier::{self, read_segment};
use crate::db::Family;
use crate::error::Error;
use crate::hot_tier::{self, Direction};
use crate::key_encoding::Slice;
use crate::list_slices::{SliceLister, SlicesWith};
use crate::row_layout::Layouts;
use crate::snapshot::Snapshot;
use crate::{row_codec, stream_table};

const BATCH_ROWS: usize = 8_192;

/// A search for a matching row in one snapshot. Its methods block.
pub struct RowSearch {
    pub snapshot: Snapshot,
    pub layouts: Arc<Layouts>,
    /// The position of the column that must be NULL. If `None`, any row matches.
    pub null_column: Option<usize>,
    pub now: Timestamp,
}

impl RowSearch {
    /// Searches both tiers.
    pub fn finds(&self) -> Result<bool, Error> {
        Ok(self.finds_hot()? || self.finds_cold()?)
    }

    fn finds_hot(&self) -> Result<bool, Error> {
        let table = self.layouts.current();
        let (family, floor) = match table.kind {
            TableKind::Stream => (
                Family::Stream,
                stream_table::floor_of(&table.options, self.now),
            ),
            TableKind::User | TableKind::Shared => (Family::Rows, SeqId::ZERO),
        };
        let mut found = false;
        hot_tier::visit_table(&self.snapshot, family, table.number, &mut |seq, bytes| {
            found = match self.null_column {
                _ if seq < floor => false,
                Some(column) => {
                    row_codec::decode_columns(&self.layouts, bytes, &[column])?[0].is_null()
                }
                None => true,
            };
            Ok(if found {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        })?;
        Ok(found)
    }

    fn finds_cold(&self) -> Result<bool, Error> {
        let mut lister = SliceLister::new(self.layouts.current().number, SlicesWith::Segments);
        loop {
            let page = lister.next_page(&self.snapshot)?;
            if page.is_empty() {
                return Ok(false);
            }
            for found in page {
                let slice = Slice::new(lister.table(), &found.scope);
                for segment in cold_tier::segments(&self.snapshot, &slice, SeqRange::ALL)? {
                    if self.finds_in(&slice, &segment)? {
                        return Ok(true);
                    }
                }
            }
        }
    }

    /// Searches one segment. The file is read only if all candidate rows might be dead.
    fn finds_in(&self, slice: &Slice, segment: &Segment) -> Result<bool, Error> {
        let candidates =
            self.null_column.map_or(segment.rows, |column| {
                match read_segment::position(&self.layouts, segment, column) {
                    Some(stored) => segment.columns[stored].nulls,
                    None if self.layouts.initial(column).is_null() => segment.rows,
                    None => 0,
                }
            });
        if candidates == 0 {
            return Ok(false);
        }
        let dead = cold_tier::dead_rows(&self.snapshot, slice, segment)?;
        let Some(column) = self.null_column.filter(|_| candidates <= dead) else {
            return Ok(candidates > dead);
        };
        let reader = SliceReader::new(&self.snapshot, &self.layouts, slice.clone(), self.now);
        let mut batches = reader.batches(
            ScanRequest::of_columns(vec![column]),
            None,
            segment.seqs,
            Direction::Forward,
        )?;
        while let Some(columns) = block_on(batches.next(BATCH_ROWS, usize::MAX))? {
            if columns.arrays.iter().any(|array| array.null_count() > 0) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
