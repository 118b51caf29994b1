//! Reads the keys or index entries of an access path as runs. A run comes from the row cache, or else from RocksDB, and is
//! then offered to the cache.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kalam_model::{IndexNumber, RowKey, SeqId};
use kalam_range_cache::{Entry, KeySpace, RangeCache, Run, RunBuilder};

use super::{PolicyCheck, SliceReader};
use crate::db::{Family, Reader as _};
use crate::error::Error;
use crate::hot_tier::{self, Direction, KeyRange, RangeScan};
use crate::index::markers::Marker;
use crate::row_cache::cached_key;
use crate::snapshot::Snapshot;
use crate::{index, key_encoding};

/// The number of entries that a scan reads from RocksDB together, unless it knows how many it needs.
const READ_ENTRIES: usize = 32;
const READ_ENTRIES_MAX: usize = 1_024;

/// The initial room for an entry.
const ENTRY_BYTES: usize = 48;

/// A row version that a key, an index entry or a search refers to.
#[derive(Clone)]
pub struct RowRef {
    pub seq: SeqId,
    /// The run that has the entry.
    run: Option<Arc<Run>>,
    position: u16,
    /// The number of the index, or of the table for a primary key.
    pub(super) number: IndexNumber,
    /// Whether the entry's payload, if it has one, contains all columns of the reader.
    pub(super) is_covered: bool,
}

impl From<SeqId> for RowRef {
    fn from(seq: SeqId) -> Self {
        Self {
            seq,
            run: None,
            position: 0,
            number: IndexNumber(0),
            is_covered: false,
        }
    }
}

impl RowRef {
    #[inline(always)]
    pub(super) fn entry(&self) -> Option<Entry<'_>> {
        Some(self.run.as_ref()?.entry(self.position.into()))
    }
}

/// A lazy scan over one range of the primary key or an index. It skips the entries whose key shows that their row is hidden.
pub(super) struct PathScan {
    snapshot: Snapshot,
    /// `None` unless the scan uses the cache.
    space: Option<KeySpace>,
    number: IndexNumber,
    prefix_bytes: usize,
    direction: Direction,
    /// The stored keys that follow the current run.
    unread: Range<Vec<u8>>,
    run: Option<Arc<Run>>,
    /// The remaining positions in `run`.
    positions: Range<usize>,
    /// The cursor, if the current run was read from RocksDB.
    cursor: Option<Box<RangeScan>>,
    /// The number of entries that the cursor has read.
    cursor_entries: usize,
    policy_check: Option<PolicyCheck>,
    /// Whether all entries have the same values in the columns that the policies read.
    pub has_one_verdict: bool,
    pub is_covering: bool,
}

impl PathScan {
    pub fn new(
        reader: &SliceReader,
        index: Option<IndexNumber>,
        range: &KeyRange,
        direction: Direction,
    ) -> Self {
        let number = index.unwrap_or(IndexNumber(reader.slice.table().0));
        let prefix = reader.slice.entries_prefix(number);
        let (from, to) = range.under(&prefix);
        Self {
            snapshot: reader.snapshot.clone(),
            space: reader.key_cache().map(|_| KeySpace::new(&prefix)),
            number,
            prefix_bytes: prefix.len(),
            direction,
            unread: from..to,
            run: None,
            positions: 0..0,
            cursor: None,
            cursor_entries: 0,
            policy_check: reader.key_check().cloned(),
            has_one_verdict: false,
            is_covering: false,
        }
    }

    /// Makes a new scan over the postings of a term also return the marked rows, as if they contained that term. Their entries
    /// exist only in this scan's snapshot, so the scan bypasses the cache.
    #[cold]
    pub fn add_candidates(&mut self, markers: &[Marker]) {
        let (prefix, rest) = self.unread.start.split_at(self.prefix_bytes);
        let term = rest.split(|byte| *byte == index::TERM_END).next();
        let mut stored = [prefix, term.unwrap_or_default(), &[index::TERM_END]].concat();
        let key_start = stored.len();
        for Marker { key, seq, .. } in markers {
            stored.truncate(key_start);
            stored.extend_from_slice(&key.0);
            if self.unread.contains(&stored) {
                let value = index::entry_value(*seq, &key.0, &[]);
                self.snapshot
                    .set_pending(Family::Keys, &stored, Some(value.as_slice()));
                self.space = None;
            }
        }
    }

    /// Returns the next `count` entries, or fewer at the end.
    pub fn take_rows(&mut self, count: usize) -> Result<Vec<RowRef>, Error> {
        let mut rows = Vec::with_capacity(count);
        while rows.len() < count
            && let Some(row) = self.next_row(count - rows.len())?
        {
            rows.push(row);
        }
        Ok(rows)
    }

