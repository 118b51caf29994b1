//! When accounts were used last: in memory, and from time to time in their records, so that no request costs a write.

use std::collections::BTreeMap;

use kalam_model::{Timestamp, UserId};
use parking_lot::Mutex;

/// Later uses do not count before this time has passed. Each that counts is a change to whoever watches `system.users`.
pub const SEEN_STEP_MS: u64 = 60_000;

/// The accounts that were used lately. Grows with them, not with all that there are.
#[derive(Default)]
pub(crate) struct Seen(Mutex<Times>);

#[derive(Default)]
struct Times {
    unwritten: BTreeMap<UserId, Timestamp>,
    /// What was written last: readers may have a snapshot from before.
    written: BTreeMap<UserId, Timestamp>,
}

impl Times {
    fn last(&self, id: &UserId) -> Option<Timestamp> {
        let (unwritten, written) = (self.unwritten.get(id), self.written.get(id));
        unwritten.max(written).copied()
    }
}

impl Seen {
    pub(crate) fn note(&self, id: &UserId, at: Timestamp) {
        let mut times = self.0.lock();
        let counts = |last: Timestamp| last.plus_ms(SEEN_STEP_MS) <= at;
        if times.last(id).is_none_or(counts) {
            times.unwritten.insert(id.clone(), at);
        }
    }

    /// None if the record knows it.
    pub(crate) fn last(&self, id: &UserId) -> Option<Timestamp> {
        self.0.lock().last(id)
    }

    /// What no record has yet.
    pub(crate) fn unwritten(&self) -> Vec<(UserId, Timestamp)> {
        let times = self.0.lock();
        let unwritten = times.unwritten.iter();
        unwritten.map(|(id, at)| (id.clone(), *at)).collect()
    }

    /// The records have these.
    pub(crate) fn written(&self, seen: Vec<(UserId, Timestamp)>) {
        let mut times = self.0.lock();
        for (id, at) in &seen {
            if times.unwritten.get(id) == Some(at) {
                times.unwritten.remove(id);
            }
        }
        times.written = seen.into_iter().collect();
    }
}
