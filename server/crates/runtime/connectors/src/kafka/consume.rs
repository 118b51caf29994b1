//! Fetch and ListOffsets requests, with the isolation level `read_committed`.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, FetchRequest, ListOffsetsRequest, TopicName};

use super::record_batches::{self, CommittedRecords};
use super::{PartitionLeader, check, check_partition};
use crate::error::Error;

const READ_COMMITTED: i8 = 1;

/// The replica id of a client that is not a broker.
pub(super) const CONSUMER: BrokerId = BrokerId(-1);

/// How long a broker holds a fetch that finds no records. It responds as soon as one arrives.
const FETCH_WAIT_MS: i32 = 2_000;

/// The sizes of a response. A broker exceeds them if the first batch is larger.
const FETCH_BYTES: i32 = 8 << 20;
const PARTITION_BYTES: i32 = 1 << 20;

/// An end of a partition, with the timestamp that stands for it in a ListOffsets request.
#[derive(Clone, Copy)]
pub(crate) enum Bound {
    Earliest = -2,
    Latest = -1,
}

/// The part of a fetch response for one partition. Its records are still compressed.
pub(crate) struct FetchedPartition {
    topic: TopicName,
    data: PartitionData,
}

impl PartitionLeader {
    /// Returns an end of each partition.
    pub async fn offsets(&mut self, bound: Bound) -> Result<BTreeMap<u32, u64>, Error> {
        let partitions = self.partitions.iter().map(|index| {
            ListOffsetsPartition::default()
                .with_partition_index(index.cast_signed())
                .with_timestamp(bound as i64)
        });
        let topic = ListOffsetsTopic::default()
            .with_name(self.topic.clone())
            .with_partitions(partitions.collect());
        let request = ListOffsetsRequest::default()
            .with_replica_id(CONSUMER)
            .with_isolation_level(READ_COMMITTED)
            .with_topics(vec![topic]);
        let version = self.connection.version::<ListOffsetsRequest>(2..=3)?;
        let response = self.connection.call(&request, version).await?;
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions
            .map(|one| {
                check(&self.topic, one.error_code).map(|()| {
                    (
                        one.partition_index.cast_unsigned(),
                        one.offset.cast_unsigned(),
                    )
                })
            })
            .collect()
    }

    /// Waits for records from the offset of each partition on.
    pub async fn fetch(
        &mut self,
        offset_of: impl Fn(u32) -> u64,
    ) -> Result<Vec<FetchedPartition>, Error> {
        // The broker fills the response in this order, so each partition must come first at times.
        self.partitions.rotate_left(1);
        let partitions = self.partitions.iter().map(|&index| {
            FetchPartition::default()
                .with_partition(index.cast_signed())
                .with_fetch_offset(offset_of(index).cast_signed())
                .with_partition_max_bytes(PARTITION_BYTES)
        });
        let topic = FetchTopic::default()
            .with_topic(self.topic.clone())
            .with_partitions(partitions.collect());
        let request = FetchRequest::default()
            .with_replica_id(CONSUMER)
            .with_isolation_level(READ_COMMITTED)
            .with_max_wait_ms(FETCH_WAIT_MS)
            .with_min_bytes(1)
            .with_max_bytes(FETCH_BYTES)
            .with_topics(vec![topic]);
        // Version 10 allows zstd. Version 11 could redirect to a follower.
        let version = self.connection.version::<FetchRequest>(4..=10)?;
        let response = self.connection.call(&request, version).await?;
        check(&self.topic, response.error_code)?;
        let partitions = response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partitions);
        Ok(partitions
            .map(|data| FetchedPartition {
                topic: self.topic.clone(),
                data,
            })
            .collect())
    }
}

impl FetchedPartition {
    pub const fn index(&self) -> u32 {
        self.data.partition_index.cast_unsigned()
    }

    /// Returns the offset after the partition's newest record, unless the partition has failed.
    pub fn end_offset(&self) -> Option<u64> {
        u64::try_from(self.data.high_watermark)
            .ok()
            .filter(|_| self.data.error_code == 0)
    }

    /// Decodes the records from the offset of the fetch on, or returns the partition's error.
    pub fn records(self, offset: u64) -> Result<CommittedRecords, Error> {
        let partition = self.index();
        let unreadable = |reason| Error::Unreadable {
            partition,
            offset,
            reason,
        };
        if self.data.error_code == ResponseError::OffsetOutOfRange.code() {
            let reason = "Kafka does not have this offset, because its records have expired, or the topic was truncated or re-created";
            return Err(unreadable(reason.to_owned()));
        }
        check_partition(&self.topic, partition, self.data.error_code)?;
        let aborted = self
            .data
            .aborted_transactions
            .iter()
            .flatten()
            .map(|one| (one.first_offset, one.producer_id.0));
        record_batches::decode(
            self.data.records.unwrap_or_default(),
            offset,
            aborted.collect(),
        )
        .map_err(|error| unreadable(format!("the record batch cannot be decoded: {error}")))
    }
}
