//! The hot tier: live rows by sequence number, their primary key entries, and tombstones of deleted rows.

mod bulk_insert;
mod key_range;
mod tails;

use std::ops::{Bound, ControlFlow, Deref, Range, RangeBounds};

use kalam_link_core::SeqId;
use kalam_model::{RowKey, SLOTS, Scope, SeqRange, Slot, TableNumber};

pub use bulk_insert::{KeyProblem, insert_encoded};
pub use key_range::KeyRange;
pub use tails::{BASE_BYTES_MIN, StoredVersion, check_bases};
pub(crate) use tails::{delete_bases, is_base, row_bytes};

use crate::db::{Family, Reader};
use crate::error::Error;
use crate::key_encoding::{self, Slice};
use crate::read_log::LoggedRange;
use crate::snapshot::{BorrowedValue, Cursor, Item, Snapshot};
use crate::stream_table::Entry;
use crate::write_batch::Batch;

/// The first byte of every value in `keys` and `tombstones`.
const VERSION: u8 = 1;

/// The order of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Forward,
    Reverse,
}

/// The record of a deleted row, kept so that resuming subscribers learn of the delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tombstone {
    /// The sequence number of the delete.
    pub seq: SeqId,
    /// The sequence number of the deleted row version.
    pub old_seq: SeqId,
    pub key: RowKey,
}

/// Returns the sequence number of the live row with this key, if there is one.
pub fn live_seq(reader: &impl Reader, slice: &Slice, key: &RowKey) -> Result<Option<SeqId>, Error> {
    if let Some(log) = reader.read_log() {
        log.add_key(slice, key);
    }
    reader.read(Family::Keys, &slice.index_key(key), decode_seq)
}

/// Returns the sequence numbers of the live rows whose keys start with `prefix`.
pub fn live_seqs_under(
    snapshot: &Snapshot,
    slice: &Slice,
    prefix: &RowKey,
) -> impl Iterator<Item = Result<SeqId, Error>> + use<> {
    let range = KeyRange::with_prefix(prefix);
    if let Some(log) = snapshot.read_log() {
        log.add_range(slice, || LoggedRange {
            index: None,
            keys: range.clone(),
            is_unique: false,
        });
    }
    KeyScan::new(snapshot, slice.prefix(), &range, Direction::Forward)
}

/// Returns up to `limit` keys in `range` whose rows have a sequence number in `seqs`, in key order.
pub fn keys_of_seqs(
    reader: &impl Reader,
    slice: &Slice,
    range: &KeyRange,
    seqs: SeqRange,
    limit: usize,
) -> Result<Vec<(RowKey, SeqId)>, Error> {
    let (from, to) = range.under(slice.prefix());
    let mut found = Vec::new();
    reader.scan(Family::Keys, &from..&to, &mut |key, value| {
        let seq = decode_seq(value)?;
        if seqs.contains(seq) {
            found.push((RowKey(key[slice.prefix().len()..].to_vec()), seq));
        }
        Ok(if found.len() < limit {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        })
    })?;
    Ok(found)
}

/// Returns the bytes of a live row.
pub fn get(reader: &impl Reader, slice: &Slice, seq: SeqId) -> Result<Option<Vec<u8>>, Error> {
    let key = slice.seq_key(seq);
    match reader.get(Family::Rows, &key) {
        Ok(Some(tail)) if tails::is_tail(&tail) => tails::join(reader, &key, &tail).map(Some),
        other => other,
    }
}

/// Passes the bytes of a live row to `decode`.
pub fn read<T>(
    reader: &impl Reader,
    slice: &Slice,
    seq: SeqId,
    decode: impl FnOnce(&[u8]) -> Result<T, Error>,
) -> Result<Option<T>, Error> {
    let key = slice.seq_key(seq);
    reader.read(Family::Rows, &key, |value| {
        let joined;
        decode(if tails::is_tail(value) {
            joined = tails::join(reader, &key, value)?;
            joined.as_slice()
        } else {
            value
        })
    })
}

