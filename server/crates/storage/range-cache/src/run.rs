//! Runs: immutable copies of all entries in a key range.

use std::ops::Range;
use std::sync::Arc;

/// A larger row is stored outside its run's buffer, so that a change to the run does not copy it.
const INLINE_ROW_BYTES_MAX: usize = 1 << 10;

/// The memory of an allocation with reference counts, apart from its contents.
const ARC_BYTES: usize = 32;

/// A key with its value, and with the row that it refers to if that is cached.
#[derive(Clone, Copy)]
pub struct Entry<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub row: Option<CachedRow<'a>>,
}

/// An encoded row.
#[derive(Clone, Copy)]
pub struct CachedRow<'a> {
    pub bytes: &'a [u8],
    /// The schema version of the reader that has cached the row.
    pub schema_version: u32,
    /// A bit for each column that has its value. Only some columns of a cold row are read.
    pub columns: u64,
    /// The owner of `bytes`, if another run can share it.
    shared: Option<&'a Arc<[u8]>>,
}

impl<'a> CachedRow<'a> {
    #[must_use]
    pub const fn new(bytes: &'a [u8], schema_version: u32, columns: u64) -> Self {
        Self {
            bytes,
            schema_version,
            columns,
            shared: None,
        }
    }
}

impl Entry<'_> {
    /// Returns the number of bytes that the entry takes in a run's buffer.
    pub(crate) fn inline_bytes(&self) -> usize {
        let row = self.row.map_or(0, |row| row.bytes.len());
        self.key.len() + self.value.len() + if row > INLINE_ROW_BYTES_MAX { 0 } else { row }
    }
}

/// All entries in a key range, in ascending order.
pub struct Run {
    /// The key, value and row of each entry, followed by the bounds.
    buffer: Box<[u8]>,
    slots: Box<[Slot]>,
    large_rows: Box<[Arc<[u8]>]>,
    /// The offsets of the inclusive start and the exclusive end in `buffer`.
    start: u32,
    end: u32,
}

/// The offsets of an entry's parts in the buffer.
#[derive(Clone, Copy)]
struct Slot {
    key: u32,
    value: u32,
    row: u32,
    place: RowPlace,
    schema_version: u32,
    columns: u64,
}

#[derive(Clone, Copy)]
enum RowPlace {
    Missing,
    /// The row's length.
    Inline(u16),
    /// An index into the large rows.
    Large(u16),
}

impl Run {
    #[must_use]
    #[inline]
    pub fn bounds(&self) -> Range<&[u8]> {
        let (start, end) = (self.start as usize, self.end as usize);
        &self.buffer[start..end]..&self.buffer[end..]
    }

    /// Returns the positions of the entries whose keys are in a range.
    #[must_use]
    pub fn positions(&self, keys: Range<&[u8]>) -> Range<usize> {
        self.position(keys.start)..self.position(keys.end)
    }

    /// Returns the position of the entry with this key.
    #[must_use]
    pub fn find(&self, key: &[u8]) -> Option<usize> {
        let found = self.slots.binary_search_by(|slot| self.key(slot).cmp(key));
        found.ok()
    }

    #[must_use]
    #[inline(always)]
    pub fn entry(&self, position: usize) -> Entry<'_> {
        let slot = &self.slots[position];
        let row = |bytes, shared| CachedRow {
            bytes,
            schema_version: slot.schema_version,
            columns: slot.columns,
            shared,
        };
        Entry {
            key: self.key(slot),
            value: &self.buffer[slot.value as usize..slot.row as usize],
            row: match slot.place {
                RowPlace::Missing => None,
                RowPlace::Inline(length) => Some(row(
                    &self.buffer[slot.row as usize..][..length.into()],
                    None,
                )),
                RowPlace::Large(index) => {
                    let shared = &self.large_rows[usize::from(index)];
                    Some(row(shared, Some(shared)))
                }
            },
        }
    }

    /// Returns the number of entries before a key.
    pub(crate) fn position(&self, key: &[u8]) -> usize {
        let bounds = self.bounds();
        if key <= bounds.start {
            0
        } else if key >= bounds.end {
            self.slots.len()
        } else {
            self.slots.partition_point(|slot| self.key(slot) < key)
        }
    }

    pub(crate) fn entries(&self) -> impl ExactSizeIterator<Item = Entry<'_>> {
        (0..self.slots.len()).map(|position| self.entry(position))
    }

    pub(crate) fn buffer_bytes(&self) -> usize {
        self.buffer.len()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let large_rows = self.large_rows.iter().map(|row| 2 * ARC_BYTES + row.len());
        let own = size_of::<Self>() + self.buffer.len() + size_of_val(&*self.slots);
        ARC_BYTES + own + large_rows.sum::<usize>()
    }

    #[inline]
    fn key(&self, slot: &Slot) -> &[u8] {
        &self.buffer[slot.key as usize..slot.value as usize]
    }
}

/// A run whose entries are being added.
pub struct RunBuilder {
    buffer: Vec<u8>,
    slots: Vec<Slot>,
    large_rows: Vec<Arc<[u8]>>,
}

impl RunBuilder {
    /// Creates a builder with room for `bytes` of entries and bounds.
    #[must_use]
    pub fn with_capacity(entries: usize, bytes: usize) -> Self {
        Self {
            buffer: Vec::with_capacity(bytes),
            slots: Vec::with_capacity(entries),
            large_rows: Vec::new(),
        }
    }

    /// Adds an entry. The keys must be either ascending or descending.
    pub fn push(&mut self, entry: &Entry<'_>) {
        let (key, value) = (self.append(entry.key), self.append(entry.value));
        let row = self.append(&[]);
        let place = match entry.row {
            None => RowPlace::Missing,
            Some(own) if own.bytes.len() <= INLINE_ROW_BYTES_MAX => {
                self.append(own.bytes);
                RowPlace::Inline(own.bytes.len() as u16)
            }
            Some(own) => {
                let index = u16::try_from(self.large_rows.len()).expect("runs are small");
                (self.large_rows).push(own.shared.map_or_else(|| own.bytes.into(), Arc::clone));
                RowPlace::Large(index)
            }
        };
        self.slots.push(Slot {
            key,
            value,
            row,
            place,
            schema_version: entry.row.map_or(0, |own| own.schema_version),
            columns: entry.row.map_or(0, |own| own.columns),
        });
    }

    /// Returns the run. The builder must have every entry within `bounds`.
    #[must_use]
    pub fn finish(mut self, bounds: Range<&[u8]>) -> Run {
        let (start, end) = (self.append(bounds.start), self.append(bounds.end));
        let key = |slot: &Slot| &self.buffer[slot.key as usize..slot.value as usize];
        if self.slots.first().map(key) > self.slots.last().map(key) {
            self.slots.reverse();
        }
        debug_assert!(
            (self.slots.iter().map(key)).is_sorted_by(|a, b| a < b)
                && self.slots.iter().all(|slot| bounds.contains(&key(slot))),
            "the keys of a run are distinct, sorted and within its bounds"
        );
        Run {
            buffer: self.buffer.into(),
            slots: self.slots.into(),
            large_rows: self.large_rows.into(),
            start,
            end,
        }
    }

    /// Returns the offset of the appended bytes.
    #[inline]
    fn append(&mut self, bytes: &[u8]) -> u32 {
        let offset = u32::try_from(self.buffer.len()).expect("runs are small");
        self.buffer.extend_from_slice(bytes);
        offset
    }
}
