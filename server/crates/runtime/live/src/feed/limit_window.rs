//! Maintains the result of a subscription with LIMIT, which is a window on the first rows of an ordered result.
//!
//! The window keeps more rows than are visible, so a row that leaves can usually be replaced from memory. When too few
//! remain, the window is read from storage again and the difference is sent.

use std::collections::{BTreeMap, BTreeSet};

use kalam_link_core::message::ChangeReason;
use kalam_model::{ChangeKind, Row, RowKey, SeqId, Timestamp};
use kalam_sql::LiveQuery;

use super::read_snapshot_or_changes::{LoadError, ORDERED_BYTES_MAX, RowLoader, ScanControl};
use super::{Feed, ResultChange, RoutedChange};

/// The largest LIMIT that a subscription may have.
const WINDOW_ROWS_MAX: u16 = 10_000;

/// The minimum number of spare rows that are kept beyond the visible ones.
const SPARE_ROWS_MIN: usize = 32;

/// Returns the query's LIMIT. Fails if it exceeds the maximum window size.
pub fn check_limit(query: &LiveQuery) -> Result<Option<u16>, kalam_sql::Error> {
    let Some(limit) = query.limit else {
        return Ok(None);
    };
    match u16::try_from(limit) {
        Ok(limit) if limit <= WINDOW_ROWS_MAX => Ok(Some(limit)),
        _ => Err(kalam_sql::Error::Invalid {
            message: format!("the LIMIT of a subscription must be at most {WINDOW_ROWS_MAX}"),
            hint: None,
        }),
    }
}

/// A row with its seq.
pub(crate) type SeqRow = (SeqId, Row);

/// The window of one subscription.
#[derive(Debug)]
pub(crate) struct Window {
    limit: usize,
    /// The first rows in query order, without gaps. Once loaded, they have their computed values, and only the values that are sent.
    rows: Vec<SeqRow>,
    /// The memory used by those rows.
    bytes: usize,
    /// Whether those rows are the entire result.
    complete: bool,
}

/// A change to the visible rows, as it is sent to the client.
#[derive(Debug, PartialEq)]
pub(crate) enum WindowChange {
    Delete {
        row: SeqRow,
        reason: Option<ChangeReason>,
    },
    Update {
        old: SeqRow,
        new: SeqRow,
    },
    Insert {
        row: SeqRow,
        reason: Option<ChangeReason>,
    },
}

impl Window {
    pub(crate) fn load(
        load: &RowLoader,
        feed: &Feed,
        scan_control: &ScanControl<'_>,
    ) -> Result<Self, LoadError> {
        let limit = usize::from(feed.limit.unwrap_or(WINDOW_ROWS_MAX));
        let empty = || Self {
            limit,
            rows: Vec::new(),
            bytes: 0,
            complete: true,
        };
        let mut window = empty();
        // Reading one row more than the capacity shows whether the window is complete.
        if !load.visit_first(feed, capacity(limit) + 1, scan_control, |seq, row| {
            window.gather(feed, (seq, row))
        })? {
            window = empty();
            load.visit(feed, scan_control, |seq, row| {
                window.gather(feed, (seq, row))
            })?;
        }
        window.sort(feed)?;
        window.add_computed(feed, scan_control)?;
        Ok(window)
    }

    /// Evaluates the select list for the sorted rows. The spare rows end before one that fails or does not fit, so that
    /// such a row fails the subscription only once it is visible.
    fn add_computed(
        &mut self,
        feed: &Feed,
        scan_control: &ScanControl<'_>,
    ) -> Result<(), LoadError> {
        self.bytes = 0;
        for (seq, mut row) in std::mem::take(&mut self.rows) {
            if feed.shape.query.projection.has_computed() {
                scan_control.count_row()?;
            }
            let computed = project(feed, &mut row, seq);
            let bytes = self.bytes + row.memory_bytes();
            if computed.is_err() || bytes > ORDERED_BYTES_MAX {
                if self.rows.len() < self.limit {
                    computed?;
                    return Err(LoadError::SortLimitExceeded);
                }
                self.complete = false;
                break;
            }
            self.bytes = bytes;
            self.rows.push((seq, row));
        }
        Ok(())
    }

    /// Adds a row during loading. Up to twice the capacity is collected, so that the rows are not sorted for each one.
    fn gather(&mut self, feed: &Feed, row: SeqRow) -> Result<(), LoadError> {
        self.bytes += row.1.memory_bytes();
        self.rows.push(row);
        if self.rows.len() > 2 * capacity(self.limit) || self.bytes > 2 * ORDERED_BYTES_MAX {
            self.sort(feed)?;
        }
        Ok(())
    }