/// Returns the bytes of several live rows, in the order of `seqs`.
pub(crate) fn get_many<'a>(
    snapshot: &'a Snapshot,
    slice: &Slice,
    seqs: &[SeqId],
) -> Result<Vec<Option<impl Deref<Target = [u8]> + 'a>>, Error> {
    let keys: Vec<_> = seqs.iter().map(|seq| slice.seq_key(*seq)).collect();
    let mut rows = snapshot.get_many(Family::Rows, &keys)?;
    for (row, key) in rows.iter_mut().zip(&keys) {
        if let Some(value) = row
            && tails::is_tail(value)
        {
            *value = BorrowedValue::Shared(tails::join(snapshot, key, value)?.into());
        }
    }
    Ok(rows)
}

/// Inserts a row. The caller must have checked that its key is unused.
pub fn insert(batch: &mut Batch, slice: &Slice, seq: SeqId, key: &RowKey, row: Vec<u8>) {
    put(batch, slice, seq, slice.index_key(key), row);
}

fn put(batch: &mut Batch, slice: &Slice, seq: SeqId, index_key: Vec<u8>, row: Vec<u8>) {
    batch.put(Family::Rows, slice.seq_key(seq), row);
    batch.put(Family::Keys, index_key, encode_seq(seq));
}

/// Writes the primary key entry for a row that is already stored.
pub fn put_key(batch: &mut Batch, slice: &Slice, key: &RowKey, seq: SeqId) {
    batch.put(Family::Keys, slice.index_key(key), encode_seq(seq));
}

/// Inserts a row unless its key is taken. Returns whether it was inserted.
pub fn insert_new(
    batch: &mut Batch,
    slice: &Slice,
    seq: SeqId,
    key: &RowKey,
    row: Vec<u8>,
) -> Result<bool, Error> {
    if let Some(log) = batch.read_log() {
        log.add_key(slice, key);
    }
    let index_key = slice.index_key(key);
    let is_free = batch.is_unused(slice, &index_key)?;
    if is_free {
        put(batch, slice, seq, index_key, row);
    }
    Ok(is_free)
}

/// Replaces a row version with a new one that has the same key. The caller handles its base, through [`StoredVersion`].
pub fn replace(
    batch: &mut Batch,
    slice: &Slice,
    old_seq: SeqId,
    seq: SeqId,
    key: &RowKey,
    row: Vec<u8>,
) {
    batch.delete(Family::Rows, slice.seq_key(old_seq));
    insert(batch, slice, seq, key, row);
}

/// Removes a row version, but not its primary key entry.
pub fn remove_version(batch: &mut Batch, slice: &Slice, seq: SeqId) -> Result<(), Error> {
    if let Some(stored) = StoredVersion::get(batch, slice, seq)? {
        stored.delete_base(batch, slice);
    }
    batch.delete(Family::Rows, slice.seq_key(seq));
    Ok(())
}

/// Removes a row and leaves a tombstone. The caller [deletes its base](StoredVersion::delete_base).
pub fn remove(batch: &mut Batch, slice: &Slice, old_seq: SeqId, delete_seq: SeqId, key: &RowKey) {
    batch.delete(Family::Rows, slice.seq_key(old_seq));
    batch.delete(Family::Keys, slice.index_key(key));
    put_tombstone(batch, slice, old_seq, delete_seq, key);
}

/// Writes a tombstone. For a table without a primary key, `key` is empty.
pub fn put_tombstone(
    batch: &mut Batch,
    slice: &Slice,
    old_seq: SeqId,
    delete_seq: SeqId,
    key: &RowKey,
) {
    let mut value = encode_seq(old_seq);
    value.extend_from_slice(&key.0);
    batch.put(Family::Tombstones, slice.seq_key(delete_seq), value);
}

