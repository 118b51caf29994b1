//! Rows of STREAM tables. They are stored in time buckets, and a bucket is dropped whole once all its rows have
//! expired.
//!
//! A bucket's width depends on the table's TTL when the row was written, and is part of the key. Changing the TTL
//! therefore rewrites nothing: reads merge buckets of different widths by sequence number.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use kalam_link_core::SeqId;
use kalam_link_core::ids::{SEQ_COUNTER_BITS, SEQ_EPOCH_MS};
use kalam_model::{Scope, Slot, TableNumber, TableOptions, Timestamp};

use crate::db::{Family, Reader};
use crate::error::Error;
use crate::hot_tier::{Direction, Slots};
use crate::key_encoding::{self, Bucket, Slice};
use crate::snapshot::{Cursor, Snapshot};
use crate::write_batch::Batch;

/// The number of buckets that cover one TTL. Each bucket costs one seek when reading a sparse slice, and expired rows
/// stay on disk for an extra 1/32 of the TTL.
const BUCKETS_PER_TTL: u64 = 32;

/// A bucket is at least 2^10 ms wide, so that its number fits into 32 bits until the year 2160.
const EXPONENT_MIN: u8 = 10;

/// Returns the sequence number below which rows have expired.
#[must_use]
pub fn visible_floor(ttl_seconds: u32, now: Timestamp) -> SeqId {
    SeqId::at_time(now.unix_ms().saturating_sub(u64::from(ttl_seconds) * 1_000))
}

/// Returns the sequence number below which a table's rows have expired, including rows that expired under an earlier,
/// shorter TTL.
#[must_use]
pub fn floor_of(table: &TableOptions, now: Timestamp) -> SeqId {
    let expired = visible_floor(table.ttl_seconds.unwrap_or(0), now);
    expired.max(table.expired_below.unwrap_or_default())
}

/// Appends a row to a table with this TTL.
pub fn append(batch: &mut Batch, slice: &Slice, ttl_seconds: u32, seq: SeqId, row: Vec<u8>) {
    let bucket = bucket_at(exponent_of(ttl_seconds), seq);
    batch.put(
        Family::Stream,
        key_encoding::stream_key(slice, bucket, seq),
        row,
    );
}

/// Returns the bytes of a row, even if it has expired. `ttls` lists every TTL that the table has had, in seconds.
pub fn get(
    reader: &impl Reader,
    slice: &Slice,
    ttls: impl IntoIterator<Item = u32>,
    seq: SeqId,
) -> Result<Option<Vec<u8>>, Error> {
    Ok(find(reader, slice, ttls, seq)?.map(|(_, row)| row))
}

/// Removes a row and returns its bytes. See [`get`] for the arguments. The caller writes the tombstone with
/// [`hot_tier::put_tombstone`](crate::hot_tier::put_tombstone).
pub fn take(
    batch: &mut Batch,
    slice: &Slice,
    ttls: impl IntoIterator<Item = u32>,
    seq: SeqId,
) -> Result<Option<Vec<u8>>, Error> {
    let found = find(batch, slice, ttls, seq)?;
    Ok(found.map(|(key, row)| {
        batch.delete(Family::Stream, key);
        row
    }))
}

/// The key and bytes of a row.
type KeyAndRow = (Vec<u8>, Vec<u8>);

/// Finds a row with point reads. Scanning for the existing bucket widths would step over every row that the same batch
/// has removed.
fn find(
    reader: &impl Reader,
    slice: &Slice,
    ttls: impl IntoIterator<Item = u32>,
    seq: SeqId,
) -> Result<Option<KeyAndRow>, Error> {
    for exponent in ttls.into_iter().map(exponent_of).collect::<BTreeSet<_>>() {
        let key = key_encoding::stream_key(slice, bucket_at(exponent, seq), seq);
        if let Some(row) = reader.get(Family::Stream, &key)? {
            return Ok(Some((key, row)));
        }
    }
    Ok(None)
}

/// Removes the buckets in these slots that hold only sequence numbers below `below`.
pub fn expire(
    batch: &mut Batch,
    table: TableNumber,
    below: SeqId,
    slots: &Range<u16>,
) -> Result<(), Error> {
    let mut slots = Slots::new(Family::Stream, table).within(slots);
    while let Some(slot) = slots.next(batch)? {
        for exponent in exponents(batch, slot, table)? {
            let from = key_encoding::bucket_prefix(
                slot,
                table,
                Bucket {
                    exponent,
                    number: 0,
                },
            );
            let to = key_encoding::bucket_prefix(slot, table, bucket_at(exponent, below));
            batch.delete_used_range(Family::Stream, from..to)?;
        }
    }
    Ok(())
}

