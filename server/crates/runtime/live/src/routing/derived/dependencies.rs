//! The rows on which the result of a derived feed depends: the slices and key ranges that its last execution read.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_model::{Change, IndexDef};
use kalam_state::Catalog;
use kalam_store::read_log::ReadRanges;
use kalam_store::{KeyRange, ReadLog, Slice};

use super::triggers::{PREFIX_BYTES_MAX, Trigger, TriggerSet, entry_keys};

/// The maximum number of ranges in one slice. With more, the result depends on the whole slice.
const RANGES_MAX: usize = 10_000;

/// The memory of a range without its keys, including its entries in the trigger index.
const RANGE_BYTES: usize = 128;

/// The dependencies of one result.
#[derive(Default)]
pub(super) struct Dependencies {
    /// The ranges of each slice, or `None` for the whole slice.
    slices: BTreeMap<Slice, Option<Vec<IndexRanges>>>,
}

/// The ranges that were read through one index.
struct IndexRanges {
    /// The index, or `None` for the primary key. A range stays meaningful after its index is dropped.
    index: Option<Arc<IndexDef>>,
    /// Sorted and disjoint.
    ranges: Vec<KeyRange>,
}

impl Dependencies {
    /// Converts the log of an execution. Also returns triggers that cover the dependencies, and the lookups of
    /// policies.
    pub(super) fn of(log: &ReadLog, catalog: &Catalog) -> (Self, TriggerSet) {
        let (mut dependencies, mut triggers) = (Self::default(), TriggerSet::default());
        for (slice, ranges) in log.slices() {
            let ranges = ranges
                .filter(|ranges| ranges.len() <= RANGES_MAX)
                .and_then(|ranges| by_index(&slice, &ranges, catalog, &mut triggers));
            if ranges.is_none() {
                triggers.add_keys(&slice, None, &[]);
            }
            dependencies.slices.insert(slice, ranges);
        }
        for key in log.lookups() {
            triggers.add(&Trigger::Lookup(key));
        }
        (dependencies, triggers)
    }

    pub(super) fn slices(&self) -> impl Iterator<Item = &Slice> {
        self.slices.keys()
    }

    /// Returns whether the row was in a range that was read, before or after the change.
    pub(super) fn contain(&self, change: &Change) -> bool {
        let contains = |read: &IndexRanges| {
            entry_keys(read.index.as_deref(), change).any(|key| {
                let found = read.ranges.binary_search_by(|range| range.compare(&key));
                found.is_ok()
            })
        };
        let slice = Slice::new(change.table.number, &change.scope);
        match self.slices.get(&slice) {
            None => false,
            Some(None) => true,
            Some(Some(indexes)) => indexes.iter().any(contains),
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let indexes = self.slices.values().flatten().flatten();
        let ranges = indexes.flat_map(|read| &read.ranges);
        ranges.map(|range| RANGE_BYTES + range.heap_bytes()).sum()
    }
}

/// Groups and merges the ranges of a slice, and adds their triggers. Returns `None` if an index is missing or is
/// not a B-tree index.
fn by_index(
    slice: &Slice,
    logged: &ReadRanges,
    catalog: &Catalog,
    triggers: &mut TriggerSet,
) -> Option<Vec<IndexRanges>> {
    let mut indexes = Vec::new();
    for of_index in logged.chunk_by(|a, b| a.0 == b.0) {
        let index = match of_index[0].0 {
            Some(number) => {
                let known = &catalog.table_by_number(slice.table())?.indexes;
                Some(Arc::clone(known.iter().find(|index| {
                    index.number == number && index.method.is_btree()
                })?))
            }
            None => None,
        };
        let mut ranges: Vec<KeyRange> = Vec::new();
        for (_, range) in of_index.iter().filter(|(_, range)| !range.is_empty()) {
            // Merging would shorten the prefix, for example for the chat rooms 1 and 2.
            triggers.add_keys(slice, index.as_ref(), range.common_prefix(PREFIX_BYTES_MAX));
            if !ranges.last_mut().is_some_and(|last| last.absorb(range)) {
                ranges.push(range.clone());
            }
        }
        indexes.push(IndexRanges { index, ranges });
    }
    Some(indexes)
}
