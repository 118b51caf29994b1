//! Finds the key ranges of users and of dropped tables in which the memtables or the files have any entry, including deleted ones.

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};

use kalam_model::topic::TopicNumber;
use kalam_model::{IndexNumber, Scope, Slot, TableNumber, UserId};
use rocksdb::{ReadOptions, properties};

use crate::db::reclaim::garbage::{KeySpan, count_markers};
use crate::db::{Family, Store};
use crate::error::Error;
use crate::key_encoding::{self, Slice};
use crate::system_records::{COUNTERS, SEGMENTS, TABLE_COUNTER};
use crate::topic::{TOPIC_COUNTER, USER_OFFSETS};

impl Store {
    /// Returns the used ranges that the users share with other users.
    pub(super) fn shared_ranges_of(&self, users: &BTreeSet<UserId>) -> Result<Vec<KeySpan>, Error> {
        let (has_range_deletes, mut used) = (self.has_range_deletes(Family::Keys)?, Vec::new());
        for user in users {
            let slot = Slot::of_user(user).0;
            let slot = key_encoding::slot_range(&[], &(slot..slot + 1));
            // A range delete starts at a stored key, and can outlive that key.
            used.extend(
                has_range_deletes.then(|| KeySpan::new(Family::Keys, &slot.start, &slot.end)),
            );
            // In `stream`, the time bucket precedes the user.
            used.extend(self.if_used(Family::Stream, slot)?);
        }
        Ok(used)
    }

    /// Returns the used ranges that belong to a single user. Dropped tables, indexes and topics are included, because their
    /// numbers are never reused.
    pub(super) fn own_ranges_of(&self, users: &BTreeSet<UserId>) -> Result<Vec<KeySpan>, Error> {
        let (tables, topics) = (self.numbers(TABLE_COUNTER)?, self.numbers(TOPIC_COUNTER)?);
        let mut used = Vec::new();
        for user in users {
            let scope = Scope::User(user.clone());
            let slices = (tables.clone()).map(|number| Slice::new(TableNumber(number), &scope));
            let rows = slices.flat_map(|slice| prefixes_of(&slice));
            let offsets = (topics.clone())
                .map(|number| (Family::Meta, USER_OFFSETS.key(&(TopicNumber(number), user))));
            for (family, prefix) in rows.chain(offsets) {
                used.extend(self.if_used(family, key_encoding::prefix_range(&prefix))?);
            }
        }
        Ok(used)
    }

    /// Returns the slots that still have data of a dropped or rewritten SHARED table. No definition says who owned its rows.
    pub fn slots_of_dropped_tables(
        &self,
        existing: &BTreeSet<u32>,
    ) -> Result<BTreeSet<Slot>, Error> {
        let dropped = Vec::from_iter(
            self.numbers(TABLE_COUNTER)?
                .filter(|one| !existing.contains(one)),
        );
        let mut slots = BTreeSet::new();
        for (position, number) in dropped.iter().enumerate() {
            let slice = Slice::new(TableNumber(*number), &Scope::Shared);
            if self.has_entries(&slice, &dropped[position + 1..])? {
                slots.insert(slice.slot());
            }
            for (family, prefix) in prefixes_of(&slice) {
                let used = self.if_used(family, key_encoding::prefix_range(&prefix))?;
                slots.extend(used.map(|_| slice.slot()));
            }
        }
        Ok(slots)
    }

    /// Returns whether a slice has entries under one of these ascending index numbers. They can outlast its rows.
    fn has_entries(&self, slice: &Slice, numbers: &[u32]) -> Result<bool, Error> {
        let Some((first, last)) = numbers.first().zip(numbers.last()) else {
            return Ok(false);
        };
        let [start, last] = [first, last].map(|number| slice.entries_prefix(IndexNumber(*number)));
        let (lower, upper) = numbers.split_at(numbers.len() / 2);
        Ok(self
            .if_used(Family::Keys, start..key_encoding::prefix_end(&last))?
            .is_some()
            && (lower.is_empty()
                || self.has_entries(slice, lower)?
                || self.has_entries(slice, upper)?))
    }

    /// Returns all numbers that a counter has issued.
    fn numbers(&self, counter: &str) -> Result<RangeInclusive<u32>, Error> {
        let next = COUNTERS.get(&self.batch(), counter)?.unwrap_or(0);
        Ok(0..=u32::try_from(next).unwrap_or(u32::MAX))
    }

    /// Returns the range if it has a value or a deletion marker. Every hidden value lies under a newer value, a marker or a
    /// range delete.
    fn if_used(&self, family: Family, range: Range<Vec<u8>>) -> Result<Option<KeySpan>, Error> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(range.end.as_slice());
        #[expect(deprecated, reason = "no other option shows what a range delete hides")]
        options.set_ignore_range_deletions(true);
        let database = &self.inner.database;
        let mut entries = database.raw_iterator_cf_opt(self.inner.family(family), options);
        let markers = count_markers(|| entries.seek(&range.start));
        entries.status().map_err(Error::Read)?;
        let is_used = entries.valid() || markers > 0;
        Ok(is_used.then(|| KeySpan::new(family, &range.start, &range.end)))
    }

    /// Returns whether an SST file of the family has a range delete. Memtables are not checked.
    fn has_range_deletes(&self, family: Family) -> Result<bool, Error> {
        let (family, name) = (
            self.inner.family(family),
            properties::AGGREGATED_TABLE_PROPERTIES,
        );
        let totals = self.inner.database.property_value_cf(family, name);
        let totals = totals.map_err(Error::Read)?.unwrap_or_default();
        Ok(!totals.contains("# range deletions=0;"))
    }
}

fn prefixes_of(slice: &Slice) -> impl Iterator<Item = (Family, Vec<u8>)> + use<> {
    let families = [Family::Rows, Family::Keys, Family::Tombstones];
    let rows = families.map(|family| (family, slice.prefix().to_vec()));
    rows.into_iter()
        .chain([(Family::Meta, SEGMENTS.key(slice))])
}
