//! The cached runs of one key space. They never overlap, and a change replaces them with copies.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::map_key::MapKey;
use crate::run::{Entry, Run, RunBuilder};

/// The buffer size at which a run is split. Each write to a cached key copies its run.
const RUN_BYTES_MAX: usize = 6 << 10;

/// A smaller run is merged into a changed neighbour. Otherwise a queue would leave ever more empty runs behind.
const SMALL_RUN_BYTES: usize = RUN_BYTES_MAX / 8;

/// The memory of a map entry in half-full nodes, and of the first node of a map.
const MAP_ENTRY_BYTES: usize = 160;
const MAP_BYTES: usize = 1 << 10;

/// The idleness at which a run is dropped. A write adds one for each key, so runs that nobody reads stop slowing writes.
const IDLENESS_MAX: usize = 128;

/// The idleness that a visit of the clock adds. A new run starts with it, so the first visit drops a run that was read once.
const IDLENESS_OF_VISIT: usize = IDLENESS_MAX / 2;

/// The number of runs that the clock visits while it holds a lock.
const VISITS_PER_STEP: usize = 16;

/// The change to one key.
pub(crate) enum Change<'a> {
    Put(&'a [u8]),
    Delete,
    /// Adds this entry's row, if the cached entry has the same value.
    AddRow(&'a Entry<'a>),
}

/// A commit that is writing to a run.
#[derive(Clone, Copy)]
pub(crate) struct Writer {
    pub id: usize,
    /// A sequence number from before the commit. The run is valid up to it.
    pub valid_until: u64,
}

struct CachedRun {
    run: Arc<Run>,
    valid_from: u64,
    writer: Option<Writer>,
    /// A read sets it to 0.
    idleness: AtomicUsize,
}

/// The runs of a key space by their start.
#[derive(Default)]
pub(crate) struct RunMap {
    runs: BTreeMap<MapKey, CachedRun>,
    run_bytes: usize,
}

impl RunMap {
    /// Returns the memory of the map, which is 0 if it is empty.
    pub fn bytes(&self) -> usize {
        self.run_bytes + if self.runs.is_empty() { 0 } else { MAP_BYTES }
    }

    /// Returns the run that covers the last key up to `key`, if it is valid at the sequence number.
    pub fn read(&self, key: Bound<&[u8]>, sequence: Option<u64>) -> Option<Arc<Run>> {
        let cached = self.covering(key)?;
        let valid_until = cached.writer.map_or(u64::MAX, |writer| writer.valid_until);
        if sequence.is_some_and(|own| own < cached.valid_from || own > valid_until) {
            return None;
        }
        if cached.idleness.load(Ordering::Relaxed) != 0 {
            cached.idleness.store(0, Ordering::Relaxed);
        }
        Some(Arc::clone(&cached.run))
    }

    /// Adds a run that no commit is writing to.
    pub fn fill(&mut self, run: &Run, valid_from: u64) {
        // A commit must find its runs again, to patch them.
        let is_free = (self.near(run.bounds()))
            .all(|(_, old)| old.writer.is_none() || !old.overlaps(run.bounds()));
        if is_free {
            let entries = Vec::from_iter(run.entries());
            self.replace(run.bounds(), entries, valid_from, IDLENESS_OF_VISIT);
        }
    }

