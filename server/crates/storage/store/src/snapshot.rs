//! Snapshots: consistent, read-only views of the database (I4). The snapshot of a transaction also shows the
//! transaction's own writes, and records its reads.

mod cursor;
mod pending_writes;
mod remote_reads;

use std::collections::BTreeSet;
use std::ops::{Deref, Range};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use kalam_model::TableNumber;
use kalam_segment::StorageRegistry;
use rocksdb::{DBPinnableSlice, ReadOptions, SnapshotWithThreadMode};

pub(crate) use cursor::{Cursor, Item};
use pending_writes::{FamilyWrites, PendingWrites};

use crate::db::reclaim::garbage::stop_counting;
use crate::db::{Database, Family, Reader, StoreState, Visit};
use crate::error::Error;
use crate::key_encoding::Slice;
use crate::read_log::ReadLog;
use crate::record_cache::{Generation, RecordCache};
use crate::remote::RemoteView;

/// The state of the database at one point in time. Cheap to clone. Its files and memory stay pinned until the last
/// clone is dropped.
#[derive(Clone)]
pub struct Snapshot {
    pinned: Arc<Pinned>,
    /// The uncommitted writes of a [batch over the snapshot](crate::Batch::over).
    pending: Option<Arc<PendingWrites>>,
    /// The part of `pending` that counts as committed, in a [preview](crate::Batch::preview) or a private snapshot.
    previewed: Option<Arc<PendingWrites>>,
    read_log: Option<ReadLog>,
    /// The user groups that are read from other nodes.
    remote: Option<Arc<RemoteView>>,
}

/// A value that is borrowed from a snapshot.
pub(crate) enum BorrowedValue<'a> {
    Stored(DBPinnableSlice<'a>),
    Pending(&'a [u8]),
    /// A value from another node or from the record cache.
    Shared(Bytes),
}

impl Deref for BorrowedValue<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Stored(value) => value,
            Self::Pending(value) => value,
            Self::Shared(value) => value,
        }
    }
}

/// A RocksDB snapshot together with the database that it borrows from.
struct Pinned {
    /// The options for point reads. They hold a pointer to `snapshot`.
    reading: ReadOptions,
    /// The snapshot borrows from `inner`. It is declared first, so that it is dropped first.
    snapshot: SnapshotWithThreadMode<'static, Database>,
    /// RocksDB's sequence number of the snapshot.
    sequence: u64,
    generation: Option<Generation>,
    inner: Arc<StoreState>,
}

impl Snapshot {
    pub(crate) fn new(inner: Arc<StoreState>) -> Self {
        stop_counting();
        let database = std::ptr::from_ref(&inner.database);
        // SAFETY: the database is inside the `Arc`, so it neither moves nor is freed before `inner` is dropped, and
        // `Pinned` drops the snapshot before `inner`. The reference does not escape.
        let database = unsafe { &*database };
        let (snapshot, generation) =
            (inner.record_cache).with_generation(|| SnapshotWithThreadMode::new(database));
        let mut reading = ReadOptions::default();
        reading.set_snapshot(&snapshot);
        Self {
            pinned: Arc::new(Pinned {
                reading,
                sequence: snapshot.sequence_number(),
                snapshot,
                generation,
                inner,
            }),
            pending: None,
            previewed: None,
            read_log: None,
            remote: None,
        }
    }

    /// Returns this snapshot with a log that records the reads of rows.
    #[must_use]
    pub fn with_read_log(&self, log: &ReadLog) -> Self {
        Self {
            read_log: Some(log.clone()),
            ..self.without_read_log()
        }
    }

    #[must_use]
    pub fn without_read_log(&self) -> Self {
        Self {
            pending: self.pending.clone(),
            ..self.committed()
        }
    }

    /// Returns this snapshot without its uncommitted writes and its read log.
    #[must_use]
    pub fn committed(&self) -> Self {
        Self {
            pinned: Arc::clone(&self.pinned),
            pending: self.previewed.clone(),
            previewed: self.previewed.clone(),
            read_log: None,
            remote: self.remote.clone(),
        }
    }

    /// Returns this snapshot as a preview, in which its uncommitted writes count as committed.
    pub(crate) fn as_committed(&self) -> Self {
        Self {
            previewed: self.pending.clone(),
            ..self.clone()
        }
    }

