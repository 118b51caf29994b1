//! Assigns the pending messages of each queue to one consumer of a group, which keeps them in order (I17). It covers one
//! partition, does no I/O, and takes the time as an argument.
//!
//! Each user has a queue of pending messages, or one per ordering key. The oldest ones are leased, all to the same holder,
//! and the rest wait behind them. Messages of different queues may overtake each other.
//!
//! Only the front of a queue is in memory. Those messages are *open*. The rest of the queue is *deferred*: the group
//! reads past those messages, remembers the offset of the first, and opens them one by one when they can be delivered.
//! A backlog of any length therefore takes constant memory, and does not hide the messages of other queues behind it.
//!
//! Nothing tells HTTP consumers apart, so their `UPTO OFFSET` can refer to any response that had the offset. That is harmless
//! unless one of those responses had a *gap*: it lacked an earlier unacknowledged message.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use kalam_model::UserId;
use kalam_model::topic::{AckedOffsets, Incarnation, QueueId};
use tokio::time::Instant;

/// The maximum number of queues. At the limit, reading pauses until a queue is empty.
const QUEUES_MAX: usize = 100_000;

/// The maximum number of open messages in one queue.
const QUEUE_OPEN_MAX: usize = 100_000;

/// The maximum number of open messages, at about 150 bytes each. A queue without open messages may always open one.
const OPEN_MAX: usize = 2 * QUEUE_OPEN_MAX;

/// A newly read message is deferred if its queue has this many waiting messages.
const QUEUE_READ_AHEAD_MAX: usize = 256;

/// A newly read message is deferred if this many messages are open, which keeps the rest of [`OPEN_MAX`] for leases.
const READ_AHEAD_MAX: usize = 50_000;

/// The holder of the leased messages in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseHolder {
    Socket(u64),
    /// All HTTP requests.
    Http,
    /// No consumer: the message was nacked with a delay that has not yet elapsed.
    Delay,
}

/// The pending messages of one consumer group in one partition, and their leases.
pub struct Assignment {
    /// The incarnation of the consumer group.
    pub incarnation: Incarnation,
    /// The first offset that has not been read yet.
    pub unread: u64,
    /// Skipped messages that are not yet recorded in the database. They are not open.
    pub skipped: BTreeSet<u64>,
    open: BTreeMap<u64, OpenMessage>,
    /// The queues. None is empty.
    queues: HashMap<QueueId, Queue>,
    /// The [head](Queue::head) of each queue.
    heads: BTreeMap<u64, QueueId>,
    /// The leased messages, ordered by lease expiry.
    expiries: BTreeSet<(Instant, u64)>,
    /// The attempt limit of the consumer group.
    attempts_max: Option<u32>,
    /// The open messages whose last attempt needs a worker to itself, because the previous worker never reported. Any of
    /// them may have crashed that worker.
    isolated: BTreeSet<u64>,
    /// The messages below this offset may have followed a gap before the last restart or failover.
    inherited_gaps_end: u64,
    /// Whether an HTTP consumer has sent `UPTO OFFSET`.
    pub has_http_up_to: bool,
}

/// A message that was read from the topic and is not yet acknowledged.
struct OpenMessage {
    queue: QueueId,
    is_shared: bool,
    attempts: u32,
    /// Whether `attempts` includes the last delivery.
    is_counted: bool,
    /// The worker to which the message was last delivered, and the first expiry of that lease, which identifies the response.
    receiver: Option<(LeaseHolder, Instant)>,
    /// Whether the message has followed a gap in an HTTP response.
    has_followed_gap: bool,
    /// Whether that happened before the last delivery.
    is_ambiguous: bool,
    /// The lease expiry, if the message is leased.
    until: Option<Instant>,
}

/// The pending messages of one queue.
#[derive(Default)]
struct Queue {
    leased: BTreeSet<u64>,
    /// The lease holder. It is set exactly if `leased` is not empty.
    holder: Option<LeaseHolder>,
    /// The open messages that are not leased. Their offsets are above all leased ones.
    waiting: BTreeSet<u64>,
    /// The first deferred message. It is above all open ones, and below [`Assignment::unread`].
    deferred: Option<u64>,
}

impl Queue {
    /// Returns the first message that is not leased.
    fn head(&self) -> Option<u64> {
        self.waiting.first().copied().or(self.deferred)
    }
}

