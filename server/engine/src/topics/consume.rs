//! Executes CONSUME as a long poll. It reads the topic, and reads it again after each change, until there are messages
//! or the wait times out.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kalam_model::topic::{
    GroupName, Incarnation, Message, Partition, Start, TopicCommand, TopicDef, TopicRejection,
};
use kalam_model::{Caller, Timestamp};
use kalam_sql::topic::{Consume, KEEP_SECONDS_DEFAULT, ReportTarget};
use kalam_store::Snapshot;
use kalam_store::topic;
use kalam_store::topic::progress::{self, Position};
use tokio::time::Instant;

use super::access_control::Access;
use super::not_found;
use crate::apply::partition_of;
use crate::consumers::{Delivery, Desk, Holder, Lanes, Worker};
use crate::engine::Engine;
use crate::error::Error;

/// The size at which a response takes no further message.
const ANSWER_BYTES_MAX: usize = 4 << 20;

/// The number of message headers that are read at a time.
const PAGE_MESSAGES: usize = 256;

/// The number of steps after which a poll yields to other tasks. A step is a page read, or a message that no longer
/// exists.
const LOOK_STEPS_MAX: usize = 16;

/// The result of a CONSUME.
#[derive(Clone, Debug, Default)]
pub struct Consumed {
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
struct Skips {
    group: GroupName,
    partition: u16,
    incarnation: Incarnation,
    offsets: Vec<u64>,
}

/// One attempt to read messages from the partitions of a CONSUME.
struct Look<'a> {
    consume: &'a Consume,
    access: Access<'a>,
    snapshot: Snapshot,
    /// The retention cutoff. Older messages have expired, even if they have not been removed yet.
    kept_from: Timestamp,
    now: Instant,
    consumed: Consumed,
    bytes: usize,
    steps: usize,
    /// The time at which the next lease expires and its message can be redelivered.
    due_at: Option<Instant>,
    /// The partitions that the consumer group has not joined yet.
    unjoined: Vec<u16>,
    skips: Vec<Skips>,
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
    ) -> Result<Consumed, Error> {
        let deadline = Instant::now() + consume.wait;
        let (dispatch, holder) = (&self.published.topics, Worker::holder(worker));
        let desk = dispatch.desk(def.number);
        let partitions = partitions(def, consume, &desk)?;
        let mut cursors = BTreeMap::new();
        let mut skipped = 0;
        let mut _permit = None;
        if let Some(worker) = worker {
            worker.come_to(def.number, &desk);
            _permit = (!consume.wait.is_zero())
                .then(|| worker.begin_wait())
                .transpose()?;
        }
        loop {
            // Register for notifications before polling, so that no change is missed between the poll and the wait.
            let mut changed = pin!(desk.changed.notified());
            changed.as_mut().enable();
            let look = match &consume.group {
                Some(group) => {
                    // The snapshot is taken under the lock, so that it contains every acknowledgement that the
                    // assignment has seen.
                    let mut lanes = desk.lanes.lock();
                    let look = self.look(def, caller, consume)?;
                    look.take(&partitions, (group, holder), &mut lanes)?
                }
                None => self
                    .look(def, caller, consume)?
                    .read(&partitions, &mut cursors)?,
            };
            let (unjoined, due_at, steps) = (look.unjoined, look.due_at, look.steps);
            drop(look.snapshot);
            skipped += look.consumed.skipped;
            let consumed = Consumed {
                skipped,
                ..look.consumed
            };
            if let (Some(worker), Some(group)) = (worker, &consume.group) {
                worker.note_deliveries(def, group, &consumed.deliveries);
            }
            for skips in look.skips {
                self.store_skips(def, &desk, skips).await?;
            }
            if !consumed.deliveries.is_empty() {
                return Ok(consumed);
            } else if let (Some(group), [_, ..]) = (&consume.group, &unjoined[..]) {
                self.join(def, group, unjoined, consume.start).await?;
            } else if steps >= LOOK_STEPS_MAX {
                tokio::task::yield_now().await;
            } else if Instant::now() >= deadline || dispatch.waits_have_ended() {
                return Ok(consumed);
            } else {
                let until = due_at.map_or(deadline, |due_at| due_at.min(deadline));
                let _ = tokio::time::timeout_at(until, changed).await;
            }
        }
    }

    /// Starts a poll. It checks the topic and the permissions again, because either may have changed while the consumer
    /// waited.
    fn look<'a>(
        &'a self,
        def: &TopicDef,
        caller: &Caller,
        consume: &'a Consume,
    ) -> Result<Look<'a>, Error> {
        let current = self.topic(&def.id)?;
        if current.number != def.number {
            return Err(not_found(&def.id));
        }
        Ok(Look {
            consume,
            access: Access::of(self, caller)?,
            snapshot: self.snapshot(),
            kept_from: current.kept_from(Timestamp::now()),
            now: Instant::now(),
            consumed: Consumed::default(),
            bytes: 0,
            steps: 0,
            due_at: None,
            unjoined: Vec::new(),
            skips: Vec::new(),
        })
    }

    /// Records skipped messages in the database. If this fails or is cancelled, the group's next CONSUME retries it.
    async fn store_skips(&self, def: &TopicDef, desk: &Desk, skips: Skips) -> Result<(), Error> {
        let command = TopicCommand::Skip {
            group: skips.group.clone(),
            partition: skips.partition,
            incarnation: skips.incarnation,
            offsets: skips.offsets.clone(),
        };
        match self.topic_command(def, command).await {
            Ok(()) | Err(Error::Topic(TopicRejection::GroupDropped)) => {}
            Err(error) => return Err(error),
        }
        let target = ReportTarget {
            group: skips.group,
            partition: skips.partition,
            incarnation: Some(skips.incarnation),
        };
        desk.change(&target, |lanes| {
            for offset in &skips.offsets {
                lanes.skipped.remove(offset);
            }
        });
        Ok(())
    }

    async fn join(
        &self,
        def: &TopicDef,
        group: &GroupName,
        partitions: Vec<u16>,
        start: Start,
    ) -> Result<(), Error> {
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
fn partitions(def: &TopicDef, consume: &Consume, desk: &Desk) -> Result<Vec<Partition>, Error> {
    if let Some(index) = consume.partition {
        return Ok(vec![partition_of(def, index)?]);
    }
    let mut all = Vec::from_iter(def.all_partitions());
    let turn = desk.turns.fetch_add(1, Ordering::Relaxed) % all.len();
    all.rotate_left(turn);
    Ok(all)
}

impl Look<'_> {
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
                    Start::Latest => extent.end,
                    Start::Earliest => 0,
                    Start::Offset(offset) => offset,
                });
            *cursor = extent.first.max(*cursor);
            while *cursor < extent.end && !self.is_full() && self.steps < LOOK_STEPS_MAX {
                let wanted = self.consume.limit - self.consumed.deliveries.len();
                let page = topic::messages(&self.snapshot, partition, *cursor, wanted)?;
                *cursor = page.last().map_or(extent.end, |last| last.offset + 1);
                let before = self.consumed.deliveries.len();
                for message in page {
                    if message.at < self.kept_from {
                        continue;
                    }
                    if self.access.is_shared(message.is_shared, &message.table)
                        || self.access.may_read_rows_of(&message.user)?
                    {
                        self.give(partition, message, 1, None);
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
    fn take(
        mut self,
        partitions: &[Partition],
        (group, holder): (&GroupName, Holder),
        all_lanes: &mut BTreeMap<(GroupName, u16), Lanes>,
    ) -> Result<Self, Error> {
        let mut positions = Vec::with_capacity(partitions.len());
        for &partition in partitions {
            match progress::position(&self.snapshot, partition, group)? {
                Some(position) if !position.has_only_acks => positions.push(position),
                _ => self.unjoined.push(partition.index),
            }
        }
        if !self.unjoined.is_empty() {
            return Ok(self);
        }
        for position in &positions {
            let new = || Lanes::new(position.incarnation());
            let key = (group.clone(), position.partition.index);
            let lanes = all_lanes.entry(key).or_insert_with(new);
            if lanes.incarnation != position.incarnation() {
                *lanes = new();
            }
            lanes.time_out(self.now);
            // Do not close them as this worker, which may still be processing a message that another consumer has
            // acknowledged.
            lanes.close_below(position.next, Holder::Http);
            lanes.unread = lanes.unread.max(position.next);
            self.take_from(position, lanes, holder)?;
            if !lanes.skipped.is_empty() {
                self.skips.push(Skips {
                    group: group.clone(),
                    partition: position.partition.index,
                    incarnation: lanes.incarnation,
                    offsets: lanes.skipped.iter().copied().collect(),
                });
            }
            self.due_at = [self.due_at, lanes.due_at()].into_iter().flatten().min();
        }
        Ok(self)
    }

    fn take_from(
        &mut self,
        position: &Position,
        lanes: &mut Lanes,
        holder: Holder,
    ) -> Result<(), Error> {
        let partition = position.partition;
        let end = topic::extent(&self.snapshot, partition)?.end;
        let also_of = (!self.consume.is_one_per_user).then_some(holder);
        let until = self.now + Duration::from_secs(u64::from(KEEP_SECONDS_DEFAULT));
        let mut from = 0;
        loop {
            let next = lanes.next(from, also_of);
            if next.is_none() && (lanes.unread >= end || lanes.room() == 0) {
                break;
            }
            if self.is_full() || self.steps >= LOOK_STEPS_MAX {
                self.consumed.has_more = true;
                break;
            }
            let Some(offset) = next else {
                from = lanes.unread;
                self.read_on(position, lanes, end)?;
                continue;
            };
            from = offset + 1;
            if let Some(owner) = lanes.owner(offset)
                && !self.access.may_read_rows_of(owner)?
            {
                lanes.close(offset);
                lanes.skipped.insert(offset);
                self.consumed.skipped += 1;
            } else if let Some(message) = self.open_message(position, offset)? {
                let attempt = lanes.take(offset, holder, until);
                self.give(partition, message, attempt, Some(lanes.incarnation));
            } else {
                lanes.close(offset);
                self.steps += 1;
            }
        }
        let last = self.consumed.deliveries.last();
        self.consumed.next_offset = last.map_or(lanes.unread, |last| last.message.offset + 1);
        Ok(())
    }

    /// Reads the next page of message headers and opens those messages.
    fn read_on(&mut self, position: &Position, lanes: &mut Lanes, end: u64) -> Result<(), Error> {
        let limit = lanes.room().min(PAGE_MESSAGES);
        let page = topic::heads(&self.snapshot, position.partition, lanes.unread, limit)?;
        if page.is_empty() {
            lanes.unread = end;
        }
        for head in page {
            if head.at >= self.kept_from
                && !position.has_acknowledged(&self.snapshot, head.offset)?
            {
                let is_shared = self.access.is_shared(head.is_shared, &head.table);
                lanes.open(head.offset, head.user, is_shared);
            }
            lanes.unread = head.offset + 1;
        }
        self.steps += 1;
        Ok(())
    }

    /// Returns the message, unless it was acknowledged, expired or removed since it was opened.
    fn open_message(&self, position: &Position, offset: u64) -> Result<Option<Message>, Error> {
        if position.has_acknowledged(&self.snapshot, offset)? {
            return Ok(None);
        }
        let message = topic::message(&self.snapshot, position.partition, offset)?;
        Ok(message.filter(|message| message.at >= self.kept_from))
    }

    fn is_full(&self) -> bool {
        self.consumed.deliveries.len() >= self.consume.limit || self.bytes >= ANSWER_BYTES_MAX
    }

    fn give(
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
        });
    }
}
