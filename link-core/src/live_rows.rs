//! Maintains the current result of a subscription from its events.
//!
//! A snapshot that replaces earlier rows is staged and swapped in when it is complete, so a reader never sees part of
//! it. For a query with LIMIT, the server maintains the window and sends a change whenever a row enters or leaves it.

mod change_log;
mod patching;
mod row_set;
mod sort_key;

use std::sync::Arc;

use change_log::ChangeLog;
use row_set::{RowLayout, RowSet};

use crate::message::{Row, SubscriptionAck};
use crate::session::{Load, SubscriptionEvent};
use crate::time::Millis;
use crate::value::Field;

/// The current rows of a subscription, sorted by ORDER BY and then by primary key.
///
/// Rows are identified by primary key, or by `_seq` if the table has none. For a STREAM table, only the newest row of
/// each key is visible, and each row is removed when its TTL expires.
#[derive(Clone, Debug, Default)]
pub struct LiveRows {
    status: LiveStatus,
    /// Whether the rows have ever been complete.
    was_live: bool,
    rows: RowSet,
    /// The snapshot that is being loaded to replace `rows`.
    staged: Option<RowSet>,
    clock: Option<ServerClock>,
    log: ChangeLog,
}

/// Whether the rows of a live query are complete and up to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LiveStatus {
    /// The initial snapshot is still loading, so the rows are incomplete.
    #[default]
    Loading,
    /// The rows are complete and up to date.
    Live,
    /// The client is resuming or reloading. Until it finishes, the rows are complete but stale.
    CatchingUp,
    /// The client is disconnected. The rows are complete but may be stale.
    Offline,
    /// The subscription has failed. The rows are its last known state.
    Failed,
}

/// A row's unique sort key. Positions compare in the same order as their rows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position(Arc<[u8]>);

impl Position {
    /// Returns bytes that compare in the same order as the positions.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// An edit to the sorted rows. A row that moves is removed from its old position first.
#[derive(Clone, Debug, PartialEq)]
pub enum RowChange {
    /// Inserts the row at `position`, replacing any row that is there.
    Put { position: Position, row: Arc<Row> },
    /// Removes the row at `position`.
    Removed { position: Position },
}

/// The server's time at the acknowledgement, paired with the local time.
#[derive(Clone, Copy, Debug)]
struct ServerClock {
    unix_ms: u64,
    at: Millis,
}

impl ServerClock {
    fn unix_ms(self, now: Millis) -> u64 {
        self.unix_ms.saturating_add(now.since_ms(self.at))
    }

    fn local(self, unix_ms: u64) -> Millis {
        self.at.plus_ms(unix_ms.saturating_sub(self.unix_ms))
    }
}

impl LiveRows {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies a subscription event. Pass every event, because those without rows update the status.
    pub fn apply(&mut self, event: SubscriptionEvent, now: Millis) {
        match event {
            SubscriptionEvent::Acknowledged { ack, load } => self.begin(&ack, load, now),
            SubscriptionEvent::Batch { rows, .. } => {
                let mut unread = ChangeLog::discarding();
                let (target, log) = match &mut self.staged {
                    Some(staged) => (staged, &mut unread),
                    None => (&mut self.rows, &mut self.log),
                };
                for row in rows {
                    target.put(Arc::new(row), None, log);
                }
            }
            SubscriptionEvent::Change(change) => match &mut self.staged {
                Some(staged) => staged.apply(change, &mut ChangeLog::discarding()),
                None => self.rows.apply(change, &mut self.log),
            },
            SubscriptionEvent::Live => {
                if let Some(staged) = self.staged.take() {
                    self.replace(staged);
                }
                self.was_live = true;
                self.status = LiveStatus::Live;
            }
            SubscriptionEvent::Resync { .. } => self.status = self.incomplete(),
            // Rows that were never complete are not a consistent snapshot, so they are still loading.
            SubscriptionEvent::Offline if !self.was_live => self.status = LiveStatus::Loading,
            SubscriptionEvent::Offline => self.status = LiveStatus::Offline,
            SubscriptionEvent::Suspended(_) | SubscriptionEvent::Ended(_) => {
                self.status = LiveStatus::Failed
            }
            SubscriptionEvent::RowsChanged => {}
        }
        self.expire(now);
    }

