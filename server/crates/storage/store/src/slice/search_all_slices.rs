//! Searches the rows of all slices of a table, in both tiers, for the check that ADD CONSTRAINT runs.

use std::ops::ControlFlow;
use std::sync::Arc;

use kalam_model::{Row, Scope, SeqRange, TableKind, Timestamp};
use kalam_segment::block_on;

use super::SliceReader;
use crate::db::Family;
use crate::error::Error;
use crate::hot_tier::{self, Direction};
use crate::key_encoding::Slice;
use crate::list_slices::{SliceLister, SlicesWith};
use crate::row_layout::Layouts;
use crate::snapshot::Snapshot;
use crate::{row_codec, stream_table};

/// A search in one snapshot. Its methods block.
pub struct AllSlicesSearch {
    pub snapshot: Snapshot,
    pub layouts: Arc<Layouts>,
    /// The positions of the columns to decode, in ascending order. The other values are NULL.
    pub columns: Arc<[usize]>,
    pub now: Timestamp,
}

impl AllSlicesSearch {
    /// Returns whether `matches` accepts any unexpired row. It also gets the row's scope, except in a STREAM table.
    pub fn finds(
        &self,
        matches: impl Fn(Option<&Scope>, &Row) -> Result<bool, Error>,
    ) -> Result<bool, Error> {
        let table = self.layouts.current();
        if table.kind == TableKind::Stream {
            self.snapshot.note_use_of(table.number);
            return self.finds_in_stream(|row| matches(None, row));
        }
        let mut lister = SliceLister::new(table.number, SlicesWith::Keys);
        loop {
            let page = lister.next_page(&self.snapshot)?;
            if page.is_empty() {
                return Ok(false);
            }
            for found in page {
                let slice = Slice::new(table.number, &found.scope);
                if self.finds_in_slice(slice, |row| matches(Some(&found.scope), row))? {
                    return Ok(true);
                }
            }
        }
    }

    fn finds_in_slice(
        &self,
        slice: Slice,
        matches: impl Fn(&Row) -> Result<bool, Error>,
    ) -> Result<bool, Error> {
        let reader = SliceReader::new(&self.snapshot, &self.layouts, slice, self.now);
        let reader = reader.of_columns(Arc::clone(&self.columns));
        let mut rows = reader.rows(SeqRange::ALL, Direction::Forward)?;
        while let Some((_, row)) = block_on(rows.next())? {
            if matches(&row)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn finds_in_stream(
        &self,
        matches: impl Fn(&Row) -> Result<bool, Error>,
    ) -> Result<bool, Error> {
        let (snapshot, table) = (&self.snapshot, self.layouts.current());
        let (floor, mut is_found) = (stream_table::floor_of(&table.options, self.now), false);
        hot_tier::visit_table(snapshot, Family::Stream, table.number, &mut |seq, bytes| {
            is_found = seq >= floor
                && matches(&row_codec::decode_partly(
                    &self.layouts,
                    bytes,
                    &self.columns,
                )?)?;
            Ok(if is_found {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        })?;
        Ok(is_found)
    }
}