impl Assignment {
    pub fn new(incarnation: Incarnation, inherited_gaps_end: u64) -> Self {
        Self {
            incarnation,
            unread: 0,
            skipped: BTreeSet::new(),
            open: BTreeMap::new(),
            queues: HashMap::new(),
            heads: BTreeMap::new(),
            expiries: BTreeSet::new(),
            attempts_max: None,
            isolated: BTreeSet::new(),
            inherited_gaps_end,
            has_http_up_to: false,
        }
    }

    pub fn set_attempts_max(&mut self, attempts_max: Option<u32>) {
        if self.attempts_max != attempts_max {
            self.attempts_max = attempts_max;
            self.isolated.clear();
        }
    }

    /// Returns how many more messages may be read. Each of them may start a queue.
    pub fn remaining_capacity(&self) -> usize {
        QUEUES_MAX.saturating_sub(self.queues.len())
    }

    /// Returns whether the queue has deferred messages. The queue's later messages are then deferred too.
    pub fn is_deferring(&self, id: &QueueId) -> bool {
        let queue = self.queues.get(id);
        queue.is_some_and(|queue| queue.deferred.is_some())
    }

    /// Opens or defers a newly read message of a queue without deferred messages.
    pub fn enqueue(&mut self, offset: u64, id: QueueId, is_shared: bool) {
        let queue = self.queues.get(&id);
        let waiting = queue.map_or(0, |queue| queue.waiting.len());
        if waiting < QUEUE_READ_AHEAD_MAX && self.open.len() < READ_AHEAD_MAX {
            self.open(offset, id, is_shared);
        } else {
            self.defer_from(&id, Some(offset));
        }
    }

    /// Opens a message, whose offset must be above those of the queue's open messages.
    pub fn open(&mut self, offset: u64, id: QueueId, is_shared: bool) {
        self.update_queue(&id, |queue| queue.waiting.insert(offset));
        let open = OpenMessage {
            queue: id,
            is_shared,
            attempts: 0,
            is_counted: false,
            receiver: None,
            has_followed_gap: offset < self.inherited_gaps_end,
            is_ambiguous: false,
            until: None,
        };
        self.open.insert(offset, open);
    }

    /// Returns the user who owns the row of an open message, or `None` for a shared row.
    pub fn owner(&self, offset: u64) -> Option<&UserId> {
        let open = self.open.get(&offset)?;
        (!open.is_shared).then_some(&open.queue.user)
    }

    /// Returns the lowest deliverable offset at or after `from`. A message is deliverable if its queue has no holder,
    /// or is held by `allowed_holder`.
    pub fn next(&self, from: u64, allowed_holder: Option<LeaseHolder>) -> Option<u64> {
        let head = self.heads.range(from..).find(|&(_, id)| {
            let holder = self.queues.get(id).and_then(|queue| queue.holder);
            holder.is_none() || holder == allowed_holder
        });
        head.map(|(offset, _)| *offset)
    }

    /// Returns the queue of a message that [`next`](Self::next) returned, if the message is deferred.
    pub fn deferred_queue(&self, offset: u64) -> Option<&QueueId> {
        let id = self.heads.get(&offset)?;
        (!self.open.contains_key(&offset)).then_some(id)
    }

    /// Returns whether the queue's first deferred message may be opened.
    pub fn may_open_deferred(&self, id: &QueueId) -> bool {
        let queue = self.queues.get(id);
        let open = queue.map_or(0, |queue| queue.leased.len() + queue.waiting.len());
        open == 0 || (open < QUEUE_OPEN_MAX && self.open.len() < OPEN_MAX)
    }

    /// Sets or clears the queue's first deferred message.
    pub fn defer_from(&mut self, id: &QueueId, offset: Option<u64>) {
        self.update_queue(id, |queue| queue.deferred = offset);
    }

    /// Leases an open message that [`next`](Self::next) returned, and returns its delivery count.
    pub fn lease(&mut self, offset: u64, holder: LeaseHolder, until: Instant) -> u32 {
        self.hold(offset, holder, until);
        self.open.get_mut(&offset).map_or(0, |open| {
            open.attempts = open.attempts.saturating_add(1);
            open.is_counted = true;
            open.receiver = Some((holder, until));
            open.is_ambiguous = open.has_followed_gap;
            open.attempts
        })
    }

    /// Marks the messages of an HTTP response that follow a gap. If there are any, returns the offset after them. `offsets` are
    /// in ascending order.
    pub fn mark_gap(&mut self, offsets: &[u64]) -> Option<u64> {
        let end = offsets.last()? + 1;
        let is_missing = |offset: &u64| offsets.binary_search(offset).is_err();
        let open = self.open_below(end).find(is_missing);
        let head = self.heads.range(..end).next().map(|(offset, _)| *offset);
        let gap = open.into_iter().chain(head).min()?;
        for offset in offsets.iter().filter(|offset| **offset > gap) {
            if let Some(open) = self.open.get_mut(offset) {
                open.has_followed_gap = true;
            }
        }
        Some(end)
    }

