//! The rows that a session maintains for `Delivery::Rows`.
//!
//! After the initial load they are always a consistent snapshot, because the changes of a commit or of a resume are
//! buffered and applied together.

use crate::live_rows::{LiveRows, LiveStatus};
use crate::session::{Load, SubscriptionEvent};
use crate::time::Millis;

/// The maximum number of buffered messages. A client that is slower than the writers would never catch up, so it then
/// applies what it has.
const HELD_MAX: usize = 1 << 19;

/// The visible rows, and the events that are not applied to them yet.
#[derive(Debug, Default)]
pub(super) struct KeptRows {
    pub(super) rows: LiveRows,
    /// The buffered events. They survive a reconnect, because the resume point is already past them.
    held: Vec<SubscriptionEvent>,
    /// The version and status that the application was last notified of.
    told: (u64, LiveStatus),
}

impl KeptRows {
    pub(super) fn take(&mut self, event: SubscriptionEvent, now: Millis) {
        match &event {
            SubscriptionEvent::Batch { .. } | SubscriptionEvent::Change(_)
                if self.rows.status() != LiveStatus::Loading =>
            {
                if self.held.len() == HELD_MAX {
                    self.release(now);
                }
                return self.held.push(event);
            }
            SubscriptionEvent::Live => self.release(now),
            SubscriptionEvent::Acknowledged {
                load: Load::Fresh, ..
            }
            | SubscriptionEvent::Ended(_) => self.held = Vec::new(),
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
        for event in std::mem::take(&mut self.held) {
            self.rows.apply(event, now);
        }
    }

    pub(super) fn clear(&mut self) {
        self.held = Vec::new();
        self.rows.clear();
    }

    /// Returns whether the rows or their status have changed since the last call.
    pub(super) fn has_news(&mut self) -> bool {
        let current = (self.rows.version(), self.rows.status());
        std::mem::replace(&mut self.told, current) != current
    }
}
