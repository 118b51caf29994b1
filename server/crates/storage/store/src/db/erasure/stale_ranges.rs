//! Tracks the key ranges of `meta`, `requests` and `raft` whose files may hold deleted or overwritten values of users.
//!
//! The keys there do not say whose values they had, so an erasure rewrites all these ranges. They are kept only in memory: after
//! a restart, the three families are stale as a whole.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::db::Family;
use crate::db::reclaim::garbage::KeySpan;
use crate::system_records::USER_GROUP_TAG;

/// Ranges whose starts share this many bytes are merged, which bounds their number. A range of messages then starts within
/// 65,536 offsets.
const MESSAGE_PREFIX_BYTES: usize = 13;
/// The same for other records. It covers the space of a user group's records, and the tag of a Raft record.
const PREFIX_BYTES: usize = 4;

/// The upper bound of all keys.
const LAST_KEY: &[u8] = &[u8::MAX; 3];

/// The kinds of write. If one of them makes a record's range stale, so do the later ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Write {
    Put,
    Delete,
    RangeDelete,
}

/// Returns the first kind of [`Write`] that can leave a user's value behind, or `None` if the record has only definitions, names and numbers.
/// `docs/internals/storage.md` lists the spaces. A new one is tracked until it is listed here.
fn first_tracked_write(family: Family, key: &[u8]) -> Option<Write> {
    let space = match (family, key) {
        (Family::Requests, _) => return Some(Write::Put),
        (Family::Raft, _) => return Some(Write::Delete),
        (Family::Meta, [USER_GROUP_TAG, _, _, space, ..] | [space, ..]) => space,
        _ => return None,
    };
    match space {
        1..=5 | 7..=16 | 18..=20 | 22..=27 | 29..=32 | 35 | 36 | 41 | 54 => None,
        60 | 61 | 64..=67 | 93 | 96 | 117 | 118 | 131 | 135 | 138 | 150 | 151 | 171 | 172 | 181 => {
            None
        }
        // An erasure finds segments and message offsets by the user's name. Accounts are marked explicitly.
        6 | 17 | 34 => Some(Write::RangeDelete),
        // Messages, OIDC subjects and email addresses are never overwritten.
        33 | 37 | 145 => Some(Write::Delete),
        _ => Some(Write::Put),
    }
}

fn prefix(family: Family, key: &[u8]) -> &[u8] {
    let bytes = match (family, key) {
        (Family::Meta, [33, ..]) => MESSAGE_PREFIX_BYTES,
        _ => PREFIX_BYTES,
    };
    &key[..key.len().min(bytes)]
}

/// The ranges that one batch makes stale. Their ends are inclusive.
#[derive(Default)]
pub(crate) struct StaleWrites(Vec<KeySpan>);

impl StaleWrites {
    /// Adds a write to the keys from `start` to `end`, if it can leave a user's value behind.
    #[inline]
    pub fn record(&mut self, family: Family, write: Write, start: &[u8], end: &[u8]) {
        let is_tracked = |key| first_tracked_write(family, key).is_some_and(|first| write >= first);
        let crosses_spaces =
            family == Family::Meta && write == Write::RangeDelete && start.get(..1) != end.get(..1);
        match family {
            // A search for stored responses reads all slots anyway.
            Family::Requests => self.add(family, &[], LAST_KEY),
            _ if crosses_spaces || is_tracked(start) || is_tracked(end) => {
                self.add(family, start, end);
            }
            _ => {}
        }
    }

    pub fn add(&mut self, family: Family, start: &[u8], end: &[u8]) {
        match self.0.last_mut() {
            Some(last)
                if last.family == family
                    && last.start.as_slice() <= start
                    && prefix(family, &last.start) == prefix(family, start) =>
            {
                if last.end.as_slice() < end {
                    end.clone_into(&mut last.end);
                }
            }
            _ => self.0.push(KeySpan::new(family, start, end)),
        }
    }
}

/// Each range by its family and prefix, with RocksDB's sequence number of its last write.
pub(crate) type Ranges = BTreeMap<(Family, Vec<u8>), (KeySpan, u64)>;

/// The stale ranges of a store.
#[derive(Default)]
pub(crate) struct StaleRanges(Mutex<Ranges>);

impl StaleRanges {
    /// Adds the ranges of a commit. `sequence` returns a number that is at least the commit's.
    pub fn add(&self, writes: StaleWrites, sequence: impl Fn() -> u64) {
        for span in writes.0 {
            let key = (span.family, prefix(span.family, &span.start).to_vec());
            let mut ranges = self.ranges();
            let (merged, last_write) = ranges.entry(key).or_insert_with(|| (span.clone(), 0));
            merged.extend_to(&span);
            if span.start < merged.start {
                merged.start = span.start;
            }
            *last_write = sequence();
        }
    }

    /// Makes these families stale as a whole, apart from those whose keys name their user.
    pub fn add_all(&self, families: impl Iterator<Item = Family>, sequence: u64) {
        let tracked = families.filter(|family| *family >= Family::Requests);
        let spans = tracked.map(|family| KeySpan::new(family, &[], LAST_KEY));
        self.add(StaleWrites(spans.collect()), || sequence);
    }

    pub fn current(&self) -> Ranges {
        self.ranges().clone()
    }

    /// Removes the `compacted` ranges, except those with a later write, or with one that a snapshot at `oldest` does not see.
    pub fn remove(&self, compacted: &Ranges, oldest: u64) {
        self.ranges()
            .retain(|key, range| range.1 > oldest || compacted.get(key) != Some(range));
    }

    fn ranges(&self) -> MutexGuard<'_, Ranges> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