    /// Returns whether a message must be the first of an HTTP response, because its `UPTO OFFSET` would cover no other message.
    pub fn must_be_first(&self, offset: u64) -> bool {
        let open = self.open.get(&offset);
        self.has_http_up_to && open.is_some_and(|open| open.has_followed_gap)
    }

    /// Returns the delivery count of an open message.
    pub fn attempts(&self, offset: u64) -> Option<u32> {
        Some(self.open.get(&offset)?.attempts)
    }

    /// Returns whether a message's next delivery is a retry, and the last one that the attempt limit allows.
    pub fn has_one_retry_left(&self, offset: u64) -> bool {
        (self.attempts_max).is_some_and(|max| max > 1 && self.attempts(offset) == Some(max - 1))
    }

    /// Returns whether a message that needs a worker to itself is deliverable, or is leased to `holder`.
    pub fn has_isolated_for(&self, holder: LeaseHolder) -> bool {
        let mut isolated = self.isolated.iter();
        isolated.any(|offset| self.holder_of(*offset).is_none_or(|own| own == holder))
    }

    pub fn has_leases_of(&self, holder: LeaseHolder) -> bool {
        let mut leases = self.expiries.iter();
        leases.any(|(_, offset)| self.holder_of(*offset) == Some(holder))
    }

    /// Blocks the queue of a message that has no attempts left, so that its failure can be recorded. Returns false if an
    /// earlier message is still leased. The later messages start again, because they may only have waited for this one.
    pub fn give_up(&mut self, offset: u64, until: Instant) -> bool {
        let Some(queue) = self.queue_of(offset).filter(|queue| queue.holder.is_none()) else {
            return false;
        };
        for later in Vec::from_iter(queue.waiting.range(offset + 1..).copied()) {
            self.open.entry(later).and_modify(|open| open.attempts = 0);
        }
        self.hold(offset, LeaseHolder::Delay, until);
        true
    }

    /// Takes back the last attempt of the given messages that `holder` has leased.
    pub fn refund_attempts(&mut self, holder: LeaseHolder, offsets: &[u64]) {
        for offset in self.held_by(holder, offsets) {
            self.refund_attempt(offset);
        }
    }

    /// Returns the worker to which an open message was last delivered, even if its lease has expired.
    pub fn last_receiver(&self, offset: u64) -> Option<LeaseHolder> {
        Some(self.open.get(&offset)?.receiver?.0)
    }

    /// Returns `last`, and the open messages before it that `holder` has received. For HTTP consumers, these are the messages
    /// of the latest response that had `last`, unless an earlier response may have lacked them.
    pub fn received_up_to(&self, last: u64, holder: LeaseHolder) -> Vec<u64> {
        let named = self.open.get(&last).filter(|open| !open.is_ambiguous);
        let response = named.and_then(|open| open.receiver);
        let own = self.open.range(..last).filter(|(_, open)| {
            open.receiver.is_some_and(|receiver| receiver.0 == holder)
                && (holder != LeaseHolder::Http || open.receiver == response)
        });
        own.map(|(offset, _)| *offset).chain([last]).collect()
    }

    fn open_below(&self, end: u64) -> impl Iterator<Item = u64> {
        self.open.range(..end).map(|(offset, _)| *offset)
    }

    /// Removes a message that was acknowledged or no longer exists.
    pub fn close(&mut self, offset: u64) {
        self.isolated.remove(&offset);
        self.set_expiry(offset, None);
        if let Some(open) = self.open.remove(&offset) {
            self.update_queue(&open.queue, |queue| {
                queue.waiting.remove(&offset);
                queue.leased.remove(&offset);
            });
        }
    }

