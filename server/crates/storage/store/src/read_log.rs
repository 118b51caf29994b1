//! Records what a transaction reads, so that its commit can be rejected if any of it has changed. A live query
//! that is re-executed records its reads in the same way.
//!
//! A read through the primary key or an index is recorded as a key range, which also covers the keys that did not
//! exist. Any other read is recorded as the whole slice. [`summary`] turns the log into the reads of a command, and
//! [`validation`] checks those.

mod lock_key;
mod summary;
pub mod validation;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kalam_model::{IndexNumber, LookupKey, RowKey, TableNumber, UserId};

use crate::error::Error;
use crate::hot_tier::KeyRange;
use crate::key_encoding::Slice;
pub use lock_key::LockKey;

/// The memory limit of a log. Beyond it, a slice in which another range is read counts as read entirely.
const BYTES_MAX: usize = 16 << 20;

/// The memory of a log entry without its keys.
const ENTRY_BYTES: usize = 96;

/// The maximum number of lookups by nested subqueries. Beyond it, a lookup counts as one of the whole table.
const LOOKUPS_MAX: usize = 1_024;

/// Ranges of index entries, or of primary keys if the index is `None`. They are sorted by index and then by start.
pub type ReadRanges = Vec<(Option<IndexNumber>, KeyRange)>;

/// The reads that a [`ReadLog`] records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadTracking {
    /// Only the memberships that policies look up.
    Memberships,
    /// Also all rows, as SERIALIZABLE requires.
    Everything,
}

/// The reads of one transaction in one snapshot. Clones share the log.
#[derive(Clone)]
pub struct ReadLog(Arc<SharedLog>);

struct SharedLog {
    tracks_everything: AtomicBool,
    reads: Mutex<LoggedReads>,
    /// A second log, which receives all reads of the current statement.
    statement: Mutex<Option<ReadLog>>,
}

#[derive(Default)]
struct LoggedReads {
    /// The ranges that were read in each slice, or `None` if the whole slice was read.
    slices: BTreeMap<Slice, Option<BTreeSet<LoggedRange>>>,
    memberships: BTreeSet<(TableNumber, UserId)>,
    lookups: BTreeSet<LookupKey>,
    /// The reads of the current statement, if it has FOR UPDATE.
    lock_keys: Option<Vec<LockKey>>,
    bytes: usize,
}

/// A range of primary keys or index entries.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LoggedRange {
    /// The index, or `None` for the primary key.
    pub index: Option<IndexNumber>,
    pub keys: KeyRange,
    /// Whether the range is one primary key, or one value of a unique index.
    pub is_unique: bool,
}

impl ReadLog {
    #[must_use]
    pub fn new(tracking: ReadTracking) -> Self {
        Self(Arc::new(SharedLog {
            tracks_everything: AtomicBool::new(tracking == ReadTracking::Everything),
            reads: Mutex::default(),
            statement: Mutex::default(),
        }))
    }

    /// Records the reads of rows from here on.
    pub fn track_everything(&self) {
        self.0.tracks_everything.store(true, Ordering::Relaxed);
    }

    #[must_use]
    pub fn tracks_everything(&self) -> bool {
        self.0.tracks_everything.load(Ordering::Relaxed)
    }

    /// Returns whether this log or the log of the current statement records the reads of rows.
    pub(crate) fn records_rows(&self) -> bool {
        self.tracks_everything() || self.statement().is_some()
    }

    /// Starts to record all reads in a second log too, whichever reads this log tracks.
    pub fn begin_statement(&self) {
        *self.statement() = Some(Self::new(ReadTracking::Everything));
    }

    /// Ends the second log, and returns it unless it has already ended.
    #[must_use]
    pub fn end_statement(&self) -> Option<Self> {
        self.statement().take()
    }

