//! Tracks when each account was last used. The times are kept in memory and written to the account records
//! periodically, so that a request does not cost a write.

use std::collections::BTreeMap;

use kalam_model::{Timestamp, UserId};
use parking_lot::Mutex;

/// The resolution of last-seen times. It is coarse because each update is a change for subscribers of `system.users`.
pub const LAST_SEEN_RESOLUTION_MS: u64 = 60_000;

/// The last-seen times of recently active accounts. Its size does not depend on the total number of accounts.
#[derive(Default)]
pub struct LastSeenTimes(Mutex<Times>);

/// The last-seen times, split by whether they have been written to the account records.
#[derive(Default)]
struct Times {
    unwritten: BTreeMap<UserId, Timestamp>,
    /// The times that were written last. They are kept because a reader may hold a snapshot from before that write.
    written: BTreeMap<UserId, Timestamp>,
}

impl Times {
    fn last(&self, id: &UserId) -> Option<Timestamp> {
        let (unwritten, written) = (self.unwritten.get(id), self.written.get(id));
        unwritten.max(written).copied()
    }
}

impl LastSeenTimes {
    pub fn record(&self, id: &UserId, at: Timestamp) {
        let mut times = self.0.lock();
        let counts = |last: Timestamp| last.plus_ms(LAST_SEEN_RESOLUTION_MS) <= at;
        if times.last(id).is_none_or(counts) {
            times.unwritten.insert(id.clone(), at);
        }
    }

    /// Returns the time in memory, or `None` if the account record is up to date.
    pub fn last(&self, id: &UserId) -> Option<Timestamp> {
        self.0.lock().last(id)
    }

    /// Returns the times that have not been written to the account records yet.
    pub fn unwritten(&self) -> Vec<(UserId, Timestamp)> {
        let times = self.0.lock();
        let unwritten = times.unwritten.iter();
        unwritten.map(|(id, at)| (id.clone(), *at)).collect()
    }

    /// Marks these times as written to the account records.
    pub fn mark_written(&self, seen: Vec<(UserId, Timestamp)>) {
        let mut times = self.0.lock();
        for (id, at) in &seen {
            if times.unwritten.get(id) == Some(at) {
                times.unwritten.remove(id);
            }
        }
        times.written = seen.into_iter().collect();
    }
}
