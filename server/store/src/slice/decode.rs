//! Decodes hot rows into a batch. The filter's columns are decoded first, and the other columns only for matching rows.

use std::sync::Arc;

use kalam_model::SeqId;

use super::scan_request::{Columns, Filter, Wanted};
use crate::error::Error;
use crate::layout::Layouts;
use crate::row_codec::ColumnBuilders;

/// A builder that turns stored rows into one batch.
pub(super) struct Decoder<'a> {
    layouts: &'a Arc<Layouts>,
    wanted: &'a Wanted,
    rows: usize,
    work: Work<'a>,
}

/// The processing that each incoming row gets.
enum Work<'a> {
    /// No column is requested, so rows are only counted.
    Count,
    Decode(ColumnBuilders),
    Filter {
        filter: &'a Filter,
        columns: ColumnBuilders,
        kept: Kept,
    },
}

impl<'a> Decoder<'a> {
    pub fn new(layouts: &'a Arc<Layouts>, wanted: &'a Wanted, rows_max: usize) -> Self {
        let work = match &wanted.filter {
            Some(filter) => Work::Filter {
                filter,
                columns: ColumnBuilders::new(layouts, &filter.columns, rows_max),
                kept: Kept::default(),
            },
            None if wanted.columns.is_empty() => Work::Count,
            None => Work::Decode(ColumnBuilders::new(layouts, &wanted.columns, rows_max)),
        };
        Self {
            layouts,
            wanted,
            rows: 0,
            work,
        }
    }

    pub const fn rows(&self) -> usize {
        self.rows
    }

    pub fn push(&mut self, seq: SeqId, row: &[u8]) -> Result<(), Error> {
        self.rows += 1;
        match &mut self.work {
            Work::Count => Ok(()),
            Work::Decode(columns) => columns.append(seq, row),
            Work::Filter { columns, kept, .. } => {
                if !self.wanted.columns.is_empty() {
                    kept.push(seq, row);
                }
                columns.append(seq, row)
            }
        }
    }

    /// Returns up to `rows_max` rows that match the filter.
    pub fn finish(self, rows_max: usize) -> Result<Columns, Error> {
        match self.work {
            Work::Count => Ok(Columns::counted(self.rows)),
            Work::Decode(columns) => decoded(columns),
            Work::Filter {
                filter,
                columns,
                kept,
            } => {
                let passed = filter.passing(decoded(columns)?)?;
                let rows = passed.true_count().min(rows_max);
                if self.wanted.columns.is_empty() {
                    return Ok(Columns::counted(rows));
                }
                let mut wanted = ColumnBuilders::new(self.layouts, &self.wanted.columns, rows);
                for row in passed.values().set_indices().take(rows) {
                    let (seq, bytes) = kept.row(row);
                    wanted.append(seq, bytes)?;
                }
                decoded(wanted)
            }
        }
    }
}

fn decoded(mut columns: ColumnBuilders) -> Result<Columns, Error> {
    let (_, arrays, rows) = columns.finish()?.into_parts();
    Ok(Columns { arrays, rows })
}

/// Copies of stored rows, kept so that the matching ones can be decoded after filtering.
#[derive(Default)]
struct Kept {
    bytes: Vec<u8>,
    rows: Vec<(SeqId, usize)>,
}

impl Kept {
    fn push(&mut self, seq: SeqId, row: &[u8]) {
        self.bytes.extend_from_slice(row);
        self.rows.push((seq, self.bytes.len()));
    }

    fn row(&self, index: usize) -> (SeqId, &[u8]) {
        let start = index.checked_sub(1).map_or(0, |before| self.rows[before].1);
        let (seq, end) = self.rows[index];
        (seq, &self.bytes[start..end])
    }
}
