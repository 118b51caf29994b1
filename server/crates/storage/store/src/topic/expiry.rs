//! Decides which messages of a topic have expired. Without RETENTION_HOURS, those that a consumer still needs have not.

use kalam_model::Timestamp;
use kalam_model::topic::TopicDef;

use super::{consumer_progress, headers};
use crate::connectors::{CONNECTORS, source_position};
use crate::db::Reader;
use crate::error::Error;

/// Returns the time before which the messages at the start of each partition may be removed.
pub fn cutoff(reader: &impl Reader, def: &TopicDef, now: Timestamp) -> Result<Timestamp, Error> {
    let period_start = def.retention_cutoff(now);
    if def.retention_limit_hours().is_some() {
        return Ok(period_start);
    }
    let mut needed = Vec::new();
    for partition in def.all_partitions() {
        for position in consumer_progress::positions(reader, partition)? {
            needed.extend((!position.has_only_acks).then_some((partition, position.next)));
        }
    }
    for connector in CONNECTORS.all(reader)? {
        if connector.schedule().is_some() && connector.topic() == Some(&def.id) {
            let position = source_position(reader, connector.number, 0)?;
            needed.push((def.partition(0), position.next));
        }
    }
    (needed.into_iter()).try_fold(period_start, |cutoff, (partition, offset)| {
        let first = headers(reader, partition, offset, 1)?.pop();
        Ok(first.map_or(cutoff, |first| first.at.min(cutoff)))
    })
}
