//! Stores the messages of topics, in offset order within each partition. The acknowledgements of consumer groups are in
//! [`consumer_progress`].

pub mod consumer_progress;
pub mod dropped_group_fence;
pub mod encoded_messages;
pub mod expiry;
pub mod failed_messages;

use std::ops::{ControlFlow, Range};

use kalam_link_core::UserId;
use kalam_model::topic::{
    GroupName, Message, OrderingKey, Partition, QueueId, TopicDef, TopicNumber,
};
use kalam_model::{GroupId, TableId, Timestamp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::db::{Family, Reader};
use crate::error::Error;
use crate::key_encoding;
use crate::system_records::{self, MetaKey, PrefixOf, Space};
use crate::write_batch::Batch;

/// Topics by name.
pub const TOPICS: Space<TableId, TopicDef> = Space::new(30, "topic");
/// Each data group's copies of topic definitions.
pub const COPIES: Space<(GroupId, TopicNumber), TopicDef> = Space::new(31, "topic copy");
const EXTENTS: Space<Partition, PartitionExtent> = Space::new(32, "partition extent");
const MESSAGES: Space<(Partition, u64), Message> = Space::new(33, "message");
/// The offsets of each queue's messages, used to read its backlog and to purge an account.
pub(crate) const USER_OFFSETS: Space<(TopicNumber, QueueId, u64), u64> =
    Space::new(34, "user message offset");

/// The entry in [`system_records::COUNTERS`] for the next topic number.
pub const TOPIC_COUNTER: &str = "topic";

/// The range of offsets in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionExtent {
    /// The first retained offset. Messages below it have expired or were cleared. A failed one can still be stored.
    pub first: u64,
    /// The offset of the next message.
    pub end: u64,
    /// The number of messages. It is less than `end - first` if an account was purged.
    pub messages: u64,
}

/// The fields of a [`Message`] that identify its user and age. Decoding only these skips the payload.
#[derive(Clone, Debug, Deserialize)]
pub struct MessageHeader {
    pub offset: u64,
    pub at: Timestamp,
    pub user: UserId,
    pub table: String,
    #[serde(default)]
    pub is_shared: Option<bool>,
    #[serde(default)]
    pub ordering_key: Option<OrderingKey>,
    #[serde(default)]
    pub retried_for: Option<GroupName>,
}

impl MessageHeader {
    #[must_use]
    pub fn queue(&self) -> QueueId {
        QueueId {
            user: self.user.clone(),
            key: self.ordering_key,
        }
    }
}

pub fn extent(reader: &impl Reader, partition: Partition) -> Result<PartitionExtent, Error> {
    Ok(EXTENTS.get(reader, &partition)?.unwrap_or_default())
}

/// Appends a message at the partition's next offset. `message.offset` is ignored.
pub fn append(batch: &mut Batch, partition: Partition, message: Message) -> Result<(), Error> {
    append_all(batch, partition, [message])
}

/// Appends several messages to one partition, in order.
pub fn append_all(
    batch: &mut Batch,
    partition: Partition,
    messages: impl IntoIterator<Item = Message>,
) -> Result<(), Error> {
    let mut extent = extent(batch, partition)?;
    for mut message in messages {
        let offset = extent.end;
        debug_assert!(
            MESSAGES.get(batch, &(partition, offset))?.is_none(),
            "I17: a message overwrites another"
        );
        message.offset = offset;
        MESSAGES.put(batch, &(partition, offset), &message);
        let queue = QueueId {
            user: message.user,
            key: message.ordering_key,
        };
        USER_OFFSETS.put(batch, &(partition.topic, queue, offset), &offset);
        extent.end += 1;
        extent.messages += 1;
    }
    EXTENTS.put(batch, &partition, &extent);
    Ok(())
}

pub fn message(
    reader: &impl Reader,
    partition: Partition,
    offset: u64,
) -> Result<Option<Message>, Error> {
    MESSAGES.get(reader, &(partition, offset))
}

