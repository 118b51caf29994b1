//! Scans keys or index entries together with their payloads, for searches that read many of them. The scan yields to other
//! tasks, so that a timeout can stop it.

use std::ops::ControlFlow;

use kalam_model::{Restriction, RowKey, SeqId};
use kalam_segment::yield_now;

use super::SliceReader;
use super::access_path::AccessPath;
use crate::db::Family;
use crate::error::Error;
use crate::hot_tier::{self, Direction, KeyRange, RangeScan};
use crate::index::{EntryParts, split_entry};

/// The number of entries between two yields, which takes about a millisecond.
const ENTRIES_PER_YIELD: usize = 4_096;

/// The number of entries that cost as much as one seek.
const ENTRIES_PER_SEEK: usize = 16;

/// A resumable scan over ranges of entries. It skips the entries whose key shows that their row is hidden.
pub(super) struct EntryScan<'a> {
    reader: &'a SliceReader,
    prefix: Vec<u8>,
    ranges: std::vec::IntoIter<KeyRange>,
    current: Option<RangeScan>,
    /// The work since the last yield, in entries.
    work: usize,
}

impl<'a> EntryScan<'a> {
    /// Creates a scan of `ranges`, which apply to the bytes after `prefix`.
    pub fn new(reader: &'a SliceReader, prefix: Vec<u8>, ranges: Vec<KeyRange>) -> Self {
        Self {
            reader,
            prefix,
            ranges: ranges.into_iter(),
            current: None,
            work: 0,
        }
    }

    /// Visits the next entries until `visit` breaks. Returns true if the scan has reached its end instead.
    pub async fn visit(
        &mut self,
        mut visit: impl FnMut(SeqId, EntryParts<'_>) -> Result<ControlFlow<()>, Error>,
    ) -> Result<bool, Error> {
        self.reader.require_current_keys()?;
        loop {
            self.work += 1;
            if self.work >= ENTRIES_PER_YIELD {
                self.work = 0;
                yield_now().await;
            }
            if let Some(scan) = &mut self.current
                && let Some((stored, value)) = scan.next()?
            {
                let (seq, value) = hot_tier::split_seq(value)?;
                let entry = split_entry(&stored[self.prefix.len()..], value)?;
                let is_allowed = self.reader.key_check().is_none()
                    || self.reader.allows_key(&RowKey(entry.key.to_vec()))?;
                if is_allowed && visit(seq, entry)?.is_break() {
                    return Ok(false);
                }
            } else if let Some(range) = self.ranges.next() {
                let bounds = range.under(&self.prefix);
                self.current = Some(RangeScan::new(
                    &self.reader.snapshot,
                    Family::Keys,
                    bounds,
                    Direction::Forward,
                ));
                self.work += ENTRIES_PER_SEEK;
            } else {
                return Ok(true);
            }
        }
    }
}

impl SliceReader {
    /// Returns disjoint, ascending ranges of primary keys that contain all visible rows that satisfy the restrictions.
    pub(super) fn key_ranges(&self, restrictions: &[Restriction]) -> Vec<KeyRange> {
        let ranges_of = |restrictions: &[Restriction]| {
            let path = AccessPath::of_primary_key(self.layouts.current(), restrictions);
            Vec::from_iter(path.prefixes().iter().map(|prefix| path.range(prefix)))
        };
        let mut ranges = match self.policy_filter() {
            Some(filter) => filter
                .narrow(restrictions)
                .iter()
                .flat_map(|part| ranges_of(&part.restrictions))
                .collect(),
            None => ranges_of(restrictions),
        };
        ranges.retain(|range| !range.is_empty());
        ranges.sort_unstable();
        ranges.dedup_by(|later, earlier| earlier.absorb(later));
        ranges
    }
}
