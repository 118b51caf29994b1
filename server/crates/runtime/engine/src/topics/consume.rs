//! Executes CONSUME as a long poll. It reads the topic, and reads it again after each change, until there are messages
//! or the wait times out.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kalam_model::topic::{
    GroupName, Incarnation, Message, Partition, QueueId, StartPosition, TopicCommand, TopicDef,
    TopicRejection,
};
use kalam_model::{Caller, Timestamp};
use kalam_sql::parse::topic::{Consume, KEEP_SECONDS_DEFAULT, Report, ReportTarget};
use kalam_state::consumers::{Assignment, Delivery, LeaseHolder, TopicConsumers, Worker};
use kalam_state::{Error, partition_of};
use kalam_store::Snapshot;
use kalam_store::topic::consumer_progress::{self, GroupPosition};
use kalam_store::topic::{self, MessageHeader};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::access_control::ConsumerPermissions;
use super::not_found;
use crate::engine::Engine;

/// The size at which a response takes no further message.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The number of message headers that are read at a time.
const PAGE_MESSAGES: usize = 256;

/// The number of steps after which a poll yields to other tasks. A step is a page read, as many deferred
/// messages as a page holds, or a message that no longer exists.
const POLL_STEPS_MAX: usize = 16;

/// The error of a message that has reached its group's attempt limit without a worker reporting why.
const NO_ATTEMPTS_LEFT: &str = "no worker acknowledged the message within MAX_ATTEMPTS deliveries";

/// How long a message at the attempt limit stays blocked, if its failure cannot be recorded.
const FAILURE_RETRY: Duration = Duration::from_secs(5);

/// The result of a CONSUME.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ConsumeResult {
    pub deliveries: Vec<Delivery>,
    /// The offset after the last returned message or, if none was returned, after all that were examined. It is
    /// meaningful only for a single partition.
    pub next_offset: u64,
    /// Whether more messages were available.
    pub has_more: bool,
    /// The number of messages that were skipped because the consumer may not read them.
    pub skipped: u64,
}

/// Messages of one partition that a consumer group has skipped, and that are not yet recorded in the database.
struct SkippedMessages {
    group: GroupName,
    partition: u16,
    incarnation: Incarnation,
    offsets: Vec<u64>,
}

/// One attempt to read messages from the partitions of a CONSUME.
struct PollAttempt<'a> {
    consume: &'a Consume,
    access: ConsumerPermissions<'a>,
    snapshot: Snapshot,
    /// The retention cutoff. Older messages have expired, even if they have not been removed yet. It is zero
    /// without RETENTION_HOURS.
    retention_cutoff: Timestamp,
    now: Instant,
    consumed: ConsumeResult,
    bytes: usize,
    steps: usize,
    /// The number of deferred messages that were read.
    deferred_reads: usize,
    /// The time at which the next lease expires and its message can be redelivered.
    due_at: Option<Instant>,
    /// The partitions that the consumer group has not joined yet.
    unjoined: Vec<u16>,
    skips: Vec<SkippedMessages>,
    /// The commands that record the gaps of an HTTP response, so that they outlast a restart or a failover.
    gaps: Vec<TopicCommand>,
    /// The attempt limit of the consumer group.
    attempts_max: Option<u32>,
    /// The messages that have reached that limit.
    exhausted: Vec<(ReportTarget, Vec<u64>)>,
    /// Whether the result takes no further message, so that a last attempt cannot fail because of another message.
    is_closed: bool,
}

impl Engine {
    /// Returns messages for a member of a consumer group, or for a consumer without a group. `worker` is `None` for
    /// HTTP requests, which together count as one worker. Dropping the future while it waits leases no messages.
    pub async fn consume(
        &self,
        def: &TopicDef,
        caller: &Caller,
        worker: Option<&Worker>,
        consume: &Consume,
    ) -> Result<ConsumeResult, Error> {
        let waiting = worker.filter(|_| !consume.wait.is_zero());
        let _permit = waiting.map(Worker::begin_wait).transpose()?;
        match self.cluster() {
            Some(cluster) if consume.group.is_some() => {
                Box::pin(self.forward_consume(cluster, (def, caller, worker), consume)).await
            }
            _ => {
                self.consume_here(def, caller, worker, consume, || false)
                    .await
            }
        }
    }

