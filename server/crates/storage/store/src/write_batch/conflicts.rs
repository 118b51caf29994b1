//! Optimistic concurrency control for a batch that is filled while other batches commit.
//!
//! If none of those commits wrote a key that the batch read, filling the batch again after them would give the same
//! writes. The batch can then be committed as it is.

use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use super::Batch;
use crate::db::Family;
use crate::key_encoding;

/// A non-empty range of keys in one column family.
type KeyRange = (Family, Range<Vec<u8>>);

/// The reads of a batch so far. Reading takes a shared reference, hence the lock.
#[derive(Default)]
pub(super) struct RecordedReads(Mutex<Vec<KeyRange>>);

impl RecordedReads {
    pub(super) fn add_key(&self, family: Family, key: &[u8]) {
        self.add_range(family, range_of(key));
    }

    pub(super) fn add_range(&self, family: Family, range: Range<Vec<u8>>) {
        let mut ranges = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        ranges.push((family, range));
    }
}

/// The keys that a batch read from the database, including those that did not exist.
#[derive(Default)]
pub struct ReadSet {
    /// The ranges are sorted and do not overlap.
    ranges: Vec<KeyRange>,
}

impl ReadSet {
    fn new(mut ranges: Vec<KeyRange>) -> Self {
        // The reads of a bulk write are a few ascending runs, which the stable sort only has to merge.
        ranges.sort_by(|a, b| (a.0, &a.1.start).cmp(&(b.0, &b.1.start)));
        ranges.dedup_by(|later, earlier| {
            let overlaps = later.0 == earlier.0 && later.1.start <= earlier.1.end;
            if overlaps && later.1.end > earlier.1.end {
                earlier.1.end = std::mem::take(&mut later.1.end);
            }
            overlaps
        });
        Self { ranges }
    }

    /// Returns whether any of the written keys was read. The time depends mainly on the number of written keys.
    #[must_use]
    pub fn conflicts_with(&self, written: &WrittenKeys) -> bool {
        written.0.iter().any(|(family, keys)| {
            let ends_before = |read: &KeyRange| (read.0, &read.1.end) <= (*family, &keys.start);
            let next = self.ranges.get(self.ranges.partition_point(ends_before));
            next.is_some_and(|read| read.0 == *family && read.1.start < keys.end)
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
        let RecordedReads(ranges) = self.reads.take().unwrap_or_default();
        ReadSet::new(ranges.into_inner().unwrap_or_else(PoisonError::into_inner))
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
        for key in ["b", "d", "i", "lz"] {
            assert!(conflicts(key, None), "{key}");
        }
        for key in ["a", "b\0", "c", "m", "x"] {
            assert!(!conflicts(key, None), "{key}");
        }
        assert!(conflicts("a", Some("c")));
        assert!(!conflicts("a", Some("b")));
        assert!(!conflicts("c", Some("d")));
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
