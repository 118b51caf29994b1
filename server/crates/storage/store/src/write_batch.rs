//! Write batches. A batch collects the writes of one or more commands and commits them atomically (I3).
//!
//! A batch is an ordered overlay on the database. Reads through it see its own writes, so each command sees the effects
//! of the commands before it.

mod conflicts;
mod entries;
mod preview;
mod unused_keys;

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::{Arc, LazyLock, PoisonError};

use rocksdb::{ReadOptions, WriteBatch, WriteOptions};

pub use conflicts::{ReadSet, WrittenKeys};
pub(crate) use entries::Entries;

use crate::db::commit_capture::{commit_and_capture, is_noted_record};
use crate::db::erasure::stale_ranges::{StaleWrites, Write};
use crate::db::reclaim::garbage::{
    DELETED_RANGES, DeletedRanges, KeySpan, MarkerCounter, stop_counting,
};
use crate::db::{Entry, Family, Reader, StoreState, Visit};
use crate::error::Error;
use crate::hot_tier::Direction;
use crate::key_encoding::Slice;
use crate::read_log::ReadLog;
use crate::record_cache::RecordCache;
use crate::row_cache;
use crate::snapshot::Snapshot;

/// Up to this many keys are deleted individually instead of with a range delete. With 2,000 range deletes in memory, a
/// read takes 30 times as long.
const SINGLE_DELETES_MAX: usize = 1_024;

/// More data than this gets a range delete even if it has few keys, because only then is its space reclaimed promptly.
const SINGLE_DELETES_BYTES_MAX: usize = 256 << 10;

/// The spare capacity of an encoded commit, for its header and the records that follow a draft.
const SPARE_COMMIT_BYTES: usize = 512;

/// The encoded type, column family and lengths of a write.
const WRITE_HEADER_BYTES: usize = 8;

/// The options of point reads. `get_cf` would allocate them for each read.
static READ_OPTIONS: LazyLock<ReadOptions> = LazyLock::new(ReadOptions::default);

/// The choice of whether a commit waits for an fsync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sync {
    Yes,
    No,
}

/// Uncommitted writes on top of the latest state of the database.
///
/// Batches do not detect conflicts. Only the store's single writer may use them, or code that has exclusive use of the
/// keys it writes. Another thread may fill a batch for the writer if it [records its reads](Self::record_reads).
pub struct Batch {
    inner: Arc<StoreState>,
    overlays: [FamilyOverlay; Family::COUNT],
    /// The undo log since the savepoint, oldest change first. `None` if the batch was empty at the savepoint.
    undo: Option<Vec<Undo>>,
    /// The reads of the database, while they are recorded.
    reads: Option<conflicts::RecordedReads>,
    /// The writes that were [encoded ahead](Self::encode_ahead) of the commit. They are older than the overlays.
    encoded: Option<EncodedWrites>,
    /// The snapshot that serves all reads and takes all writes, if the batch is [over](Self::over) one.
    over: Option<Snapshot>,
    /// The last [preview](Self::preview), which also takes all later writes.
    preview: Option<Snapshot>,
    unused: unused_keys::UnusedKeys,
    may_change_cached_records: bool,
    stale: StaleWrites,
    /// The encoded records of segments and uploads, whose files a continuous backup must copy.
    noted_records: Vec<Entry>,
}

/// Writes in RocksDB's format.
struct EncodedWrites {
    writes: WriteBatch,
    sync: Sync,
    /// The range deletes among the writes.
    deleted: Vec<KeySpan>,
    /// Ranges that contain all writes to `keys`, for the row cache.
    key_spans: Vec<Range<Vec<u8>>>,
}

/// A write to one key. A `value` of `None` deletes the key.
#[derive(Clone, Debug)]
pub struct RawWrite {
    pub family: Family,
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
}

/// The uncommitted writes to one column family.
#[derive(Default)]
struct FamilyOverlay {
    entries: Entries,
    /// The deleted ranges. They hide keys in the database, but not `entries`, which are newer.
    deleted: Vec<Range<Vec<u8>>>,
}

/// The information needed to undo one write.
enum Undo {
    Entry {
        family: Family,
        key: Vec<u8>,
        previous: Option<Option<Vec<u8>>>,
    },
    Range {
        family: Family,
        removed: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    },
}