    /// Sorts the rows and keeps the first ones.
    fn sort(&mut self, feed: &Feed) -> Result<(), LoadError> {
        self.rows.sort_by(|(a_seq, a), (b_seq, b)| {
            feed.shape.query.compare((&a.0, *a_seq), (&b.0, *b_seq))
        });
        if self.is_too_large() {
            // Only the values that are sent count. A row whose expression fails stays whole until `add_computed`.
            for (seq, row) in self.rows.iter_mut().take(capacity(self.limit)) {
                self.bytes -= row.memory_bytes();
                let _ = project(feed, row, *seq);
                self.bytes += row.memory_bytes();
            }
        }
        self.trim();
        if self.is_too_large() {
            return Err(LoadError::SortLimitExceeded);
        }
        Ok(())
    }

    /// Drops spare rows if there are too many or they use too much memory.
    fn trim(&mut self) {
        let capacity = capacity(self.limit);
        while (self.rows.len() > capacity || (self.is_too_large() && self.rows.len() > self.limit))
            && let Some((_, row)) = self.rows.pop()
        {
            self.bytes -= row.memory_bytes();
            self.complete = false;
        }
    }

    const fn is_too_large(&self) -> bool {
        self.bytes > ORDERED_BYTES_MAX
    }

    pub(crate) const fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the rows that the client has.
    pub(crate) fn visible(&self) -> &[SeqRow] {
        &self.rows[..self.rows.len().min(self.limit)]
    }

    /// Returns whether the window lacks rows that are in storage. A window that has grown too large is also read again,
    /// which then fails.
    pub(crate) fn needs_refill(&self) -> bool {
        self.is_too_large() || (!self.complete && self.rows.len() < self.limit)
    }

    /// Returns when the oldest row of a STREAM table expires. Call [`expire`](Self::expire) at that time.
    pub(crate) fn expires_ms(&self, feed: &Feed) -> Option<u64> {
        let ttl_ms = u64::from(feed.ttl_seconds()?) * 1_000;
        let oldest = self.rows.iter().map(|(seq, _)| *seq).min()?;
        // A row is still visible in the last millisecond of its TTL.
        Some(oldest.unix_ms() + ttl_ms + 1)
    }

    /// Removes the expired rows of a STREAM table, and returns the changes for the client. The remaining rows have no
    /// gaps, because the rows beyond the window expire by the same rule.
    pub(crate) fn expire(&mut self, feed: &Feed, now: Timestamp) -> Vec<WindowChange> {
        let Some(floor) = feed.expired_below(now) else {
            return Vec::new();
        };
        let visible_count = self.visible().len();
        let mut changes = Vec::new();
        for (at, row) in std::mem::take(&mut self.rows).into_iter().enumerate() {
            if row.0 >= floor {
                self.rows.push(row);
                continue;
            }
            self.bytes -= row.1.memory_bytes();
            if at < visible_count {
                changes.push(WindowChange::Delete {
                    row,
                    reason: Some(ChangeReason::LeftWindow),
                });
            }
        }
        // The visible rows that remain come before all others.
        let entered = &self.visible()[visible_count - changes.len()..];
        changes.extend(entered.iter().map(|row| WindowChange::Insert {
            row: row.clone(),
            reason: Some(ChangeReason::EnteredWindow),
        }));
        changes
    }

    /// Applies a row change, and returns the changes for the client.
    pub(crate) fn apply(&mut self, feed: &Feed, routed: &RoutedChange) -> Vec<WindowChange> {
        let before: BTreeSet<SeqId> = self.visible().iter().map(|(seq, _)| *seq).collect();
        let (old_seq, new) = match &routed.change.kind {
            ChangeKind::Insert { new } => (None, Some(new)),
            ChangeKind::Update { old_seq, new, .. } => (Some(*old_seq), Some(new)),
            ChangeKind::Delete { old_seq, .. } => (Some(*old_seq), None),
        };
        let (stays, reason) = match routed.effect {
            ResultChange::Insert { reason } => (true, reason),
            ResultChange::Update => (true, Some(ChangeReason::EnteredWindow)),
            ResultChange::Delete { reason } => (false, reason),
        };
        let removed = old_seq
            .and_then(|seq| self.rows.iter().position(|(kept, _)| *kept == seq))
            .map(|at| self.rows.remove(at));
        if let Some((_, row)) = &removed {
            self.bytes -= row.memory_bytes();
        }
        if let Some(new) = new.filter(|_| stays) {
            self.insert_sorted(feed, (routed.seq(), new.clone()));
        }
        let left = if stays {
            Some(ChangeReason::LeftWindow)
        } else {
            reason
        };
        let changes = self.visible_changes(&before, removed, routed.seq(), (reason, left));
        self.trim();
        changes
    }

