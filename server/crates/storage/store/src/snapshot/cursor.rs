//! Cursors over a key range of a snapshot. In a transaction, a cursor merges the uncommitted writes with the database.

use std::cmp::Ordering;
use std::ops::{Bound, Range};
use std::sync::Arc;

use rocksdb::{DBRawIteratorWithThreadMode, ReadOptions};

use super::pending_writes::{FamilyWrites, PendingEntry};
use super::{Pinned, Snapshot};
use crate::db::reclaim::garbage::MarkerCounter;
use crate::db::{Database, Family};
use crate::error::Error;
use crate::hot_tier::Direction;
use crate::remote::RemoteCursors;

/// A key and its value, borrowed from the cursor.
pub(crate) type Item<'a> = (&'a [u8], &'a [u8]);

/// A cursor over a key range in a snapshot. After a seek, it must step in the direction of that seek.
pub(crate) struct Cursor {
    stored: StoredCursor,
    /// `None` unless the snapshot has uncommitted writes to the column family.
    merge: Option<Box<Merge>>,
}

impl Cursor {
    pub(super) fn new(
        snapshot: &Snapshot,
        options: ReadOptions,
        family: Family,
        range: Range<&[u8]>,
    ) -> Self {
        let merge = snapshot.pending_in(family).map(|writes| {
            Box::new(Merge {
                writes: writes.clone(),
                bounds: range.start.to_vec()..range.end.to_vec(),
                direction: Direction::Forward,
                pending: None,
                is_on_pending: false,
            })
        });
        Self {
            stored: StoredCursor::new(snapshot, options, family, range),
            merge,
        }
    }

    /// Moves to the first key at or after `key`.
    pub(crate) fn seek(&mut self, key: &[u8]) {
        self.seek_towards(Direction::Forward, key);
    }

    /// Moves to the last key at or before `key`.
    pub(crate) fn seek_back(&mut self, key: &[u8]) {
        self.seek_towards(Direction::Reverse, key);
    }

    pub(crate) fn next(&mut self) {
        self.step(Direction::Forward);
    }

    pub(crate) fn previous(&mut self) {
        self.step(Direction::Reverse);
    }

    /// Returns the current key and value, or `None` if the cursor is outside the range.
    #[inline]
    pub(crate) fn item(&self) -> Result<Option<Item<'_>>, Error> {
        let stored = self.stored.item();
        if let Some(merge) = &self.merge
            && merge.is_on_pending
            && let Some((key, Some(value))) = &merge.pending
        {
            // After a failed read, an earlier stored key may be missing.
            return stored.map(|_| Some((&key[..], &value[..])));
        }
        stored
    }

    fn seek_towards(&mut self, direction: Direction, key: &[u8]) {
        self.stored.seek(direction, key);
        if let Some(merge) = &mut self.merge {
            merge.seek(&mut self.stored, direction, key);
        }
    }

    #[inline]
    fn step(&mut self, direction: Direction) {
        match &mut self.merge {
            None => self.stored.step(direction),
            Some(merge) => merge.step(&mut self.stored, direction),
        }
    }
}

/// A cursor over the committed keys.
struct StoredCursor {
    /// The iterator borrows from `pinned`. It is declared first, so that it is dropped first.
    iterator: DBRawIteratorWithThreadMode<'static, Database>,
    counter: MarkerCounter<Vec<u8>>,
    /// `None` unless other nodes may have keys of the range.
    remote: Option<Box<RemoteCursors>>,
    pinned: Arc<Pinned>,
}

impl StoredCursor {
    fn new(
        snapshot: &Snapshot,
        mut options: ReadOptions,
        family: Family,
        range: Range<&[u8]>,
    ) -> Self {
        let pinned = &snapshot.pinned;
        let remote = snapshot
            .remote
            .as_ref()
            .and_then(|view| RemoteCursors::new(view, family, &range));
        options.set_iterate_lower_bound(range.start);
        options.set_iterate_upper_bound(range.end);
        let counter = MarkerCounter::new(family, range.start.to_vec()..range.end.to_vec());
        let family = pinned.inner.family(family);
        let iterator = pinned.snapshot.raw_iterator_cf_opt(family, options);
        // SAFETY: the iterator borrows the snapshot and the database. Both are owned by `pinned`, which the cursor
        // holds and drops after the iterator.
        let iterator = unsafe {
            std::mem::transmute::<
                DBRawIteratorWithThreadMode<'_, Database>,
                DBRawIteratorWithThreadMode<'static, Database>,
            >(iterator)
        };
        Self {
            iterator,
            counter,
            remote,
            pinned: Arc::clone(pinned),
        }
    }

