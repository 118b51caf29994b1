//! Scans: the segments of a range and its hot rows, one after the other, read only as far as they are asked for.

use std::sync::Arc;

use kalam_model::{Row, SeqId, SeqRange};

use super::SliceReader;
use super::cold::{ColdRows, Seqs};
use super::decode::Decoder;
use super::hot::HotRows;
use super::wanted::{Columns, Keys, Wanted};
use crate::error::Error;
use crate::hot::{self, Direction};
use crate::layout::Layouts;
use crate::{cold, row_codec};

/// A row by its key costs as much as some ten in a scan: of a range with more keys than this all rows are read, which
/// costs at most ten times as much if the table has no others.
const KEY_RANGE_ROWS_MAX: usize = 1_024;

/// Stored bytes that go into one batch of hot rows, not counting the last row: keeps batches of large rows small.
const BATCH_BYTES: usize = 4 << 20;

/// Cold rows that [`Rows`] decodes at once: a page.
const ROWS_AT_ONCE: usize = 1_024;

enum Part {
    Cold(Box<ColdRows>),
    Hot(HotRows),
}

/// Rows in batches of columns.
pub struct Batches {
    layouts: Arc<Layouts>,
    wanted: Arc<Wanted>,
    /// The one that is read is the last.
    parts: Vec<Part>,
}

impl Batches {
    pub(super) fn new(
        reader: &SliceReader,
        wanted: Arc<Wanted>,
        range: SeqRange,
        direction: Direction,
    ) -> Result<Self, Error> {
        let seqs = match seqs_of(reader, &wanted.keys)? {
            Some(named) => Seqs::named(
                named
                    .into_iter()
                    .filter(|seq| range.contains(*seq))
                    .collect(),
            ),
            None => Seqs::Range(range),
        };
        let segments = cold::segments(&reader.snapshot, &reader.slice, seqs.span())?;
        let hot = cold::hot_part(seqs.span(), &segments);
        let mut parts = vec![Part::Hot(match seqs.named_in(hot) {
            Some(named) => HotRows::of_seqs(reader, named.to_vec(), direction),
            None => HotRows::of_range(reader, hot, direction)?,
        })];
        if !segments.is_empty() {
            parts.push(Part::Cold(Box::new(ColdRows::new(
                reader,
                Arc::clone(&wanted),
                segments,
                seqs,
                direction,
            ))));
        }
        if direction == Direction::Reverse {
            parts.reverse();
        }
        Ok(Self {
            layouts: Arc::clone(&reader.layouts),
            wanted,
            parts,
        })
    }

    /// Looks at the next `batch_rows` rows at most, and gives those that pass, possibly none; `None` at the end. `limit` is
    /// how many the caller still wants in all: a batch that reaches it is the last one to ask for.
    pub async fn next(
        &mut self,
        batch_rows: usize,
        limit: usize,
    ) -> Result<Option<Columns>, Error> {
        while let Some(part) = self.parts.last_mut() {
            let columns = match part {
                Part::Cold(rows) => Box::pin(rows.next(batch_rows, limit)).await?,
                Part::Hot(rows) => hot_batch(rows, &self.layouts, &self.wanted, batch_rows, limit)?,
            };
            if columns.is_some() {
                return Ok(columns);
            }
            self.parts.pop();
        }
        Ok(None)
    }
}

/// `None` if the rows are better found by a scan.
fn seqs_of(reader: &SliceReader, keys: &Keys) -> Result<Option<Vec<SeqId>>, Error> {
    match keys {
        Keys::All => Ok(None),
        Keys::Named(keys) => keys
            .iter()
            .filter_map(|key| reader.seq_of(key).transpose())
            .collect::<Result<_, _>>()
            .map(Some),
        Keys::Range(keys) => {
            hot::seqs_of_keys(&reader.snapshot, &reader.slice, keys, KEY_RANGE_ROWS_MAX)
        }
    }
}

fn hot_batch(
    rows: &mut HotRows,
    layouts: &Arc<Layouts>,
    wanted: &Wanted,
    batch_rows: usize,
    limit: usize,
) -> Result<Option<Columns>, Error> {
    let rows_max = if wanted.filter.is_none() {
        limit.min(batch_rows)
    } else {
        batch_rows
    };
    let Some((seq, row)) = rows.next()? else {
        return Ok(None);
    };
    let (mut decoder, mut bytes) = (Decoder::new(layouts, wanted, rows_max), row.len());
    decoder.push(seq, row)?;
    while decoder.rows() < rows_max
        && bytes < BATCH_BYTES
        && let Some((seq, row)) = rows.next()?
    {
        bytes += row.len();
        decoder.push(seq, row)?;
    }
    decoder.finish(limit).map(Some)
}

/// Whole rows, one by one.
pub struct Rows {
    batches: Batches,
    decoded: std::vec::IntoIter<(SeqId, Row)>,
}

impl Rows {
    pub(super) fn new(
        reader: &SliceReader,
        seqs: SeqRange,
        direction: Direction,
    ) -> Result<Self, Error> {
        let batches = Batches::new(
            reader,
            Wanted::everything(reader.layouts.current()),
            seqs,
            direction,
        )?;
        Ok(Self {
            batches,
            decoded: Vec::new().into_iter(),
        })
    }

    pub async fn next(&mut self) -> Result<Option<(SeqId, Row)>, Error> {
        let Batches { layouts, parts, .. } = &mut self.batches;
        while self.decoded.len() == 0
            && let Some(part) = parts.last_mut()
        {
            match part {
                Part::Hot(rows) => match rows.next()? {
                    Some((seq, bytes)) => {
                        return Ok(Some((seq, row_codec::decode(layouts, bytes)?)));
                    }
                    None => drop(parts.pop()),
                },
                Part::Cold(rows) => match Box::pin(rows.next(ROWS_AT_ONCE, usize::MAX)).await? {
                    Some(columns) => {
                        self.decoded = columns.into_rows(layouts.current())?.into_iter()
                    }
                    None => drop(parts.pop()),
                },
            }
        }
        Ok(self.decoded.next())
    }
}
