//! The JSON forms in which sinks send a message.

use chrono::{DateTime, SecondsFormat};
use kalam_model::topic::Message;
use serde_json::json;

/// Returns the event that webhooks and Kafka's JSON format receive. It has the structure that Standard Webhooks recommends.
pub(crate) fn body(message: &Message) -> String {
    let kind = json!(format!("{}.{}", message.table, message.operation.as_str()));
    let time = DateTime::from_timestamp_micros(message.at.0)
        .unwrap_or_default()
        .to_rfc3339_opts(SecondsFormat::Micros, true);
    let (user, key, payload) = (
        json!(message.user),
        message.key.as_deref().unwrap_or("null"),
        &message.payload,
    );
    format!(
        r#"{{"type":{kind},"timestamp":"{time}","data":{{"user":{user},"key":{key},"payload":{payload}}}}}"#
    )
}

/// Returns a key that identifies the row among all tables and users. Compaction compares bytes, so the text must never change.
pub(crate) fn row_key(message: &Message) -> String {
    let mut key = format!(r#"{{"_table":{}"#, json!(message.table));
    if message.is_shared != Some(true) {
        key += &format!(r#","_user":{}"#, json!(message.user));
    }
    match message
        .key
        .as_deref()
        .and_then(|columns| columns.strip_prefix('{'))
    {
        Some(columns) => key + "," + columns,
        None => key + "}",
    }
}
