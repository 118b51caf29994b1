//! Walks along a key or an index until a reader has the first rows of its order.
//!
//! A path may follow only the first columns of that order. Then the walk goes on through the rows that equal the last wanted one
//! in those columns, and the reader sorts what it got.

use std::cmp::Ordering;

use kalam_model::{Row, SeqId, Value};

use super::access_path::Sorted;
use super::index_selection::Via;
use crate::error::Error;
use crate::hot::KeyScan;

/// Rows that are asked for at once: a page of a segment.
const AT_ONCE_MAX: usize = 1_024;

/// The reader asks for [`next_seqs`](Self::next_seqs), and for each of their rows whether the walk [`reaches`](Self::reaches) it.
pub struct FirstRows {
    pub via: Via,
    scan: KeyScan,
    sorted: Sorted,
    state: State,
    /// Rows that did not bring the end nearer. As many more are expected.
    passed_over: usize,
}

enum State {
    Missing(usize),
    /// Rows with these values may still come before the last wanted one.
    Ties(Vec<Value>),
    Done,
}

impl FirstRows {
    pub(super) const fn new(via: Via, scan: KeyScan, sorted: Sorted, rows: usize) -> Self {
        let state = if rows == 0 {
            State::Done
        } else {
            State::Missing(rows)
        };
        Self {
            via,
            scan,
            sorted,
            state,
            passed_over: 0,
        }
    }

    /// Empty at the end. Seqs that live no more may be among them.
    pub fn next_seqs(&mut self) -> Result<Vec<SeqId>, Error> {
        let missing = match self.state {
            State::Missing(rows) => rows,
            State::Ties(_) => 0,
            State::Done => return Ok(Vec::new()),
        };
        let count = missing
            .saturating_add(self.passed_over + usize::from(!self.sorted.is_complete))
            .min(AT_ONCE_MAX);
        self.passed_over += count;
        (&mut self.scan).take(count).collect()
    }

    /// False from the first row on that comes after all wanted ones.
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

    /// Counts a row that has passed the reader's filter.
    pub fn count(&mut self, row: &Row) {
        let State::Missing(missing) = self.state else {
            return;
        };
        self.passed_over -= 1;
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
}