    /// Discards all rows immediately, for example because a different user has signed in.
    pub fn clear(&mut self) {
        let mut log = std::mem::take(&mut self.log);
        log.reset();
        *self = Self {
            log,
            ..Self::default()
        };
    }

    fn begin(&mut self, ack: &SubscriptionAck, load: Load, now: Millis) {
        if let Some(unix_ms) = ack.server_time_ms {
            self.clock = Some(ServerClock { unix_ms, at: now });
        }
        self.status = self.incomplete();
        let layout = RowLayout::new(ack);
        match load {
            Load::Fresh if self.was_live || !self.rows.shown().is_empty() => {
                self.staged = Some(RowSet::new(layout));
            }
            Load::Fresh => {
                self.staged = None;
                self.rows = RowSet::new(layout);
            }
            Load::Resumed => match &mut self.staged {
                Some(staged) => staged.set_layout(layout),
                None => {
                    if !self.rows.layout().has_same_positions(&layout) {
                        self.log.reset();
                    }
                    self.rows.set_layout(layout);
                }
            },
        }
    }

    fn incomplete(&self) -> LiveStatus {
        if self.was_live {
            LiveStatus::CatchingUp
        } else {
            LiveStatus::Loading
        }
    }

    /// Swaps in a complete snapshot, and logs its differences from the previous rows.
    fn replace(&mut self, staged: RowSet) {
        let before = std::mem::replace(&mut self.rows, staged);
        if before.layout() != self.rows.layout() {
            self.log.reset();
            return;
        }
        for (position, row) in before.shown().iter() {
            if !self.rows.shown().contains_key(position) {
                let position = position.clone();
                self.log.push(RowChange::Removed { position }, Some(row));
            }
        }
        for (position, row) in self.rows.shown().iter() {
            let replaced = before.shown().get(position);
            if replaced != Some(row) {
                let (position, row) = (position.clone(), Arc::clone(row));
                self.log.push(RowChange::Put { position, row }, replaced);
            }
        }
    }

    /// Returns whether the rows are complete and up to date.
    #[must_use]
    pub fn status(&self) -> LiveStatus {
        self.status
    }

    /// Returns the selected columns, which are empty until the first acknowledgement.
    #[must_use]
    pub fn schema(&self) -> &[Field] {
        &self.rows.layout().schema
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.rows.shown().len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the rows in order.
    pub fn rows(&self) -> impl DoubleEndedIterator<Item = (&Position, &Arc<Row>)> {
        self.rows.shown().iter()
    }

    /// Returns the sum of the rows' `_seq` values, which tells the server whether any of them has changed.
    pub(crate) fn seq_sum(&self) -> Option<u64> {
        let mut sum = 0_u64;
        for (_, row) in self.rows() {
            sum = sum.wrapping_add(sort_key::row_seq(row)?.0);
        }
        Some(sum)
    }

    /// Returns a counter that increases whenever the rows change.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.log.version()
    }

    /// Returns the edits since `version`, in order.
    ///
    /// Returns `None` if `version` is too old or the columns have changed. In that case, read all [`rows`](Self::rows)
    /// again.
    #[must_use]
    pub fn changes_since(&self, version: u64) -> Option<impl Iterator<Item = &RowChange>> {
        self.log.since(version)
    }

    pub(crate) fn discard_changes(&mut self) {
        self.log.clear();
    }

    /// Returns the time at which the next row expires. Call [`expire`](Self::expire) then, unless a session owns these
    /// rows and does so itself.
    #[must_use]
    pub fn next_expiry(&self) -> Option<Millis> {
        let clock = self.clock?;
        Some(clock.local(self.rows.next_expiry_unix_ms()?))
    }

    /// Removes the rows whose TTL has expired.
    pub fn expire(&mut self, now: Millis) {
        let Some(clock) = self.clock else {
            return;
        };
        let unix_ms = clock.unix_ms(now);
        self.rows.expire(unix_ms, &mut self.log);
        if let Some(staged) = &mut self.staged {
            staged.expire(unix_ms, &mut ChangeLog::discarding());
        }
    }
}

#[cfg(test)]
mod tests;
