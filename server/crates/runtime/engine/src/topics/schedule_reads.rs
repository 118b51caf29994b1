//! Reads a topic for a schedule, which stores its own offset. Its consumer group only has its failed messages.

use std::ops::Range;
use std::pin::pin;

use kalam_model::topic::{AckedOffsets, GroupName, Message, Partition, TopicCommand, TopicDef};
use kalam_model::{Caller, Timestamp};
use kalam_state::Error;
use kalam_store::topic::{self, consumer_progress};

use super::access_control::ConsumerPermissions;
use crate::engine::Engine;

/// The size at which a batch takes no further message.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// Consecutive messages of a partition.
#[derive(Default)]
pub struct MessageBatch {
    pub messages: Vec<Message>,
    /// The offset at which the next batch starts.
    pub next: u64,
    /// The offsets of the messages that the reader may not read.
    pub skipped: Vec<u64>,
    /// The number of messages that have expired or were cleared. A batch with such a gap ends after the gap.
    pub missed: u64,
}

impl Engine {
    /// Waits until the partition has assigned this offset.
    pub async fn wait_for_offset(&self, partition: Partition, offset: u64) -> Result<(), Error> {
        let consumers = self.state.consumers.topic(partition.topic);
        loop {
            let mut changed = pin!(consumers.changed.notified());
            changed.as_mut().enable();
            if topic::extent(&self.snapshot(), partition)?.end > offset {
                return Ok(());
            }
            changed.await;
        }
    }

    /// Lists messages that a schedule's owner may not read as failed. It is idempotent.
    pub async fn fail_unreadable(
        &self,
        def: &TopicDef,
        group: GroupName,
        offsets: Vec<u64>,
    ) -> Result<(), Error> {
        let at = Timestamp::now();
        // Unlike a join, an empty acknowledgement creates a group for which no message waits.
        let create = TopicCommand::Acknowledge {
            group: group.clone(),
            partition: 0,
            messages: AckedOffsets::Offsets(Vec::new()),
            incarnation: None,
            at,
        };
        self.topic_command(def, create).await?;
        let position = consumer_progress::position(&self.snapshot(), def.partition(0), &group)?;
        let skip = TopicCommand::Skip {
            incarnation: position.ok_or(Error::Conflict)?.incarnation(),
            group,
            partition: 0,
            offsets,
            failed_at: Some(at),
        };
        self.topic_command(def, skip).await
    }

    /// Reads the first messages in a range of assigned offsets. Blocks.
    pub fn read_messages(
        &self,
        reader: &Caller,
        group: &GroupName,
        partition: Partition,
        offsets: Range<u64>,
    ) -> Result<MessageBatch, Error> {
        let (access, snapshot) = (ConsumerPermissions::of(self, reader)?, self.snapshot());
        let next = topic::extent(&snapshot, partition)?
            .first
            .max(offsets.start);
        let mut batch = MessageBatch {
            next,
            missed: next - offsets.start,
            ..MessageBatch::default()
        };
        let mut bytes = 0;
        while batch.missed == 0 && batch.next < offsets.end {
            let limit = usize::try_from(offsets.end - batch.next).unwrap_or(usize::MAX);
            let mut page = topic::messages(&snapshot, partition, batch.next, limit)?;
            // A purge leaves offsets without messages.
            page.retain(|message| message.offset < offsets.end);
            if page.is_empty() {
                batch.next = offsets.end;
            }
            for message in page {
                batch.next = message.offset + 1;
                bytes += message.bytes();
                if message
                    .retried_for
                    .as_ref()
                    .is_some_and(|other| other != group)
                {
                    continue;
                } else if access.is_shared(message.is_shared, &message.table)
                    || access.may_read_rows_of(&message.user)?
                {
                    batch.messages.push(message);
                } else {
                    batch.skipped.push(message.offset);
                }
                if bytes >= BATCH_BYTES_MAX {
                    return Ok(batch);
                }
            }
        }
        Ok(batch)
    }
}
