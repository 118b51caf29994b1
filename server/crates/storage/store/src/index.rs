//! Secondary index entries. They are stored in RocksDB next to the primary key entries, whether their rows are hot or
//! cold.
//!
//! Every live row has an entry with its sequence number (I15). An entry whose sequence number differs from that of its
//! primary key is stale and is ignored. Stale entries exist because `apply` cannot read a cold row to find its old
//! entry, and because one command removes only a limited number of full-text entries. It also adds only a limited
//! number. The rest are *deferred*, and searches read the rows of that slice until a job has added them.

mod entry_values;
pub mod markers;

use std::ops::{ControlFlow, Range};

use kalam_model::{
    IndexEntry, IndexNumber, IndexValues, RowKey, Scope, SeqId, SeqRange, TableNumber,
};

pub use entry_values::{
    COMMAND_POSTINGS_MAX, COVERED_ROW_BYTES_MAX, TEXT_BYTES_MAX, VALUES_BYTES_MAX, entries_of,
    posting_weight, stored_entries_of, values_of,
};
pub(crate) use entry_values::{PostingCounts, TERM_END, postings, term_prefix};

use crate::db::{Family, Reader};
use crate::error::Error;
use crate::hot_tier::{self, KeyRange};
use crate::key_encoding::{self, Slice};
use crate::read_log::LoggedRange;
use crate::system_records::{SWEEPS, Sweep};
use crate::write_batch::Batch;

/// Returns the range of a slice's rows that may lack their full-text entries.
pub(crate) fn deferred_rows(
    reader: &impl Reader,
    slice: &Slice,
) -> Result<Option<SeqRange>, Error> {
    Ok(SWEEPS.get(reader, slice)?.and_then(|sweep| sweep.deferred))
}

/// Records the index work that a write with seqs below `until` has left, together with that of earlier writes.
pub fn request_sweep(
    batch: &mut Batch,
    slice: &Slice,
    scope: &Scope,
    until: SeqId,
    deferred: Option<SeqRange>,
) -> Result<(), Error> {
    let ranges = deferred_rows(batch, slice)?.into_iter().chain(deferred);
    let sweep = Sweep {
        table: slice.table(),
        scope: scope.clone(),
        until,
        deferred: ranges.reduce(|earlier, later| SeqRange::new(earlier.first, later.last)),
    };
    SWEEPS.put(batch, slice, &sweep);
    Ok(())
}

/// Removes an index's entries from all slices in these slots.
pub fn drop_index(batch: &mut Batch, index: IndexNumber, slots: &Range<u16>) -> Result<(), Error> {
    hot_tier::drop_number(batch, Family::Keys, TableNumber(index.0), slots)
}

/// The entries of one index in one slice.
pub struct IndexEntries<'a> {
    slice: &'a Slice,
    index: IndexNumber,
    prefix: Vec<u8>,
}

impl<'a> IndexEntries<'a> {
    #[must_use]
    pub fn new(slice: &'a Slice, index: IndexNumber) -> Self {
        Self {
            slice,
            index,
            prefix: slice.entries_prefix(index),
        }
    }

    pub fn put(&self, batch: &mut Batch, entry: &IndexEntry) {
        let value = entry_value(entry.seq, &entry.key.0, &entry.values.payload);
        batch.put(
            Family::Keys,
            self.stored_key(&entry.values, &entry.key),
            value,
        );
    }

    pub fn remove(&self, batch: &mut Batch, values: &IndexValues, key: &RowKey) {
        batch.delete(Family::Keys, self.stored_key(values, key));
    }

    /// Removes an entry, unless the entry of a newer row version has overwritten it.
    pub fn remove_version(&self, batch: &mut Batch, entry: &IndexEntry) -> Result<(), Error> {
        let key = self.stored_key(&entry.values, &entry.key);
        if batch.read(
            Family::Keys,
            &key,
            |value| Ok(hot_tier::split_seq(value)?.0),
        )? == Some(entry.seq)
        {
            batch.delete(Family::Keys, key);
        }
        Ok(())
    }

    pub fn clear(&self, batch: &mut Batch) -> Result<(), Error> {
        batch.clear(Family::Keys, key_encoding::prefix_range(&self.prefix))
    }

