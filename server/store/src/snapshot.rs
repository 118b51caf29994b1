//! Snapshots: consistent, read-only views of the database (I4).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kalam_segment::StorageRegistry;
use rocksdb::{DBPinnableSlice, DBRawIteratorWithThreadMode, ReadOptions, SnapshotWithThreadMode};

use crate::db::reclaim::garbage::{Garbage, MarkerCounter};
use crate::db::{Database, Family, Reader, StoreState, Visit};
use crate::error::Error;
use crate::hot_tier::Direction;

/// The state of the database at one point in time. Cheap to clone. Its files and memory stay pinned until the last
/// clone is dropped.
#[derive(Clone)]
pub struct Snapshot {
    pinned: Arc<Pinned>,
}

/// A RocksDB snapshot together with the database that it borrows from.
struct Pinned {
    /// The options for point reads. They hold a pointer to `snapshot`.
    reading: ReadOptions,
    /// The snapshot borrows from `inner`. It is declared first, so that it is dropped first.
    snapshot: SnapshotWithThreadMode<'static, Database>,
    inner: Arc<StoreState>,
}

impl Snapshot {
    pub(crate) fn new(inner: Arc<StoreState>) -> Self {
        let database = std::ptr::from_ref(&inner.database);
        // SAFETY: the database is inside the `Arc`, so it neither moves nor is freed before `inner` is dropped, and
        // `Pinned` drops the snapshot before `inner`. The reference does not escape.
        let snapshot = SnapshotWithThreadMode::new(unsafe { &*database });
        let mut reading = ReadOptions::default();
        reading.set_snapshot(&snapshot);
        Self {
            pinned: Arc::new(Pinned {
                reading,
                snapshot,
                inner,
            }),
        }
    }

    pub(crate) fn files(&self) -> Result<&StorageRegistry, Error> {
        self.pinned.inner.files()
    }

    fn garbage(&self) -> &Garbage {
        &self.pinned.inner.garbage
    }

    /// Returns the values of several keys, in the order of the keys. One multi-get is cheaper than separate reads.
    pub(crate) fn get_many(
        &self,
        family: Family,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<DBPinnableSlice<'_>>>, Error> {
        let Pinned { reading, inner, .. } = &*self.pinned;
        inner
            .database
            .batched_multi_get_cf_opt(inner.family(family), keys, false, reading)
            .into_iter()
            .collect::<Result<_, _>>()
            .map_err(Error::Read)
    }

    /// Returns a cursor over a key range. It must be positioned with a seek before use.
    pub(crate) fn cursor(&self, family: Family, range: Range<&[u8]>) -> Cursor {
        self.cursor_with(ReadOptions::default(), family, range)
    }

    /// Returns a cursor that does not fill the block cache, for data that will not be read again soon.
    pub(crate) fn uncached_cursor(&self, family: Family, range: Range<&[u8]>) -> Cursor {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        self.cursor_with(options, family, range)
    }

    fn cursor_with(&self, mut options: ReadOptions, family: Family, range: Range<&[u8]>) -> Cursor {
        options.set_iterate_lower_bound(range.start);
        options.set_iterate_upper_bound(range.end);
        let counter = MarkerCounter::new(family, range.start.to_vec()..range.end.to_vec());
        let family = self.pinned.inner.family(family);
        let iterator = self.pinned.snapshot.raw_iterator_cf_opt(family, options);
        // SAFETY: the iterator borrows the snapshot and the database. Both are owned by `pinned`, which the cursor
        // holds and drops after the iterator.
        let iterator = unsafe {
            std::mem::transmute::<
                DBRawIteratorWithThreadMode<'_, Database>,
                DBRawIteratorWithThreadMode<'static, Database>,
            >(iterator)
        };
        Cursor {
            iterator,
            counter,
            snapshot: self.clone(),
        }
    }
}

impl Reader for Snapshot {
    fn may_have_segments(&self) -> bool {
        self.pinned.inner.may_have_segments.load(Ordering::Acquire)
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
        let Pinned { reading, inner, .. } = &*self.pinned;
        let found = inner
            .database
            .get_pinned_cf_opt(inner.family(family), key, reading)
            .map_err(Error::Read)?;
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

/// A key and its value, borrowed from the cursor.
pub(crate) type Item<'a> = (&'a [u8], &'a [u8]);

/// A cursor over a key range in a snapshot.
pub(crate) struct Cursor {
    /// The iterator borrows from `snapshot`. It is declared first, so that it is dropped first.
    iterator: DBRawIteratorWithThreadMode<'static, Database>,
    counter: MarkerCounter<Vec<u8>>,
    snapshot: Snapshot,
}

impl Cursor {
    /// Moves to the first key at or after `key`.
    pub(crate) fn seek(&mut self, key: &[u8]) {
        let garbage = self.snapshot.garbage();
        self.counter
            .seek(garbage, &mut self.iterator, Direction::Forward, key);
    }

    /// Moves to the last key at or before `key`.
    pub(crate) fn seek_back(&mut self, key: &[u8]) {
        let garbage = self.snapshot.garbage();
        self.counter
            .seek(garbage, &mut self.iterator, Direction::Reverse, key);
    }

    pub(crate) fn next(&mut self) {
        let garbage = self.snapshot.garbage();
        self.counter
            .step(garbage, &mut self.iterator, Direction::Forward);
    }

    pub(crate) fn previous(&mut self) {
        let garbage = self.snapshot.garbage();
        self.counter
            .step(garbage, &mut self.iterator, Direction::Reverse);
    }

    /// Returns the current key and value, or `None` if the cursor is outside the range.
    pub(crate) fn item(&self) -> Result<Option<Item<'_>>, Error> {
        match self.iterator.item() {
            Some(item) => Ok(Some(item)),
            None => self.iterator.status().map(|()| None).map_err(Error::Read),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn snapshots_and_scans_are_send_and_sync() {
        fn check<T: Send + Sync + 'static>() {}
        check::<super::Snapshot>();
        check::<crate::Store>();
        check::<crate::HotScan>();
        check::<crate::StreamScan>();
    }
}