    /// Appends the remaining entries, and stops once `rows` has more than `rows_max`.
    pub fn append_rows(&mut self, rows: &mut Vec<RowRef>, rows_max: usize) -> Result<(), Error> {
        while rows.len() <= rows_max
            && let Some(row) = self.next_row(READ_ENTRIES)?
        {
            rows.reserve(1 + self.positions.len());
            rows.push(row);
        }
        Ok(())
    }

    /// Returns the part of `range`, which the scan was created for, from its start up to the last entry that it
    /// returned. At the end of the scan, that is the whole range.
    pub fn scanned_part(&self, mut range: KeyRange) -> KeyRange {
        if let Some(run) = &self.run {
            let key = |position| RowKey(run.entry(position).key[1..].to_vec());
            match self.direction {
                Direction::Forward => range.at_most(&key(self.positions.start - 1)),
                Direction::Reverse => range.at_least(&key(self.positions.end)),
            }
        }
        range
    }

    /// Returns the next entry. The caller expects to need `wanted` entries.
    #[inline(always)]
    fn next_row(&mut self, wanted: usize) -> Result<Option<RowRef>, Error> {
        loop {
            let position = match self.direction {
                Direction::Forward => self.positions.next(),
                Direction::Reverse => self.positions.next_back(),
            };
            let Some((position, run)) = position.zip(self.run.as_ref()) else {
                if self.unread.is_empty() {
                    self.run = None;
                    return Ok(None);
                }
                self.next_run(wanted)?;
                continue;
            };
            let entry = run.entry(position);
            let (seq, rest) = hot_tier::split_seq(entry.value)?;
            if let Some(check) = &self.policy_check {
                let key = index::split_entry(&entry.key[1..], rest)?.key;
                if !check.allows_key(&RowKey(key.to_vec()))? {
                    continue;
                }
                self.policy_check.take_if(|_| self.has_one_verdict);
            }
            return Ok(Some(RowRef {
                seq,
                run: Some(Arc::clone(run)),
                position: position as u16,
                number: self.number,
                is_covered: self.is_covering,
            }));
        }
    }

    fn next_run(&mut self, wanted: usize) -> Result<(), Error> {
        let run = match self.cached_run() {
            Some(run) => {
                (self.cursor, self.cursor_entries) = (None, 0);
                run
            }
            None => self.read_run(wanted)?,
        };
        self.positions = run.positions(self.unread_keys());
        if cfg!(debug_assertions) && self.cursor.is_none() {
            self.assert_stored(&run)?;
        }
        let (unread, bounds) = (self.unread_keys(), run.bounds());
        let (passed, next) = match self.direction {
            Direction::Forward if bounds.end < unread.end => (&mut self.unread.start, bounds.end),
            Direction::Reverse if bounds.start > unread.start => {
                (&mut self.unread.end, bounds.start)
            }
            // The run is the last, so this leaves an empty range.
            _ => (&mut self.unread.end, &[][..]),
        };
        passed.truncate(self.prefix_bytes - 1);
        passed.extend_from_slice(next);
        self.run = Some(run);
        Ok(())
    }

    fn unread_keys(&self) -> Range<&[u8]> {
        let Range { start, end } = &self.unread;
        cached_key(start, self.prefix_bytes)..cached_key(end, self.prefix_bytes)
    }

    fn cache(&self) -> Option<(&RangeCache, &KeySpace)> {
        let cache = self.snapshot.store_state().row_cache.ranges.as_ref();
        cache.zip(self.space.as_ref())
    }

    fn cached_run(&self) -> Option<Arc<Run>> {
        let ((cache, space), unread) = (self.cache()?, self.unread_keys());
        match self.direction {
            Direction::Forward => cache.run_at(space, unread.start, self.snapshot.sequence()),
            Direction::Reverse => cache.run_before(space, unread.end, self.snapshot.sequence()),
        }
    }

    /// Reads the next entries from RocksDB. Each further run of a cursor is as long as all before it.
    fn read_run(&mut self, wanted: usize) -> Result<Arc<Run>, Error> {
        let count = wanted.max(self.cursor_entries).min(READ_ENTRIES_MAX);
        let cursor = self.cursor.get_or_insert_with(|| {
            let bounds = (self.unread.start.clone(), self.unread.end.clone());
            let scan = RangeScan::new(&self.snapshot, Family::Keys, bounds, self.direction);
            Box::new(scan)
        });
        let mut run = RunBuilder::with_capacity(count, (count + 2) * ENTRY_BYTES);
        let mut last = None;
        for number in 1..=count {
            let Some((stored, value)) = cursor.next()? else {
                break;
            };
            let (key, row) = (cached_key(stored, self.prefix_bytes), None);
            run.push(&Entry { key, value, row });
            last = (number == count).then(|| key_encoding::joined(key, &[0]));
        }
        self.cursor_entries += count;
        let unread = self.unread_keys();
        let run = run.finish(match (&last, self.direction) {
            (None, _) => unread,
            (Some(after), Direction::Forward) => unread.start..after,
            (Some(after), Direction::Reverse) => &after[..after.len() - 1]..unread.end,
        });
        if let Some((_, space)) = self.cache() {
            offer(&self.snapshot, space, &run);
        }
        Ok(Arc::new(run))
    }

