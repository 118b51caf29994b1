//! Retries or drops the failed messages of a consumer group, a sink or a schedule.

use kalam_model::Timestamp;
use kalam_model::topic::{GroupName, Partition, TopicCommand, TopicDef};
use kalam_sql::parse::topic::ResolveFailed;
use kalam_state::{Error, partition_of};
use kalam_store::connectors::CONNECTORS;
use kalam_store::topic::{self, consumer_progress};

use crate::engine::Engine;

/// The maximum number of messages in one command.
const PAGE_MESSAGES: usize = 1_000;

/// The size at which a command takes no further message, because its copies are held in memory.
const PAGE_BYTES: usize = 4 << 20;

impl Engine {
    /// Returns the number of messages that were retried or dropped. Messages that fail meanwhile may be left.
    pub async fn resolve_failed(&self, def: &TopicDef, what: &ResolveFailed) -> Result<u64, Error> {
        let partitions = match what.partition {
            Some(index) => vec![partition_of(def, index)?],
            None => def.all_partitions().collect(),
        };
        let group = self.group_or_connector(def, &what.group)?;
        let mut count = 0;
        for partition in partitions {
            // The end is fixed, so that a copy which fails again is not retried forever.
            let (mut from, end) = (0, topic::extent(&self.snapshot(), partition)?.end);
            while let offsets = self.next_failed(partition, &group, what, from..end)?
                && let Some(&last) = offsets.last()
            {
                (from, count) = (last + 1, count + offsets.len() as u64);
                let command = TopicCommand::ResolveFailed {
                    group: group.clone(),
                    partition: partition.index,
                    offsets,
                    resolution: what.resolution,
                    at: Timestamp::now(),
                };
                self.topic_command(def, command).await?;
            }
        }
        Ok(count)
    }

    /// Returns the consumer group with this name, or else that of the topic's connector with this qualified name.
    fn group_or_connector(&self, def: &TopicDef, name: &GroupName) -> Result<GroupName, Error> {
        if self.topic_status(def)?.groups.contains_key(name) {
            return Ok(name.clone());
        }
        let mut connectors = CONNECTORS.all(&self.snapshot())?.into_iter();
        let found = connectors
            .find(|one| one.topic() == Some(&def.id) && one.id.to_string() == name.as_str());
        found.map(|one| one.group()).ok_or_else(|| Error::NotFound {
            kind: "group",
            name: name.to_string(),
        })
    }

    /// Returns the offsets for the next command, which are empty at the end.
    fn next_failed(
        &self,
        partition: Partition,
        group: &GroupName,
        what: &ResolveFailed,
        range: std::ops::Range<u64>,
    ) -> Result<Vec<u64>, Error> {
        let snapshot = self.snapshot();
        let Some(position) = consumer_progress::position(&snapshot, partition, group)? else {
            return Ok(Vec::new());
        };
        let candidates = match &what.offsets {
            Some(offsets) => {
                Vec::from_iter(offsets.iter().copied().filter(|at| range.contains(at)))
            }
            None => position.failed_offsets(&snapshot, range, PAGE_MESSAGES)?,
        };
        let (mut offsets, mut bytes) = (Vec::new(), 0);
        for offset in candidates {
            if bytes < PAGE_BYTES && position.has_failed(&snapshot, offset)? {
                bytes += topic::message(&snapshot, partition, offset)?.map_or(0, |one| one.bytes());
                offsets.push(offset);
            }
        }
        Ok(offsets)
    }
}
