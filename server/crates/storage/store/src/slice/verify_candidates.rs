//! Fetches the rows of keys and index entries to see whether policies hide them. A reader needs this if its policy
//! filter reads columns outside the primary key.

use std::cmp::Ordering;
use std::collections::{BTreeSet, VecDeque};

use kalam_model::{AllowedValues, Restriction, Row, Value, ValueSet};
use kalam_segment::yield_now;

use super::path_scan::PathScan;
use super::{RowRef, SliceReader};
use crate::error::Error;

/// The maximum number of rows that are checked before the search yields to other tasks, which takes a few milliseconds.
const CHUNK_ROWS_MAX: usize = 4_096;

type ValueTest = Box<dyn Fn(&Value) -> bool + Send + Sync>;

/// A check of candidate rows against the reader's policy filter and some of a query's restrictions.
pub(super) struct RowCheck {
    reader: SliceReader,
    tests: Vec<(usize, ValueTest)>,
    /// The number of rows checked so far.
    checked: usize,
}

impl RowCheck {
    /// Creates a check that applies the restrictions on `columns`.
    pub fn new(
        reader: &SliceReader,
        restrictions: &[Restriction],
        columns: &BTreeSet<usize>,
    ) -> Self {
        let applied = restrictions
            .iter()
            .filter(|one| columns.contains(&one.column));
        let tests = Vec::from_iter(applied.map(|one| (one.column, value_test(&one.allowed))));
        let columns = BTreeSet::from_iter(tests.iter().map(|(column, _)| *column));
        Self {
            reader: reader.clone().of_columns(columns.into_iter().collect()),
            tests,
            checked: 0,
        }
    }

    /// Checks the next candidates, and returns those that pass in their original order. Returns `None` at the end.
    /// `wanted` is the number of rows that the caller expects to need.
    pub async fn next_passing(
        &mut self,
        candidates: &mut (dyn Iterator<Item = Result<RowRef, Error>> + Send),
        wanted: usize,
    ) -> Result<Option<Vec<RowRef>>, Error> {
        let count = wanted.max(self.checked).clamp(1, CHUNK_ROWS_MAX);
        let mut found = take_distinct(candidates, count)?;
        if found.is_empty() {
            return Ok(None);
        }
        if self.checked + found.len() > CHUNK_ROWS_MAX {
            yield_now().await;
        }
        self.checked += found.len();
        let rows = self.reader.fetch(&found, true, usize::MAX).await?;
        let mut rows = rows.expect("the size is not limited").into_iter();
        found.retain(|_| rows.next().flatten().is_some_and(|row| self.passes(&row)));
        Ok(Some(found))
    }

    fn passes(&self, row: &Row) -> bool {
        self.tests
            .iter()
            .all(|(column, test)| test(&row.0[*column]))
    }
}

/// The entries of an ordered scan whose rows are visible, and that were not returned yet.
pub(super) struct VisibleEntries {
    check: RowCheck,
    ready: VecDeque<RowRef>,
}

impl VisibleEntries {
    pub fn new(reader: &SliceReader) -> Self {
        Self {
            check: RowCheck::new(reader, &[], &BTreeSet::new()),
            ready: VecDeque::new(),
        }
    }

    /// Returns the next `count` visible entries of the scan, or fewer at its end.
    pub async fn take(&mut self, scan: &mut PathScan, count: usize) -> Result<Vec<RowRef>, Error> {
        while self.ready.len() < count
            && let Some(found) = self.check.next_passing(&mut *scan, count).await?
        {
            self.ready.extend(found);
        }
        let count = count.min(self.ready.len());
        Ok(self.ready.drain(..count).collect())
    }
}

/// Takes `count` candidates, and drops those that repeat.
fn take_distinct(
    candidates: &mut dyn Iterator<Item = Result<RowRef, Error>>,
    count: usize,
) -> Result<Vec<RowRef>, Error> {
    let mut found = candidates.take(count).collect::<Result<Vec<_>, _>>()?;
    let mut seen = BTreeSet::new();
    found.retain(|row| seen.insert(row.seq));
    Ok(found)
}

/// Returns a test for the values whose entries are within the ranges of a restriction.
fn value_test(allowed: &AllowedValues) -> ValueTest {
    let bounded = |bound: &Value, accepts: fn(Ordering) -> bool| -> ValueTest {
        let bound = bound.clone();
        Box::new(move |value: &Value| !value.is_null() && value.compare(&bound).is_none_or(accepts))
    };
    match allowed {
        AllowedValues::OneOf(values) => {
            let has_null = values.iter().any(|value| value.is_null());
            let set = ValueSet::new(values.clone());
            Box::new(move |value: &Value| set.contains(value) || (has_null && value.is_null()))
        }
        AllowedValues::NotNull => Box::new(|value: &Value| !value.is_null()),
        AllowedValues::Matches(query) => {
            let query = query.clone();
            Box::new(move |value: &Value| matches!(value, Value::Text(text) if query.matches(text)))
        }
        AllowedValues::Above(bound) => bounded(bound, Ordering::is_gt),
        AllowedValues::AtLeast(bound) => bounded(bound, Ordering::is_ge),
        AllowedValues::Below(bound) => bounded(bound, Ordering::is_lt),
        AllowedValues::AtMost(bound) => bounded(bound, Ordering::is_le),
    }
}
