//! Rows of STREAM tables. They are stored in time buckets, and a bucket is dropped whole once all its rows have
//! expired.
//!
//! A bucket's width depends on the table's TTL when the row was written, and is part of the key. Changing the TTL
//! therefore rewrites nothing: reads merge buckets of different widths by sequence number.

mod pack;
mod scan;

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use kalam_link_core::SeqId;
use kalam_link_core::ids::{SEQ_COUNTER_BITS, SEQ_EPOCH_MS};
use kalam_model::{Scope, Slot, TableNumber, TableOptions, Timestamp};

pub(crate) use self::pack::Entry;
use self::pack::PackBuilder;
pub use self::scan::Scan;
use crate::db::{Family, Reader};
use crate::error::Error;
use crate::hot_tier::{Direction, Slots};
use crate::key_encoding::{self, Bucket, Slice};
use crate::snapshot::Snapshot;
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

/// A writer that stores consecutive rows of one slice in packs. The storage format must be 15.
pub struct PackWriter<'a> {
    slice: &'a Slice,
    ttl_seconds: u32,
    pack: PackBuilder,
}

impl<'a> PackWriter<'a> {
    #[must_use]
    pub fn new(slice: &'a Slice, ttl_seconds: u32) -> Self {
        Self {
            slice,
            ttl_seconds,
            pack: PackBuilder::default(),
        }
    }

    /// Appends a row, which may not be in the batch until the next [`flush`](Self::flush).
    pub fn append(&mut self, batch: &mut Batch, seq: SeqId, row: &[u8]) {
        if !self.pack.accepts(seq, row) {
            self.flush(batch);
        }
        self.pack.push(seq, row);
    }

    pub fn flush(&mut self, batch: &mut Batch) {
        if let Some((last, value)) = self.pack.take() {
            append(batch, self.slice, self.ttl_seconds, last, value);
        }
    }
}

/// Returns the bytes of a row, even if it has expired. `ttls` lists every TTL that the table has had, in seconds.
pub fn get(
    reader: &impl Reader,
    slice: &Slice,
    ttls: impl IntoIterator<Item = u32>,
    seq: SeqId,
) -> Result<Option<Vec<u8>>, Error> {
    Ok(find(reader, slice, ttls, seq)?.map(|found| found.row))
}

/// Removes a row and returns its bytes. See [`get`] for the arguments. The caller writes the tombstone with
/// [`hot_tier::put_tombstone`](crate::hot_tier::put_tombstone).
pub fn take(
    batch: &mut Batch,
    slice: &Slice,
    ttls: impl IntoIterator<Item = u32>,
    seq: SeqId,
) -> Result<Option<Vec<u8>>, Error> {
    let Some(FoundRow { key, value, row }) = find(batch, slice, ttls, seq)? else {
        return Ok(None);
    };
    match Entry::parse(key_encoding::seq_of(&key)?, &value)?.without(seq)? {
        Some(rest) => batch.put(Family::Stream, key, rest),
        None => batch.delete(Family::Stream, key),
    }
    Ok(Some(row))
}

/// A row, with the key and value of its entry.
struct FoundRow {
    key: Vec<u8>,
    value: Vec<u8>,
    row: Vec<u8>,
}

/// Finds a row by trying each bucket width. Scanning for the existing widths would step over every row that the same
/// batch has removed.
fn find(
    reader: &impl Reader,
    slice: &Slice,
    ttls: impl IntoIterator<Item = u32>,
    seq: SeqId,
) -> Result<Option<FoundRow>, Error> {
    for exponent in ttls.into_iter().map(exponent_of).collect::<BTreeSet<_>>() {
        let key_of = |other| key_encoding::stream_key(slice, bucket_at(exponent, seq), other);
        let (key, later) = (key_of(seq), pack::later_keys(seq));
        let entry = match reader.get(Family::Stream, &key)? {
            Some(value) => Some((key, value)),
            None if later.is_empty() => None,
            None => reader.first(Family::Stream, &key_of(later.start)..&key_of(later.end))?,
        };
        if let Some((key, value)) = entry
            && let Some(row) = Entry::parse(key_encoding::seq_of(&key)?, &value)?.row(seq)?
        {
            let row = row.to_vec();
            return Ok(Some(FoundRow { key, value, row }));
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
        reader.scan(Family::Stream, &keys.start..&keys.end, &mut |key, value| {
            for row in Entry::parse(key_encoding::seq_of(key)?, value)?.rows() {
                let (seq, _) = row?;
                if rows.len() == count_max {
                    return Ok(ControlFlow::Break(()));
                }
                if seqs.contains(&seq) {
                    let scope = key_encoding::scope_at(key, key_encoding::BUCKET_BYTES)?;
                    rows.push((scope, seq));
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(rows)
}

/// Returns whether a scope that satisfies `is_wanted` has rows at or above `floor`. Skips the rows of other scopes.
pub fn any_scope(
    reader: &impl Reader,
    table: TableNumber,
    floor: SeqId,
    is_wanted: impl Fn(&Scope) -> Result<bool, Error>,
) -> Result<bool, Error> {
    let mut slots = Slots::new(Family::Stream, table);
    while let Some(slot) = slots.next(reader)? {
        let Range { mut start, end } =
            key_encoding::prefix_range(&key_encoding::table_prefix(slot, table));
        while let Some((key, _)) = reader.first(Family::Stream, &start..&end)? {
            let scope = key_encoding::scope_at(&key, key_encoding::BUCKET_BYTES)?;
            let next = if key_encoding::seq_of(&key)? < floor {
                floor
            } else if is_wanted(&scope)? {
                return Ok(true);
            } else {
                SeqId(u64::MAX)
            };
            let bucket = key_encoding::bucket_of(&key)?;
            start = key_encoding::stream_key(&Slice::new(table, &scope), bucket, next);
        }
    }
    Ok(false)
}

/// Returns whether a slice may have a row above a sequence number, even an expired one.
pub(crate) fn has_rows_after(
    reader: &impl Reader,
    slice: &Slice,
    seq: SeqId,
) -> Result<bool, Error> {
    let (slot, table, next) = (slice.slot(), slice.table(), SeqId(seq.0.saturating_add(1)));
    for exponent in exponents(reader, slot, table)? {
        let mut bucket = bucket_at(exponent, next);
        let last = Bucket {
            exponent,
            number: u32::MAX,
        };
        let end = key_encoding::bucket_prefix(slot, table, last);
        while bucket < last
            && let start = key_encoding::stream_key(slice, bucket, next)
            && let Some((key, _)) = reader.first(Family::Stream, &start..&end)?
        {
            let found = key_encoding::bucket_of(&key)?;
            let prefix = key_encoding::bucket_prefix(slot, table, found);
            if key.starts_with(&key_encoding::joined(&prefix, slice.scope_bytes())) {
                return Ok(true);
            }
            bucket.number = found.number.max(bucket.number + 1);
        }
    }
    Ok(false)
}

/// Returns the sequence number of a slice's oldest row at or above `floor`.
pub fn oldest(snapshot: &Snapshot, slice: &Slice, floor: SeqId) -> Result<Option<SeqId>, Error> {
    let mut rows = Scan::new(snapshot, slice, floor, Direction::Forward)?;
    Ok(rows.next()?.map(|(seq, _)| seq))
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

#[cfg(test)]
mod tests;