impl Batch {
    pub(crate) fn new(inner: Arc<StoreState>) -> Self {
        stop_counting();
        Self {
            inner,
            overlays: Default::default(),
            undo: None,
            reads: None,
            encoded: None,
            over: None,
            preview: None,
            unused: Default::default(),
            may_change_cached_records: false,
            stale: StaleWrites::default(),
            noted_records: Vec::new(),
        }
    }

    /// Creates a batch that reads a snapshot instead of the latest state, for the writes of an open transaction. It has
    /// no savepoints and is never committed, but [becomes a new snapshot](Self::into_snapshot).
    #[must_use]
    pub fn over(snapshot: &Snapshot) -> Self {
        let mut batch = Self::new(Arc::clone(snapshot.store_state()));
        batch.over = Some(snapshot.clone());
        batch
    }

    /// Returns the snapshot that the batch is [over](Self::over), with the batch's writes on top. `written` lists the
    /// slices that the batch has changed.
    #[must_use]
    pub fn into_snapshot(self, written: impl IntoIterator<Item = Slice>) -> Snapshot {
        let mut snapshot = self.over.expect("the batch is over a snapshot");
        for slice in written {
            if !snapshot.has_pending_writes(&slice) {
                snapshot.pending_mut().slices.insert_mut(slice);
            }
        }
        snapshot
    }

    /// Sets the point to which [`rollback_to_savepoint`](Self::rollback_to_savepoint) returns. Replaces an earlier
    /// savepoint.
    pub fn savepoint(&mut self) {
        if self.is_empty() {
            // Rolling back to an empty batch needs no undo log, so a command that is alone in its commit does not pay
            // for one.
            self.undo = None;
        } else {
            self.undo.get_or_insert_default().clear();
        }
    }

    /// Undoes every write since the savepoint, and keeps the savepoint. Without a savepoint, undoes all writes.
    pub fn rollback_to_savepoint(&mut self) {
        self.preview = None;
        let Some(undo) = &mut self.undo else {
            self.overlays = Default::default();
            return;
        };
        for step in undo.drain(..).rev() {
            match step {
                Undo::Entry {
                    family,
                    key,
                    previous,
                } => {
                    let entries = self.overlays[family as usize].entries.make_tree();
                    match previous {
                        Some(entry) => entries.insert(key, entry),
                        None => entries.remove(&key),
                    };
                }
                Undo::Range {
                    family,
                    mut removed,
                } => {
                    let overlay = &mut self.overlays[family as usize];
                    overlay.deleted.pop();
                    overlay.entries.make_tree().append(&mut removed);
                }
            }
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.encoded.is_none() && self.touched().next().is_none()
    }

    /// Returns the column families that have writes.
    pub(crate) fn touched(&self) -> impl Iterator<Item = Family> + '_ {
        Family::all(true).filter(|family| self.overlays[*family as usize].has_writes())
    }

    pub(crate) fn put(&mut self, family: Family, key: Vec<u8>, value: Vec<u8>) {
        self.set(family, key, Some(value));
    }

    pub(crate) fn delete(&mut self, family: Family, key: Vec<u8>) {
        self.set(family, key, None);
    }

    /// Makes the next erasure remove the earlier values of a system record that this batch overwrites.
    pub(crate) fn mark_stale(&mut self, key: &[u8]) {
        self.stale.add(Family::Meta, key, key);
    }

    /// Deletes every key in a range.
    pub(crate) fn delete_range(&mut self, family: Family, range: Range<Vec<u8>>) {
        if range.start >= range.end {
            return;
        }
        if let Some(snapshot) = &mut self.over {
            return snapshot.pending_mut().delete_range(family, range);
        }
        self.may_change_cached_records |= family == Family::Meta;
        let overlay = &mut self.overlays[family as usize];
        let entries = overlay.entries.make_tree();
        let mut removed = entries.split_off(&range.start);
        entries.append(&mut removed.split_off(&range.end));
        overlay.deleted.push(range);
        if let Some(undo) = &mut self.undo {
            undo.push(Undo::Range { family, removed });
        }
    }

    /// Calls [`delete_range`](Self::delete_range) unless the range contains no keys, because every range delete slows
    /// all readers slightly.
    pub(crate) fn delete_used_range(
        &mut self,
        family: Family,
        range: Range<Vec<u8>>,
    ) -> Result<(), Error> {
        if let Some((first, _)) = self.first(family, &range.start..&range.end)? {
            self.delete_range(family, first..range.end);
        }
        Ok(())
    }