    /// Runs a lookup that the second log records only if it finds nothing. No other read may run concurrently.
    pub fn record_if_missing(
        &self,
        exists: impl Fn() -> Result<bool, Error>,
    ) -> Result<bool, Error> {
        let Some(statement) = self.end_statement() else {
            return exists();
        };
        let found = exists();
        *self.statement() = Some(statement);
        Ok(found? || exists()?)
    }

    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.lock().bytes
    }

    /// Starts to list the reads as lock keys, including repeated reads.
    pub fn list_lock_keys(&self) {
        self.lock().lock_keys = Some(Vec::new());
    }

    /// Ends the list of lock keys, and returns it.
    #[must_use]
    pub fn take_lock_keys(&self) -> Vec<LockKey> {
        self.lock().lock_keys.take().unwrap_or_default()
    }

    /// Returns the slices whose rows were read, each with its ranges, or `None` if the whole slice was read.
    #[must_use]
    pub fn slices(&self) -> Vec<(Slice, Option<ReadRanges>)> {
        let listed = |ranges: &BTreeSet<LoggedRange>| -> ReadRanges {
            let ranges = ranges.iter();
            ranges
                .map(|range| (range.index, range.keys.clone()))
                .collect()
        };
        let reads = self.lock();
        let slices = reads.slices.iter();
        slices
            .map(|(slice, ranges)| (slice.clone(), ranges.as_ref().map(listed)))
            .collect()
    }

    /// Returns the keys that the nested subqueries of policies looked up.
    #[must_use]
    pub fn lookups(&self) -> Vec<LookupKey> {
        self.lock().lookups.iter().copied().collect()
    }

    /// Records that a policy looked up the user's rows in a membership table.
    pub fn add_memberships(&self, table: TableNumber, user: &UserId) {
        if let Some(statement) = &*self.statement() {
            statement.add_memberships(table, user);
        }
        let mut reads = self.lock();
        if reads.memberships.insert((table, user.clone())) {
            reads.bytes += ENTRY_BYTES + user.as_str().len();
        }
    }

    /// Records the keys that the nested subqueries of a policy looked up.
    pub fn add_lookups(&self, keys: &[LookupKey]) {
        if let Some(statement) = &*self.statement() {
            statement.add_lookups(keys);
        }
        let mut reads = self.lock();
        for key in keys {
            let has_room = reads.lookups.len() < LOOKUPS_MAX || reads.lookups.contains(key);
            let key = if has_room {
                *key
            } else {
                LookupKey::any(key.table)
            };
            if reads.lookups.insert(key) {
                reads.bytes += size_of::<LookupKey>();
            }
        }
    }

    /// Records that a whole slice was read.
    pub fn add_slice(&self, slice: &Slice) {
        if let Some(statement) = &*self.statement() {
            statement.add_slice(slice);
        }
        if self.tracks_everything() {
            let mut reads = self.lock();
            reads.add_lock_key(slice, None, &KeyRange::default());
            *reads.ranges_of(slice) = None;
        }
    }

    /// Like [`add_slice`](Self::add_slice), even if the log tracks no other rows.
    pub fn require_unchanged(&self, slice: &Slice) {
        if let Some(statement) = &*self.statement() {
            statement.add_slice(slice);
        }
        *self.lock().ranges_of(slice) = None;
    }

    /// Records the lookup of a primary key.
    pub(crate) fn add_key(&self, slice: &Slice, key: &RowKey) {
        self.add_range(slice, || LoggedRange {
            index: None,
            keys: KeyRange::with_prefix(key),
            is_unique: true,
        });
    }

    /// Records a range, which is only built if the log tracks rows.
    pub(crate) fn add_range(&self, slice: &Slice, range: impl FnOnce() -> LoggedRange) {
        let statement = self.statement().clone();
        match (statement, self.tracks_everything()) {
            (None, false) => {}
            (None, true) => self.insert_range(slice, range()),
            (Some(statement), false) => statement.insert_range(slice, range()),
            (Some(statement), true) => {
                let range = range();
                statement.insert_range(slice, range.clone());
                self.insert_range(slice, range);
            }
        }
    }

    fn insert_range(&self, slice: &Slice, range: LoggedRange) {
        let mut reads = self.lock();
        reads.add_lock_key(slice, range.index, &range.keys);
        let is_full = reads.bytes > BYTES_MAX;
        let logged = reads.ranges_of(slice);
        match logged {
            Some(ranges) if !is_full => {
                let bytes = ENTRY_BYTES + range.keys.heap_bytes();
                if ranges.insert(range) {
                    reads.bytes += bytes;
                }
            }
            _ => *logged = None,
        }
    }

    fn statement(&self) -> MutexGuard<'_, Option<Self>> {
        (self.0.statement.lock()).unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, LoggedReads> {
        self.0.reads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LoggedReads {
    fn add_lock_key(&mut self, slice: &Slice, index: Option<IndexNumber>, range: &KeyRange) {
        if let Some(keys) = &mut self.lock_keys
            && keys.len() < LockKey::PER_STATEMENT_MAX
        {
            keys.push(LockKey::of_range(slice, index, range));
        }
    }

    fn ranges_of(&mut self, slice: &Slice) -> &mut Option<BTreeSet<LoggedRange>> {
        self.slices.entry(slice.clone()).or_insert_with(|| {
            self.bytes += ENTRY_BYTES + slice.prefix().len();
            Some(BTreeSet::new())
        })
    }
}
