//! Rewrites the dates, times and bytes of messages as the strings that Flink's `json` format reads by default.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chrono::DateTime;
use kalam_engine::Engine;
use kalam_engine::topics::Delivery;
use kalam_model::{DataType, Timestamp};
use kalam_store::system_records::TABLE_HISTORY;
use serde_json::json;
use serde_json::value::RawValue;

use crate::error::Error;

const DAY_MICROSECONDS: i64 = 86_400_000_000;

/// The types that each column name of a table has had, by the time of the schema version.
type ColumnHistory = BTreeMap<String, BTreeMap<Timestamp, DataType>>;

/// The column types of all schema versions. A message has no types, and can be older than a RENAME or a DROP COLUMN.
#[derive(Default)]
pub(super) struct FlinkEncoder {
    catalog_version: Option<u64>,
    tables: BTreeMap<String, ColumnHistory>,
}

impl FlinkEncoder {
    /// Rewrites keys and payloads. The messages of a dropped table stay unchanged, because its types are unknown.
    pub fn encode(&mut self, engine: &Engine, deliveries: &mut [Delivery]) -> Result<(), Error> {
        self.refresh(engine)?;
        for Delivery { message, .. } in deliveries {
            if let Some(columns) = self.tables.get(&message.table) {
                for object in message.key.iter_mut().chain([&mut message.payload]) {
                    *object = encode_object(object, columns, message.at);
                }
            }
        }
        Ok(())
    }

    fn refresh(&mut self, engine: &Engine) -> Result<(), Error> {
        let version = Some(engine.catalog().version());
        if self.catalog_version != version {
            for def in TABLE_HISTORY.all(&engine.snapshot())? {
                let columns = self.tables.entry(def.id.to_string()).or_default();
                for column in def.columns {
                    columns
                        .entry(column.name)
                        .or_default()
                        .insert(def.updated_at, column.data_type);
                }
            }
            self.catalog_version = version;
        }
        Ok(())
    }
}

fn encode_object(object: &str, columns: &ColumnHistory, at: Timestamp) -> String {
    let fields: BTreeMap<String, &RawValue> =
        serde_json::from_str(object).expect("keys and payloads are JSON objects");
    let fields = fields.iter().map(|(name, value)| {
        let value = value.get();
        // The only nested object is the `_old` of a diff.
        let encoded = if value.starts_with('{') {
            Some(encode_object(value, columns, at))
        } else {
            columns
                .get(name)
                .and_then(|types| types.range(..=at).next_back().or(types.first_key_value()))
                .and_then(|(_, data_type)| encode_value(value, *data_type))
        };
        format!("{}:{}", json!(name), encoded.as_deref().unwrap_or(value))
    });
    format!("{{{}}}", Vec::from_iter(fields).join(","))
}

/// Returns `None` for a value that stays unchanged, such as NULL.
fn encode_value(json: &str, data_type: DataType) -> Option<String> {
    let time = |unit_microseconds: i64, format: &str| {
        let microseconds = json.parse::<i64>().ok()?.checked_mul(unit_microseconds)?;
        Some(
            DateTime::from_timestamp_micros(microseconds)?
                .format(format)
                .to_string(),
        )
    };
    let text = match data_type {
        DataType::Date => time(DAY_MICROSECONDS, "%F")?,
        DataType::Time => time(1, "%T%.f")?,
        DataType::Timestamp => time(1, "%F %T%.f")?,
        DataType::DateTime => time(1, "%F %T%.fZ")?,
        DataType::Bytes => STANDARD.encode(serde_json::from_str::<Vec<u8>>(json).ok()?),
        _ => return None,
    };
    Some(format!("\"{text}\""))
}