    /// Executes a CONSUME against this node's assignments. It stops waiting when it is woken and `must_stop` returns
    /// true.
    pub(super) async fn consume_here(
        &self,
        def: &TopicDef,
        caller: &Caller,
        worker: Option<&Worker>,
        consume: &Consume,
        must_stop: impl Fn() -> bool,
    ) -> Result<ConsumeResult, Error> {
        let deadline = Instant::now() + consume.wait;
        let (registry, holder) = (&self.state.consumers, Worker::holder(worker));
        let consumers = registry.topic(def.number);
        let partitions = partitions(def, consume, &consumers)?;
        let mut cursors = BTreeMap::new();
        let mut skipped = 0;
        if let Some(worker) = worker {
            worker.register_topic(def.number, &consumers);
        }
        loop {
            // Register for notifications before polling, so that no change is missed between the poll and the wait.
            let mut changed = pin!(consumers.changed.notified());
            changed.as_mut().enable();
            // A deposed leader must not lease messages. A consumer without a group catches up only for its first poll.
            if consume.group.is_some() || cursors.is_empty() {
                self.catch_up(Duration::ZERO).await?;
            }
            let poll = match &consume.group {
                Some(group) => {
                    // The snapshot is taken under the lock, so that it contains every acknowledgement that the
                    // assignment has seen.
                    let mut assignment = consumers.assignments.lock();
                    let poll = self.start_poll(def, caller, consume)?;
                    poll.lease(&partitions, (group, holder), &mut assignment)?
                }
                None => self
                    .start_poll(def, caller, consume)?
                    .read(&partitions, &mut cursors)?,
            };
            let (unjoined, due_at, steps) = (poll.unjoined, poll.due_at, poll.steps);
            drop(poll.snapshot);
            skipped += poll.consumed.skipped;
            let consumed = ConsumeResult {
                skipped,
                ..poll.consumed
            };
            if let Some(group) = &consume.group {
                registry.count_leases(&consumed.deliveries);
                if let Some(worker) = worker {
                    worker.record_deliveries(def, group, &consumed.deliveries);
                }
            }
            if poll.is_closed && !consumed.deliveries.is_empty() {
                // Busy workers may have waited for this worker to take a last attempt.
                consumers.changed.notify_waiters();
            }
            for skips in poll.skips {
                self.store_skips(def, &consumers, skips).await?;
            }
            for gap in poll.gaps {
                self.record_for_group(def, gap).await?;
            }
            let has_unblocked_queues = !poll.exhausted.is_empty();
            for (target, offsets) in poll.exhausted {
                let error = NO_ATTEMPTS_LEFT.to_owned();
                let failure = Report::Fail { offsets, error };
                self.report_here(def, &target, None, &failure).await?;
            }
            if !consumed.deliveries.is_empty() {
                return Ok(consumed);
            } else if let (Some(group), [_, ..]) = (&consume.group, &unjoined[..]) {
                self.join(def, group, unjoined, consume.start).await?;
            } else if steps >= POLL_STEPS_MAX || has_unblocked_queues {
                tokio::task::yield_now().await;
            } else if Instant::now() >= deadline || registry.is_shutting_down() || must_stop() {
                return Ok(consumed);
            } else {
                let until = due_at.map_or(deadline, |due_at| due_at.min(deadline));
                let _ = tokio::time::timeout_at(until, changed).await;
            }
        }
    }

