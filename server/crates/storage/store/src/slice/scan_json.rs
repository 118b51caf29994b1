//! A scan that writes stored rows as JSON without decoding them first.

use kalam_link_core::BytesEncoding;
use kalam_model::SeqRange;

use super::SliceReader;
use crate::error::Error;
use crate::hot_tier::{Direction, Scan};
use crate::row_codec;
use crate::row_layout::Layouts;

/// A scan over all rows of a slice, oldest first.
pub struct JsonScan<'a> {
    rows: Scan,
    layouts: &'a Layouts,
}

impl SliceReader {
    /// Starts a scan that writes JSON. Returns `None` if some rows may be cold, hidden or expired.
    pub fn json_rows(&self) -> Result<Option<JsonScan<'_>>, Error> {
        if self.policy_check.is_some()
            || self.stream_floor.is_some()
            || !self.segments(SeqRange::ALL)?.is_empty()
        {
            return Ok(None);
        }
        if let Some(log) = self.read_log() {
            log.add_slice(&self.slice);
        }
        let rows = Scan::new(&self.snapshot, &self.slice, .., Direction::Forward);
        Ok(Some(JsonScan {
            rows,
            layouts: &self.layouts,
        }))
    }
}

impl JsonScan<'_> {
    /// Appends these columns of the next row as a JSON array. Returns the stored size of the row, or `None` at the end.
    pub fn append_next(
        &mut self,
        columns: &[usize],
        encoding: BytesEncoding,
        out: &mut Vec<u8>,
    ) -> Result<Option<usize>, Error> {
        let Some((_, row)) = self.rows.next()? else {
            return Ok(None);
        };
        row_codec::append_json(self.layouts, row, columns, encoding, out)?;
        Ok(Some(row.len()))
    }
}