/// Returns the offset of a queue's first message in a range of offsets.
pub fn first_offset_of(
    reader: &impl Reader,
    topic: TopicNumber,
    queue: &QueueId,
    offsets: Range<u64>,
) -> Result<Option<u64>, Error> {
    if offsets.is_empty() {
        return Ok(None);
    }
    let key = |offset: u64| USER_OFFSETS.key(&(topic, queue, offset));
    let (start, end) = (key(offsets.start), key(offsets.end));
    let mut first: Option<u64> = None;
    reader.scan(Family::Meta, &start..&end, &mut |_, record| {
        first = Some(system_records::decode("user message offset", record)?);
        Ok(ControlFlow::Break(()))
    })?;
    Ok(first)
}

/// Returns the header of a message, if the message exists.
pub fn header(
    reader: &impl Reader,
    partition: Partition,
    offset: u64,
) -> Result<Option<MessageHeader>, Error> {
    let record = reader.get(Family::Meta, &MESSAGES.key(&(partition, offset)))?;
    record
        .map(|bytes| system_records::decode("message", &bytes))
        .transpose()
}

/// Returns up to `limit` message headers starting at offset `from`, and fewer if the messages are large. The result is
/// empty only at the end of the partition.
pub fn headers(
    reader: &impl Reader,
    partition: Partition,
    from: u64,
    limit: usize,
) -> Result<Vec<MessageHeader>, Error> {
    page(reader, partition, from, limit)
}

/// Returns a page of whole messages, with the same limits as [`headers`].
pub fn messages(
    reader: &impl Reader,
    partition: Partition,
    from: u64,
    limit: usize,
) -> Result<Vec<Message>, Error> {
    page(reader, partition, from, limit)
}

fn page<T: DeserializeOwned>(
    reader: &impl Reader,
    partition: Partition,
    from: u64,
    limit: usize,
) -> Result<Vec<T>, Error> {
    const PAGE_BYTES_MAX: usize = 1 << 20;
    let start = MESSAGES.key(&(partition, from));
    let end = key_encoding::prefix_end(&MESSAGES.key(&partition));
    let (mut found, mut bytes) = (Vec::new(), 0);
    reader.scan(Family::Meta, &start..&end, &mut |_, record| {
        found.push(system_records::decode("message", record)?);
        bytes += record.len();
        Ok(if found.len() < limit && bytes < PAGE_BYTES_MAX {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        })
    })?;
    Ok(found)
}

/// Returns the header of a partition's oldest message.
pub fn oldest(reader: &impl Reader, partition: Partition) -> Result<Option<MessageHeader>, Error> {
    let first = extent(reader, partition)?.first;
    Ok(headers(reader, partition, first, 1)?.pop())
}

/// Removes up to one page of the oldest messages, stopping at the first that is not older than `before`. Returns the
/// number of expired messages, including failed ones that are kept.
pub fn expire(
    batch: &mut Batch,
    partition: Partition,
    before: Timestamp,
    limit: usize,
    keeps_failed: bool,
) -> Result<usize, Error> {
    let mut extent = extent(batch, partition)?;
    let from = if keeps_failed { extent.first } else { 0 };
    let mut expired = headers(batch, partition, from, limit)?;
    expired.truncate(
        expired
            .iter()
            .take_while(|header| header.at < before)
            .count(),
    );
    let Some(last) = expired.last() else {
        return Ok(0);
    };
    let (end, count) = (last.offset + 1, expired.len());
    consumer_progress::advance_all(batch, partition, end, keeps_failed)?;
    extent.first = extent.first.max(end);
    remove_unless_failed(batch, partition, extent, expired)?;
    Ok(count)
}