    /// Returns this snapshot as the first one of a [`PrivateStore`](crate::PrivateStore).
    pub(crate) fn into_private(mut self) -> Self {
        self.pending_mut().used_tables = Some(Arc::default());
        self.as_committed()
    }

    /// Returns this snapshot with the uncommitted writes of another one, which count as committed.
    pub(crate) fn with_writes_of(self, other: &Self) -> Self {
        Self {
            pending: other.pending.clone(),
            previewed: other.pending.clone(),
            ..self
        }
    }

    /// Returns whether the snapshot belongs to a schema transaction. It must then neither read nor fill a shared cache,
    /// because a rollback frees its schema versions and sequence numbers for other changes (I26).
    #[must_use]
    #[inline]
    pub fn is_private(&self) -> bool {
        self.used_tables().is_some()
    }

    /// Notes that a private snapshot depends on the table's rows, so that its transaction must lock the table.
    #[inline]
    pub fn note_use_of(&self, table: TableNumber) {
        if let Some(used) = self.used_tables() {
            let mut used = used.lock().unwrap_or_else(PoisonError::into_inner);
            used.insert(table);
        }
    }

    #[inline]
    pub(crate) fn used_tables(&self) -> Option<&Mutex<BTreeSet<TableNumber>>> {
        self.pending.as_ref()?.used_tables.as_deref()
    }

    /// Adds a write of a preview. Its slice then has uncommitted writes, which keeps the slice's rows out of all caches.
    pub(crate) fn set_previewed(&mut self, family: Family, key: &[u8], value: Option<&[u8]>) {
        let pending = self.pending_mut();
        pending.set(family, key, value);
        let slice = (family == Family::Keys).then(|| Slice::of_key(key));
        if let Some(slice) = slice.flatten().filter(|own| !pending.slices.contains(own)) {
            pending.slices.insert_mut(slice);
        }
    }

    /// Returns whether the snapshot has uncommitted writes to the slice.
    #[must_use]
    pub fn has_pending_writes(&self, slice: &Slice) -> bool {
        let pending = self.pending.as_ref();
        pending.is_some_and(|pending| pending.slices.contains(slice))
    }

    /// Returns whether the slice's rows and definitions are all committed, so that the shared caches apply to them.
    pub(crate) fn may_cache(&self, slice: &Slice) -> bool {
        let pending = self.pending.as_ref();
        pending.is_none_or(|own| own.used_tables.is_none() && !own.slices.contains(slice))
    }

    /// Returns an upper bound on the memory of the uncommitted writes.
    #[must_use]
    pub fn pending_bytes(&self) -> usize {
        self.pending.as_ref().map_or(0, |pending| pending.bytes)
    }

    /// Returns the uncommitted writes to a column family, if there are any.
    pub(crate) fn pending_in(&self, family: Family) -> Option<&FamilyWrites> {
        let writes = self.pending.as_ref()?.family(family);
        (!writes.is_empty()).then_some(writes)
    }

    /// Returns the uncommitted writes for modification. Clones of the snapshot keep their version.
    pub(crate) fn pending_mut(&mut self) -> &mut PendingWrites {
        Arc::make_mut(self.pending.get_or_insert_default())
    }

    /// Adds an uncommitted write. A `value` of `None` deletes the key.
    pub(crate) fn set_pending(&mut self, family: Family, key: &[u8], value: Option<&[u8]>) {
        // A key that the database does not have needs no deletion marker. Otherwise a scan would have to skip one for
        // each time that the transaction has updated a row. A marker is always correct, so a failed read leaves one.
        let needs_no_marker = value.is_none()
            && self
                .pending_in(family)
                .is_some_and(|writes| writes.get(key).is_some())
            && matches!(self.stored(family, key), Ok(None));
        if needs_no_marker {
            self.pending_mut().unset(family, key);
        } else {
            self.pending_mut().set(family, key, value);
        }
    }

    /// Returns whether this snapshot may show a commit that an earlier snapshot lacks.
    #[must_use]
    pub fn may_be_newer_than(&self, earlier: &Self) -> bool {
        self.sequence() != earlier.sequence() || self.remote.is_some() || earlier.remote.is_some()
    }

    pub(crate) fn sequence(&self) -> u64 {
        self.pinned.sequence
    }

    pub(crate) fn generation(&self) -> Option<Generation> {
        self.pinned.generation.filter(|_| !self.is_private())
    }