    /// Starts a poll. It checks the topic and the permissions again, because either may have changed while the consumer
    /// waited.
    fn start_poll<'a>(
        &'a self,
        def: &TopicDef,
        caller: &Caller,
        consume: &'a Consume,
    ) -> Result<PollAttempt<'a>, Error> {
        let current = self.topic(&def.id)?;
        if current.number != def.number {
            return Err(not_found(&def.id));
        }
        Ok(PollAttempt {
            consume,
            access: ConsumerPermissions::of(self, caller)?,
            snapshot: self.snapshot(),
            retention_cutoff: match current.retention_limit_hours() {
                Some(_) => current.retention_cutoff(self.state.expiry_clock.now()),
                None => Timestamp::default(),
            },
            now: Instant::now(),
            consumed: ConsumeResult::default(),
            bytes: 0,
            steps: 0,
            deferred_reads: 0,
            due_at: None,
            unjoined: Vec::new(),
            skips: Vec::new(),
            gaps: Vec::new(),
            attempts_max: (consume.group.as_ref())
                .and_then(|group| current.attempts_max.get(group).copied()),
            exhausted: Vec::new(),
            is_closed: false,
        })
    }

    /// Records skipped messages in the database. If this fails or is cancelled, the group's next CONSUME retries it.
    async fn store_skips(
        &self,
        def: &TopicDef,
        consumers: &TopicConsumers,
        skips: SkippedMessages,
    ) -> Result<(), Error> {
        let command = TopicCommand::Skip {
            group: skips.group.clone(),
            partition: skips.partition,
            incarnation: skips.incarnation,
            offsets: skips.offsets.clone(),
            failed_at: Some(Timestamp::now()),
        };
        self.record_for_group(def, command).await?;
        let target = ReportTarget {
            group: skips.group,
            partition: skips.partition,
            incarnation: Some(skips.incarnation),
        };
        consumers.update_assignment(&target, |assignment| {
            for offset in &skips.offsets {
                assignment.skipped.remove(offset);
            }
        });
        Ok(())
    }

    /// Commits a command that is unnecessary if its consumer group has been dropped.
    async fn record_for_group(&self, def: &TopicDef, command: TopicCommand) -> Result<(), Error> {
        match self.topic_command(def, command).await {
            Err(Error::Topic(TopicRejection::GroupDropped)) => Ok(()),
            other => other,
        }
    }

    async fn join(
        &self,
        def: &TopicDef,
        group: &GroupName,
        partitions: Vec<u16>,
        start: StartPosition,
    ) -> Result<(), Error> {
        // A sink joins when it is created, so this one has been dropped.
        if group.is_sink() {
            return Err(TopicRejection::GroupDropped.into());
        }
        let command = TopicCommand::Join {
            group: group.clone(),
            partitions,
            start,
            at: Timestamp::now(),
        };
        self.topic_command(def, command).await
    }
}

/// Returns the partitions in polling order. The order rotates, so that a busy partition cannot starve the others.
fn partitions(
    def: &TopicDef,
    consume: &Consume,
    consumers: &TopicConsumers,
) -> Result<Vec<Partition>, Error> {
    if let Some(index) = consume.partition {
        return Ok(vec![partition_of(def, index)?]);
    }
    let mut all = Vec::from_iter(def.all_partitions());
    let rotation = consumers.consume_count.fetch_add(1, Ordering::Relaxed) % all.len();
    all.rotate_left(rotation);
    Ok(all)
}