    /// Inserts a row in query order. A row after the last kept row is omitted from an incomplete window, because
    /// storage may have other rows in between.
    fn insert_sorted(&mut self, feed: &Feed, mut row: SeqRow) {
        feed.shape.clear_unsent(&mut row.1);
        let at = self.rows.partition_point(|(seq, kept)| {
            feed.shape
                .query
                .compare((&kept.0, *seq), (&row.1.0, row.0))
                .is_lt()
        });
        if at < self.rows.len() || self.complete {
            self.bytes += row.1.memory_bytes();
            self.rows.insert(at, row);
        }
    }

    fn visible_changes(
        &self,
        before: &BTreeSet<SeqId>,
        removed: Option<SeqRow>,
        seq: SeqId,
        (enter_reason, leave_reason): (Option<ChangeReason>, Option<ChangeReason>),
    ) -> Vec<WindowChange> {
        let was_visible = removed.filter(|(seq, _)| before.contains(seq));
        let mut changes = Vec::new();
        let entered: Vec<&SeqRow> = self
            .visible()
            .iter()
            .filter(|(seq, _)| !before.contains(seq))
            .collect();
        // The rows that the new row pushed out.
        let pushed = self.rows.iter().skip(self.limit);
        for row in pushed.filter(|(seq, _)| before.contains(seq)) {
            changes.push(WindowChange::Delete {
                row: row.clone(),
                reason: Some(ChangeReason::LeftWindow),
            });
        }
        let own = entered.iter().find(|row| row.0 == seq);
        match (was_visible, own) {
            (Some(old), Some(new)) => changes.push(WindowChange::Update {
                old,
                new: (*new).clone(),
            }),
            (Some(row), None) => changes.push(WindowChange::Delete {
                row,
                reason: leave_reason,
            }),
            (None, Some(new)) => changes.push(WindowChange::Insert {
                row: (*new).clone(),
                reason: enter_reason,
            }),
            (None, None) => {}
        }
        for row in entered.into_iter().filter(|row| row.0 != seq) {
            changes.push(WindowChange::Insert {
                row: row.clone(),
                reason: Some(ChangeReason::EnteredWindow),
            });
        }
        changes
    }

    /// Returns the changes that turn the client's rows `old` into `new`.
    pub(crate) fn difference(feed: &Feed, old: &[SeqRow], new: &[SeqRow]) -> Vec<WindowChange> {
        let identity = |(seq, row): &SeqRow| -> (RowKey, SeqId) {
            match feed.table().layouts.key_of(row) {
                Some(key) if feed.ttl_seconds().is_none() => (key, SeqId::ZERO),
                _ => (RowKey::default(), *seq),
            }
        };
        let mut left: BTreeMap<_, &SeqRow> = old.iter().map(|row| (identity(row), row)).collect();
        let mut changes = Vec::new();
        for row in new {
            match left.remove(&identity(row)) {
                Some(same) if same.0 == row.0 => {}
                Some(old) => changes.push(WindowChange::Update {
                    old: old.clone(),
                    new: row.clone(),
                }),
                None => changes.push(WindowChange::Insert {
                    row: row.clone(),
                    reason: Some(ChangeReason::EnteredWindow),
                }),
            }
        }
        let deletes = left.into_values().map(|row| WindowChange::Delete {
            row: row.clone(),
            reason: Some(ChangeReason::LeftWindow),
        });
        deletes.chain(changes).collect()
    }
}

/// Adds a row's computed values unless it has them, and frees the values that are not sent. A failure leaves the row unchanged.
fn project(feed: &Feed, row: &mut Row, seq: SeqId) -> Result<(), kalam_sql::Error> {
    let columns = feed.table().def.columns.len();
    if row.0.len() == columns {
        (feed.shape.add_computed(row, seq)).inspect_err(|_| row.0.truncate(columns))?;
    }
    feed.shape.clear_unsent(row);
    Ok(())
}

/// Returns the number of rows that a window keeps, including spare rows.
fn capacity(limit: usize) -> usize {
    limit + limit.max(SPARE_ROWS_MIN)
}