    /// Deletes every key in a range, individually if there are only a few small ones.
    pub(crate) fn clear(&mut self, family: Family, range: Range<Vec<u8>>) -> Result<(), Error> {
        let (mut keys, mut bytes, mut is_large) = (Vec::new(), 0, false);
        self.scan(family, &range.start..&range.end, &mut |key, value| {
            keys.push(key.to_vec());
            bytes += key.len() + value.len();
            is_large = keys.len() > SINGLE_DELETES_MAX || bytes > SINGLE_DELETES_BYTES_MAX;
            Ok(if is_large {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        })?;
        if is_large {
            self.delete_range(family, keys.swap_remove(0)..range.end);
        } else {
            keys.into_iter().for_each(|key| self.delete(family, key));
        }
        Ok(())
    }

    /// Converts the writes so far to RocksDB's format and frees them, which a commit would otherwise spend time on. Reads
    /// no longer see these writes, and they cannot be rolled back. The commit must use the same `sync`.
    pub fn encode_ahead(&mut self, sync: Sync) {
        if !self.is_empty() {
            let deleted = self.take_deleted_spans();
            let mut key_spans = self.take_key_spans();
            key_spans.extend(row_cache::spans_of(self.written_keys()));
            let writes = self.encode(sync);
            self.encoded = Some(EncodedWrites {
                writes,
                sync,
                deleted,
                key_spans,
            });
            self.overlays = Default::default();
            self.undo = None;
        }
    }

    /// Adds a system record directly to the writes that were [encoded ahead](Self::encode_ahead), if there are any. The
    /// batch must not read the key, or have another write to it.
    pub(crate) fn put_encoded_record(&mut self, key: &[u8], value: &[u8]) {
        let family = Family::Meta;
        let Some(encoded) = &mut self.encoded else {
            return self.put(family, key.to_vec(), value.to_vec());
        };
        encoded.writes.put_cf(self.inner.family(family), key, value);
        self.may_change_cached_records |= RecordCache::is_cached(family, key);
        self.stale.record(family, Write::Put, key, key);
    }

    fn encode(&mut self, sync: Sync) -> WriteBatch {
        let mut writes = match self.encoded.take() {
            Some(encoded) => {
                assert_eq!(encoded.sync, sync, "the sync marker must match the commit");
                encoded.writes
            }
            None => {
                let bytes = self.overlays.iter().map(FamilyOverlay::encoded_bytes);
                let bytes = bytes.sum::<usize>() + SPARE_COMMIT_BYTES;
                let mut writes = WriteBatch::with_capacity_bytes(bytes);
                if sync == Sync::Yes {
                    mark_synced(&mut writes);
                }
                writes
            }
        };
        let overlays = Family::all(true).zip(&self.overlays);
        for (family, overlay) in overlays.filter(|(_, overlay)| overlay.has_writes()) {
            let handle = self.inner.family(family);
            for range in &overlay.deleted {
                writes.delete_range_cf(handle, &range.start, &range.end);
                (self.stale).record(family, Write::RangeDelete, &range.start, &range.end);
            }
            for (key, entry) in overlay.entries.iter() {
                match entry {
                    Some(value) => writes.put_cf(handle, key, value),
                    None => writes.delete_cf(handle, key),
                }
                if let Some(record) = entry.as_ref().filter(|_| is_noted_record(family, key)) {
                    self.noted_records.push((key.clone(), record.clone()));
                }
                let write = entry.as_ref().map_or(Write::Delete, |_| Write::Put);
                self.stale.record(family, write, key, key);
            }
        }
        writes
    }

    /// Commits all writes atomically. An empty batch writes nothing.
    pub fn commit(mut self, sync: Sync) -> Result<(), Error> {
        assert!(
            self.over.is_none(),
            "a batch over a snapshot is never committed"
        );
        if self.is_empty() {
            return Ok(());
        }
        let has_garbage = self.record_deleted_ranges();
        let key_spans = self.take_key_spans();
        let has_data = |family: Family| self.overlays[family as usize].has_writes();
        let is_raft_log = self.encoded.is_none() && !Family::ALL.into_iter().any(has_data);
        let writes = self.encode(sync);
        let noted_records = std::mem::take(&mut self.noted_records);
        let mut options = WriteOptions::default();
        options.set_sync(sync == Sync::Yes);
        let database = &self.inner.database;
        let gate = &self.inner.commit_gate;
        if let Some(preallocation) = &self.inner.preallocation {
            preallocation.before_commit(writes.size_in_bytes(), sync, gate);
        }
        let _committing = gate.read().unwrap_or_else(PoisonError::into_inner);
        // Read this before the write. Afterwards it could include a later commit from another thread, which is not
        // synced.
        let reached = database.latest_sequence_number() + writes.len() as u64;
        let (cache, sequence) = (&self.inner.row_cache, || database.latest_sequence_number());
        let commit = |writes: WriteBatch| {
            let write = || (self.inner).track_space(|| database.write_opt(writes, &options));
            let write = || cache.commit(self.written_keys(), &key_spans, sequence, write);
            if self.may_change_cached_records {
                self.inner.record_cache.change(write)
            } else {
                write()
            }
        };
        if is_raft_log {
            commit(writes)?;
        } else {
            commit_and_capture(&self.inner, writes, noted_records, commit)?;
        }
        self.inner.stale_ranges.add(self.stale, sequence);
        if sync == Sync::Yes {
            self.inner.record_synced(reached);
        }
        if has_garbage {
            self.inner.garbage.wake();
        }
        Ok(())
    }

    /// Adds a record of the range deletes, so that their space is reclaimed even after a restart. Returns whether it
    /// added one. The Raft log reclaims its own space.
    fn record_deleted_ranges(&mut self) -> bool {
        let spans = self.take_deleted_spans();
        let is_recorded = !spans.is_empty() && self.inner.garbage.has_thread();
        if is_recorded {
            let sequence = self.inner.database.latest_sequence_number() + 1;
            DELETED_RANGES.put(self, &sequence, &DeletedRanges { sequence, spans });
        }
        is_recorded
    }

    /// Returns all range deletes, and removes them from the writes that were encoded ahead.
    fn take_deleted_spans(&mut self) -> Vec<KeySpan> {
        let encoded = self.encoded.as_mut();
        let mut spans =
            encoded.map_or_else(Vec::new, |encoded| std::mem::take(&mut encoded.deleted));
        for family in Family::ALL {
            let deleted = self.overlays[family as usize].deleted.iter();
            spans.extend(deleted.map(|range| KeySpan::of_deleted(family, range)));
        }
        spans
    }

    const fn written_keys(&self) -> &Entries {
        &self.overlays[Family::Keys as usize].entries
    }

    /// Returns the ranges of `keys` that are deleted, or that have writes which were encoded ahead.
    fn take_key_spans(&mut self) -> Vec<Range<Vec<u8>>> {
        let encoded = self.encoded.as_mut();
        let mut spans = encoded.map_or_else(Vec::new, |own| std::mem::take(&mut own.key_spans));
        spans.extend_from_slice(&self.overlays[Family::Keys as usize].deleted);
        spans
    }

    /// Returns the writes instead of committing them, so that a simulated disk can record and undo them. A range delete
    /// becomes one write per stored key.
    pub fn into_raw_writes(self) -> Result<Vec<RawWrite>, Error> {
        let (stored, mut writes) = (Self::new(self.inner), Vec::new());
        for (family, mut overlay) in Family::all(true).zip(self.overlays) {
            let mut entries = std::mem::take(overlay.entries.make_tree());
            for range in overlay.deleted {
                stored.scan(family, &range.start..&range.end, &mut |key, _| {
                    entries.entry(key.to_vec()).or_default();
                    Ok(ControlFlow::Continue(()))
                })?;
            }
            let to_write = |(key, value)| RawWrite { family, key, value };
            writes.extend(entries.into_iter().map(to_write));
        }
        Ok(writes)
    }

    /// Adds a write that [`into_raw_writes`](Self::into_raw_writes) has returned.
    pub fn add_raw_write(&mut self, write: RawWrite) {
        self.set(write.family, write.key, write.value);
    }

    fn set(&mut self, family: Family, key: Vec<u8>, entry: Option<Vec<u8>>) {
        if let Some(snapshot) = &mut self.over {
            return snapshot.set_pending(family, &key, entry.as_deref());
        }
        if let Some(preview) = &mut self.preview {
            preview.set_previewed(family, &key, entry.as_deref());
        }
        self.may_change_cached_records |= RecordCache::is_cached(family, &key);
        let entries = &mut self.overlays[family as usize].entries;
        match &mut self.undo {
            Some(undo) => {
                let previous = entries.insert(key.clone(), entry);
                undo.push(Undo::Entry {
                    family,
                    key,
                    previous,
                });
            }
            None => {
                entries.insert(key, entry);
            }
        }
    }
}

impl FamilyOverlay {
    fn has_writes(&self) -> bool {
        !self.entries.is_empty() || !self.deleted.is_empty()
    }

    fn encoded_bytes(&self) -> usize {
        let entries = self.entries.iter();
        let bytes = entries.map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len));
        bytes.sum::<usize>() + self.entries.len() * WRITE_HEADER_BYTES
    }