/// Returns the scopes and sequence numbers of up to `count_max` rows in these slots and this range.
pub fn list(
    reader: &impl Reader,
    table: TableNumber,
    slots: &Range<u16>,
    seqs: Range<SeqId>,
    count_max: usize,
) -> Result<Vec<(Scope, SeqId)>, Error> {
    let (mut slots, mut rows) = (Slots::new(Family::Stream, table).within(slots), Vec::new());
    while let Some(slot) = slots.next(reader)? {
        let keys = key_encoding::prefix_range(&key_encoding::table_prefix(slot, table));
        reader.scan(Family::Stream, &keys.start..&keys.end, &mut |key, _| {
            if rows.len() == count_max {
                return Ok(ControlFlow::Break(()));
            }
            let seq = key_encoding::seq_of(key)?;
            if seqs.contains(&seq) {
                rows.push((
                    key_encoding::scope_at(key, key_encoding::BUCKET_BYTES)?,
                    seq,
                ));
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(rows)
}

/// Removes every row of a slice.
pub fn drop_slice(batch: &mut Batch, slice: &Slice) -> Result<(), Error> {
    let (slot, table) = (slice.slot(), slice.table());
    let Range { mut start, end } =
        key_encoding::prefix_range(&key_encoding::table_prefix(slot, table));
    while let Some((first, _)) = batch.first(Family::Stream, &start..&end)? {
        let bucket = key_encoding::bucket_prefix(slot, table, key_encoding::bucket_of(&first)?);
        let rows = key_encoding::prefix_range(&key_encoding::joined(&bucket, slice.scope_bytes()));
        batch.clear(Family::Stream, rows)?;
        start = key_encoding::prefix_end(&bucket);
    }
    Ok(())
}

/// Returns the end of the bucket that holds `seq` under this TTL, in Unix milliseconds. An expiry cutoff at or after
/// that time removes the bucket.
#[must_use]
pub fn bucket_end_ms(ttl_seconds: u32, seq: SeqId) -> u64 {
    let bucket = bucket_at(exponent_of(ttl_seconds), seq);
    ((u64::from(bucket.number) + 1) << bucket.exponent) + SEQ_EPOCH_MS
}

/// Returns the bucket width for a TTL, as an exponent of two in milliseconds. It is the smallest width at which
/// [`BUCKETS_PER_TTL`] buckets cover the TTL.
fn exponent_of(ttl_seconds: u32) -> u8 {
    let width_ms = (u64::from(ttl_seconds) * 1_000)
        .div_ceil(BUCKETS_PER_TTL)
        .next_power_of_two();
    (width_ms.trailing_zeros() as u8).max(EXPONENT_MIN)
}

fn bucket_at(exponent: u8, seq: SeqId) -> Bucket {
    let number = (seq.0 >> SEQ_COUNTER_BITS)
        .checked_shr(u32::from(exponent))
        .unwrap_or(0);
    Bucket {
        exponent,
        number: u32::try_from(number).unwrap_or(u32::MAX),
    }
}

/// Returns the bucket widths that a table has in a slot. There is only one unless its TTL was changed.
fn exponents(reader: &impl Reader, slot: Slot, table: TableNumber) -> Result<Vec<u8>, Error> {
    let end = key_encoding::prefix_end(&key_encoding::table_prefix(slot, table));
    let mut from = key_encoding::table_prefix(slot, table);
    let mut found = Vec::new();
    loop {
        let mut next = None;
        reader.scan(Family::Stream, &from..&end, &mut |key, _| {
            next = Some(key_encoding::bucket_of(key)?.exponent);
            Ok(ControlFlow::Break(()))
        })?;
        let Some(exponent) = next else {
            return Ok(found);
        };
        found.push(exponent);
        let last = Bucket {
            exponent,
            number: u32::MAX,
        };
        from = key_encoding::prefix_end(&key_encoding::bucket_prefix(slot, table, last));
    }
}

/// A lazy, ordered scan over a slice's rows at or above a sequence number.
pub struct Scan {
    cursors: Vec<BucketCursor>,
    direction: Direction,
    /// The cursor that returned the last row and must advance next.
    last: Option<usize>,
}

impl Scan {
    /// Creates a scan. `floor` is usually the table's [`floor_of`].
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
            last: None,
        })
    }

    /// Returns the next row's sequence number and bytes.
    #[allow(clippy::should_implement_trait)] // the result borrows from the scan
    pub fn next(&mut self) -> Result<Option<(SeqId, &[u8])>, Error> {
        if let Some(last) = self.last.take() {
            self.cursors[last].step(self.direction)?;
        }
        let waiting = self
            .cursors
            .iter()
            .enumerate()
            .filter_map(|(i, bucket_cursor)| Some((bucket_cursor.seq?, i)));
        let first = match self.direction {
            Direction::Forward => waiting.min(),
            Direction::Reverse => waiting.max(),
        };
        let Some((seq, index)) = first else {
            return Ok(None);
        };
        self.last = Some(index);
        Ok(self.cursors[index]
            .cursor
            .item()?
            .map(|(_, row)| (seq, row)))
    }
}

/// A cursor over a slice's rows in buckets of one width.
struct BucketCursor {
    cursor: Cursor,
    slice: Slice,
    floor: SeqId,
    exponent: u8,
    /// The sequence number of the current row, or `None` at the end.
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

    /// Advances to the slice's next row, unless the cursor is already on one. `number` is the bucket that the cursor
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

    /// Inspects the cursor's position. Returns the bucket number if it is on another slice's row. Otherwise returns
    /// `None` and sets `seq` to the current row, or to `None` at the end.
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

#[cfg(test)]
mod tests;