    #[inline]
    fn item(&self) -> Result<Option<Item<'_>>, Error> {
        let local = self.iterator.item();
        if local.is_none() {
            self.iterator.status().map_err(Error::Read)?;
        }
        match &self.remote {
            None => Ok(local),
            Some(remote) => Ok(remote.item()?.or(local)),
        }
    }

    /// Returns the current key, or `None` at the end or after an error.
    fn key(&self) -> Option<&[u8]> {
        Some(self.item().ok()??.0)
    }

    fn seek(&mut self, direction: Direction, key: &[u8]) {
        let garbage = &self.pinned.inner.garbage;
        self.counter
            .seek(garbage, &mut self.iterator, direction, key);
        if let Some(remote) = &mut self.remote {
            remote.seek(direction, key);
        }
        self.settle_remote(direction);
    }

    #[inline]
    fn step(&mut self, direction: Direction) {
        let garbage = &self.pinned.inner.garbage;
        if !self.remote.as_mut().is_some_and(|remote| remote.step()) {
            self.counter.step(garbage, &mut self.iterator, direction);
        }
        self.settle_remote(direction);
    }

    #[inline]
    fn settle_remote(&mut self, direction: Direction) {
        if let Some(remote) = &mut self.remote {
            while self.iterator.item().is_some_and(|item| remote.hides(item)) {
                self.counter
                    .step(&self.pinned.inner.garbage, &mut self.iterator, direction);
            }
            remote.settle(self.iterator.key());
        }
    }

    /// Moves past a range that contains the current key.
    fn skip(&mut self, direction: Direction, range: &Range<Vec<u8>>) {
        match direction {
            Direction::Forward => self.seek(direction, &range.end),
            Direction::Reverse => {
                self.seek(direction, &range.start);
                if self.key() == Some(range.start.as_slice()) {
                    self.step(direction);
                }
            }
        }
    }
}

/// The position of a cursor in the uncommitted writes.
struct Merge {
    writes: FamilyWrites,
    bounds: Range<Vec<u8>>,
    direction: Direction,
    /// The nearest entry that the cursor has not passed.
    pending: Option<PendingEntry>,
    /// Whether the current item is `pending`. Otherwise it is that of the stored cursor.
    is_on_pending: bool,
}

impl Merge {
    fn seek(&mut self, stored: &mut StoredCursor, direction: Direction, key: &[u8]) {
        self.direction = direction;
        let Range { start, end } = &self.bounds;
        self.pending = self.nearest(match direction {
            Direction::Forward => Bound::Included(key.max(start.as_slice())),
            Direction::Reverse if key < end.as_slice() => Bound::Included(key),
            Direction::Reverse => Bound::Excluded(end.as_slice()),
        });
        self.settle(stored);
    }

    fn step(&mut self, stored: &mut StoredCursor, direction: Direction) {
        assert_eq!(direction, self.direction, "a cursor turns only with a seek");
        if self.is_on_pending {
            self.pass_pending();
        } else {
            stored.step(direction);
        }
        self.settle(stored);
    }

    /// Passes deleted and overwritten keys, and decides which side has the current item.
    fn settle(&mut self, stored: &mut StoredCursor) {
        loop {
            let stored_key = stored.key();
            if let Some(range) = stored_key.and_then(|key| self.writes.deleted_range(key)) {
                stored.skip(self.direction, range);
                continue;
            }
            let order = match (&self.pending, stored_key, self.direction) {
                (None, _, _) => Ordering::Greater,
                (Some(_), None, _) => Ordering::Less,
                (Some((key, _)), Some(other), Direction::Forward) => key[..].cmp(other),
                (Some((key, _)), Some(other), Direction::Reverse) => other.cmp(&key[..]),
            };
            if order.is_eq() {
                stored.step(self.direction);
            }
            self.is_on_pending = order.is_le();
            if !self.is_on_pending || matches!(self.pending, Some((_, Some(_)))) {
                return;
            }
            self.pass_pending();
        }
    }

    fn pass_pending(&mut self) {
        if let Some((key, _)) = self.pending.take() {
            self.pending = self.nearest(Bound::Excluded(&key[..]));
        }
    }

    fn nearest(&self, start: Bound<&[u8]>) -> Option<PendingEntry> {
        let entry = self.writes.nearest(self.direction, start);
        entry.filter(|(key, _)| self.bounds.start[..] <= key[..] && key[..] < self.bounds.end[..])
    }
}