    /// Returns whether the entry refers to the live version of its row.
    pub fn is_live(&self, reader: &impl Reader, entry: &IndexEntry) -> Result<bool, Error> {
        Ok(hot_tier::live_seq(reader, self.slice, &entry.key)? == Some(entry.seq))
    }

    /// Returns the first live entry that has these values and satisfies `predicate`.
    pub fn find(
        &self,
        reader: &impl Reader,
        values: &IndexValues,
        predicate: impl Fn(&IndexEntry) -> bool,
    ) -> Result<Option<IndexEntry>, Error> {
        if let Some(log) = reader.read_log() {
            log.add_range(self.slice, || LoggedRange {
                index: Some(self.index),
                keys: KeyRange::with_prefix(&RowKey(values.bytes.clone())),
                is_unique: values.is_exclusive,
            });
        }
        let range = key_encoding::prefix_range(&key_encoding::joined(&self.prefix, &values.bytes));
        let mut found = None;
        reader.scan(Family::Keys, &range.start..&range.end, &mut |key, value| {
            let entry = self.decode(key, value)?;
            if predicate(&entry) && self.is_live(reader, &entry)? {
                found = Some(entry);
                return Ok(ControlFlow::Break(()));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(found)
    }

    /// Returns the next `limit` entries, including stale ones.
    pub fn page(
        &self,
        reader: &impl Reader,
        after: Option<&IndexEntry>,
        limit: usize,
    ) -> Result<Vec<IndexEntry>, Error> {
        let from = after.map_or_else(
            || self.prefix.clone(),
            |last| key_encoding::prefix_end(&self.stored_key(&last.values, &last.key)),
        );
        let mut page = Vec::new();
        reader.scan(
            Family::Keys,
            &from..&key_encoding::prefix_end(&self.prefix),
            &mut |key, value| {
                page.push(self.decode(key, value)?);
                Ok(if page.len() < limit {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                })
            },
        )?;
        Ok(page)
    }

    pub fn stored_key(&self, values: &IndexValues, key: &RowKey) -> Vec<u8> {
        [&self.prefix[..], &values.bytes, &key.0].concat()
    }

    /// Decodes an entry without its payload. `is_exclusive` is not stored, so it is always false in the result.
    fn decode(&self, key: &[u8], value: &[u8]) -> Result<IndexEntry, Error> {
        let (rest, (seq, value)) = (&key[self.prefix.len()..], hot_tier::split_seq(value)?);
        let EntryParts { values, key, .. } = split_entry(rest, value)?;
        Ok(IndexEntry {
            values: IndexValues {
                bytes: values.to_vec(),
                ..IndexValues::default()
            },
            key: RowKey(key.to_vec()),
            seq,
        })
    }
}

/// Returns the stored value of an entry.
pub(crate) fn entry_value(seq: SeqId, key: &[u8], payload: &[u8]) -> Vec<u8> {
    let key_bytes = u16::try_from(key.len()).expect("longer keys are rejected");
    [
        &hot_tier::encode_seq(seq)[..],
        &key_bytes.to_be_bytes(),
        payload,
    ]
    .concat()
}

/// The parts of a stored entry. A primary key entry has only the key.
pub struct EntryParts<'a> {
    pub values: &'a [u8],
    pub key: &'a [u8],
    pub payload: &'a [u8],
}

/// Splits an entry. `entry` follows the prefix of the stored key, and `value` follows the sequence number.
pub fn split_entry<'a>(entry: &'a [u8], value: &'a [u8]) -> Result<EntryParts<'a>, Error> {
    let (values_bytes, payload) = match value.split_first_chunk() {
        Some((key_bytes, payload)) => (
            entry
                .len()
                .checked_sub(u16::from_be_bytes(*key_bytes).into()),
            payload,
        ),
        None => (value.is_empty().then_some(0), value),
    };
    let Some(values_bytes) = values_bytes else {
        return Err(Error::corrupt("index entry", "has no primary key"));
    };
    let (values, key) = entry.split_at(values_bytes);
    Ok(EntryParts {
        values,
        key,
        payload,
    })
}