    fn assert_stored(&self, run: &Run) -> Result<(), Error> {
        let (unread, bounds) = (self.unread_keys(), run.bounds());
        let stored = |key| key_encoding::joined(&self.unread.start[..self.prefix_bytes - 1], key);
        let keys = (
            stored(unread.start.max(bounds.start)),
            stored(unread.end.min(bounds.end)),
        );
        let mut scan = RangeScan::new(&self.snapshot, Family::Keys, keys, Direction::Forward);
        let mut cached = self.positions.clone().map(|position| run.entry(position));
        loop {
            let item = scan.next()?;
            let item = item.map(|(key, value)| (cached_key(key, self.prefix_bytes), value));
            let entry = cached.next().map(|entry| (entry.key, entry.value));
            assert_eq!(entry, item, "I4: a cached run differs from its snapshot");
            if item.is_none() {
                return Ok(());
            }
        }
    }
}

impl Iterator for PathScan {
    type Item = Result<RowRef, Error>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.next_row(READ_ENTRIES).transpose()
    }
}

/// Offers a run that the cache did not have.
fn offer(snapshot: &Snapshot, space: &KeySpace, run: &Run) {
    let cache = &snapshot.store_state().row_cache;
    cache.key_misses.fetch_add(1, Ordering::Relaxed);
    if let Some(ranges) = &cache.ranges {
        ranges.fill(space, run, snapshot.sequence());
    }
}

impl SliceReader {
    /// Finds the live row with this key. Keys are always in RocksDB, so no segment is read.
    ///
    /// If the reader [checks whole rows](Self::checks_whole_rows), the row may be hidden. Only fetching it shows that.
    pub fn find(&self, key: &RowKey) -> Result<Option<RowRef>, Error> {
        self.require_current_keys()?;
        let found = match self.key_cache() {
            Some(cache) => self.find_in(cache, key)?,
            None => hot_tier::live_seq(&self.snapshot, &self.slice, key)?.map(RowRef::from),
        };
        match found {
            Some(_) if !self.allows_key(key)? => Ok(None),
            found => Ok(found),
        }
    }

    /// Returns true if the recent commits show that no primary key from `first` to `last` has changed since the snapshot.
    #[must_use]
    pub fn has_latest_keys(&self, first: &RowKey, last: &RowKey) -> bool {
        let (snapshot, prefix) = (&self.snapshot, self.slice.prefix());
        let start = key_encoding::joined(cached_key(prefix, prefix.len()), &first.0);
        let end = [cached_key(prefix, prefix.len()), &last.0, &[0]].concat();
        let cache = snapshot.store_state().row_cache.ranges.as_ref();
        snapshot.has_only_stored_keys(&self.slice)
            && cache.is_some_and(|cache| {
                cache.is_unchanged(&KeySpace::new(prefix), &start..&end, snapshot.sequence())
            })
    }

    fn find_in(&self, cache: &RangeCache, key: &RowKey) -> Result<Option<RowRef>, Error> {
        let (snapshot, prefix) = (&self.snapshot, self.slice.prefix());
        if let Some(log) = snapshot.read_log() {
            log.add_key(&self.slice, key);
        }
        let (space, stored) = (KeySpace::new(prefix), self.slice.index_key(key));
        let key = cached_key(&stored, prefix.len());
        let run = match cache.run_at(&space, key, snapshot.sequence()) {
            Some(run) => run,
            None => {
                let mut run = RunBuilder::with_capacity(1, 3 * key.len() + ENTRY_BYTES);
                snapshot.read(Family::Keys, &stored, |value| {
                    let row = None;
                    run.push(&Entry { key, value, row });
                    Ok(())
                })?;
                let run = run.finish(key..&key_encoding::joined(key, &[0]));
                offer(snapshot, &space, &run);
                Arc::new(run)
            }
        };
        let position = run.find(key);
        let value = position.map(|position| run.entry(position).value);
        debug_assert_eq!(
            value,
            snapshot.get(Family::Keys, &stored)?.as_deref(),
            "I4: a cached key differs from its snapshot"
        );
        let seq = value.map(hot_tier::decode_seq).transpose()?;
        Ok(seq.zip(position).map(|(seq, position)| RowRef {
            seq,
            run: Some(run),
            position: position as u16,
            number: IndexNumber(self.slice.table().0),
            is_covered: false,
        }))
    }

    /// Returns the cache if the reader uses it for keys. It has only the committed keys of this node.
    #[inline]
    pub(super) fn key_cache(&self) -> Option<&RangeCache> {
        let cache = self.snapshot.store_state().row_cache.ranges.as_ref();
        cache.filter(|_| self.caches_keys)
    }
}
