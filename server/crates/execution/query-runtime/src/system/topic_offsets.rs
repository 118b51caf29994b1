//! `system.topic_offsets`: the committed offset of each consumer group in each partition.

use kalam_link_core::{DataType, Value};
use kalam_store::topic::consumer_progress;

use super::context::SystemContext;
use super::{Rows, SYSTEM, SystemTable, number, text, time, unsigned};
use crate::error::Error;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "topic_offsets",
    columns: &[
        ("topic_id", DataType::Text),
        ("group_id", DataType::Text),
        ("partition_id", DataType::BigInt),
        ("last_acked_offset", DataType::BigInt),
        ("updated_at", DataType::DateTime),
    ],
    rows: Rows::All(rows),
};

fn rows(context: &SystemContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let (snapshot, mut rows) = (context.engine.snapshot(), Vec::new());
    for def in context.catalog.topics().all() {
        for partition in def.all_partitions() {
            for position in consumer_progress::positions(&snapshot, partition)?
                .into_iter()
                .filter(|position| !position.group.is_sink())
            {
                rows.push(vec![
                    text(def.id.to_string()),
                    text(position.group.as_str()),
                    number(partition.index),
                    position.next.checked_sub(1).map_or(Value::Null, unsigned),
                    time(position.acknowledged_at.unwrap_or(position.joined_at)),
                ]);
            }
        }
    }
    Ok(rows)
}