impl PollAttempt<'_> {
    /// Reads messages for a consumer without a group. `cursors` holds the offsets at which earlier polls stopped.
    fn read(
        mut self,
        partitions: &[Partition],
        cursors: &mut BTreeMap<Partition, u64>,
    ) -> Result<Self, Error> {
        for &partition in partitions {
            let extent = topic::extent(&self.snapshot, partition)?;
            let cursor = cursors
                .entry(partition)
                .or_insert(match self.consume.start {
                    StartPosition::Latest => extent.end,
                    StartPosition::Earliest => 0,
                    StartPosition::Offset(offset) => offset,
                });
            *cursor = extent.first.max(*cursor);
            while *cursor < extent.end && !self.is_full() && self.steps < POLL_STEPS_MAX {
                let wanted = self.consume.limit - self.consumed.deliveries.len();
                let page = topic::messages(&self.snapshot, partition, *cursor, wanted)?;
                *cursor = page.last().map_or(extent.end, |last| last.offset + 1);
                let before = self.consumed.deliveries.len();
                for message in page {
                    if message.at < self.retention_cutoff || message.retried_for.is_some() {
                        continue;
                    }
                    if self.access.is_shared(message.is_shared, &message.table)
                        || self.access.may_read_rows_of(&message.user)?
                    {
                        self.deliver(partition, message, 1, None);
                    } else {
                        self.consumed.skipped += 1;
                    }
                }
                self.steps += usize::from(self.consumed.deliveries.len() == before);
            }
            self.consumed.next_offset = *cursor;
            self.consumed.has_more |= *cursor < extent.end;
        }
        Ok(self)
    }

    /// Leases messages to a member of a consumer group. Leases nothing unless the group has joined all of the
    /// partitions.
    fn lease(
        mut self,
        partitions: &[Partition],
        (group, holder): (&GroupName, LeaseHolder),
        assignments: &mut BTreeMap<(GroupName, u16), Assignment>,
    ) -> Result<Self, Error> {
        let mut positions = Vec::with_capacity(partitions.len());
        for &partition in partitions {
            match consumer_progress::position(&self.snapshot, partition, group)? {
                Some(position) if !position.has_only_acks => positions.push(position),
                _ => self.unjoined.push(partition.index),
            }
        }
        if !self.unjoined.is_empty() {
            return Ok(self);
        }
        let key = |position: &GroupPosition| (group.clone(), position.partition.index);
        for position in &positions {
            let new = || Assignment::new(position.incarnation(), position.gaps_end);
            let assignment = assignments.entry(key(position)).or_insert_with(new);
            if assignment.incarnation != position.incarnation() {
                *assignment = new();
            }
            assignment.set_attempts_max(self.attempts_max);
            assignment.expire_leases(self.now);
            // These messages are closed as `Http` instead of as this worker, which may still be processing a message
            // that another consumer has acknowledged.
            assignment.close_below(position.next, LeaseHolder::Http);
            assignment.unread = assignment.unread.max(position.next);
        }
        let has_isolated = |own: &GroupPosition| assignments[&key(own)].has_isolated_for(holder);
        if let Some(index) = positions.iter().position(has_isolated) {
            // A busy worker gets nothing and an idle one starts here, so that other messages cannot starve the last attempt.
            positions.rotate_left(index);
            let is_busy = |own: &GroupPosition| assignments[&key(own)].has_leases_of(holder);
            self.is_closed = positions.iter().any(is_busy);
        }
        for position in &positions {
            let assignment =
                (assignments.get_mut(&key(position))).expect("each position has an assignment");
            let before = self.consumed.deliveries.len();
            self.lease_from(position, assignment, holder)?;
            if holder == LeaseHolder::Http {
                self.add_gap(position, assignment, before);
            }
            if !assignment.skipped.is_empty() {
                self.skips.push(SkippedMessages {
                    group: group.clone(),
                    partition: position.partition.index,
                    incarnation: assignment.incarnation,
                    offsets: assignment.skipped.iter().copied().collect(),
                });
            }
            self.due_at = [self.due_at, assignment.next_expiry()]
                .into_iter()
                .flatten()
                .min();
        }
        Ok(self)
    }

    fn lease_from(
        &mut self,
        position: &GroupPosition,
        assignment: &mut Assignment,
        holder: LeaseHolder,
    ) -> Result<(), Error> {
        let partition = position.partition;
        let end = topic::extent(&self.snapshot, partition)?.end;
        let allowed_holder = (!self.consume.is_one_per_user).then_some(holder);
        let until = self.now + Duration::from_secs(u64::from(KEEP_SECONDS_DEFAULT));
        let (mut from, mut exhausted, mut is_first) = (0, Vec::new(), true);
        loop {
            let next = assignment.next(from, allowed_holder);
            if next.is_none() && (assignment.unread >= end || assignment.remaining_capacity() == 0)
            {
                break;
            }
            let is_last = next.is_some_and(|offset| assignment.has_one_retry_left(offset));
            self.is_closed |= is_last && !self.consumed.deliveries.is_empty();
            let must_wait = holder == LeaseHolder::Http
                && !is_first
                && next.is_some_and(|offset| assignment.must_be_first(offset));
            if must_wait || self.is_closed || self.is_full() || self.steps >= POLL_STEPS_MAX {
                self.consumed.has_more = true;
                break;
            }
            let Some(offset) = next else {
                from = assignment.unread;
                self.open_next_page(position, assignment, end)?;
                continue;
            };
            if let Some(queue) = assignment.deferred_queue(offset).cloned() {
                // This holder must acknowledge some of the queue's messages first. It gets no later message instead,
                // because `ACK … UPTO OFFSET` for that message would also acknowledge the deferred ones.
                if !assignment.may_open_deferred(&queue) {
                    break;
                }
                from = offset;
                self.open_deferred(position, assignment, &queue, offset)?;
                continue;
            }
            from = offset + 1;
            if let Some(owner) = assignment.owner(offset)
                && !self.access.may_read_rows_of(owner)?
            {
                assignment.close(offset);
                assignment.skipped.insert(offset);
                self.consumed.skipped += 1;
            } else if self
                .attempts_max
                .is_some_and(|max| assignment.attempts(offset) >= Some(max))
            {
                if assignment.give_up(offset, self.now + FAILURE_RETRY) {
                    exhausted.push(offset);
                    self.steps += usize::from(exhausted.len().is_multiple_of(PAGE_MESSAGES));
                }
            } else if let Some(message) = self.open_message(position, offset)? {
                let attempt = assignment.lease(offset, holder, until);
                self.deliver(partition, message, attempt, Some(assignment.incarnation));
                (self.is_closed, is_first) = (is_last, false);
            } else {
                assignment.close(offset);
                self.steps += 1;
            }
        }
        self.add_exhausted(position, exhausted);
        let last = self.consumed.deliveries.last();
        self.consumed.next_offset = last.map_or(assignment.unread, |last| last.message.offset + 1);
        Ok(())
    }

    /// Looks for a gap in the partition's part of an HTTP response, which starts at the delivery with the index `start`.
    fn add_gap(&mut self, position: &GroupPosition, assignment: &mut Assignment, start: usize) {
        let deliveries = self.consumed.deliveries[start..].iter();
        let offsets = Vec::from_iter(deliveries.map(|delivery| delivery.message.offset));
        if let Some(end) = assignment.mark_gap(&offsets)
            && end > position.gaps_end
        {
            self.gaps.push(TopicCommand::RecordGap {
                group: position.group.clone(),
                partition: position.partition.index,
                incarnation: position.incarnation(),
                end,
            });
        }
    }

    fn add_exhausted(&mut self, position: &GroupPosition, offsets: Vec<u64>) {
        if !offsets.is_empty() {
            let target = ReportTarget {
                group: position.group.clone(),
                partition: position.partition.index,
                incarnation: Some(position.incarnation()),
            };
            self.exhausted.push((target, offsets));
        }
    }

    /// Reads the next page of message headers and adds those messages to their queues.
    fn open_next_page(
        &mut self,
        position: &GroupPosition,
        assignment: &mut Assignment,
        end: u64,
    ) -> Result<(), Error> {
        let limit = assignment.remaining_capacity().min(PAGE_MESSAGES);
        let page = topic::headers(&self.snapshot, position.partition, assignment.unread, limit)?;
        if page.is_empty() {
            assignment.unread = end;
        }
        for header in page {
            let queue = header.queue();
            if !is_for(&position.group, &header) {
                assignment.skipped.insert(header.offset);
            } else if !assignment.is_deferring(&queue) && self.is_pending(position, &header)? {
                let is_shared = self.access.is_shared(header.is_shared, &header.table);
                assignment.enqueue(header.offset, queue, is_shared);
            }
            assignment.unread = header.offset + 1;
        }
        self.steps += 1;
        Ok(())
    }

    /// Opens the queue's first deferred message if it is still pending, and finds the next deferred message.
    fn open_deferred(
        &mut self,
        position: &GroupPosition,
        assignment: &mut Assignment,
        queue: &QueueId,
        offset: u64,
    ) -> Result<(), Error> {
        let partition = position.partition;
        let rest = position.next.max(offset + 1)..assignment.unread;
        let next = topic::first_offset_of(&self.snapshot, partition.topic, queue, rest)?;
        if let Some(header) = topic::header(&self.snapshot, partition, offset)?
            && is_for(&position.group, &header)
            && self.is_pending(position, &header)?
        {
            let is_shared = self.access.is_shared(header.is_shared, &header.table);
            assignment.open(offset, queue.clone(), is_shared);
        }
        assignment.defer_from(queue, next);
        self.deferred_reads += 1;
        self.steps += usize::from(self.deferred_reads.is_multiple_of(PAGE_MESSAGES));
        Ok(())
    }

    /// Returns whether a message has neither expired nor been acknowledged.
    fn is_pending(&self, position: &GroupPosition, header: &MessageHeader) -> Result<bool, Error> {
        Ok(header.at >= self.retention_cutoff
            && !position.has_acknowledged(&self.snapshot, header.offset)?)
    }

    /// Returns the message, unless it was acknowledged, expired or removed since it was opened.
    fn open_message(
        &self,
        position: &GroupPosition,
        offset: u64,
    ) -> Result<Option<Message>, Error> {
        if position.has_acknowledged(&self.snapshot, offset)? {
            return Ok(None);
        }
        let message = topic::message(&self.snapshot, position.partition, offset)?;
        Ok(message.filter(|message| message.at >= self.retention_cutoff))
    }

    fn is_full(&self) -> bool {
        self.consumed.deliveries.len() >= self.consume.limit || self.bytes >= RESPONSE_BYTES_MAX
    }

    fn deliver(
        &mut self,
        partition: Partition,
        message: Message,
        attempt: u32,
        incarnation: Option<Incarnation>,
    ) {
        self.bytes += message.bytes();
        self.consumed.deliveries.push(Delivery {
            partition: partition.index,
            message,
            attempt,
            incarnation,
            attempts_max: self.attempts_max,
        });
    }
}

/// Returns false for the retry of another consumer group's failed message.
fn is_for(group: &GroupName, header: &MessageHeader) -> bool {
    header.retried_for.as_ref().is_none_or(|only| only == group)
}
