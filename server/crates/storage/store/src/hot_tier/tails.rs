//! Stores a growing row as an immutable *base* and a small *tail*, so that an append does not write the whole row.
//!
//! ```text
//! base   0x82 | pieces
//! tail   0x81 | seq of the base | piece count | start and length of each piece in the row | the row's other bytes
//! ```
//!
//! The tail takes the row's place. A *piece* is the start of a value. Each base belongs to exactly one tail and has only bytes of
//! that row, so an overwritten value never stays behind in a base.

use std::ops::{ControlFlow, Range};

use kalam_model::SeqId;

use crate::db::{Family, Reader};
use crate::error::Error;
use crate::key_encoding::{self, SEQ_BYTES, Slice};
use crate::row_codec;
use crate::row_layout::Layouts;
use crate::write_batch::Batch;

/// The minimum size of a base. Rewriting a smaller row costs less than reading two records.
pub const BASE_BYTES_MIN: usize = 2 << 10;

/// Shorter values stay in the tail.
const PIECE_BYTES_MIN: usize = 32;

/// The base is rewritten once the row has grown by this multiple of the square root of its size. That minimises the bytes
/// written for appends of 8 bytes.
const GROWTH_PER_ROOT: usize = 4;

const TAIL: u8 = 0x81;
const BASE: u8 = 0x82;

/// The bytes between the slice and the seq in the key of a base. They place it after all rows.
const BASES: [u8; SEQ_BYTES] = [0xff; SEQ_BYTES];

const CORRUPT: Error = Error::corrupt("row", "does not match its base");

/// A hot row version that a write is about to replace or remove.
pub struct StoredVersion {
    /// The bytes of the whole row.
    pub row: Vec<u8>,
    base: Option<BaseRef>,
}

/// The base of a row, and the ascending ranges of the row's bytes that it holds.
struct BaseRef {
    seq: SeqId,
    pieces: Vec<Range<usize>>,
}

/// The positions of a value that an update has extended or left unchanged.
struct KeptValue {
    old: Range<usize>,
    new: Range<usize>,
}

impl StoredVersion {
    pub fn get(reader: &impl Reader, slice: &Slice, seq: SeqId) -> Result<Option<Self>, Error> {
        let key = slice.seq_key(seq);
        Ok(match reader.get(Family::Rows, &key)? {
            Some(tail) if is_tail(&tail) => Some(Self {
                row: join(reader, &key, &tail)?,
                base: Some(parse(&tail)?.0),
            }),
            other => other.map(|row| Self { row, base: None }),
        })
    }

    /// Deletes the version's base, if it has one.
    pub fn delete_base(&self, batch: &mut Batch, slice: &Slice) {
        if let Some(base) = &self.base {
            batch.delete(Family::Rows, base_key(slice.prefix(), base.seq));
        }
    }

    /// Returns the value to store for the next version: a tail if `row` extends a value, or else `row` itself. Keeps, replaces
    /// or deletes the base accordingly.
    pub fn encode_next(
        &self,
        batch: &mut Batch,
        slice: &Slice,
        layouts: &Layouts,
        seq: SeqId,
        row: Vec<u8>,
    ) -> Result<Vec<u8>, Error> {
        let mut kept = self.kept_values(layouts, &row)?;
        let has_grown = kept.iter().any(|value| value.new.len() > value.old.len());
        kept.retain(|value| value.new.len() >= PIECE_BYTES_MIN);
        let kept_bytes: usize = kept.iter().map(|value| value.new.len()).sum();
        if !has_grown || kept_bytes < BASE_BYTES_MIN {
            self.delete_base(batch, slice);
            return Ok(row);
        }
        if let Some(base) = self.base.as_ref().and_then(|base| base.moved_to(&kept))
            && kept_bytes <= base.bytes() + GROWTH_PER_ROOT * kept_bytes.isqrt()
        {
            return Ok(base.tail_of(&row));
        }
        self.delete_base(batch, slice);
        let pieces = Vec::from_iter(kept.into_iter().map(|value| value.new));
        let mut stored = Vec::with_capacity(1 + kept_bytes);
        stored.push(BASE);
        for piece in &pieces {
            stored.extend_from_slice(&row[piece.clone()]);
        }
        batch.put(Family::Rows, base_key(slice.prefix(), seq), stored);
        Ok(BaseRef { seq, pieces }.tail_of(&row))
    }