    /// If a deleted range hides the database's value for `key`, returns the end of that range.
    fn hidden_until(&self, key: &[u8]) -> Option<&[u8]> {
        self.deleted
            .iter()
            .filter(|range| range.start.as_slice() <= key && key < range.end.as_slice())
            .map(|range| range.end.as_slice())
            .max()
    }
}

impl Reader for Batch {
    fn read_log(&self) -> Option<&ReadLog> {
        self.over.as_ref()?.read_log()
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        if let Some(snapshot) = &self.over {
            return snapshot.get(family, key);
        }
        let overlay = &self.overlays[family as usize];
        if let Some(entry) = overlay.entries.get(key) {
            return Ok(entry.clone());
        }
        if overlay.hidden_until(key).is_some() {
            return Ok(None);
        }
        if let Some(reads) = &self.reads {
            reads.add_key(family, key);
        }
        self.inner
            .database
            .get_cf_opt(self.inner.family(family), key, &READ_OPTIONS)
            .map_err(Error::Read)
    }

    fn scan(
        &self,
        family: Family,
        range: Range<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        if range.start >= range.end {
            return Ok(());
        }
        if let Some(snapshot) = &self.over {
            return snapshot.scan(family, range, visit);
        }
        if let Some(reads) = &self.reads {
            reads.add_range(family, range.start.to_vec()..range.end.to_vec());
        }
        let overlay = &self.overlays[family as usize];
        let mut pending = overlay.entries.range(range.clone()).peekable();
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(range.end);
        let mut stored = self
            .inner
            .database
            .raw_iterator_cf_opt(self.inner.family(family), options);
        let garbage = &self.inner.garbage;
        let mut counter = MarkerCounter::new(family, range.clone());
        counter.seek(garbage, &mut stored, Direction::Forward, range.start);
        while let Some((key, value)) = stored.item() {
            while let Some((own, entry)) = pending.next_if(|(own, _)| own.as_slice() < key) {
                if visit_entry(own, entry.as_deref(), visit)?.is_break() {
                    return Ok(());
                }
            }
            let hidden_until = overlay.hidden_until(key);
            let flow = match pending.next_if(|(own, _)| own.as_slice() == key) {
                Some((own, entry)) => visit_entry(own, entry.as_deref(), visit)?,
                None if hidden_until.is_some() => ControlFlow::Continue(()),
                None => visit(key, value)?,
            };
            if flow.is_break() {
                return Ok(());
            }
            match hidden_until {
                Some(end) => counter.seek(garbage, &mut stored, Direction::Forward, end),
                None => counter.step(garbage, &mut stored, Direction::Forward),
            }
        }
        stored.status().map_err(Error::Read)?;
        for (own, entry) in pending {
            if visit_entry(own, entry.as_deref(), visit)?.is_break() {
                break;
            }
        }
        Ok(())
    }
}

/// Writes the marker that starts a synced commit, for [`crate::wal::inspect`].
pub(crate) fn mark_synced(writes: &mut WriteBatch) {
    writes.put_log_data(b"");
}

fn visit_entry(
    key: &[u8],
    entry: Option<&[u8]>,
    visit: &mut Visit<'_>,
) -> Result<ControlFlow<()>, Error> {
    entry.map_or(Ok(ControlFlow::Continue(())), |value| visit(key, value))
}

#[cfg(test)]
mod tests;
