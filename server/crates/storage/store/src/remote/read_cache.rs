//! Caches the key ranges that were fetched from a pinned group, so that a run of lookups in one table takes few round trips.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use super::{Page, RemoteRead};
use crate::db::Family;
use crate::key_encoding::{joined, prefix_end};
use crate::replicated_keys::key_owner;

/// The size of a read-ahead, which costs about as much as its round trip. Larger scans bypass the cache.
const READ_AHEAD_BYTES: usize = 8 << 10;

/// The size at which the cache is emptied.
const BYTES_MAX: usize = 256 << 10;

/// The memory that a range or an entry takes in addition to its bytes.
const OVERHEAD_BYTES: usize = 64;

/// The ranges of an immutable snapshot whose entries are all known.
#[derive(Default)]
pub(super) struct ReadCache {
    /// The end of each range, by its start.
    ranges: BTreeMap<(Family, Bytes), Bytes>,
    entries: BTreeMap<(Family, Bytes), Bytes>,
    bytes: usize,
}

/// Returns the keys that a lookup or a short forward scan reads.
pub(super) fn short_range_of(request: &RemoteRead) -> Option<(Family, Range<Bytes>)> {
    match request {
        RemoteRead::Get { family, keys } if keys.len() == 1 => {
            Some((*family, keys[0].clone()..joined(&keys[0], &[0]).into()))
        }
        RemoteRead::Scan {
            family,
            range,
            is_reverse: false,
            bytes_max,
        } if *bytes_max <= READ_AHEAD_BYTES => Some((*family, range.clone())),
        _ => None,
    }
}

/// Returns the scan that reads a range, and the keys that follow it in the same slot and table.
pub(super) fn read_ahead(family: Family, range: &Range<Bytes>) -> (RemoteRead, Range<Bytes>) {
    let table_end = key_owner::relation_prefix(family, &range.start)
        .map(prefix_end)
        .unwrap_or_default();
    let range = range.start.clone()..Bytes::from(table_end).max(range.end.clone());
    let scan = RemoteRead::Scan {
        family,
        range: range.clone(),
        is_reverse: false,
        bytes_max: READ_AHEAD_BYTES,
    };
    (scan, range)
}

impl ReadCache {
    /// Returns the first entries of a range, or `None` if they are unknown.
    pub fn get(&self, family: Family, range: &Range<Bytes>) -> Option<Page> {
        let start = (family, range.start.clone());
        let ((found, _), known_end) = self.ranges.range(..=&start).next_back()?;
        let end = known_end.min(&range.end);
        if *found != family || *end <= range.start {
            return None;
        }
        let entries = self.entries.range(start..(family, end.clone()));
        let page = Page {
            entries: entries
                .map(|((_, key), value)| (key.clone(), value.clone()))
                .collect(),
            has_more: *end < range.end,
        };
        (!page.has_more || !page.entries.is_empty()).then_some(page)
    }

    /// Stores the response to a forward scan.
    pub fn insert(&mut self, family: Family, range: Range<Bytes>, page: Page) {
        if self.bytes > BYTES_MAX {
            *self = Self::default();
        }
        let end = match page.entries.last() {
            Some((last, _)) if page.has_more => joined(last, &[0]).into(),
            _ => range.end,
        };
        // A range that starts inside the new one would hide its rest.
        let covered = self.ranges.extract_if(
            (family, range.start.clone())..(family, end.clone()),
            |_, other| *other <= end,
        );
        covered.for_each(drop);
        self.bytes += OVERHEAD_BYTES + range.start.len() + end.len();
        self.ranges.insert((family, range.start), end);
        for (key, value) in page.entries {
            self.bytes += OVERHEAD_BYTES + key.len() + value.len();
            self.entries.insert((family, key), value);
        }
    }
}