    /// Returns the values of `row` that start with their old value. Filling an empty value is an ordinary update.
    fn kept_values(&self, layouts: &Layouts, row: &[u8]) -> Result<Vec<KeptValue>, Error> {
        let mut kept = Vec::new();
        if row.len() >= BASE_BYTES_MIN {
            let old_ranges = row_codec::variable_ranges(layouts, &self.row)?.into_iter();
            for (old, new) in old_ranges.zip(row_codec::variable_ranges(layouts, row)?) {
                if let Some(prefix) = self.row.get(old.clone())
                    && !prefix.is_empty()
                    && row[new.clone()].starts_with(prefix)
                {
                    kept.push(KeptValue { old, new });
                }
            }
        }
        Ok(kept)
    }
}

impl BaseRef {
    fn bytes(&self) -> usize {
        self.pieces.iter().map(|piece| piece.len()).sum()
    }

    /// Returns the positions of the pieces in the next version, or `None` if that version lacks one.
    fn moved_to(&self, kept: &[KeptValue]) -> Option<Self> {
        let moved = |piece: &Range<usize>| {
            let value = kept.iter().find(|value| value.old.start == piece.start)?;
            Some(value.new.start..value.new.start + piece.len())
        };
        Some(Self {
            seq: self.seq,
            pieces: self.pieces.iter().map(moved).collect::<Option<_>>()?,
        })
    }

    fn tail_of(&self, row: &[u8]) -> Vec<u8> {
        let number = |number: usize| (number as u32).to_be_bytes();
        let mut tail = [
            &[TAIL][..],
            &self.seq.0.to_be_bytes(),
            &number(self.pieces.len()),
        ]
        .concat();
        tail.reserve(2 * size_of::<u32>() * self.pieces.len() + row.len() - self.bytes());
        for piece in &self.pieces {
            tail.extend(number(piece.start));
            tail.extend(number(piece.len()));
        }
        let mut start = 0;
        for piece in &self.pieces {
            tail.extend_from_slice(&row[start..piece.start]);
            start = piece.end;
        }
        tail.extend_from_slice(&row[start..]);
        tail
    }
}

#[inline]
pub(super) const fn is_tail(value: &[u8]) -> bool {
    matches!(value, [TAIL, ..])
}

/// Returns whether a value in `rows` is a base. Only a scan over a whole slice meets one.
pub(crate) const fn is_base(value: &[u8]) -> bool {
    matches!(value, [BASE, ..])
}

/// Returns a key between the rows of a slice and its bases.
pub(super) fn end_of_rows(slice: &Slice) -> Vec<u8> {
    base_key(slice.prefix(), SeqId::ZERO)
}

/// Returns the whole row of the tail that is stored under `key`.
#[cold]
pub(super) fn join(reader: &impl Reader, key: &[u8], tail: &[u8]) -> Result<Vec<u8>, Error> {
    let (base, mut rest) = parse(tail)?;
    let key = base_key(&key[..key_encoding::slice_bytes(key)?], base.seq);
    let row = reader.read(Family::Rows, &key, |stored| {
        if !is_base(stored) || stored.len() != 1 + base.bytes() {
            return Err(CORRUPT);
        }
        let mut pieces = &stored[1..];
        let mut row = Vec::with_capacity(pieces.len() + rest.len());
        for piece in &base.pieces {
            let gap = piece.start.checked_sub(row.len()).ok_or(CORRUPT)?;
            row.extend_from_slice(take(&mut rest, gap)?);
            row.extend_from_slice(take(&mut pieces, piece.len())?);
        }
        row.extend_from_slice(rest);
        Ok(row)
    })?;
    row.ok_or(CORRUPT)
}

