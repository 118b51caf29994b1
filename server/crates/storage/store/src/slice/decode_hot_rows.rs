//! Decodes hot rows into a batch. The filter's columns are decoded first, and the other columns only for matching rows.

use std::ops::Range;
use std::sync::Arc;

use kalam_model::SeqId;

use super::scan_request::{ColumnBatch, ScanFilter, ScanRequest};
use crate::error::Error;
use crate::row_codec::ColumnBuilders;
use crate::row_layout::Layouts;

/// A builder that turns stored rows into one batch.
pub(super) struct Decoder<'a> {
    layouts: &'a Arc<Layouts>,
    request: &'a ScanRequest,
    rows: usize,
    mode: DecodeMode<'a>,
}

/// The processing that each incoming row gets.
enum DecodeMode<'a> {
    /// No column is requested, so rows are only counted.
    Count,
    Decode(ColumnBuilders),
    Filter {
        filter: &'a ScanFilter,
        columns: ColumnBuilders,
        kept: BufferedRows,
    },
}

impl<'a> Decoder<'a> {
    pub fn new(layouts: &'a Arc<Layouts>, request: &'a ScanRequest, rows_max: usize) -> Self {
        let mode = match &request.filter {
            Some(filter) => DecodeMode::Filter {
                filter,
                columns: ColumnBuilders::new(layouts, &filter.columns, rows_max),
                kept: BufferedRows::default(),
            },
            None if request.columns.is_empty() => DecodeMode::Count,
            None => DecodeMode::Decode(ColumnBuilders::new(layouts, &request.columns, rows_max)),
        };
        Self {
            layouts,
            request,
            rows: 0,
            mode,
        }
    }

    pub const fn rows(&self) -> usize {
        self.rows
    }

    pub fn push(&mut self, seq: SeqId, row: &[u8]) -> Result<(), Error> {
        self.rows += 1;
        match &mut self.mode {
            DecodeMode::Count => Ok(()),
            DecodeMode::Decode(columns) => columns.append(seq, row),
            DecodeMode::Filter { columns, kept, .. } => {
                if !self.request.columns.is_empty() {
                    kept.push(seq, row);
                }
                columns.append(seq, row)
            }
        }
    }

    /// Returns up to `rows_max` rows that match the filter.
    pub fn finish(self, rows_max: usize) -> Result<ColumnBatch, Error> {
        match self.mode {
            DecodeMode::Count => Ok(ColumnBatch::counted(self.rows)),
            DecodeMode::Decode(columns) => decoded(columns),
            DecodeMode::Filter {
                filter,
                columns,
                kept,
            } => {
                let passed = filter.passing(decoded(columns)?)?;
                let rows = passed.true_count().min(rows_max);
                if self.request.columns.is_empty() {
                    return Ok(ColumnBatch::counted(rows));
                }
                let mut wanted = ColumnBuilders::new(self.layouts, &self.request.columns, rows);
                for row in passed.values().set_indices().take(rows) {
                    let (seq, bytes) = kept.row(row);
                    wanted.append(seq, bytes)?;
                }
                decoded(wanted)
            }
        }
    }
}

fn decoded(mut columns: ColumnBuilders) -> Result<ColumnBatch, Error> {
    let (_, arrays, rows) = columns.finish()?.into_parts();
    Ok(ColumnBatch { arrays, rows })
}

/// The size of the chunks in which rows are buffered. One growing buffer would copy the rows again with each reallocation.
const CHUNK_BYTES: usize = 32 << 10;

/// Copies of stored rows, kept so that the matching ones can be decoded after filtering.
#[derive(Default)]
struct BufferedRows {
    chunks: Vec<Vec<u8>>,
    /// The sequence number of each row, its chunk and its position there.
    rows: Vec<(SeqId, usize, Range<usize>)>,
}

impl BufferedRows {
    fn push(&mut self, seq: SeqId, row: &[u8]) {
        if self
            .chunks
            .last()
            .is_none_or(|chunk| chunk.len() + row.len() > chunk.capacity())
        {
            self.chunks
                .push(Vec::with_capacity(CHUNK_BYTES.max(row.len())));
        }
        let index = self.chunks.len() - 1;
        let chunk = &mut self.chunks[index];
        self.rows
            .push((seq, index, chunk.len()..chunk.len() + row.len()));
        chunk.extend_from_slice(row);
    }

    fn row(&self, index: usize) -> (SeqId, &[u8]) {
        let (seq, chunk, bytes) = &self.rows[index];
        (*seq, &self.chunks[*chunk][bytes.clone()])
    }
}
