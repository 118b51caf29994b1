//! Markers, which stand for all postings of a growing text, so that an append writes one index entry.
//!
//! A row has either a marker or its postings in a full-text index (I15). A marked row is always hot, so searches and `apply` can
//! compute its postings without reading a segment.

use std::ops::ControlFlow;

use kalam_model::{IndexDef, IndexEntry, RowKey, SeqId};

use super::{IndexEntries, TEXT_BYTES_MAX, entries_of, entry_value, split_entry};
use crate::db::{Family, Reader};
use crate::error::Error;
use crate::key_encoding::{self, Slice};
use crate::row_layout::Layouts;
use crate::system_records::{MARKED_SLICES, MarkedSlice};
use crate::write_batch::Batch;
use crate::{hot_tier, row_codec};

/// The indexed values of a marker. No term starts with this byte, because it is not UTF-8.
pub const VALUES: &[u8] = &[0xfe];

/// The maximum total weight of a slice's markers. It bounds the text that a search or a flush analyzes.
pub const SLICE_WEIGHT_MAX: usize = 4 << 20;

/// The weight of a short text, which bounds the number of markers.
pub const WEIGHT_MIN: usize = 2 << 10;

/// The entry of a marked row.
pub struct Marker {
    pub key: RowKey,
    pub seq: SeqId,
    /// The length of the text, rounded up to a power of two so that few appends change the slice's record.
    pub weight: u32,
}

impl IndexEntries<'_> {
    /// Returns the marker of a row in a full-text index.
    pub fn marker(&self, reader: &impl Reader, key: &RowKey) -> Result<Option<Marker>, Error> {
        let stored = self.marker_key(&key.0);
        reader.read(Family::Keys, &stored, |value| decode(&stored, value))
    }

    /// Returns all markers of a full-text index.
    pub fn markers(&self, reader: &impl Reader) -> Result<Vec<Marker>, Error> {
        let mut found = Vec::new();
        if MARKED_SLICES.get(reader, self.slice)?.is_some() {
            let range = key_encoding::prefix_range(&self.marker_key(&[]));
            reader.scan(Family::Keys, &range.start..&range.end, &mut |key, value| {
                found.push(decode(key, value)?);
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(found)
    }

    /// Marks a row version, in place of the row's `old` marker. Returns false, and writes nothing, if the text exceeds a limit.
    pub fn mark(
        &self,
        batch: &mut Batch,
        old: Option<&Marker>,
        (key, seq): (&RowKey, SeqId),
        text: &str,
    ) -> Result<bool, Error> {
        if text.len() > TEXT_BYTES_MAX {
            return Ok(false);
        }
        let weight = text.len().next_power_of_two().max(WEIGHT_MIN) as u32;
        let old_weight = old.map_or(0, |old| old.weight);
        if weight != old_weight {
            let total = weight_of(batch, self.slice)?.saturating_sub(old_weight) + weight;
            if total as usize > SLICE_WEIGHT_MAX {
                return Ok(false);
            }
            set_weight(batch, self.slice, total)?;
        }
        let value = entry_value(seq, &key.0, &weight.to_be_bytes());
        batch.put(Family::Keys, self.marker_key(&key.0), value);
        Ok(true)
    }

    /// Removes a marker, without adding the postings of its row.
    pub fn unmark(&self, batch: &mut Batch, marker: &Marker) -> Result<(), Error> {
        batch.delete(Family::Keys, self.marker_key(&marker.key.0));
        let total = weight_of(batch, self.slice)?.saturating_sub(marker.weight);
        set_weight(batch, self.slice, total)
    }

    /// Replaces a marker with the postings of its row.
    pub fn index_marked_row(
        &self,
        batch: &mut Batch,
        index: &IndexDef,
        layouts: &Layouts,
        marker: &Marker,
    ) -> Result<(), Error> {
        if let Some(bytes) = hot_tier::get(batch, self.slice, marker.seq)? {
            let row = row_codec::decode(layouts, &bytes)?;
            for values in entries_of(index, layouts.current(), &row) {
                let (key, seq) = (marker.key.clone(), marker.seq);
                self.put(batch, &IndexEntry { values, key, seq });
            }
        }
        self.unmark(batch, marker)
    }

    fn marker_key(&self, key: &[u8]) -> Vec<u8> {
        [&self.prefix[..], VALUES, key].concat()
    }
}

/// Returns an upper bound on the total weight of a slice's markers.
pub fn weight_of(reader: &impl Reader, slice: &Slice) -> Result<u32, Error> {
    Ok(MARKED_SLICES
        .get(reader, slice)?
        .map_or(0, |record| record.weight))
}

/// Records the total weight of a slice's markers.
pub fn set_weight(batch: &mut Batch, slice: &Slice, weight: u32) -> Result<(), Error> {
    if weight > 0 {
        let (table, scope) = (slice.table(), key_encoding::scope_of(slice.prefix())?);
        MARKED_SLICES.put(
            batch,
            slice,
            &MarkedSlice {
                table,
                scope,
                weight,
            },
        );
    } else if weight_of(batch, slice)? > 0 {
        MARKED_SLICES.delete(batch, slice);
    }
    Ok(())
}

fn decode(stored_key: &[u8], value: &[u8]) -> Result<Marker, Error> {
    let (seq, value) = hot_tier::split_seq(value)?;
    let parts = split_entry(stored_key, value)?;
    let Ok(weight) = <[u8; 4]>::try_from(parts.payload) else {
        return Err(Error::corrupt("full-text marker", "has the wrong length"));
    };
    Ok(Marker {
        key: RowKey(parts.key.to_vec()),
        seq,
        weight: u32::from_be_bytes(weight),
    })
}