/// Returns the size of a whole row, without reading its base.
pub(crate) fn row_bytes(value: &[u8]) -> Result<usize, Error> {
    if !is_tail(value) {
        return Ok(value.len());
    }
    parse(value).map(|(base, rest)| base.bytes() + rest.len())
}

/// Deletes the bases of the rows in a range of keys. A base is no newer than its row, so older rows are not read.
pub(crate) fn delete_bases(
    batch: &mut Batch,
    slice: &Slice,
    rows: Range<&[u8]>,
) -> Result<(), Error> {
    let (start, end) = (end_of_rows(slice), key_encoding::prefix_end(slice.prefix()));
    if let Some((oldest, _)) = batch.first(Family::Rows, &start..&end)? {
        let first = slice.seq_key(key_encoding::seq_of(&oldest)?);
        for seq in bases_of(batch, first.as_slice().max(rows.start)..rows.end)? {
            batch.delete(Family::Rows, base_key(slice.prefix(), seq));
        }
    }
    Ok(())
}

/// Fails unless each base of a slice belongs to exactly one row. A missing base fails the read of its row instead.
pub fn check_bases(reader: &impl Reader, slice: &Slice) -> Result<(), Error> {
    let (start, end) = (end_of_rows(slice), key_encoding::prefix_end(slice.prefix()));
    let mut stored = Vec::new();
    reader.scan(Family::Rows, &start..&end, &mut |key, _| {
        stored.push(key_encoding::seq_of(key)?);
        Ok(ControlFlow::Continue(()))
    })?;
    if !stored.is_empty() && stored != bases_of(reader, slice.prefix()..start.as_slice())? {
        return Err(Error::corrupt(
            "slice",
            "has bases that do not match its rows",
        ));
    }
    Ok(())
}

/// Returns the seqs of the bases that the rows in a range of keys refer to, in ascending order.
fn bases_of(reader: &impl Reader, rows: Range<&[u8]>) -> Result<Vec<SeqId>, Error> {
    let mut seqs = Vec::new();
    reader.scan(Family::Rows, rows, &mut |_, value| {
        if is_tail(value) {
            seqs.push(parse(value)?.0.seq);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    seqs.sort_unstable();
    Ok(seqs)
}

fn base_key(slice_prefix: &[u8], seq: SeqId) -> Vec<u8> {
    let mut key = Vec::with_capacity(slice_prefix.len() + 2 * SEQ_BYTES);
    key.extend_from_slice(slice_prefix);
    key.extend_from_slice(&BASES);
    key.extend_from_slice(&seq.0.to_be_bytes());
    key
}

/// Splits a tail into the reference to its base and the row's other bytes.
fn parse(mut tail: &[u8]) -> Result<(BaseRef, &[u8]), Error> {
    let seq = key_encoding::seq_of(take(&mut tail, 1 + SEQ_BYTES)?)?;
    let mut pieces = Vec::new();
    for _ in 0..take_number(&mut tail)? {
        let start = take_number(&mut tail)?;
        pieces.push(start..start + take_number(&mut tail)?);
    }
    Ok((BaseRef { seq, pieces }, tail))
}

fn take_number(bytes: &mut &[u8]) -> Result<usize, Error> {
    let number = <[u8; 4]>::try_from(take(bytes, 4)?);
    Ok(u32::from_be_bytes(number.map_err(|_| CORRUPT)?) as usize)
}

fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Result<&'a [u8], Error> {
    let (taken, rest) = bytes.split_at_checked(count).ok_or(CORRUPT)?;
    *bytes = rest;
    Ok(taken)
}
