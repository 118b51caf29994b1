//! Assigns each user's pending messages to one consumer of a group, which keeps them in order (I17). It covers one
//! partition, does no I/O, and takes the time as an argument.
//!
//! A message is *open* from the time the group reads its header until it is acknowledged. Each user has a queue of open
//! messages. The oldest ones are leased, all to the same holder, and the rest wait behind them. Messages of different
//! users may overtake each other.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use kalam_model::UserId;
use kalam_model::topic::{Acknowledged, Incarnation};
use tokio::time::Instant;

/// The maximum number of open messages per consumer group and partition, at about 100 bytes each. At the limit, reading
/// pauses until some are acknowledged.
const OPEN_MAX: usize = 100_000;

/// The holder of the leased messages in a user's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holder {
    Socket(u64),
    /// All HTTP requests.
    Http,
    /// No consumer: the message was nacked with a delay that has not yet elapsed.
    Delay,
}

/// The open messages of one consumer group in one partition, and their leases.
pub(crate) struct Lanes {
    /// The incarnation of the consumer group.
    pub(crate) incarnation: Incarnation,
    /// The first offset that has not been read yet.
    pub(crate) unread: u64,
    /// Skipped messages that are not yet recorded in the database. They are not open.
    pub(crate) skipped: BTreeSet<u64>,
    open: BTreeMap<u64, Open>,
    /// The queue of each user. No queue is empty.
    lanes: HashMap<UserId, Lane>,
    /// The first waiting message of each queue.
    heads: BTreeSet<u64>,
    /// The leased messages, ordered by lease expiry.
    due: BTreeSet<(Instant, u64)>,
}

/// A message that was read from the topic and is not yet acknowledged.
struct Open {
    user: UserId,
    is_shared: bool,
    attempts: u32,
    /// The worker to which the message was last delivered.
    receiver: Option<Holder>,
    /// The lease expiry, if the message is leased.
    until: Option<Instant>,
}

/// The open messages of one user.
#[derive(Default)]
struct Lane {
    taken: BTreeSet<u64>,
    /// The lease holder. It is set exactly if `leased` is not empty.
    holder: Option<Holder>,
    /// The messages that are not leased. Their offsets are above all leased ones.
    waiting: BTreeSet<u64>,
}

