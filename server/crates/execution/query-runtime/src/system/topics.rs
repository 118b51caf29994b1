//! `system.topics`: one row per topic and consumer group. SHOW TOPICS returns its leading columns.

use kalam_engine::topics::GroupStatus;
use kalam_engine::{Catalog, Engine};
use kalam_link_core::{DataType, Value};
use kalam_model::topic::{TopicDef, TopicSource};
use serde_json::{Value as Json, json};

use super::context::SystemContext;
use super::{Rows, SYSTEM, SystemTable, count, number, optional_time, text, time, unsigned};
use crate::error::Error;

const COLUMNS: &[(&str, DataType)] = &[
    ("topic_id", DataType::Text),
    ("partitions", DataType::BigInt),
    ("retention_hours", DataType::BigInt),
    ("sources", DataType::Json),
    ("messages", DataType::BigInt),
    ("created_at", DataType::DateTime),
    ("group_id", DataType::Text),
    ("lag", DataType::BigInt),
    ("oldest_at", DataType::DateTime),
    ("in_flight", DataType::BigInt),
    ("missed", DataType::BigInt),
    ("positions", DataType::Json),
    ("row_id", DataType::Text),
    ("skipped", DataType::BigInt),
    ("routes", DataType::Json),
    ("failed", DataType::BigInt),
    ("max_attempts", DataType::Json),
];

/// The position of `row_id`.
const ROW_ID: usize = 12;

/// The columns that describe the topic itself, which come before `group_id`.
pub const TOPIC_COLUMNS: &[(&str, DataType)] = COLUMNS.split_at(6).0;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "topics",
    columns: COLUMNS,
    rows: Rows::All(rows),
};

/// Returns one row per topic, with the [`TOPIC_COLUMNS`].
pub fn rows_of_topics(engine: &Engine, catalog: &Catalog) -> Result<Vec<Vec<Value>>, Error> {
    let topics = catalog.topics().all();
    topics
        .map(|def| {
            Ok(topic_values(
                catalog,
                def,
                engine.topic_status(def)?.messages,
            ))
        })
        .collect()
}

fn rows(context: &SystemContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let (mut rows, mut leased) = (Vec::new(), None);
    for def in context.catalog.topics().all() {
        let status = context.engine.topic_status(def)?;
        let mut topic = topic_values(&context.catalog, def, status.messages);
        let routes = sources(&context.catalog, def);
        let limits = Value::Json(json!(def.attempts_max).to_string());
        for (name, group) in &status.groups {
            let mut row = topic.clone();
            row.push(text(name.as_str()));
            let key = (def.number, name.clone());
            // The leader is asked at most once, and only if there is a group.
            if leased.is_none() {
                leased = Some(context.engine.messages_in_flight()?);
            }
            let in_flight = leased
                .as_ref()
                .and_then(Option::as_ref)
                .map(|leased| leased.get(&key).copied().unwrap_or(0));
            row.extend(group_values(def, group, in_flight));
            row.push(text(format!("{}/{name}", def.id)));
            row.extend([unsigned(group.skipped), routes.clone()]);
            row.extend([unsigned(group.failed), limits.clone()]);
            rows.push(row);
        }
        if status.groups.is_empty() {
            topic.resize(ROW_ID, Value::Null);
            topic.extend([text(def.id.to_string()), Value::Null, routes]);
            topic.extend([Value::Null, limits]);
            rows.push(topic);
        }
    }
    Ok(rows)
}

fn sources(catalog: &Catalog, def: &TopicDef) -> Value {
    let source = |source: &TopicSource| {
        let table = catalog.table_by_number(source.table);
        let mut object = json!({
            "table": table.map(|table| table.def.id.to_string()),
            "op": source.operation.as_str(),
            "where": source.condition,
            "payload": source.payload.as_str(),
        });
        if let Some(column) =
            (table.zip(source.ordering_column)).and_then(|(table, id)| table.def.column(id))
        {
            object["ordering_key"] = json!(column.name);
            // The keys of these types are the same with and without normalization.
            let is_plain = !column.is_citext()
                && matches!(
                    column.data_type,
                    DataType::BigInt | DataType::Text | DataType::Uuid
                );
            if !source.normalizes_key && !is_plain {
                object["outdated_key"] = json!(true);
            }
        }
        object
    };
    Value::Json(Json::from_iter(def.sources.iter().map(source)).to_string())
}

fn topic_values(catalog: &Catalog, def: &TopicDef, messages: u64) -> Vec<Value> {
    vec![
        text(def.id.to_string()),
        number(def.partitions),
        def.retention_limit_hours().map_or(Value::Null, number),
        sources(catalog, def),
        unsigned(messages),
        time(def.created_at),
    ]
}

fn group_values(def: &TopicDef, group: &GroupStatus, in_flight: Option<usize>) -> [Value; 5] {
    let positions = (0..def.partitions).map(|index| group.positions.get(&index).copied());
    [
        unsigned(group.lag),
        optional_time(group.oldest_at),
        in_flight.map_or(Value::Null, count),
        unsigned(group.missed),
        Value::Json(Json::from_iter(positions).to_string()),
    ]
}