    /// Returns whether the snapshot shows only this node's committed keys of the slice.
    pub(crate) fn has_only_stored_keys(&self, slice: &Slice) -> bool {
        let is_remote = |view: &Arc<RemoteView>| view.may_own(Family::Keys, slice.prefix());
        self.may_cache(slice) && !self.remote.as_ref().is_some_and(is_remote)
    }

    pub(crate) fn store_state(&self) -> &Arc<StoreState> {
        &self.pinned.inner
    }

    pub(crate) fn files(&self) -> Result<&StorageRegistry, Error> {
        self.pinned.inner.files()
    }

    /// Returns the committed value of a key.
    fn stored(&self, family: Family, key: &[u8]) -> Result<Option<BorrowedValue<'_>>, Error> {
        match self
            .remote
            .as_ref()
            .filter(|view| view.may_own(family, key))
        {
            Some(view) => self.remote_or_local(view, &view.get(family, &[key])?, family, key),
            None => self.stored_locally(family, key),
        }
    }

    fn stored_locally(
        &self,
        family: Family,
        key: &[u8],
    ) -> Result<Option<BorrowedValue<'_>>, Error> {
        let Pinned { reading, inner, .. } = &*self.pinned;
        let read = || {
            (inner.database)
                .get_pinned_cf_opt(inner.family(family), key, reading)
                .map_err(Error::Read)
        };
        match self.pinned.generation {
            Some(generation) if RecordCache::is_cached(family, key) => {
                let copy = || Ok(read()?.map(|value| Bytes::copy_from_slice(&value)));
                let value = inner.record_cache.get(generation, key, copy)?;
                Ok(value.map(BorrowedValue::Shared))
            }
            _ => Ok(read()?.map(BorrowedValue::Stored)),
        }
    }

    /// Returns the values of several keys, in the order of the keys. One multi-get is cheaper than separate reads.
    pub(crate) fn get_many(
        &self,
        family: Family,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<BorrowedValue<'_>>>, Error> {
        if let Some(view) = &self.remote
            && keys.iter().any(|key| view.may_own(family, key))
        {
            return self.get_many_remotely(view, family, keys);
        }
        let Pinned { reading, inner, .. } = &*self.pinned;
        let pending = self.pending_in(family);
        if let ([only], None) = (keys, pending) {
            return Ok(vec![self.stored_locally(family, only)?]);
        }
        let (database, handle) = (&inner.database, inner.family(family));
        // RocksDB sorts the keys unless they are ascending, which takes a tenth of the time.
        let values = if keys.iter().rev().is_sorted() {
            let mut values =
                database.batched_multi_get_cf_opt(handle, keys.iter().rev(), true, reading);
            values.reverse();
            values
        } else {
            database.batched_multi_get_cf_opt(handle, keys, keys.is_sorted(), reading)
        };
        values
            .into_iter()
            .zip(keys)
            .map(
                |(stored, key)| match pending.and_then(|writes| writes.get(key)) {
                    Some(value) => Ok(value.map(BorrowedValue::Pending)),
                    None => Ok(stored.map_err(Error::Read)?.map(BorrowedValue::Stored)),
                },
            )
            .collect()
    }

    /// Returns a cursor over a key range. It must be positioned with a seek before use.
    pub(crate) fn cursor(&self, family: Family, range: Range<&[u8]>) -> Cursor {
        Cursor::new(self, ReadOptions::default(), family, range)
    }

    /// Returns a cursor that does not fill the block cache, for data that will not be read again soon.
    pub(crate) fn uncached_cursor(&self, family: Family, range: Range<&[u8]>) -> Cursor {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        Cursor::new(self, options, family, range)
    }
}

impl Reader for Snapshot {
    fn may_be_split(&self) -> bool {
        self.pinned.inner.has_raft_log
    }

    fn read_log(&self) -> Option<&ReadLog> {
        self.read_log.as_ref()
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.read(family, key, |value| Ok(value.to_vec()))
    }

    fn read<T>(
        &self,
        family: Family,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        if let Some(value) = self.pending_in(family).and_then(|writes| writes.get(key)) {
            return value.map(read).transpose();
        }
        let found = self.stored(family, key)?;
        found.map(|value| read(&value)).transpose()
    }

    fn scan(
        &self,
        family: Family,
        range: Range<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        let start = range.start;
        let mut cursor = self.cursor(family, range);
        cursor.seek(start);
        while let Some((key, value)) = cursor.item()? {
            if visit(key, value)?.is_break() {
                break;
            }
            cursor.next();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
