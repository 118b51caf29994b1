//! Produce requests, and the choice of a record's partition.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::records::Compression;

use super::record_batches::{self, NewRecord};
use super::{PartitionLeader, topic_error};
use crate::error::Error;

/// The value of `acks` that waits for all in-sync replicas.
const ACKS_ALL: i16 = -1;

/// How long the broker waits for the replicas. It is below the connection's timeout.
const REPLICATION_TIMEOUT_MS: i32 = 20_000;

impl PartitionLeader {
    /// Appends one batch to each of these partitions. Returns the error of each partition that has not confirmed its batch.
    pub async fn produce(
        &mut self,
        batches: &BTreeMap<u32, Vec<NewRecord>>,
        compression: Compression,
    ) -> Result<BTreeMap<u32, ResponseError>, Error> {
        let mut topic = TopicProduceData::default().with_name(self.topic.clone());
        for (partition, records) in batches {
            let records: Bytes =
                record_batches::encode(records, compression).map_err(|error| self.error(error))?;
            topic.partition_data.push(
                PartitionProduceData::default()
                    .with_index(partition.cast_signed())
                    .with_records(Some(records)),
            );
        }
        let request = ProduceRequest::default()
            .with_acks(ACKS_ALL)
            .with_timeout_ms(REPLICATION_TIMEOUT_MS)
            .with_topic_data(vec![topic]);
        let version = self.connection.version::<ProduceRequest>(3..=7)?;
        // A throttled request has still been executed. The broker enforces the pause before the next one.
        let response = self.connection.call(&request, version).await?;
        let codes = BTreeMap::from_iter(
            response
                .responses
                .iter()
                .flat_map(|topic| &topic.partition_responses)
                .map(|one| (one.index.cast_unsigned(), one.error_code)),
        );
        let error_of = |partition: &u32| {
            codes
                .get(partition)
                .map_or(Some(ResponseError::UnknownServerError), |code| {
                    ResponseError::try_from_code(*code)
                })
        };
        Ok(batches
            .keys()
            .filter_map(|partition| Some((*partition, error_of(partition)?)))
            .collect())
    }

    pub fn error(&self, problem: impl ToString) -> Error {
        topic_error(&self.topic, problem)
    }
}

/// Returns the partition that Kafka's Java client chooses for a key, so that topics can be joined by key.
pub(crate) fn partition_of(key: &[u8], partitions: u32) -> u32 {
    (murmur2(key) & 0x7fff_ffff) % partitions
}

fn murmur2(bytes: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    let mix = |value: u32| value.wrapping_mul(0x5bd1_e995);
    let (words, rest) = bytes.as_chunks();
    let mut hash = SEED ^ bytes.len() as u32;
    for word in words {
        let word = mix(u32::from_le_bytes(*word));
        hash = mix(hash) ^ mix(word ^ (word >> 24));
    }
    if !rest.is_empty() {
        hash = mix(hash
            ^ rest
                .iter()
                .rfold(0, |word, byte| (word << 8) | u32::from(*byte)));
    }
    hash = mix(hash ^ (hash >> 13));
    hash ^ (hash >> 15)
}
