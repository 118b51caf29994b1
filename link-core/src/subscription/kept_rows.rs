//! Rows that a session keeps for its application. Once complete they are always those of one moment: the changes of a commit, and
//! all that a resume brings, are held back until the last has come.

use crate::live_rows::{LiveRows, LiveStatus};
use crate::session::{Load, SubscriptionEvent};
use crate::time::Millis;

/// A client that is slower than the writers never reaches the end. After so many messages it shows what it has.
const HELD_MAX: usize = 1 << 19;

#[derive(Debug, Default)]
pub(super) struct KeptRows {
    pub(super) rows: LiveRows,
    /// They outlast a connection, since the resume point is behind them.
    held: Vec<SubscriptionEvent>,
    /// What the application knows of.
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

    /// Whether rows or status have changed since the last call.
    pub(super) fn has_news(&mut self) -> bool {
        let current = (self.rows.version(), self.rows.status());
        std::mem::replace(&mut self.told, current) != current
    }
}
