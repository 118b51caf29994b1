//! Tracks where deleted data is: the ranges that commits have deleted, and the ranges in which scans have skipped many
//! deletion markers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rocksdb::perf::{PerfStatsLevel, set_perf_stats};
use rocksdb::{DBRawIteratorWithThreadMode, PerfContext, PerfMetric};
use serde::{Deserialize, Serialize};

use crate::db::{Database, Family};
use crate::hot_tier::Direction;
use crate::system_records::Space;
use crate::worker::Signal;

/// The range deletes whose space has not been reclaimed, by RocksDB sequence number. They belong to the node.
pub(crate) const DELETED_RANGES: Space<u64, DeletedRanges> = Space::new(96, "deleted ranges");

/// The number of steps after a seek in which a scan counts markers. Counting every step would slow down long scans.
const COUNTED_STEPS: u32 = 64;

/// A step that skips fewer markers costs too little to be worth tracking.
const TRACKED_MARKERS_MIN: u64 = 64;

/// The number of tracked markers after which the thread plans again.
const MARKERS_PER_WAKE_UP: u64 = 16_384;

/// The number of tracked ranges at which tracking starts over.
const TRACKED_RANGES_MAX: usize = 4_096;

thread_local! {
    /// RocksDB's counters for the current thread.
    static COUNTERS: PerfContext = PerfContext::default();
}

/// A range of keys in one column family.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct KeySpan {
    pub family: Family,
    pub start: Vec<u8>,
    pub end: Vec<u8>,
}

impl KeySpan {
    pub fn new(family: Family, start: &[u8], end: &[u8]) -> Self {
        Self {
            family,
            start: start.to_vec(),
            end: end.to_vec(),
        }
    }

    /// Returns the span to record for a range delete. Such a range often starts at the first stored key. That key is
    /// truncated to the length of the end, so that the record keeps no primary key of a purged user.
    pub fn of_deleted(family: Family, range: &Range<Vec<u8>>) -> Self {
        let length = range.start.len().min(range.end.len());
        Self::new(family, &range.start[..length], &range.end)
    }

    pub fn covers(&self, other: &Self) -> bool {
        self.family == other.family && self.start <= other.start && other.end <= self.end
    }

    /// Moves the end up to that of `other`, unless it is already higher.
    pub fn extend_to(&mut self, other: &Self) {
        if other.end > self.end {
            self.end.clone_from(&other.end);
        }
    }
}

/// The stored record of a commit's range deletes.
#[derive(Serialize, Deserialize)]
pub(crate) struct DeletedRanges {
    /// RocksDB's sequence number of the commit. Older snapshots can still read the deleted data.
    pub sequence: u64,
    pub spans: Vec<KeySpan>,
}

/// The reports that readers and writers leave for the reclaiming thread.
#[derive(Default)]
pub(crate) struct Garbage {
    state: Mutex<GarbageState>,
    skipped_markers: AtomicU64,
}

/// The part of [`Garbage`] that needs a lock.
#[derive(Default)]
struct GarbageState {
    thread: Option<Signal>,
    /// For each start of a scan: the latest span with markers, and the number of markers that such scans have skipped.
    skipped: BTreeMap<(Family, Vec<u8>), (KeySpan, u64)>,
    markers_since_wake_up: u64,
}

impl Garbage {
    pub fn attach(&self, thread: Signal) {
        self.state().thread = Some(thread);
        self.wake();
    }

    pub fn has_thread(&self) -> bool {
        self.state().thread.is_some()
    }

    pub fn wake(&self) {
        if let Some(thread) = &self.state().thread {
            thread.wake();
        }
    }

    /// Returns the number of markers that scans have skipped since startup.
    pub fn skipped_markers(&self) -> u64 {
        self.skipped_markers.load(Ordering::Relaxed)
    }

    /// Returns the spans in which scans have skipped markers, each with the total for all scans.
    pub fn skipped_spans(&self) -> Vec<(KeySpan, u64)> {
        self.state().skipped.values().cloned().collect()
    }

    pub fn forget_skipped(&self, compacted: &KeySpan) {
        // A scan that ran during the compaction may have moved the end of its span.
        self.state().skipped.retain(|_, (span, _)| {
            span.family != compacted.family
                || span.start > compacted.end
                || span.end < compacted.start
        });
    }

    fn track(&self, scan_start: &[u8], span: KeySpan, markers: u64) {
        let mut state = self.state();
        if state.skipped.len() >= TRACKED_RANGES_MAX {
            state.skipped.clear();
        }
        let key = (span.family, scan_start.to_vec());
        let before = state.skipped.get(&key).map_or(0, |(_, total)| *total);
        state.skipped.insert(key, (span, before + markers));
        state.markers_since_wake_up += markers;
        if state.markers_since_wake_up >= MARKERS_PER_WAKE_UP {
            state.markers_since_wake_up = 0;
            drop(state);
            self.wake();
        }
    }

