//! Reads a topic for a schedule, which stores its own offset and therefore needs no consumer group.

use std::ops::Range;
use std::pin::pin;

use kalam_model::Caller;
use kalam_model::topic::{Message, Partition};
use kalam_state::Error;
use kalam_store::topic;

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
    /// The number of messages that the reader may not read.
    pub skipped: u64,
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

    /// Reads the first messages in a range of assigned offsets. Blocks.
    pub fn read_messages(
        &self,
        reader: &Caller,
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
                if message.retried_for.is_some() {
                    continue;
                } else if access.is_shared(message.is_shared, &message.table)
                    || access.may_read_rows_of(&message.user)?
                {
                    batch.messages.push(message);
                } else {
                    batch.skipped += 1;
                }
                if bytes >= BATCH_BYTES_MAX {
                    return Ok(batch);
                }
            }
        }
        Ok(batch)
    }
}