/// Returns the first `limit` tombstones of a slice in a range of sequence numbers, in order.
pub fn tombstones(
    reader: &impl Reader,
    slice: &Slice,
    seqs: impl RangeBounds<SeqId>,
    limit: usize,
) -> Result<Vec<Tombstone>, Error> {
    let (from, to) = seq_bounds(slice, seqs);
    let mut found = Vec::new();
    reader.scan(Family::Tombstones, &from..&to, &mut |key, value| {
        if found.len() == limit {
            return Ok(ControlFlow::Break(()));
        }
        found.push(decode_tombstone(key, value)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// The maximum number of keys that one purge removes, because all writers wait for it. A purge that reaches the limit
/// may have more to remove.
pub const PURGE_KEYS_MAX: usize = 10_000;

/// The maximum number of scopes in one purge, because each costs a seek.
pub const PURGE_SCOPES_MAX: usize = 1_000;

/// Returns the scopes of a table that have tombstones below a sequence number.
pub fn scopes_with_tombstones(
    snapshot: &Snapshot,
    table: TableNumber,
    below: SeqId,
) -> Result<Vec<Scope>, Error> {
    let mut scopes = Vec::new();
    let mut slots = Slots::new(Family::Tombstones, table);
    while let Some(slot) = slots.next(snapshot)? {
        let range = key_encoding::prefix_range(&key_encoding::table_prefix(slot, table));
        let mut cursor = snapshot.cursor(Family::Tombstones, &range.start..&range.end);
        cursor.seek(&range.start);
        while let Some((first, _)) = cursor.item()? {
            if key_encoding::seq_of(first)? < below {
                scopes.push(key_encoding::scope_of(first)?);
            }
            let next_slice = key_encoding::prefix_end(&first[..key_encoding::slice_bytes(first)?]);
            cursor.seek(&next_slice);
        }
    }
    Ok(scopes)
}

/// Removes up to `limit` of a slice's oldest tombstones in a range, and returns their sequence numbers in order.
pub fn purge_tombstones(
    batch: &mut Batch,
    slice: &Slice,
    seqs: impl RangeBounds<SeqId>,
    limit: usize,
) -> Result<Vec<SeqId>, Error> {
    let old = tombstones(batch, slice, seqs, limit)?;
    if let (Some(first), Some(last)) = (old.first(), old.last()) {
        let (from, to) = seq_bounds(slice, first.seq..=last.seq);
        batch.clear(Family::Tombstones, from..to)?;
    }
    Ok(old.iter().map(|tombstone| tombstone.seq).collect())
}

/// Removes every row, key, tombstone and stream row of a table in these slots. Slots without data are skipped.
pub fn drop_table(batch: &mut Batch, table: TableNumber, slots: &Range<u16>) -> Result<(), Error> {
    for family in [
        Family::Rows,
        Family::Keys,
        Family::Tombstones,
        Family::Stream,
    ] {
        drop_number(batch, family, table, slots)?;
    }
    Ok(())
}

/// Removes all keys with this table or index number from a column family.
pub(crate) fn drop_number(
    batch: &mut Batch,
    family: Family,
    table: TableNumber,
    slots: &Range<u16>,
) -> Result<(), Error> {
    let mut slots = Slots::new(family, table).within(slots);
    while let Some(slot) = slots.next(batch)? {
        batch.delete_range(
            family,
            key_encoding::prefix_range(&key_encoding::table_prefix(slot, table)),
        );
    }
    Ok(())
}

/// Removes every row, key and tombstone of a slice.
pub fn drop_slice(batch: &mut Batch, slice: &Slice) -> Result<(), Error> {
    for family in [Family::Rows, Family::Keys, Family::Tombstones] {
        batch.clear(family, key_encoding::prefix_range(slice.prefix()))?;
    }
    Ok(())
}

/// A callback that receives each row of a table.
pub(crate) type VisitRow<'a> = dyn FnMut(SeqId, &[u8]) -> Result<ControlFlow<()>, Error> + 'a;

/// Visits every row of a table, across all scopes, until `visit` breaks. Used for the checks before ALTER.
pub(crate) fn visit_table(
    reader: &impl Reader,
    family: Family,
    table: TableNumber,
    visit: &mut VisitRow<'_>,
) -> Result<(), Error> {
    let mut slots = Slots::new(family, table);
    let mut is_stopped = false;
    while let Some(slot) = slots.next(reader)? {
        let range = key_encoding::prefix_range(&key_encoding::table_prefix(slot, table));
        reader.scan(family, &range.start..&range.end, &mut |key, value| {
            if is_base(value) {
                return Ok(ControlFlow::Continue(()));
            }
            let joined = tails::is_tail(value)
                .then(|| tails::join(reader, key, value))
                .transpose()?;
            let value = joined.as_deref().unwrap_or(value);
            // A row of another table type parses as an entry of one row.
            for row in Entry::parse(key_encoding::seq_of(key)?, value)?.rows() {
                let (seq, row) = row?;
                if visit(seq, row)?.is_break() {
                    is_stopped = true;
                    return Ok(ControlFlow::Break(()));
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
        if is_stopped {
            break;
        }
    }
    Ok(())
}

/// An iterator over the slots in which a table has keys. It seeks past the others.
pub(crate) struct Slots {
    family: Family,
    table: TableNumber,
    next: u16,
    end: u16,
}

impl Slots {
    pub(crate) const fn new(family: Family, table: TableNumber) -> Self {
        Self {
            family,
            table,
            next: 0,
            end: SLOTS,
        }
    }

    pub(crate) const fn within(self, slots: &Range<u16>) -> Self {
        Self {
            next: slots.start,
            end: slots.end,
            ..self
        }
    }

    pub(crate) fn next(&mut self, reader: &impl Reader) -> Result<Option<Slot>, Error> {
        while self.next < self.end {
            let from = key_encoding::table_prefix(Slot(self.next), self.table);
            let mut found = None;
            reader.scan(
                self.family,
                &from..&self.end.to_be_bytes(),
                &mut |key, _| {
                    found = Some(key_encoding::slot_and_table(key)?);
                    Ok(ControlFlow::Break(()))
                },
            )?;
            let Some((slot, table)) = found else {
                self.next = self.end;
                break;
            };
            if table == self.table {
                self.next = slot.0 + 1;
                return Ok(Some(slot));
            }
            // The key belongs to another table. If that table sorts before ours, this slot may still contain our keys.
            self.next = if table < self.table {
                slot.0
            } else {
                slot.0 + 1
            };
        }
        Ok(None)
    }
}

/// A lazy, ordered scan over a key range in one column family.
pub struct RangeScan {
    cursor: Cursor,
    direction: Direction,
    position: ScanState,
}

/// The state of a [`RangeScan`].
enum ScanState {
    /// Not started. The first entry is found by seeking to this key.
    Start(Vec<u8>),
    Entry,
    End,
}

impl RangeScan {
    /// Creates a scan from the key `from` up to, but excluding, `to`.
    pub fn new(
        snapshot: &Snapshot,
        family: Family,
        (from, to): (Vec<u8>, Vec<u8>),
        direction: Direction,
    ) -> Self {
        // A range that ends before it starts is empty.
        let to = to.max(from.clone());
        let cursor = snapshot.cursor(family, &from..&to);
        let start = match direction {
            Direction::Forward => from,
            Direction::Reverse => to,
        };
        Self {
            cursor,
            direction,
            position: ScanState::Start(start),
        }
    }

    #[inline]
    #[expect(
        clippy::should_implement_trait,
        reason = "the item borrows from the scan"
    )]
    pub fn next(&mut self) -> Result<Option<Item<'_>>, Error> {
        match (&self.position, self.direction) {
            (ScanState::Start(key), Direction::Forward) => self.cursor.seek(key),
            (ScanState::Start(key), Direction::Reverse) => self.cursor.seek_back(key),
            (ScanState::Entry, Direction::Forward) => self.cursor.next(),
            (ScanState::Entry, Direction::Reverse) => self.cursor.previous(),
            (ScanState::End, _) => return Ok(None),
        }
        let item = self.cursor.item()?;
        self.position = if item.is_some() {
            ScanState::Entry
        } else {
            ScanState::End
        };
        Ok(item)
    }
}

/// A lazy scan over a slice's hot rows in sequence number order.
pub struct Scan {
    rows: RangeScan,
    snapshot: Snapshot,
    /// The current row, if it is stored as a tail.
    joined: Vec<u8>,
}

impl Scan {
    #[must_use]
    pub fn new(
        snapshot: &Snapshot,
        slice: &Slice,
        seqs: impl RangeBounds<SeqId>,
        direction: Direction,
    ) -> Self {
        let bounds = seq_bounds(slice, seqs);
        Self {
            rows: RangeScan::new(snapshot, Family::Rows, bounds, direction),
            snapshot: snapshot.clone(),
            joined: Vec::new(),
        }
    }

    /// Returns the next row's sequence number and bytes.
    #[allow(clippy::should_implement_trait)] // the result borrows from the scan
    #[inline]
    pub fn next(&mut self) -> Result<Option<(SeqId, &[u8])>, Error> {
        match self.rows.next()? {
            Some((key, tail)) if tails::is_tail(tail) => {
                self.joined = tails::join(&self.snapshot, key, tail)?;
                Ok(Some((key_encoding::seq_of(key)?, self.joined.as_slice())))
            }
            Some((key, row)) => Ok(Some((key_encoding::seq_of(key)?, row))),
            None => Ok(None),
        }
    }
}

/// A lazy scan over primary key or index entries in key order. It yields their sequence numbers.
pub(crate) struct KeyScan(RangeScan);

impl KeyScan {
    pub fn new(snapshot: &Snapshot, prefix: &[u8], range: &KeyRange, direction: Direction) -> Self {
        let bounds = range.under(prefix);
        Self(RangeScan::new(snapshot, Family::Keys, bounds, direction))
    }
}

impl Iterator for KeyScan {
    type Item = Result<SeqId, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let item = self.0.next().transpose()?;
        Some(item.and_then(|(_, value)| Ok(split_seq(value)?.0)))
    }
}

/// Returns the inclusive start key and exclusive end key for a range of sequence numbers.
pub(crate) fn seq_bounds(slice: &Slice, seqs: impl RangeBounds<SeqId>) -> (Vec<u8>, Vec<u8>) {
    let end = || tails::end_of_rows(slice);
    let after = |seq: SeqId| {
        seq.0
            .checked_add(1)
            .map_or_else(end, |seq| slice.seq_key(SeqId(seq)))
    };
    let from = match seqs.start_bound() {
        Bound::Included(seq) => slice.seq_key(*seq),
        Bound::Excluded(seq) => after(*seq),
        Bound::Unbounded => slice.prefix().to_vec(),
    };
    let to = match seqs.end_bound() {
        Bound::Included(seq) => after(*seq),
        Bound::Excluded(seq) => slice.seq_key(*seq),
        Bound::Unbounded => end(),
    };
    (from, to)
}

pub(crate) fn encode_seq(seq: SeqId) -> Vec<u8> {
    let mut value = Vec::with_capacity(1 + key_encoding::SEQ_BYTES);
    value.push(VERSION);
    value.extend_from_slice(&seq.0.to_be_bytes());
    value
}

pub(crate) fn decode_seq(value: &[u8]) -> Result<SeqId, Error> {
    match split_seq(value)? {
        (seq, []) => Ok(seq),
        _ => Err(Error::corrupt("key entry", "has trailing bytes")),
    }
}

fn decode_tombstone(key: &[u8], value: &[u8]) -> Result<Tombstone, Error> {
    let (old_seq, row_key) = split_seq(value)?;
    Ok(Tombstone {
        seq: key_encoding::seq_of(key)?,
        old_seq,
        key: RowKey(row_key.to_vec()),
    })
}

#[inline]
pub fn split_seq(value: &[u8]) -> Result<(SeqId, &[u8]), Error> {
    match value {
        [VERSION, rest @ ..] if let Some((seq, rest)) = rest.split_first_chunk() => {
            Ok((SeqId(u64::from_be_bytes(*seq)), rest))
        }
        [] | [VERSION, ..] => Err(EMPTY),
        _ => Err(Error::corrupt("key entry", "has an unknown version")),
    }
}

const EMPTY: Error = Error::corrupt("key entry", "is too short");

#[cfg(test)]
mod tests;