    fn state(&self) -> MutexGuard<'_, GarbageState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// RocksDB's iterator over a column family.
pub(crate) type RawIterator<'a> = DBRawIteratorWithThreadMode<'a, Database>;

/// The moves of one scan, which count the deletion markers that they skip.
pub(crate) struct MarkerCounter<K> {
    family: Family,
    /// The bounds of the scan.
    bounds: Range<K>,
    steps_since_seek: u32,
}

impl<K: AsRef<[u8]>> MarkerCounter<K> {
    pub fn new(family: Family, bounds: Range<K>) -> Self {
        Self {
            family,
            bounds,
            steps_since_seek: 0,
        }
    }

    /// Moves to `key`, or to the nearest key in the given direction.
    pub fn seek(
        &mut self,
        garbage: &Garbage,
        iterator: &mut RawIterator<'_>,
        direction: Direction,
        key: &[u8],
    ) {
        self.steps_since_seek = 0;
        let before = Counts::start(direction);
        match direction {
            Direction::Forward => iterator.seek(key),
            Direction::Reverse => iterator.seek_for_prev(key),
        }
        self.report(garbage, iterator, direction, before);
    }

    /// Moves to the next key in the given direction.
    #[inline]
    pub fn step(
        &mut self,
        garbage: &Garbage,
        iterator: &mut RawIterator<'_>,
        direction: Direction,
    ) {
        let before = (self.steps_since_seek < COUNTED_STEPS).then(|| Counts::start(direction));
        match direction {
            Direction::Forward => iterator.next(),
            Direction::Reverse => iterator.prev(),
        }
        if let Some(before) = before {
            self.steps_since_seek += 1;
            self.report(garbage, iterator, direction, before);
        }
    }

    fn report(
        &self,
        garbage: &Garbage,
        iterator: &RawIterator<'_>,
        direction: Direction,
        before: Counts,
    ) {
        let markers = Counts::read(direction).markers_since(before);
        stop_counting();
        if markers > 0 {
            garbage
                .skipped_markers
                .fetch_add(markers, Ordering::Relaxed);
        }
        if markers >= TRACKED_MARKERS_MIN {
            let (start, end) = (self.bounds.start.as_ref(), self.bounds.end.as_ref());
            let span = match direction {
                Direction::Forward => {
                    KeySpan::new(self.family, start, iterator.key().unwrap_or(end))
                }
                Direction::Reverse => {
                    KeySpan::new(self.family, iterator.key().unwrap_or(start), end)
                }
            };
            garbage.track(start, span, markers);
        }
    }
}

/// Turns RocksDB's counters off for the current thread. They are on by default, and slow down every key comparison in a
/// memtable. Only a [`MarkerCounter`] needs them, and it turns them on for each move that it counts.
pub(crate) fn stop_counting() {
    set_perf_stats(PerfStatsLevel::Disable);
}

/// Returns the number of deletion markers that a move of an iterator skips.
pub(crate) fn count_markers(step: impl FnOnce()) -> u64 {
    let before = Counts::start(Direction::Forward);
    step();
    let after = Counts::read(Direction::Forward);
    stop_counting();
    after.markers - before.markers
}

/// A reading of the current thread's counters.
#[derive(Clone, Copy)]
struct Counts {
    markers: u64,
    memtable_steps: u64,
}

impl Counts {
    /// Turns the counters on and reads them.
    fn start(direction: Direction) -> Self {
        set_perf_stats(PerfStatsLevel::EnableCount);
        Self::read(direction)
    }

    fn read(direction: Direction) -> Self {
        COUNTERS.with(|counters| Self {
            markers: counters.metric(PerfMetric::InternalDeleteSkippedCount),
            memtable_steps: counters.metric(match direction {
                Direction::Forward => PerfMetric::NextOnMemtableCount,
                Direction::Reverse => PerfMetric::PrevOnMemtableCount,
            }),
        })
    }

    /// Returns the number of markers skipped since `before`. A range delete leaves no marker per key, but a scan still
    /// steps over its keys in the same memtable. Two such steps cost as much as a marker and the value that it hides.
    fn markers_since(self, before: Self) -> u64 {
        let markers = self.markers.saturating_sub(before.markers);
        let hidden = self.memtable_steps.saturating_sub(before.memtable_steps) / 2;
        if hidden < TRACKED_MARKERS_MIN {
            markers
        } else {
            markers.max(hidden)
        }
    }
}
