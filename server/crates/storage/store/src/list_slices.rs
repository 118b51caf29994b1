//! Lists the slices of a table, page by page, by seeking through their keys. There is no registry of slices, so an idle
//! user costs no record and no memory.

use std::ops::Range;

use kalam_model::{SLOTS, Scope, SeqId, Slot, TableNumber};

use crate::db::Family;
use crate::error::Error;
use crate::hot_tier;
use crate::key_encoding::{self, Slice};
use crate::snapshot::Snapshot;
use crate::system_records::{DEAD, EmptyKey, SEGMENTS};

/// A page ends after this many slices, or with the slice in which the count reaches `PAGE_KEYS`.
const PAGE_SLICES: usize = 256;
const PAGE_KEYS: u64 = 50_000;

/// The kind of record that a slice must have to be listed. The same records are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlicesWith {
    /// Primary key entries, which cover live rows in both tiers. [`ListedSlice::first`] is meaningless for them.
    Keys,
    HotRows,
    Segments,
    DeadRows,
}

/// A slice found by a [`SliceLister`].
#[derive(Debug)]
pub struct ListedSlice {
    pub scope: Scope,
    pub count: u64,
    /// The sequence number of the first counted record.
    pub first: SeqId,
}

/// A paginated listing of a table's slices. Each page may use a different snapshot.
pub struct SliceLister {
    table: TableNumber,
    family: Family,
    /// The bytes that precede the slice prefix in each key.
    space: Vec<u8>,
    /// The key at which the next page starts.
    next: Vec<u8>,
    slot: Slot,
    /// The slot at which the listing ends.
    end: Slot,
}

impl SliceLister {
    #[must_use]
    pub fn new(table: TableNumber, having: SlicesWith) -> Self {
        let (family, space) = match having {
            SlicesWith::Keys => (Family::Keys, Vec::new()),
            SlicesWith::HotRows => (Family::Rows, Vec::new()),
            SlicesWith::Segments => (Family::Meta, SEGMENTS.key(&EmptyKey)),
            SlicesWith::DeadRows => (Family::Meta, DEAD.key(&EmptyKey)),
        };
        Self {
            table,
            family,
            next: space.clone(),
            space,
            slot: Slot(0),
            end: Slot(SLOTS),
        }
    }

    /// Limits a new listing to a range of slots.
    #[must_use]
    pub fn within(self, slots: &Range<u16>) -> Self {
        Self {
            next: key_encoding::slot_range(&self.space, slots).start,
            end: Slot(slots.end.min(SLOTS)),
            ..self
        }
    }

    #[must_use]
    pub fn table(&self) -> TableNumber {
        self.table
    }

    /// Estimates the progress from 0 to 1, assuming that users are spread evenly over the slots.
    #[must_use]
    pub fn progress(&self) -> f64 {
        f64::from(self.slot.0) / f64::from(SLOTS)
    }

    /// Returns the next page of slices, which is empty at the end.
    pub fn next_page(&mut self, snapshot: &Snapshot) -> Result<Vec<ListedSlice>, Error> {
        self.count_page(snapshot, 1)
    }

    /// Returns the next page, and counts up to `count_max` records in each slice.
    pub fn count_page(
        &mut self,
        snapshot: &Snapshot,
        count_max: u64,
    ) -> Result<Vec<ListedSlice>, Error> {
        self.list(snapshot, count_max, PAGE_SLICES)
    }

    /// Returns the scope of the next slice, or `None` at the end.
    pub fn next_scope(&mut self, snapshot: &Snapshot) -> Result<Option<Scope>, Error> {
        Ok(self.list(snapshot, 1, 1)?.pop().map(|slice| slice.scope))
    }

    fn list(
        &mut self,
        snapshot: &Snapshot,
        count_max: u64,
        slices_max: usize,
    ) -> Result<Vec<ListedSlice>, Error> {
        snapshot.note_use_of(self.table);
        let end = key_encoding::joined(&self.space, &self.end.0.to_be_bytes());
        let mut cursor = snapshot.uncached_cursor(self.family, &self.next..&end);
        cursor.seek(&self.next);
        let (mut page, mut keys) = (Vec::new(), 0);
        while page.len() < slices_max
            && keys < PAGE_KEYS
            && let Some((found, _)) = cursor.item()?
        {
            let found = &found[self.space.len()..];
            let (slot, table) = key_encoding::slot_and_table(found)?;
            if table != self.table {
                let slot = Slot(slot.0 + u16::from(table > self.table));
                cursor.seek(&key_encoding::joined(
                    &self.space,
                    &key_encoding::table_prefix(slot, self.table),
                ));
                continue;
            }
            let (scope, first) = (key_encoding::scope_of(found)?, key_encoding::seq_of(found)?);
            let prefix = key_encoding::joined(&self.space, Slice::new(table, &scope).prefix());
            (self.next, self.slot) = (key_encoding::prefix_end(&prefix), slot);
            let mut count = 0;
            while let Some((found, value)) = cursor.item()?
                && found.starts_with(&prefix)
            {
                let is_base = self.family == Family::Rows && hot_tier::is_base(value);
                count += u64::from(!is_base);
                if !is_base && count < count_max {
                    cursor.next();
                } else {
                    cursor.seek(&self.next);
                }
            }
            keys += count;
            page.push(ListedSlice {
                scope,
                count,
                first,
            });
        }
        Ok(page)
    }
}
