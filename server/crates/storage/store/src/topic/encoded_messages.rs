//! Encodes and sorts the messages of a large write before their offsets are known, so that the writer thread only has to copy
//! them. The stored bytes are those of [`append_all`](super::append_all).

use std::collections::BTreeMap;

use kalam_model::topic::{Message, Partition, QueueId};
use kalam_model::versioned_msgpack;

use super::{EXTENTS, MESSAGES, USER_OFFSETS, extent};
use crate::error::Error;
use crate::system_records::MetaKey as _;
use crate::write_batch::Batch;

/// The position of the offset in a message's record. It follows the version, the map's header, and the first field's name
/// with its header.
const OFFSET_POSITION: usize = 3 + "offset".len();

/// The records of messages for one partition, which lack only their offsets.
pub struct EncodedMessages {
    partition: Partition,
    /// The concatenated records. Each has the offset 0, which takes one byte.
    records: Vec<u8>,
    /// The end of each record in `records`.
    ends: Vec<usize>,
    /// The indexes of each queue's messages, by the queue's key prefix. RocksDB inserts sorted keys faster.
    queues: BTreeMap<Vec<u8>, Vec<u64>>,
}

impl EncodedMessages {
    #[must_use]
    pub fn new(partition: Partition, messages: Vec<Message>) -> Self {
        let mut encoded = Self {
            partition,
            records: Vec::new(),
            ends: Vec::with_capacity(messages.len()),
            queues: BTreeMap::new(),
        };
        for (index, mut message) in (0_u64..).zip(messages) {
            message.offset = 0;
            let record = versioned_msgpack::encode(&message);
            debug_assert!(record[..=OFFSET_POSITION].ends_with(b"offset\0"));
            encoded.records.extend_from_slice(&record);
            encoded.ends.push(encoded.records.len());
            let queue = QueueId {
                user: message.user,
                key: message.ordering_key,
            };
            let prefix = USER_OFFSETS.key(&(partition.topic, queue));
            encoded.queues.entry(prefix).or_default().push(index);
        }
        encoded
    }

    /// Appends the messages at the partition's next offsets. The batch must not read them afterwards.
    pub fn append(self, batch: &mut Batch) -> Result<(), Error> {
        let mut extent = extent(batch, self.partition)?;
        let (mut start, mut record) = (0, Vec::<u8>::new());
        for (offset, &end) in (extent.end..).zip(&self.ends) {
            let (head, tail) = self.records[start..end].split_at(OFFSET_POSITION);
            record.clear();
            record.extend_from_slice(head);
            // The number, without its version byte, replaces the 0.
            record.extend_from_slice(&versioned_msgpack::encode(&offset)[1..]);
            record.extend_from_slice(&tail[1..]);
            batch.put_encoded_record(&MESSAGES.key(&(self.partition, offset)), &record);
            start = end;
        }
        for (mut key, indexes) in self.queues {
            let prefix_bytes = key.len();
            for index in indexes {
                let offset = extent.end + index;
                key.truncate(prefix_bytes);
                offset.push_to(&mut key);
                batch.put_encoded_record(&key, &versioned_msgpack::encode(&offset));
            }
        }
        extent.end += self.ends.len() as u64;
        extent.messages += self.ends.len() as u64;
        EXTENTS.put(batch, &self.partition, &extent);
        Ok(())
    }
}
