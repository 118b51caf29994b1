//! Assigns each user's pending messages to one consumer of a group, which keeps them in order (I17). It covers one
//! partition, does no I/O, and takes the time as an argument.
//!
//! A message is *open* from the time the group reads its header until it is acknowledged. Each user has a queue of open
//! messages. The oldest ones are leased, all to the same holder, and the rest wait behind them. Messages of different
//! users may overtake each other.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use kalam_model::UserId;
use kalam_model::topic::{AckedOffsets, Incarnation};
use tokio::time::Instant;

/// The maximum number of open messages per consumer group and partition, at about 100 bytes each. At the limit, reading
/// pauses until some are acknowledged.
const OPEN_MAX: usize = 100_000;

/// The holder of the leased messages in a user's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseHolder {
    Socket(u64),
    /// All HTTP requests.
    Http,
    /// No consumer: the message was nacked with a delay that has not yet elapsed.
    Delay,
}

/// The open messages of one consumer group in one partition, and their leases.
pub(crate) struct Assignment {
    /// The incarnation of the consumer group.
    pub(crate) incarnation: Incarnation,
    /// The first offset that has not been read yet.
    pub(crate) unread: u64,
    /// Skipped messages that are not yet recorded in the database. They are not open.
    pub(crate) skipped: BTreeSet<u64>,
    open: BTreeMap<u64, OpenMessage>,
    /// The queue of each user. No queue is empty.
    queues: HashMap<UserId, UserQueue>,
    /// The first waiting message of each queue.
    heads: BTreeSet<u64>,
    /// The leased messages, ordered by lease expiry.
    expiries: BTreeSet<(Instant, u64)>,
}

/// A message that was read from the topic and is not yet acknowledged.
struct OpenMessage {
    user: UserId,
    is_shared: bool,
    attempts: u32,
    /// The worker to which the message was last delivered.
    receiver: Option<LeaseHolder>,
    /// The lease expiry, if the message is leased.
    until: Option<Instant>,
}

/// The open messages of one user.
#[derive(Default)]
struct UserQueue {
    leased: BTreeSet<u64>,
    /// The lease holder. It is set exactly if `leased` is not empty.
    holder: Option<LeaseHolder>,
    /// The messages that are not leased. Their offsets are above all leased ones.
    waiting: BTreeSet<u64>,
}

