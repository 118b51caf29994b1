//! Optimistic concurrency control for a batch that is filled while other batches commit.
//!
//! If none of those commits wrote a key that the batch read, filling the batch again after them would give the same
//! writes. The batch can then be committed as it is.

use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::Batch;
use crate::db::Family;
use crate::key_encoding;

/// A non-empty range of keys in one column family.
type KeyRange = (Family, Range<Vec<u8>>);

/// The reads of a batch so far. Reading takes a shared reference, hence the lock.
#[derive(Default)]
pub(super) struct RecordedReads(Mutex<ReadSet>);

impl RecordedReads {
    pub(super) fn add_key(&self, family: Family, key: &[u8]) {
        self.add_range(family, range_of(key));
    }

    pub(super) fn add_range(&self, family: Family, range: Range<Vec<u8>>) {
        self.lock().ranges.push((family, range));
    }

    /// Records ascending keys of the family `keys`.
    pub(super) fn add_sorted_keys(&self, keys: &[&[u8]]) {
        let mut end = 0;
        let positions = keys.iter().map(|key| {
            end += key.len();
            end - key.len()..end
        });
        self.lock().key_lists.push(SortedKeys {
            positions: positions.collect(),
            bytes: keys.concat(),
        });
    }

    fn lock(&self) -> MutexGuard<'_, ReadSet> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Ascending keys in one buffer.
struct SortedKeys {
    bytes: Vec<u8>,
    positions: Vec<Range<usize>>,
}

impl SortedKeys {
    fn has_key_in(&self, range: &Range<Vec<u8>>) -> bool {
        let key = |position: &Range<usize>| &self.bytes[position.clone()];
        let next = (self.positions).partition_point(|position| *key(position) < *range.start);
        (self.positions.get(next)).is_some_and(|position| *key(position) < *range.end)
    }
}

/// The keys that a batch read from the database, including those that did not exist.
#[derive(Default)]
pub struct ReadSet {
    /// Once the recording has stopped, the ranges are sorted and do not overlap.
    ranges: Vec<KeyRange>,
    /// The primary keys of bulk inserts.
    key_lists: Vec<SortedKeys>,
}

impl ReadSet {
    fn sorted(mut self) -> Self {
        let ranges = &mut self.ranges;
        // The reads of a bulk write are a few ascending runs, which the stable sort only has to merge.
        ranges.sort_by(|a, b| (a.0, &a.1.start).cmp(&(b.0, &b.1.start)));
        ranges.dedup_by(|later, earlier| {
            let overlaps = later.0 == earlier.0 && later.1.start <= earlier.1.end;
            if overlaps && later.1.end > earlier.1.end {
                earlier.1.end = std::mem::take(&mut later.1.end);
            }
            overlaps
        });
        self
    }

    /// Returns whether any of the written keys was read. The time depends mainly on the number of written keys.
    #[must_use]
    pub fn conflicts_with(&self, written: &WrittenKeys) -> bool {
        written.0.iter().any(|(family, keys)| {
            let ends_before = |read: &KeyRange| (read.0, &read.1.end) <= (*family, &keys.start);
            let next = self.ranges.get(self.ranges.partition_point(ends_before));
            next.is_some_and(|read| read.0 == *family && read.1.start < keys.end)
                || (*family == Family::Keys
                    && self.key_lists.iter().any(|list| list.has_key_in(keys)))
        })
    }
}

/// The keys that a series of batches wrote or deleted.
#[derive(Default)]
pub struct WrittenKeys(Vec<KeyRange>);

impl WrittenKeys {
    /// Adds the writes of a batch that has not been [encoded ahead](Batch::encode_ahead).
    pub fn add(&mut self, batch: &Batch) {
        for family in batch.touched() {
            let overlay = &batch.overlays[family as usize];
            let keys = overlay.entries.iter().map(|(key, _)| range_of(key));
            let ranges = keys.chain(overlay.deleted.iter().cloned());
            self.0.extend(ranges.map(|range| (family, range)));
        }
    }
}

impl Batch {
    /// Starts recording which keys the batch reads from the database.
    pub fn record_reads(&mut self) {
        self.reads = Some(RecordedReads::default());
    }

    /// Stops recording reads, and returns them.
    pub fn take_reads(&mut self) -> ReadSet {
        let reads = self.reads.take().unwrap_or_default();
        std::mem::take(&mut *reads.lock()).sorted()
    }
}

/// Returns the range that contains only `key`. The smallest key above a key is that key followed by a zero byte.
fn range_of(key: &[u8]) -> Range<Vec<u8>> {
    key.to_vec()..key_encoding::joined(key, &[0])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::{Reader as _, Store};
    use crate::write_batch::Sync;

    #[test]
    fn a_write_conflicts_exactly_with_the_keys_and_ranges_that_were_read() {
        let store = Store::open_in_memory().unwrap();
        let mut reader = store.batch();
        reader.record_reads();
        for (start, end) in [(b"f", b"h"), (b"d", b"k"), (b"j", b"m")] {
            reader.first(Family::Keys, &start[..]..&end[..]).unwrap();
        }
        reader.get(Family::Keys, b"b").unwrap();
        reader.get(Family::Rows, b"x").unwrap();
        reader.used_keys(&[b"o", b"q"]).unwrap();
        let reads = reader.take_reads();
        let conflicts = |start: &str, end: Option<&str>| {
            let (mut batch, mut written) = (store.batch(), WrittenKeys::default());
            match end {
                Some(end) => batch.delete_range(Family::Keys, start.into()..end.into()),
                None => batch.put(Family::Keys, start.into(), Vec::new()),
            }
            written.add(&batch);
            reads.conflicts_with(&written)
        };
        for key in ["b", "d", "i", "lz", "o", "q"] {
            assert!(conflicts(key, None), "{key}");
        }
        for key in ["a", "b\0", "c", "m", "p", "q\0", "x"] {
            assert!(!conflicts(key, None), "{key}");
        }
        assert!(conflicts("a", Some("c")));
        assert!(!conflicts("a", Some("b")));
        assert!(!conflicts("c", Some("d")));
        assert!(conflicts("p", Some("r")));
        assert!(!conflicts("p", Some("q")));
    }

    #[test]
    fn writes_that_were_encoded_ahead_commit_before_the_later_ones() {
        let store = Store::open_in_memory().unwrap();
        let mut batch = store.batch();
        batch.put(Family::Keys, b"a".to_vec(), vec![1]);
        batch.put(Family::Keys, b"b".to_vec(), vec![1]);
        batch.encode_ahead(Sync::No);
        assert!(!batch.is_empty());
        batch.put(Family::Keys, b"b".to_vec(), vec![2]);
        batch.commit(Sync::No).unwrap();
        let stored = |key: &[u8]| store.snapshot().get(Family::Keys, key).unwrap();
        assert_eq!((stored(b"a"), stored(b"b")), (Some(vec![1]), Some(vec![2])));
    }
}