/// Removes those of these messages that have expired, and that were stored only for failures which are gone now.
pub fn remove_expired(
    batch: &mut Batch,
    partition: Partition,
    offsets: &[u64],
) -> Result<(), Error> {
    let (extent, mut expired) = (extent(batch, partition)?, Vec::new());
    for &offset in offsets.iter().filter(|offset| **offset < extent.first) {
        expired.extend(header(batch, partition, offset)?);
    }
    if expired.is_empty() {
        return Ok(());
    }
    expired.sort_by_key(|header| header.offset);
    expired.dedup_by_key(|header| header.offset);
    remove_unless_failed(batch, partition, extent, expired)
}

/// Also stores the extent.
fn remove_unless_failed(
    batch: &mut Batch,
    partition: Partition,
    mut extent: PartitionExtent,
    expired: Vec<MessageHeader>,
) -> Result<(), Error> {
    let positions = consumer_progress::positions(batch, partition)?;
    'messages: for header in expired {
        for position in &positions {
            if position.has_failed(batch, header.offset)? {
                continue 'messages;
            }
        }
        MESSAGES.delete(batch, &(partition, header.offset));
        USER_OFFSETS.delete(batch, &(partition.topic, header.queue(), header.offset));
        extent.messages -= 1;
    }
    EXTENTS.put(batch, &partition, &extent);
    Ok(())
}

/// Removes all messages. Offsets are not reset.
pub fn clear(batch: &mut Batch, topic: &TopicDef) -> Result<(), Error> {
    for partition in topic.all_partitions() {
        let end = extent(batch, partition)?.end;
        consumer_progress::advance_all(batch, partition, end, false)?;
        let empty = PartitionExtent {
            first: end,
            end,
            messages: 0,
        };
        EXTENTS.put(batch, &partition, &empty);
    }
    clear_under(batch, MESSAGES.key(&topic.number))?;
    clear_under(batch, USER_OFFSETS.key(&topic.number))
}

/// Removes all of the data group's records for a topic, except its definition.
pub fn delete_topic(batch: &mut Batch, topic: TopicNumber) -> Result<(), Error> {
    clear_under(batch, EXTENTS.key(&topic))?;
    clear_under(batch, MESSAGES.key(&topic))?;
    clear_under(batch, USER_OFFSETS.key(&topic))?;
    consumer_progress::delete_all(batch, topic)
}

/// Removes the messages of one user.
pub fn purge_user(batch: &mut Batch, topic: &TopicDef, user: &UserId) -> Result<(), Error> {
    let offsets = USER_OFFSETS.under(batch, &(topic.number, user))?;
    if offsets.is_empty() {
        return Ok(());
    }
    let partition = topic.partition_of(user);
    consumer_progress::acknowledge_for_all(batch, partition, &offsets)?;
    for offset in &offsets {
        MESSAGES.delete(batch, &(partition, *offset));
    }
    let mut extent = extent(batch, partition)?;
    extent.messages -= offsets.len() as u64;
    EXTENTS.put(batch, &partition, &extent);
    clear_under(batch, USER_OFFSETS.key(&(topic.number, user)))
}

fn clear_under(batch: &mut Batch, prefix: Vec<u8>) -> Result<(), Error> {
    batch.clear(Family::Meta, key_encoding::prefix_range(&prefix))
}

impl MetaKey for TopicNumber {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        self.0.push_to(bytes);
    }
}

impl MetaKey for Partition {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        self.topic.push_to(bytes);
        bytes.extend_from_slice(&self.index.to_be_bytes());
    }
}

impl MetaKey for GroupName {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        self.as_str().push_to(bytes);
    }
}

/// An offset follows, whose highest bit is never set. Setting that bit in the key keeps both kinds of queues apart.
impl MetaKey for QueueId {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        self.user.push_to(bytes);
        if let Some(OrderingKey(hash)) = self.key {
            (hash | 1 << 63).push_to(bytes);
        }
    }
}

impl PrefixOf<(GroupId, TopicNumber)> for GroupId {}
impl PrefixOf<(TopicNumber, QueueId, u64)> for (TopicNumber, &UserId) {}