impl Lanes {
    pub(crate) fn new(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            unread: 0,
            skipped: BTreeSet::new(),
            open: BTreeMap::new(),
            lanes: HashMap::new(),
            heads: BTreeSet::new(),
            due: BTreeSet::new(),
        }
    }

    /// Returns how many more messages may be opened.
    pub(crate) fn room(&self) -> usize {
        OPEN_MAX.saturating_sub(self.open.len())
    }

    /// Opens a message, whose offset must be above those of all open messages.
    pub(crate) fn open(&mut self, offset: u64, user: UserId, is_shared: bool) {
        self.change_lane(&user, |lane| lane.waiting.insert(offset));
        let open = Open {
            user,
            is_shared,
            attempts: 0,
            receiver: None,
            until: None,
        };
        self.open.insert(offset, open);
    }

    /// Returns the user who owns the row of an open message, or `None` for a shared row.
    pub(crate) fn owner(&self, offset: u64) -> Option<&UserId> {
        let open = self.open.get(&offset)?;
        (!open.is_shared).then_some(&open.user)
    }

    /// Returns the lowest deliverable offset at or after `from`. Its queue must have no holder, or be held by
    /// `also_of`.
    pub(crate) fn next(&self, from: u64, also_of: Option<Holder>) -> Option<u64> {
        self.heads.range(from..).copied().find(|&offset| {
            let holder = self.lane_of(offset).and_then(|lane| lane.holder);
            holder.is_none() || holder == also_of
        })
    }

    /// Leases the message that [`next`](Self::next) returned, and returns its delivery count.
    pub(crate) fn take(&mut self, offset: u64, holder: Holder, until: Instant) -> u32 {
        self.hold(offset, holder, until);
        self.open.get_mut(&offset).map_or(0, |open| {
            open.attempts = open.attempts.saturating_add(1);
            open.receiver = Some(holder);
            open.attempts
        })
    }

    /// Returns the worker to which an open message was last delivered, even if its lease has expired.
    pub(crate) fn last_receiver(&self, offset: u64) -> Option<Holder> {
        self.open.get(&offset)?.receiver
    }

    pub(crate) fn open_below(&self, end: u64) -> impl Iterator<Item = u64> {
        self.open.range(..end).map(|(offset, _)| *offset)
    }

    /// Removes a message that was acknowledged or no longer exists.
    pub(crate) fn close(&mut self, offset: u64) {
        self.set_until(offset, None);
        if let Some(open) = self.open.remove(&offset) {
            self.change_lane(&open.user, |lane| {
                lane.waiting.remove(&offset);
                lane.taken.remove(&offset);
            });
        }
    }

    /// Closes the messages whose acknowledgement by `holder` has been committed.
    pub(crate) fn acknowledged(&mut self, holder: Holder, messages: &Acknowledged) {
        match messages {
            Acknowledged::UpTo(offset) => self.close_below(offset + 1, holder),
            Acknowledged::Offsets(offsets) => {
                for &offset in offsets {
                    self.close_for(offset, holder);
                }
            }
        }
    }

    /// Closes the messages below `end` on behalf of `holder`. The database must have them as acknowledged or removed.
    pub(crate) fn close_below(&mut self, end: u64, holder: Holder) {
        for offset in Vec::from_iter(self.open_below(end)) {
            self.close_for(offset, holder);
        }
    }

    /// Closes a message, unless another connection has leased it. That connection is still processing it, so the user's
    /// next message waits until that connection reports or its lease expires.
    fn close_for(&mut self, offset: u64, holder: Holder) {
        match self.holder_of(offset) {
            Some(other @ Holder::Socket(_)) if other != holder => {}
            _ => self.close(offset),
        }
    }

    /// Releases the queues of the given messages that `holder` has leased, for redelivery at `again_at`. Returns how
    /// many of the messages it held.
    pub(crate) fn give_back(
        &mut self,
        holder: Holder,
        offsets: &[u64],
        again_at: Instant,
    ) -> usize {
        let had = self.had(holder, offsets);
        for &offset in &had {
            if let Some(first) = self.free_lane(offset) {
                self.hold(first, Holder::Delay, again_at);
            }
        }
        had.len()
    }

    /// Extends the leases that `holder` has on the given messages. Returns how many it held.
    pub(crate) fn keep(&mut self, holder: Holder, offsets: &[u64], until: Instant) -> usize {
        let had = self.had(holder, offsets);
        for &offset in &had {
            self.set_until(offset, Some(until));
        }
        had.len()
    }

    /// Releases all queues of a holder.
    pub(crate) fn leave(&mut self, holder: Holder) {
        let taken = Vec::from_iter(self.due.iter().map(|(_, offset)| *offset));
        for offset in self.had(holder, &taken) {
            self.free_lane(offset);
        }
    }

    /// Releases the queues that contain a message whose lease has expired.
    pub(crate) fn time_out(&mut self, now: Instant) {
        while let Some(&(until, offset)) = self.due.first()
            && until <= now
        {
            self.free_lane(offset);
        }
    }

    /// Returns the time at which the next lease expires.
    pub(crate) fn due_at(&self) -> Option<Instant> {
        self.due.first().map(|(until, _)| *until)
    }

    pub(crate) fn in_flight(&self, now: Instant) -> usize {
        let held = self.due.range((now, 0)..);
        held.filter(|(_, offset)| self.holder_of(*offset) != Some(Holder::Delay))
            .count()
    }

    fn had(&self, holder: Holder, offsets: &[u64]) -> Vec<u64> {
        let has = |offset: &u64| self.holder_of(*offset) == Some(holder);
        offsets.iter().copied().filter(has).collect()
    }

    /// Returns the holder of a message, if it is leased.
    fn holder_of(&self, offset: u64) -> Option<Holder> {
        let lane = self.lane_of(offset)?;
        lane.holder.filter(|_| lane.taken.contains(&offset))
    }

    fn lane_of(&self, offset: u64) -> Option<&Lane> {
        self.lanes.get(&self.open.get(&offset)?.user)
    }

    fn hold(&mut self, offset: u64, holder: Holder, until: Instant) {
        let Some(user) = self.open.get(&offset).map(|open| open.user.clone()) else {
            return;
        };
        self.set_until(offset, Some(until));
        self.change_lane(&user, |lane| {
            lane.waiting.remove(&offset);
            lane.taken.insert(offset);
            lane.holder = Some(holder);
        });
    }

    /// Returns all leased messages in this message's queue to the waiting state. Returns the first of them.
    fn free_lane(&mut self, offset: u64) -> Option<u64> {
        let user = self.open.get(&offset)?.user.clone();
        let taken = self.change_lane(&user, |lane| {
            lane.waiting.extend(&lane.taken);
            std::mem::take(&mut lane.taken)
        });
        for &offset in &taken {
            self.set_until(offset, None);
        }
        taken.first().copied()
    }

    /// Sets or clears a message's lease expiry. No other function modifies `expiries`.
    fn set_until(&mut self, offset: u64, until: Option<Instant>) {
        let Some(open) = self.open.get_mut(&offset) else {
            return;
        };
        if let Some(before) = std::mem::replace(&mut open.until, until) {
            self.due.remove(&(before, offset));
        }
        self.due.extend(until.map(|until| (until, offset)));
    }

    /// Modifies a user's queue and keeps `heads` consistent with it. No other function modifies a queue.
    fn change_lane<T>(&mut self, user: &UserId, change: impl FnOnce(&mut Lane) -> T) -> T {
        let lane = self.lanes.entry(user.clone()).or_default();
        if let Some(head) = lane.waiting.first() {
            self.heads.remove(head);
        }
        let outcome = change(lane);
        self.heads.extend(lane.waiting.first());
        if lane.taken.is_empty() {
            lane.holder = None;
            if lane.waiting.is_empty() {
                self.lanes.remove(user);
            }
        }
        outcome
    }
}
