//! Follows a key or an index until a reader has the first N rows in its sort order.
//!
//! An access path may provide only the leading columns of the order. The scan then continues through all rows that tie
//! with the Nth row on those columns, and the reader sorts the result.

use std::cmp::Ordering;

use kalam_model::{IndexNumber, Row, Value};

use super::RowRef;
use super::access_path::PathOrder;
use super::index_selection::AccessMethod;
use super::path_scan::PathScan;
use super::verify_candidates::VisibleEntries;
use crate::error::Error;
use crate::hot_tier::KeyRange;
use crate::key_encoding::Slice;
use crate::read_log::{LoggedRange, ReadLog};

/// The maximum number of rows to request at a time, which is one page of a segment.
const FETCH_ROWS_MAX: usize = 1_024;

/// The state of an ordered scan with a limit. The reader fetches the rows for [`next_rows`](Self::next_rows), and stops
/// at the first for which [`reaches`](Self::reaches) returns false.
pub struct TopNScan {
    pub via: AccessMethod,
    /// A bit for each column in which all rows have the same value.
    pub constant_columns: u64,
    scan: PathScan,
    logged: Option<LoggedScan>,
    sorted: PathOrder,
    state: State,
    /// The number of fetched rows that did not count towards the limit. The next fetch expects as many again.
    skipped: usize,
    /// The entries that are known to be visible, if the reader checks whole rows.
    visible: Option<Box<VisibleEntries>>,
}

/// The range of a scan in a transaction. Only the part that was scanned counts as read.
pub(super) struct LoggedScan {
    pub log: ReadLog,
    pub slice: Slice,
    pub index: Option<IndexNumber>,
    pub range: KeyRange,
}

/// The progress towards the limit.
enum State {
    Missing(usize),
    /// The limit is reached, but rows with these values may still sort before the Nth row.
    Ties(Vec<Value>),
    Done,
}

impl TopNScan {
    pub(super) const fn new(
        via: AccessMethod,
        scan: PathScan,
        logged: Option<LoggedScan>,
        sorted: PathOrder,
        rows: usize,
    ) -> Self {
        let state = if rows == 0 {
            State::Done
        } else {
            State::Missing(rows)
        };
        Self {
            via,
            constant_columns: 0,
            scan,
            logged,
            sorted,
            state,
            skipped: 0,
            visible: None,
        }
    }

    /// Makes [`next_rows`](Self::next_rows) fetch each entry's row to see whether it is hidden.
    pub(super) fn verified_by(mut self, visible: VisibleEntries) -> Self {
        self.visible = Some(Box::new(visible));
        self
    }

    /// Returns whether the entries of the index contain the reader's columns.
    #[must_use]
    pub const fn is_covering(&self) -> bool {
        self.scan.is_covering
    }

    /// Returns whether the scan continues through the rows that tie with the last needed one.
    #[must_use]
    pub const fn reads_ties(&self) -> bool {
        !self.sorted.is_complete
    }

    /// Returns the next rows to fetch, or none at the end. An index entry may be stale. Neither the rows nor their count
    /// depends on hidden rows (I16).
    #[inline]
    pub async fn next_rows(&mut self) -> Result<Vec<RowRef>, Error> {
        let count = self.next_count();
        let rows = match &mut self.visible {
            None => self.scan.take_rows(count)?,
            Some(visible) => Box::pin(visible.take(&mut self.scan, count)).await?,
        };
        self.record_read();
        Ok(rows)
    }

    /// Returns whether the row can still be in the result. It is false from the first row that sorts after all needed
    /// rows.
    pub fn reaches(&mut self, row: &Row) -> bool {
        let is_same = |(column, last): (&usize, &Value)| {
            row.0[*column].compare(last) == Some(Ordering::Equal)
        };
        if let State::Ties(last) = &self.state
            && !self.sorted.columns.iter().zip(last).all(is_same)
        {
            self.state = State::Done;
        }
        !matches!(self.state, State::Done)
    }

    /// Counts a row that matched the reader's filter.
    pub fn count(&mut self, row: &Row) {
        let State::Missing(missing) = self.state else {
            return;
        };
        self.skipped -= 1;
        self.state = match missing {
            1 if self.sorted.is_complete => State::Done,
            1 => State::Ties(
                self.sorted
                    .columns
                    .iter()
                    .map(|column| row.0[*column].clone())
                    .collect(),
            ),
            _ => State::Missing(missing - 1),
        };
    }

    /// Returns the number of rows to fetch next, and counts them as skipped until they match.
    fn next_count(&mut self) -> usize {
        let missing = match self.state {
            State::Missing(rows) => rows,
            State::Ties(_) => 0,
            State::Done => return 0,
        };
        let count = missing
            .saturating_add(self.skipped + usize::from(!self.sorted.is_complete))
            .min(FETCH_ROWS_MAX);
        self.skipped += count;
        count
    }

    fn record_read(&self) {
        if let Some(logged) = &self.logged
            && !matches!(self.state, State::Done)
        {
            let keys = self.scan.scanned_part(logged.range.clone());
            logged.log.add_range(&logged.slice, || LoggedRange {
                index: logged.index,
                keys,
                is_unique: false,
            });
        }
    }
}
