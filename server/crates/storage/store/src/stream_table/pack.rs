//! Packs, which store consecutive rows of one write in a single RocksDB value. A key costs far more than a small row.
//!
//! ```text
//! version = 2 | row count | end offsets | rows
//! ```
//!
//! A pack is stored under the sequence number of its last row. A deleted row keeps its position, and has no bytes.

use std::ops::Range;

use kalam_link_core::SeqId;

use crate::error::Error;

/// The first byte of a pack. A single row starts with 1.
const VERSION: u8 = 2;

/// A pack never crosses a multiple of this many sequence numbers. Its rows therefore share a time bucket, and the key of
/// a row's pack is in a small range.
pub(super) const ROWS_MAX: u64 = 64;

/// The maximum size of the rows in a pack. It is small, because a DELETE rewrites the whole pack.
const BYTES_MAX: usize = 2 << 10;

const CORRUPT: Error = Error::corrupt("pack of stream rows", "offsets do not match its length");

/// Returns the sequence numbers under which a pack with the row `seq` can be stored, other than `seq` itself.
pub(super) const fn later_keys(seq: SeqId) -> Range<SeqId> {
    SeqId(seq.0.saturating_add(1))..SeqId((seq.0 | (ROWS_MAX - 1)).saturating_add(1))
}

/// A stored value of a STREAM table: a pack or a single row.
pub(crate) struct Entry<'a> {
    first: SeqId,
    /// Empty for a single row.
    ends: &'a [[u8; 2]],
    rows: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Parses the value that is stored under the sequence number `last`.
    pub fn parse(last: SeqId, value: &'a [u8]) -> Result<Self, Error> {
        let [VERSION, count, rest @ ..] = value else {
            return Ok(Self {
                first: last,
                ends: &[],
                rows: value,
            });
        };
        let earlier = u64::from(*count).checked_sub(1);
        let earlier = earlier.filter(|earlier| *earlier <= last.0 % ROWS_MAX);
        match (earlier, rest.split_at_checked(usize::from(*count) * 2)) {
            (Some(earlier), Some((ends, rows))) => Ok(Self {
                first: SeqId(last.0 - earlier),
                ends: ends.as_chunks().0,
                rows,
            }),
            _ => Err(CORRUPT),
        }
    }

    /// Returns the sequence numbers of the rows, including deleted ones.
    fn seqs(&self) -> Range<u64> {
        self.first.0..self.first.0 + self.ends.len().max(1) as u64
    }

    /// Returns the rows that are not deleted, in order.
    pub fn rows(&self) -> impl Iterator<Item = Result<(SeqId, &'a [u8]), Error>> {
        self.seqs().map(SeqId).filter_map(|seq| {
            let row = self.row(seq).transpose()?;
            Some(row.map(|row| (seq, row)))
        })
    }

    /// Returns a row, or `None` if it is deleted or not in this entry.
    pub fn row(&self, seq: SeqId) -> Result<Option<&'a [u8]>, Error> {
        if !self.seqs().contains(&seq.0) {
            return Ok(None);
        }
        if self.ends.is_empty() {
            return Ok(Some(self.rows));
        }
        let end_of = |index: usize| usize::from(u16::from_le_bytes(self.ends[index]));
        let index = (seq.0 - self.first.0) as usize;
        let start = index.checked_sub(1).map_or(0, end_of);
        match self.rows.get(start..end_of(index)) {
            Some(row) => Ok((!row.is_empty()).then_some(row)),
            None => Err(CORRUPT),
        }
    }

    /// Returns the value without the row `seq`, or `None` if no row is left.
    pub(super) fn without(&self, seq: SeqId) -> Result<Option<Vec<u8>>, Error> {
        let mut rest = PackBuilder::default();
        for other in self.seqs().map(SeqId) {
            let row = self.row(other)?.filter(|_| other != seq);
            rest.push(other, row.unwrap_or_default());
        }
        Ok(rest.take().map(|(_, value)| value))
    }
}

/// The rows of the next pack.
#[derive(Default)]
pub(super) struct PackBuilder {
    last: SeqId,
    ends: Vec<[u8; 2]>,
    rows: Vec<u8>,
}

impl PackBuilder {
    /// Returns whether a row may join the rows so far.
    pub fn accepts(&self, seq: SeqId, row: &[u8]) -> bool {
        seq.0 == self.last.0 + 1
            && !seq.0.is_multiple_of(ROWS_MAX)
            && self.rows.len() + row.len() <= BYTES_MAX
    }

    /// Adds the first row, or one that the builder [accepts](Self::accepts).
    pub fn push(&mut self, seq: SeqId, row: &[u8]) {
        self.last = seq;
        self.rows.extend_from_slice(row);
        // Only a single row can be longer, and it is stored without an offset.
        self.ends.push((self.rows.len() as u16).to_le_bytes());
    }

    /// Empties the builder. Returns the last sequence number and the value to store, unless there are no rows.
    pub fn take(&mut self) -> Option<(SeqId, Vec<u8>)> {
        let value = match self.ends.len() {
            _ if self.rows.is_empty() => None,
            1 => Some(self.rows.clone()),
            count => Some(
                [
                    &[VERSION, count as u8],
                    self.ends.as_flattened(),
                    &self.rows,
                ]
                .concat(),
            ),
        };
        self.ends.clear();
        self.rows.clear();
        value.map(|value| (self.last, value))
    }
}
