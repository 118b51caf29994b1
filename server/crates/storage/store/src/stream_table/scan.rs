//! Reads the rows of one slice of a STREAM table in order, across buckets and packs.

use kalam_link_core::SeqId;

use super::pack::{Entry, ROWS_MAX};
use super::{bucket_at, exponents};
use crate::db::Family;
use crate::error::Error;
use crate::hot_tier::Direction;
use crate::key_encoding::{self, Bucket, Slice};
use crate::snapshot::{Cursor, Snapshot};

/// A lazy, ordered scan over a slice's rows at or above a sequence number.
pub struct Scan {
    cursors: Vec<BucketCursor>,
    direction: Direction,
    floor: SeqId,
    /// The cursor on the current entry, with the sequence number in its key.
    current: Option<(usize, SeqId)>,
    /// The rows of the current entry that have not been returned yet. A row has the bit `seq % ROWS_MAX`.
    remaining: u64,
}

impl Scan {
    /// Creates a scan. `floor` is usually the table's [`floor_of`](super::floor_of).
    pub fn new(
        snapshot: &Snapshot,
        slice: &Slice,
        floor: SeqId,
        direction: Direction,
    ) -> Result<Self, Error> {
        let mut cursors = Vec::new();
        for exponent in exponents(snapshot, slice.slot(), slice.table())? {
            let mut bucket_cursor = BucketCursor::new(snapshot, slice, exponent, floor);
            bucket_cursor.start(direction)?;
            cursors.push(bucket_cursor);
        }
        Ok(Self {
            cursors,
            direction,
            floor,
            current: None,
            remaining: 0,
        })
    }

    /// Returns the next row's sequence number and bytes.
    #[allow(clippy::should_implement_trait)] // the result borrows from the scan
    pub fn next(&mut self) -> Result<Option<(SeqId, &[u8])>, Error> {
        while self.remaining == 0 && self.next_entry()? {}
        let Some((last, entry)) = Self::entry(&self.cursors, self.current)? else {
            return Ok(None);
        };
        let bit = match self.direction {
            Direction::Forward => self.remaining.trailing_zeros(),
            Direction::Reverse => self.remaining.ilog2(),
        };
        self.remaining ^= 1 << bit;
        let seq = SeqId(last.0 - last.0 % ROWS_MAX + u64::from(bit));
        Ok(entry.row(seq)?.map(|row| (seq, row)))
    }

    /// Moves to the next entry, and returns whether there is one.
    fn next_entry(&mut self) -> Result<bool, Error> {
        if let Some((index, _)) = self.current.take() {
            self.cursors[index].step(self.direction)?;
        }
        let cursors = self.cursors.iter().enumerate();
        let waiting = cursors.filter_map(|(index, cursor)| Some((index, cursor.seq?)));
        self.current = match self.direction {
            Direction::Forward => waiting.min_by_key(|(_, seq)| *seq),
            Direction::Reverse => waiting.max_by_key(|(_, seq)| *seq),
        };
        let Some((_, entry)) = Self::entry(&self.cursors, self.current)? else {
            return Ok(false);
        };
        for row in entry.rows() {
            let (seq, _) = row?;
            self.remaining |= u64::from(seq >= self.floor) << (seq.0 % ROWS_MAX);
        }
        Ok(true)
    }

    fn entry(
        cursors: &[BucketCursor],
        current: Option<(usize, SeqId)>,
    ) -> Result<Option<(SeqId, Entry<'_>)>, Error> {
        let Some((index, last)) = current else {
            return Ok(None);
        };
        let item = cursors[index].cursor.item()?;
        item.map(|(_, value)| Ok((last, Entry::parse(last, value)?)))
            .transpose()
    }
}

/// A cursor over a slice's entries in buckets of one width.
struct BucketCursor {
    cursor: Cursor,
    slice: Slice,
    floor: SeqId,
    exponent: u8,
    /// The sequence number in the current key, or `None` at the end.
    seq: Option<SeqId>,
}

