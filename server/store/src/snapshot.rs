//! Snapshot: one consistent, pinned state of the database (I4).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kalam_segment::Files;
use rocksdb::{DBPinnableSlice, DBRawIteratorWithThreadMode, ReadOptions, SnapshotWithThreadMode};

use crate::db::{Database, Family, Inner, Reader, Visit};
use crate::error::Error;

/// The state of the database at one moment. Cheap to clone; files and memory stay pinned until the last clone is gone.
#[derive(Clone)]
pub struct Snapshot {
    pinned: Arc<Pinned>,
}

struct Pinned {
    /// How single keys are read: at `snapshot`, whose address is in here.
    reading: ReadOptions,
    /// Borrows from `inner`; declared before it, so that it is dropped before it.
    snapshot: SnapshotWithThreadMode<'static, Database>,
    inner: Arc<Inner>,
}

impl Snapshot {
    pub(crate) fn new(inner: Arc<Inner>) -> Self {
        let database = std::ptr::from_ref(&inner.database);
        // SAFETY: the database lives inside the `Arc`, so it neither moves nor ends before `inner` is dropped, and
        // `Pinned` drops the snapshot before `inner`. The reference is not handed out.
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

    pub(crate) fn files(&self) -> Result<&Files, Error> {
        self.pinned.inner.files()
    }

    /// The values of several keys, in the order of the keys. They are searched for together, which costs less.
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

    /// A cursor over the keys of a range. It stands nowhere until it is sent somewhere.
    pub(crate) fn cursor(&self, family: Family, range: Range<&[u8]>) -> Cursor {
        self.cursor_with(ReadOptions::default(), family, range)
    }

    /// The same for what nobody will read again soon: it stays out of the cache.
    pub(crate) fn uncached_cursor(&self, family: Family, range: Range<&[u8]>) -> Cursor {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        self.cursor_with(options, family, range)
    }

    fn cursor_with(&self, mut options: ReadOptions, family: Family, range: Range<&[u8]>) -> Cursor {
        options.set_iterate_lower_bound(range.start);
        options.set_iterate_upper_bound(range.end);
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
            _snapshot: self.clone(),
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
        let start = range.start.to_vec();
        let mut cursor = self.cursor(family, range);
        cursor.seek(&start);
        while let Some((key, value)) = cursor.item()? {
            if visit(key, value)?.is_break() {
                break;
            }
            cursor.next();
        }
        Ok(())
    }
}

/// A key and its value, where they lie.
pub(crate) type Item<'a> = (&'a [u8], &'a [u8]);

/// A position in a range of keys of a snapshot.
pub(crate) struct Cursor {
    /// Borrows from `_snapshot`; declared first, so that it is dropped first.
    iterator: DBRawIteratorWithThreadMode<'static, Database>,
    _snapshot: Snapshot,
}

impl Cursor {
    /// To the first key that is not below `key`.
    pub(crate) fn seek(&mut self, key: &[u8]) {
        self.iterator.seek(key);
    }

    /// To the last key that is not above `key`.
    pub(crate) fn seek_back(&mut self, key: &[u8]) {
        self.iterator.seek_for_prev(key);
    }

    pub(crate) fn next(&mut self) {
        self.iterator.next();
    }

    pub(crate) fn previous(&mut self) {
        self.iterator.prev();
    }

    /// Where the cursor stands; `None` outside of the range.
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
    fn snapshots_and_scans_go_to_other_threads() {
        fn check<T: Send + Sync + 'static>() {}
        check::<super::Snapshot>();
        check::<crate::Store>();
        check::<crate::HotScan>();
        check::<crate::StreamScan>();
    }
}
