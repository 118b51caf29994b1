//! Turns a read log into the reads of a command. All writers wait while `apply` checks them, so their size is limited.

use std::collections::BTreeSet;

use kalam_model::{IndexNumber, RangeRead, Read, SliceRead, is_provisional};

use super::validation::{read_of_slice, ready_index};
use super::{LoggedRange, ReadLog};
use crate::db::{Family, Reader as _};
use crate::error::Error;
use crate::hot_tier::{Direction, KeyRange, KeyScan, split_seq};
use crate::key_encoding::Slice;
use crate::snapshot::Snapshot;
use crate::system_records::TRUNCATIONS;

/// The maximum number of ranges and entries in a command. Beyond it, the largest reads cover their whole slices.
const COST_MAX: usize = 4_096;

/// Long bounds count as one more entry per this many bytes, which limits the ranges of a command to about 1 MB.
const BYTES_PER_COST: usize = 256;

impl ReadLog {
    /// Returns the reads to validate. `snapshot` must have exactly the uncommitted writes that the command commits.
    pub fn summarize(&self, snapshot: &Snapshot) -> Result<Vec<Read>, Error> {
        let (logged, committed) = (self.lock(), snapshot.committed());
        let mut slices = Vec::new();
        for (slice, ranges) in &logged.slices {
            let ranges = match ranges {
                Some(ranges) => match ranges_to_validate(snapshot, slice, ranges)? {
                    ranges if ranges.is_empty() => continue,
                    ranges => count_entries(&committed, slice, ranges)?.unwrap_or_default(),
                },
                None => Vec::new(),
            };
            slices.push(SliceRead {
                ranges,
                ..read_of_slice(&committed, slice)?
            });
        }
        slices.sort_by_cached_key(cost_of_slice);
        let mut cost = 0;
        for read in &mut slices {
            cost += cost_of_slice(read);
            if cost > COST_MAX {
                read.ranges = Vec::new();
            }
        }
        let memberships = logged.memberships.iter().cloned();
        let memberships = memberships.map(|(table, user)| Read::Members { table, user });
        let lookups = Vec::from_iter(logged.lookups.iter().copied());
        let lookups = lookups.chunk_by(|a, b| a.table == b.table);
        let lookups = lookups.map(|keys| Read::MemberValues {
            table: keys[0].table,
            hashes: keys.iter().map(|key| key.hash).collect(),
        });
        Ok(memberships
            .chain(lookups)
            .chain(slices.into_iter().map(Read::Rows))
            .collect())
    }

    /// Returns whether `newer` has another row version for a key that was read, unless `snapshot` has written that key. Returns
    /// `None` unless all reads are lookups of primary keys. Those need no iterator, unlike the validation of a summary.
    pub fn has_changed_keys(
        &self,
        snapshot: &Snapshot,
        newer: &Snapshot,
    ) -> Result<Option<bool>, Error> {
        let (logged, committed) = (self.lock(), snapshot.committed());
        if !logged.memberships.is_empty() || !logged.lookups.is_empty() {
            return Ok(None);
        }
        for (slice, ranges) in &logged.slices {
            let Some(ranges) = ranges else {
                return Ok(None);
            };
            for range in ranges {
                if range.index.is_some() || !range.is_unique {
                    return Ok(None);
                }
                let (key, _) = range.keys.under(&slice.keys_prefix(None));
                if !is_written(snapshot, slice, range)?
                    && committed.get(Family::Keys, &key)? != newer.get(Family::Keys, &key)?
                {
                    return Ok(Some(true));
                }
            }
        }
        Ok(Some(false))
    }
}

/// Returns the ranges that the command's mutations do not validate, with overlapping ranges merged.
fn ranges_to_validate(
    snapshot: &Snapshot,
    slice: &Slice,
    logged: &BTreeSet<LoggedRange>,
) -> Result<Vec<(Option<IndexNumber>, KeyRange)>, Error> {
    // TRUNCATE removes rows without checking their versions, and later inserts find every key unused.
    let truncation = TRUNCATIONS.key(&(slice.table(), slice));
    let pending = snapshot.pending_in(Family::Meta);
    let is_truncated = pending.is_some_and(|writes| writes.get(&truncation).is_some());
    let mut merged: Vec<(Option<IndexNumber>, KeyRange)> = Vec::new();
    for range in logged {
        if range.is_unique && !is_truncated && is_written(snapshot, slice, range)? {
            continue;
        }
        let last = merged.last_mut();
        if !last.is_some_and(|(index, keys)| *index == range.index && keys.absorb(&range.keys)) {
            merged.push((range.index, range.keys.clone()));
        }
    }
    Ok(merged)
}

/// Returns whether the transaction writes a primary key or a unique value. `apply` then rejects the mutation if another
/// transaction has taken or changed the key or the value (I10).
fn is_written(snapshot: &Snapshot, slice: &Slice, range: &LoggedRange) -> Result<bool, Error> {
    let Some(pending) = snapshot.pending_in(Family::Keys) else {
        return Ok(false);
    };
    let prefix = slice.keys_prefix(range.index);
    if range.index.is_none() {
        let (key, _) = range.keys.under(&prefix);
        return Ok(match pending.get(&key) {
            // In a preview, the write can be that of another transaction.
            Some(Some(value)) => is_provisional(split_seq(value)?.0),
            // A row that was inserted and deleted again has no mutation.
            Some(None) => snapshot.committed().get(Family::Keys, &key)?.is_some(),
            None => false,
        });
    }
    let mut has_entry = false;
    for seq in KeyScan::new(snapshot, &prefix, &range.keys, Direction::Forward) {
        if !is_provisional(seq?) {
            return Ok(false);
        }
        has_entry = true;
    }
    Ok(has_entry)
}

/// Counts the entries of each range. Returns `None` if there are too many, or if an index is incomplete.
fn count_entries(
    committed: &Snapshot,
    slice: &Slice,
    ranges: Vec<(Option<IndexNumber>, KeyRange)>,
) -> Result<Option<Vec<RangeRead>>, Error> {
    let (mut counted, mut cost) = (Vec::<RangeRead>::new(), 0);
    for (index, keys) in ranges {
        if let Some(number) = index
            && counted.last().is_none_or(|last| last.index != index)
            && ready_index(committed, slice, number)?.is_none()
        {
            return Ok(None);
        }
        let scan = KeyScan::new(
            committed,
            &slice.keys_prefix(index),
            &keys,
            Direction::Forward,
        );
        let entries = scan
            .take(COST_MAX)
            .try_fold(0, |entries, seq| seq.map(|_| entries + 1))?;
        let range = keys.into_read(index, entries);
        cost += cost_of_range(&range);
        if cost > COST_MAX {
            return Ok(None);
        }
        counted.push(range);
    }
    Ok(Some(counted))
}

fn cost_of_slice(read: &SliceRead) -> usize {
    read.ranges.iter().map(cost_of_range).sum()
}

fn cost_of_range(range: &RangeRead) -> usize {
    1 + range.entries as usize + range.encoded_bytes() / BYTES_PER_COST
}