impl Assignment {
    pub(crate) fn new(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            unread: 0,
            skipped: BTreeSet::new(),
            open: BTreeMap::new(),
            queues: HashMap::new(),
            heads: BTreeSet::new(),
            expiries: BTreeSet::new(),
        }
    }

    /// Returns how many more messages may be opened.
    pub(crate) fn remaining_capacity(&self) -> usize {
        OPEN_MAX.saturating_sub(self.open.len())
    }

    /// Opens a message, whose offset must be above those of all open messages.
    pub(crate) fn open(&mut self, offset: u64, user: UserId, is_shared: bool) {
        self.update_queue(&user, |queue| queue.waiting.insert(offset));
        let open = OpenMessage {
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

    /// Returns the lowest deliverable offset at or after `from`. A message is deliverable if its queue has no holder,
    /// or is held by `allowed_holder`.
    pub(crate) fn next(&self, from: u64, allowed_holder: Option<LeaseHolder>) -> Option<u64> {
        self.heads.range(from..).copied().find(|&offset| {
            let holder = self.queue_of(offset).and_then(|queue| queue.holder);
            holder.is_none() || holder == allowed_holder
        })
    }

    /// Leases the message that [`next`](Self::next) returned, and returns its delivery count.
    pub(crate) fn lease(&mut self, offset: u64, holder: LeaseHolder, until: Instant) -> u32 {
        self.hold(offset, holder, until);
        self.open.get_mut(&offset).map_or(0, |open| {
            open.attempts = open.attempts.saturating_add(1);
            open.receiver = Some(holder);
            open.attempts
        })
    }

    /// Returns the worker to which an open message was last delivered, even if its lease has expired.
    pub(crate) fn last_receiver(&self, offset: u64) -> Option<LeaseHolder> {
        self.open.get(&offset)?.receiver
    }

    pub(crate) fn open_below(&self, end: u64) -> impl Iterator<Item = u64> {
        self.open.range(..end).map(|(offset, _)| *offset)
    }

    /// Removes a message that was acknowledged or no longer exists.
    pub(crate) fn close(&mut self, offset: u64) {
        self.set_expiry(offset, None);
        if let Some(open) = self.open.remove(&offset) {
            self.update_queue(&open.user, |queue| {
                queue.waiting.remove(&offset);
                queue.leased.remove(&offset);
            });
        }
    }

    /// Closes the messages whose acknowledgement by `holder` has been committed.
    pub(crate) fn acknowledged(&mut self, holder: LeaseHolder, messages: &AckedOffsets) {
        match messages {
            AckedOffsets::UpTo(offset) => self.close_below(offset + 1, holder),
            AckedOffsets::Offsets(offsets) => {
                for &offset in offsets {
                    self.close_for(offset, holder);
                }
            }
        }
    }

    /// Closes the messages below `end` on behalf of `holder`. The database must have them as acknowledged or removed.
    pub(crate) fn close_below(&mut self, end: u64, holder: LeaseHolder) {
        for offset in Vec::from_iter(self.open_below(end)) {
            self.close_for(offset, holder);
        }
    }

    /// Closes a message, unless another connection has leased it. That connection is still processing it, so the user's
    /// next message waits until that connection reports or its lease expires.
    fn close_for(&mut self, offset: u64, holder: LeaseHolder) {
        match self.holder_of(offset) {
            Some(other @ LeaseHolder::Socket(_)) if other != holder => {}
            _ => self.close(offset),
        }
    }

    /// Releases the queues of the given messages that `holder` has leased, for redelivery at `again_at`. Returns how
    /// many of the messages it held.
    pub(crate) fn nack(
        &mut self,
        holder: LeaseHolder,
        offsets: &[u64],
        again_at: Instant,
    ) -> usize {
        let held = self.held_by(holder, offsets);
        for &offset in &held {
            if let Some(first) = self.release_queue(offset) {
                self.hold(first, LeaseHolder::Delay, again_at);
            }
        }
        held.len()
    }

    /// Extends the leases that `holder` has on the given messages. Returns how many it held.
    pub(crate) fn extend_leases(
        &mut self,
        holder: LeaseHolder,
        offsets: &[u64],
        until: Instant,
    ) -> usize {
        let held = self.held_by(holder, offsets);
        for &offset in &held {
            self.set_expiry(offset, Some(until));
        }
        held.len()
    }

    /// Releases all queues of a holder.
    pub(crate) fn release_all(&mut self, holder: LeaseHolder) {
        let leased = Vec::from_iter(self.expiries.iter().map(|(_, offset)| *offset));
        for offset in self.held_by(holder, &leased) {
            self.release_queue(offset);
        }
    }

    /// Releases the queues that contain a message whose lease has expired.
    pub(crate) fn expire_leases(&mut self, now: Instant) {
        while let Some(&(until, offset)) = self.expiries.first()
            && until <= now
        {
            self.release_queue(offset);
        }
    }

    /// Returns the time at which the next lease expires.
    pub(crate) fn next_expiry(&self) -> Option<Instant> {
        self.expiries.first().map(|(until, _)| *until)
    }

    pub(crate) fn in_flight(&self, now: Instant) -> usize {
        let held = self.expiries.range((now, 0)..);
        held.filter(|(_, offset)| self.holder_of(*offset) != Some(LeaseHolder::Delay))
            .count()
    }

    fn held_by(&self, holder: LeaseHolder, offsets: &[u64]) -> Vec<u64> {
        let has = |offset: &u64| self.holder_of(*offset) == Some(holder);
        offsets.iter().copied().filter(has).collect()
    }

    /// Returns the holder of a message, if it is leased.
    fn holder_of(&self, offset: u64) -> Option<LeaseHolder> {
        let queue = self.queue_of(offset)?;
        queue.holder.filter(|_| queue.leased.contains(&offset))
    }

    fn queue_of(&self, offset: u64) -> Option<&UserQueue> {
        self.queues.get(&self.open.get(&offset)?.user)
    }

    fn hold(&mut self, offset: u64, holder: LeaseHolder, until: Instant) {
        let Some(user) = self.open.get(&offset).map(|open| open.user.clone()) else {
            return;
        };
        self.set_expiry(offset, Some(until));
        self.update_queue(&user, |queue| {
            queue.waiting.remove(&offset);
            queue.leased.insert(offset);
            queue.holder = Some(holder);
        });
    }

    /// Returns all leased messages in this message's queue to the waiting state. Returns the first of them.
    fn release_queue(&mut self, offset: u64) -> Option<u64> {
        let user = self.open.get(&offset)?.user.clone();
        let leased = self.update_queue(&user, |queue| {
            queue.waiting.extend(&queue.leased);
            std::mem::take(&mut queue.leased)
        });
        for &offset in &leased {
            self.set_expiry(offset, None);
        }
        leased.first().copied()
    }

    /// Sets or clears a message's lease expiry. No other function modifies `expiries`.
    fn set_expiry(&mut self, offset: u64, until: Option<Instant>) {
        let Some(open) = self.open.get_mut(&offset) else {
            return;
        };
        if let Some(before) = std::mem::replace(&mut open.until, until) {
            self.expiries.remove(&(before, offset));
        }
        self.expiries.extend(until.map(|until| (until, offset)));
    }

    /// Modifies a user's queue and keeps `heads` consistent with it. No other function modifies a queue.
    fn update_queue<T>(&mut self, user: &UserId, change: impl FnOnce(&mut UserQueue) -> T) -> T {
        let queue = self.queues.entry(user.clone()).or_default();
        if let Some(head) = queue.waiting.first() {
            self.heads.remove(head);
        }
        let outcome = change(queue);
        self.heads.extend(queue.waiting.first());
        if queue.leased.is_empty() {
            queue.holder = None;
            if queue.waiting.is_empty() {
                self.queues.remove(user);
            }
        }
        outcome
    }
}
