//! Checks that a stored offset still refers to the log that the source has read (I23).
//!
//! Kafka reuses offsets in two cases. A re-created topic has another id (KIP-516). After a truncation, as by an unclean leader
//! election, the leader epoch of the last record that was read ends before the stored offset (KIP-320).

use std::time::{Duration, Instant};

use kafka_protocol::messages::OffsetForLeaderEpochRequest;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kalam_model::connector::{KafkaTopicId, SourcePosition};

use super::consume::CONSUMER;
use super::{PartitionLeader, check, check_partition, metadata, topic_id};
use crate::error::Error;

/// The age at which the topic's id is requested again. It limits the metadata requests of a busy source.
const TOPIC_ID_AGE_MAX: Duration = Duration::from_secs(1);

impl PartitionLeader {
    /// Returns the topic's current id. A fetch has only the name, so it succeeds on a topic that was re-created since the last fetch.
    pub async fn topic_id(&mut self) -> Result<Option<KafkaTopicId>, Error> {
        if self.last_topic_id.0.is_some() && self.last_topic_id.1.elapsed() >= TOPIC_ID_AGE_MAX {
            let metadata = metadata(&mut self.connection, &self.topic).await?;
            for topic in &metadata.topics {
                check(&self.topic, topic.error_code)?;
            }
            self.last_topic_id = (topic_id(&metadata), Instant::now());
        }
        Ok(self.last_topic_id.0)
    }

    /// Fails if the log was truncated below the position.
    pub async fn check_leader_epoch(&mut self, position: &SourcePosition) -> Result<(), Error> {
        // Before version 3, which came with Kafka 2.3, only brokers are authorised to send this request.
        let version = self
            .connection
            .version::<OffsetForLeaderEpochRequest>(3..=4)
            .ok();
        let Some((epoch, version)) = position.leader_epoch.zip(version) else {
            return Ok(());
        };
        let partition = OffsetForLeaderPartition::default()
            .with_partition(position.partition.cast_signed())
            .with_leader_epoch(epoch.cast_signed());
        let topic = OffsetForLeaderTopic::default()
            .with_topic(self.topic.clone())
            .with_partitions(vec![partition]);
        let request = OffsetForLeaderEpochRequest::default()
            .with_replica_id(CONSUMER)
            .with_topics(vec![topic]);
        let response = self.connection.call(&request, version).await?;
        let end = response
            .topics
            .first()
            .and_then(|topic| topic.partitions.first())
            .ok_or_else(|| self.error("a response lacks its partition"))?;
        check_partition(&self.topic, position.partition, end.error_code)?;
        let change = match u64::try_from(end.end_offset) {
            Ok(end) if end >= position.next => return Ok(()),
            Ok(end) => format!("Kafka has truncated the log at offset {end}"),
            Err(_) => format!("Kafka's log no longer has leader epoch {epoch}"),
        };
        Err(log_changed(position, &change))
    }
}

/// Fails if the position belongs to another topic than `current`.
pub(crate) fn check_topic_id(
    position: &SourcePosition,
    current: Option<KafkaTopicId>,
) -> Result<(), Error> {
    if position.topic_id.is_some() && position.topic_id != current {
        return Err(log_changed(
            position,
            "the Kafka topic was re-created or is in another cluster",
        ));
    }
    Ok(())
}

fn log_changed(position: &SourcePosition, change: &str) -> Error {
    Error::Unreadable {
        partition: position.partition,
        offset: position.next,
        reason: format!("{change}: choose a new position with REPLAY"),
    }
}
