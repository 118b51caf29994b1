//! Finds the slices of a table, page by page. Nothing lists them: an idle user costs no record and no memory.

use kalam_model::{SLOTS, Scope, SeqId, Slot, TableNumber};

use crate::db::Family;
use crate::error::Error;
use crate::key::{self, Slice};
use crate::meta::{DEAD, SEGMENTS, Whole};
use crate::snapshot::Snapshot;

/// A page ends after so many slices, or with the slice that reaches so many keys.
const PAGE_SLICES: usize = 256;
const PAGE_KEYS: u64 = 50_000;

/// Which slices are looked for, and what is counted in them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Having {
    /// Live rows, hot or cold. Their keys are counted, which tell no seq.
    Keys,
    HotRows,
    Segments,
    DeadRows,
}

/// One slice that was found.
#[derive(Debug)]
pub struct Counted {
    pub scope: Scope,
    pub count: u64,
    /// The seq of the first thing that was counted.
    pub first: SeqId,
}

/// A walk through the slices of a table. Each page may come from another snapshot.
pub struct Census {
    table: TableNumber,
    family: Family,
    /// What keys have before their slice.
    space: Vec<u8>,
    /// Where the next page begins.
    next: Vec<u8>,
    slot: Slot,
}

impl Census {
    #[must_use]
    pub fn new(table: TableNumber, having: Having) -> Self {
        let (family, space) = match having {
            Having::Keys => (Family::Keys, Vec::new()),
            Having::HotRows => (Family::Rows, Vec::new()),
            Having::Segments => (Family::Meta, SEGMENTS.key(&Whole)),
            Having::DeadRows => (Family::Meta, DEAD.key(&Whole)),
        };
        Self {
            table,
            family,
            next: space.clone(),
            space,
            slot: Slot(0),
        }
    }

    #[must_use]
    pub fn table(&self) -> TableNumber {
        self.table
    }

    /// From 0 to 1: users are spread evenly over the slots.
    #[must_use]
    pub fn progress(&self) -> f64 {
        f64::from(self.slot.0) / f64::from(SLOTS)
    }

    /// Empty at the end.
    pub fn next_page(&mut self, snapshot: &Snapshot) -> Result<Vec<Counted>, Error> {
        self.count_page(snapshot, 1)
    }

    /// The same, counting up to so many in each slice.
    pub fn count_page(
        &mut self,
        snapshot: &Snapshot,
        count_max: u64,
    ) -> Result<Vec<Counted>, Error> {
        let end = key::joined(&self.space, &SLOTS.to_be_bytes());
        let mut cursor = snapshot.uncached_cursor(self.family, &self.next..&end);
        cursor.seek(&self.next);
        let (mut page, mut keys) = (Vec::new(), 0);
        while page.len() < PAGE_SLICES
            && keys < PAGE_KEYS
            && let Some((found, _)) = cursor.item()?
        {
            let found = &found[self.space.len()..];
            let (slot, table) = key::slot_and_table(found)?;
            if table != self.table {
                let slot = Slot(slot.0 + u16::from(table > self.table));
                cursor.seek(&key::joined(
                    &self.space,
                    &key::table_prefix(slot, self.table),
                ));
                continue;
            }
            let (scope, first) = (key::scope_of(found)?, key::seq_of(found)?);
            let prefix = key::joined(&self.space, Slice::new(table, &scope).prefix());
            (self.next, self.slot) = (key::prefix_end(&prefix), slot);
            let mut count = 0;
            while cursor
                .item()?
                .is_some_and(|(found, _)| found.starts_with(&prefix))
            {
                count += 1;
                if count < count_max {
                    cursor.next();
                } else {
                    cursor.seek(&self.next);
                }
            }
            keys += count;
            page.push(Counted {
                scope,
                count,
                first,
            });
        }
        Ok(page)
    }
}