    pub fn add_rows(&mut self, changes: &[(&[u8], Change<'_>)]) {
        self.apply(changes, None, 0);
    }

    /// Ends the validity of the run that covers a key, before a commit writes the key.
    pub fn begin_write(&mut self, key: &[u8], writer: Writer) {
        let last = self.runs.range_mut(..=MapKey::new(key)).next_back();
        let Some((start, cached)) = last.filter(|(_, own)| key < own.run.bounds().end) else {
            return;
        };
        let idleness = cached.idleness.get_mut();
        *idleness += 1;
        // The order of two concurrent commits is unknown.
        if cached.writer.get_or_insert(writer).id != writer.id || *idleness >= IDLENESS_MAX {
            let start = start.clone();
            self.remove(&start);
        }
    }

    /// Patches the runs of a writer, whose commit is in all snapshots from `sequence` on.
    pub fn finish_write(&mut self, changes: &[(&[u8], Change<'_>)], writer: usize, sequence: u64) {
        self.apply(changes, Some(writer), sequence);
    }

    /// Removes the run that covers a key.
    pub fn remove_at(&mut self, key: &[u8]) {
        self.remove_near(key..key, |cached| cached.run.bounds().contains(&key));
    }

    pub fn remove_range(&mut self, keys: Range<&[u8]>) {
        self.remove_near(keys.clone(), |cached| cached.overlaps(keys.clone()));
    }

    /// Moves the clock over some runs from `start` on. Returns the start of the next run, if there is one.
    pub fn visit(&mut self, start: &MapKey) -> Option<MapKey> {
        let mut idle = Vec::new();
        let mut runs = self.runs.range_mut(start..);
        for (start, cached) in runs.by_ref().take(VISITS_PER_STEP) {
            let idleness = cached.idleness.get_mut();
            *idleness += IDLENESS_OF_VISIT;
            idle.extend((*idleness >= IDLENESS_MAX).then(|| start.clone()));
        }
        let next = runs.next().map(|(start, _)| start.clone());
        for start in &idle {
            self.remove(start);
        }
        next
    }

    /// Applies changes with ascending keys to the runs that have this writer, or none.
    fn apply(&mut self, mut changes: &[(&[u8], Change<'_>)], writer: Option<usize>, sequence: u64) {
        while let Some((first, _)) = changes.first() {
            let cached = self.covering(Bound::Included(first));
            let Some(cached) = cached.filter(|own| own.writer.map(|own| own.id) == writer) else {
                changes = &changes[1..];
                continue;
            };
            let run = Arc::clone(&cached.run);
            let count = changes.partition_point(|(key, _)| *key < run.bounds().end);
            let mut entries = Vec::with_capacity(run.entries().len() + count);
            entries.extend(run.entries());
            for (key, change) in changes.split_off(..count).unwrap_or_default() {
                change.apply(key, &mut entries);
            }
            self.replace(run.bounds(), entries, sequence, IDLENESS_MAX);
        }
    }

    /// Makes `entries` the contents of a range. The other parts of the runs that it overlaps stay cached.
    fn replace(
        &mut self,
        bounds: Range<&[u8]>,
        entries: Vec<Entry<'_>>,
        mut valid_from: u64,
        mut idleness: usize,
    ) {
        let old = self.remove_near(bounds.clone(), |cached| {
            let is_small = cached.run.buffer_bytes() < SMALL_RUN_BYTES;
            cached.overlaps(bounds.clone()) || (is_small && cached.writer.is_none())
        });
        let (mut entries, Range { mut start, mut end }) = (entries, bounds);
        for cached in &old {
            let (run, own) = (&cached.run, cached.run.bounds());
            if own.start < start {
                entries.splice(..0, run.entries().take(run.position(start)));
                start = own.start;
            }
            if own.end > end {
                entries.extend(run.entries().skip(run.position(end)));
                end = own.end;
            }
            valid_from = valid_from.max(cached.valid_from);
            idleness = idleness.min(cached.idleness.load(Ordering::Relaxed));
        }
        let mut rest = &entries[..];
        loop {
            let run = take_run(&mut rest, start..end);
            self.run_bytes += memory_bytes(&run);
            let cached = CachedRun {
                run: Arc::new(run),
                valid_from,
                writer: None,
                idleness: AtomicUsize::new(idleness),
            };
            self.runs.insert(MapKey::new(start), cached);
            let Some(next) = rest.first() else { break };
            start = next.key;
        }
    }

    fn covering(&self, key: Bound<&[u8]>) -> Option<&CachedRun> {
        let before = (Bound::Unbounded, key.map(MapKey::new));
        let (_, cached) = self.runs.range(before).next_back()?;
        let covers = match key {
            Bound::Included(key) => key < cached.run.bounds().end,
            Bound::Excluded(key) => key <= cached.run.bounds().end,
            Bound::Unbounded => false,
        };
        covers.then_some(cached)
    }

    /// Returns the runs that overlap or touch a range.
    fn near(&self, keys: Range<&[u8]>) -> impl Iterator<Item = (&MapKey, &CachedRun)> {
        let before = self.runs.range(..=MapKey::new(keys.end)).rev();
        before.take_while(move |(_, cached)| cached.run.bounds().end >= keys.start)
    }

    fn remove_near(
        &mut self,
        keys: Range<&[u8]>,
        is_removed: impl Fn(&CachedRun) -> bool,
    ) -> Vec<CachedRun> {
        let removed = self.near(keys).filter(|(_, cached)| is_removed(cached));
        let starts = Vec::from_iter(removed.map(|(start, _)| start.clone()));
        Vec::from_iter(starts.iter().filter_map(|start| self.remove(start)))
    }

    fn remove(&mut self, start: &MapKey) -> Option<CachedRun> {
        let cached = self.runs.remove(start)?;
        self.run_bytes -= memory_bytes(&cached.run);
        Some(cached)
    }
}

impl CachedRun {
    fn overlaps(&self, keys: Range<&[u8]>) -> bool {
        let own = self.run.bounds();
        own.start < keys.end && keys.start < own.end
    }
}

impl<'a> Change<'a> {
    fn apply(&self, key: &'a [u8], entries: &mut Vec<Entry<'a>>) {
        let row = None;
        match (self, entries.binary_search_by(|entry| entry.key.cmp(key))) {
            (Self::Put(value), Ok(at)) => entries[at] = Entry { key, value, row },
            (Self::Put(value), Err(at)) => entries.insert(at, Entry { key, value, row }),
            (Self::Delete, Ok(at)) => drop(entries.drain(at..=at)),
            (Self::AddRow(new), Ok(at)) if entries[at].value == new.value => entries[at] = **new,
            (Self::Delete | Self::AddRow(_), _) => {}
        }
    }
}

/// Builds a run from the first of `entries`, which are all entries within `bounds`.
fn take_run(entries: &mut &[Entry<'_>], bounds: Range<&[u8]>) -> Run {
    let (mut count, mut bytes) = (0, 0);
    while bytes < RUN_BYTES_MAX && count < entries.len() {
        bytes += entries[count].inline_bytes();
        count += 1;
    }
    let own = entries.split_off(..count).unwrap_or_default();
    let end = entries.first().map_or(bounds.end, |next| next.key);
    let mut run = RunBuilder::with_capacity(count, bytes + bounds.start.len() + end.len());
    own.iter().for_each(|entry| run.push(entry));
    run.finish(bounds.start..end)
}

fn memory_bytes(run: &Run) -> usize {
    MAP_ENTRY_BYTES + run.bounds().start.len() + run.memory_bytes()
}
