//! The rows that a session maintains for `Delivery::Rows`.
//!
//! After the initial load they are always a consistent snapshot, because the changes of a commit or of a resume are
//! buffered and applied together.

use crate::live_rows::{LiveRows, LiveStatus};
use crate::session::{Load, SubscriptionEvent};
use crate::time::Millis;

/// The maximum number of buffered messages. A client that is slower than the writers would never catch up, so it then
/// applies what it has.
const BUFFERED_MAX: usize = 1 << 19;

/// The visible rows, and the events that are not applied to them yet.
#[derive(Debug, Default)]
pub(super) struct KeptRows {
    pub(super) rows: LiveRows,
    /// The buffered events. They survive a reconnect, because the resume point is already past them.
    buffered: Vec<SubscriptionEvent>,
    /// The version and status that the application was last notified of.
    notified: (u64, LiveStatus),
}

impl KeptRows {
    pub(super) fn apply(&mut self, event: SubscriptionEvent, now: Millis) {
        match &event {
            SubscriptionEvent::Batch { .. } | SubscriptionEvent::Change(_)
                if self.rows.status() != LiveStatus::Loading =>
            {
                if self.buffered.len() == BUFFERED_MAX {
                    self.release(now);
                }
                return self.buffered.push(event);
            }
            SubscriptionEvent::Live => self.release(now),
            SubscriptionEvent::Acknowledged {
                load: Load::Fresh, ..
            }
            | SubscriptionEvent::Ended(_) => self.buffered = Vec::new(),
            _ => {}
        }
        self.rows.apply(event, now);
    }

    pub(super) fn end_commit(&mut self, now: Millis) {
        if self.rows.status() == LiveStatus::Live {
            self.release(now);
        }
    }

    fn release(&mut self, now: Millis) {
        for event in std::mem::take(&mut self.buffered) {
            self.rows.apply(event, now);
        }
    }

    /// Returns whether the rows are complete, and include everything that has been received.
    pub(super) fn is_settled(&self) -> bool {
        self.buffered.is_empty() && self.rows.is_settled()
    }

    pub(super) fn clear(&mut self) {
        self.buffered = Vec::new();
        self.rows.clear();
    }

    /// Returns whether the rows or their status have changed since the last call.
    pub(super) fn take_changed(&mut self) -> bool {
        let current = (self.rows.version(), self.rows.status());
        std::mem::replace(&mut self.notified, current) != current
    }
}