impl BucketCursor {
    fn new(snapshot: &Snapshot, slice: &Slice, exponent: u8, floor: SeqId) -> Self {
        let (slot, table) = (slice.slot(), slice.table());
        let from = key_encoding::bucket_prefix(slot, table, bucket_at(exponent, floor));
        let last = Bucket {
            exponent,
            number: u32::MAX,
        };
        let to = key_encoding::prefix_end(&key_encoding::bucket_prefix(slot, table, last));
        let cursor = snapshot.cursor(Family::Stream, &from..&to);
        Self {
            cursor,
            slice: slice.clone(),
            floor,
            exponent,
            seq: None,
        }
    }

    fn start(&mut self, direction: Direction) -> Result<(), Error> {
        match direction {
            Direction::Forward => self.seek(bucket_at(self.exponent, self.floor).number),
            Direction::Reverse => self.seek_back(u32::MAX),
        }
    }

    fn step(&mut self, direction: Direction) -> Result<(), Error> {
        let Some((key, _)) = self.cursor.item()? else {
            self.seq = None;
            return Ok(());
        };
        let number = key_encoding::bucket_of(key)?.number;
        match direction {
            Direction::Forward => {
                self.cursor.next();
                self.settle(number)
            }
            Direction::Reverse => {
                self.cursor.previous();
                self.settle_back(number)
            }
        }
    }

    fn key(&self, number: u32, seq: SeqId) -> Vec<u8> {
        key_encoding::stream_key(
            &self.slice,
            Bucket {
                exponent: self.exponent,
                number,
            },
            seq,
        )
    }

    fn seek(&mut self, number: u32) -> Result<(), Error> {
        self.cursor.seek(&self.key(number, self.floor));
        self.settle(number)
    }

    fn seek_back(&mut self, number: u32) -> Result<(), Error> {
        self.cursor.seek_back(&self.key(number, SeqId(u64::MAX)));
        self.settle_back(number)
    }

    /// Advances to the slice's next entry, unless the cursor is already on one. `number` is the bucket that the cursor
    /// came from.
    fn settle(&mut self, mut number: u32) -> Result<(), Error> {
        loop {
            let Some(found) = self.look()? else {
                return Ok(());
            };
            let target = if found > number {
                Some(found)
            } else {
                number.checked_add(1)
            };
            let Some(target) = target else {
                self.seq = None;
                return Ok(());
            };
            number = target;
            self.cursor.seek(&self.key(number, self.floor));
        }
    }

    fn settle_back(&mut self, mut number: u32) -> Result<(), Error> {
        loop {
            let Some(found) = self.look()? else {
                return Ok(());
            };
            let target = if found < number {
                Some(found)
            } else {
                number.checked_sub(1)
            };
            let Some(target) = target else {
                self.seq = None;
                return Ok(());
            };
            number = target;
            self.cursor.seek_back(&self.key(number, SeqId(u64::MAX)));
        }
    }

    /// Inspects the cursor's position. Returns the bucket number if it is on another slice's entry. Otherwise returns
    /// `None` and sets `seq` from the current key, or to `None` at the end.
    fn look(&mut self) -> Result<Option<u32>, Error> {
        self.seq = None;
        let Some((key, _)) = self.cursor.item()? else {
            return Ok(None);
        };
        let number = key_encoding::bucket_of(key)?.number;
        let scope = key.get(key_encoding::BUCKET_BYTES..key_encoding::slice_bytes(key)?);
        if scope != Some(self.slice.scope_bytes()) {
            return Ok(Some(number));
        }
        let seq = key_encoding::seq_of(key)?;
        if seq < self.floor {
            // This happens only in reverse order, in the oldest bucket. No unexpired row is left.
            return Ok(None);
        }
        self.seq = Some(seq);
        Ok(None)
    }
}