    /// Closes the messages whose acknowledgement by `holder` has been committed.
    pub fn acknowledged(&mut self, holder: LeaseHolder, messages: &AckedOffsets) {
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
    pub fn close_below(&mut self, end: u64, holder: LeaseHolder) {
        for offset in Vec::from_iter(self.open_below(end)) {
            self.close_for(offset, holder);
        }
    }

    /// Closes a message, unless another connection has leased it. That connection is still processing it, so the queue's
    /// next message waits until that connection reports or its lease expires.
    fn close_for(&mut self, offset: u64, holder: LeaseHolder) {
        match self.holder_of(offset) {
            Some(other @ LeaseHolder::Socket(_)) if other != holder => {}
            _ => self.close(offset),
        }
    }

    /// Releases the queues of the given messages that `holder` has leased, for redelivery at `again_at`. Returns how
    /// many of the messages it held.
    pub fn nack(&mut self, holder: LeaseHolder, offsets: &[u64], again_at: Instant) -> usize {
        let mut held = self.held_by(holder, offsets);
        held.sort_unstable();
        for &offset in &held {
            if let Some(first) = self.release_queue(offset) {
                self.hold(first, LeaseHolder::Delay, again_at);
            }
        }
        held.len()
    }

    /// Extends the leases that `holder` has on the given messages. Returns how many it held.
    pub fn extend_leases(&mut self, holder: LeaseHolder, offsets: &[u64], until: Instant) -> usize {
        let held = self.held_by(holder, offsets);
        for &offset in &held {
            self.set_expiry(offset, Some(until));
        }
        held.len()
    }

    /// Releases all queues of a holder.
    pub fn release_all(&mut self, holder: LeaseHolder) {
        let leased = Vec::from_iter(self.expiries.iter().map(|(_, offset)| *offset));
        for offset in self.held_by(holder, &leased) {
            self.release_unreported(offset);
        }
    }

    /// Releases the queues that contain a message whose lease has expired.
    pub fn expire_leases(&mut self, now: Instant) {
        while let Some(&(until, offset)) = self.expiries.first()
            && until <= now
        {
            self.release_unreported(offset);
        }
    }

    /// Returns the time at which the next lease expires.
    pub fn next_expiry(&self) -> Option<Instant> {
        self.expiries.first().map(|(until, _)| *until)
    }

    /// Returns the messages that workers have leased.
    pub(crate) fn leased(&self, now: Instant) -> impl Iterator<Item = u64> {
        let held = self.expiries.range((now, 0)..).map(|(_, offset)| *offset);
        held.filter(|offset| self.holder_of(*offset) != Some(LeaseHolder::Delay))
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

    fn queue_of(&self, offset: u64) -> Option<&Queue> {
        self.queues.get(&self.open.get(&offset)?.queue)
    }

    fn hold(&mut self, offset: u64, holder: LeaseHolder, until: Instant) {
        let Some(id) = self.open.get(&offset).map(|open| open.queue.clone()) else {
            return;
        };
        self.set_expiry(offset, Some(until));
        self.update_queue(&id, |queue| {
            queue.waiting.remove(&offset);
            queue.leased.insert(offset);
            queue.holder = Some(holder);
        });
    }

    fn refund_attempt(&mut self, offset: u64) {
        if let Some(open) = self.open.get_mut(&offset)
            && std::mem::take(&mut open.is_counted)
        {
            open.attempts = open.attempts.saturating_sub(1);
        }
    }

    /// Releases a message's queue without a report from its holder, which was handling the first leased message.
    fn release_unreported(&mut self, offset: u64) {
        let Some(&first) = self.queue_of(offset).and_then(|queue| queue.leased.first()) else {
            return;
        };
        if !self.has_one_retry_left(first) {
            self.isolated.remove(&first);
        } else if self.holder_of(first) != Some(LeaseHolder::Delay) {
            self.isolated.insert(first);
        }
        self.release_queue(first);
    }

    /// Returns all leased messages in this message's queue to the waiting state. Returns the first of them. Under an
    /// attempt limit, the later messages use no attempt, because they have only waited for this one.
    fn release_queue(&mut self, offset: u64) -> Option<u64> {
        let id = self.open.get(&offset)?.queue.clone();
        let leased = self.update_queue(&id, |queue| {
            queue.waiting.extend(&queue.leased);
            std::mem::take(&mut queue.leased)
        });
        for &released in &leased {
            self.set_expiry(released, None);
            if released > offset && self.attempts_max.is_some() {
                self.refund_attempt(released);
            }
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

    /// Modifies a queue and keeps `heads` consistent with it. No other function modifies a queue.
    fn update_queue<T>(&mut self, id: &QueueId, change: impl FnOnce(&mut Queue) -> T) -> T {
        let queue = self.queues.entry(id.clone()).or_default();
        let old_head = queue.head();
        let outcome = change(queue);
        let head = queue.head();
        if head != old_head {
            if let Some(old_head) = old_head {
                self.heads.remove(&old_head);
            }
            self.heads.extend(head.map(|head| (head, id.clone())));
        }
        if queue.leased.is_empty() {
            queue.holder = None;
            if head.is_none() {
                self.queues.remove(id);
            }
        }
        outcome
    }
}

#[cfg(test)]
mod tests;
