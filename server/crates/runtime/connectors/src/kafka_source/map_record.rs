//! Maps the JSON of a Kafka record to the columns of a table.

use std::collections::BTreeMap;

use kalam_model::{ColumnDef, DataType, TableDef};
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::connect_encoding;
use crate::kafka::FetchedRecord;

/// The length up to which an error quotes the name of a field.
const SHOWN_CHARS_MAX: usize = 80;

/// Parameters by column index.
type Values = BTreeMap<usize, Json>;

/// The write for one record.
pub enum RowWrite {
    /// Inserts a row with these columns, or updates them if its key exists.
    Upsert(Values),
    /// Deletes the row with this primary key, if there is one.
    Delete(Values),
}

/// The treatment of a field that names no column.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UnknownFields {
    Reject,
    Ignore,
}

/// The way in which a record represents the types that JSON lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    /// KalamDB's encoding, except for values that would mean something else in that of Kafka Connect.
    Unstated,
    Kalamdb,
    KafkaConnect,
}

/// Returns the write, or the reason why the record is bad.
pub(super) fn map_record(
    table: &TableDef,
    record: &FetchedRecord,
    unknown: UnknownFields,
    encoding: Encoding,
) -> Result<RowWrite, String> {
    let key = record.key.as_deref().unwrap_or_default();
    let Some(value) = &record.value else {
        if table.has_hidden_key() {
            return Err("a tombstone needs a table with a primary key".to_owned());
        }
        let values = key_values(table, key, encoding)?;
        return match table
            .key_indexes()
            .find(|index| values.get(index).is_none_or(Json::is_null))
        {
            Some(index) => Err(format!(
                "the key of a tombstone lacks the column '{}'",
                table.columns[index].name
            )),
            None => Ok(RowWrite::Delete(values)),
        };
    };
    let fields = object_fields(value).ok_or("the value is not a JSON object")?;
    let mut values = column_values(table, fields, unknown, encoding)?;
    if values.is_empty() {
        return Err("the value has no field that names a column".to_owned());
    }
    for index in table.key_indexes() {
        // If the table generates its keys, a record's key only chooses its partition.
        if !values.contains_key(&index) && table.columns[index].default.is_none() {
            values.extend(key_values(table, key, encoding)?.remove_entry(&index));
        }
    }
    Ok(RowWrite::Upsert(values))
}

/// Returns the primary key columns that a key has: the fields of an object, or else the whole key as the only column.
fn key_values(table: &TableDef, key: &[u8], encoding: Encoding) -> Result<Values, String> {
    let columns = Vec::from_iter(table.key_indexes());
    Ok(
        match (object_fields(key), str::from_utf8(key), &columns[..]) {
            (Some(fields), ..) => column_values(table, fields, UnknownFields::Ignore, encoding)?
                .into_iter()
                .filter(|(index, _)| columns.contains(index))
                .collect(),
            (_, Ok(text), &[index]) if !text.is_empty() => {
                let column = &table.columns[index];
                let json = serde_json::from_str::<&RawValue>(text)
                    .ok()
                    .filter(|_| column.data_type != DataType::Text || text.starts_with('"'));
                let value = match json {
                    Some(json) => parameter(column, json, encoding)
                        .map_err(|error| format!("the key is invalid: {error}"))?,
                    None => text.into(),
                };
                Values::from([(index, value)])
            }
            _ => Values::new(),
        },
    )
}

fn object_fields(json: &[u8]) -> Option<BTreeMap<String, &RawValue>> {
    serde_json::from_slice(json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json)).ok()
}

fn column_values(
    table: &TableDef,
    fields: BTreeMap<String, &RawValue>,
    unknown: UnknownFields,
    encoding: Encoding,
) -> Result<Values, String> {
    let mut values = Values::new();
    for (name, value) in fields {
        let exact = table
            .visible_columns()
            .iter()
            .position(|column| column.name == name);
        match exact.or_else(|| {
            table
                .visible_columns()
                .iter()
                .position(|column| column.name.eq_ignore_ascii_case(&name))
        }) {
            Some(index) => {
                let value = parameter(&table.columns[index], value, encoding)
                    .map_err(|error| format!("the field '{name}' is invalid: {error}"))?;
                if values.insert(index, value).is_some() {
                    return Err(format!("two fields name the column '{name}'"));
                }
            }
            // Such fields are metadata, like the `_seq` that a sink sends.
            None if unknown == UnknownFields::Ignore || name.starts_with('_') => {}
            None => {
                return Err(format!(
                    "the table has no column '{name:.SHOWN_CHARS_MAX$}'"
                ));
            }
        }
    }
    Ok(values)
}

/// Passes decimals and JSON documents as text, so that their numbers keep every digit.
fn parameter(column: &ColumnDef, value: &RawValue, encoding: Encoding) -> Result<Json, String> {
    let text = value.get();
    if matches!(column.data_type, DataType::Decimal { .. } | DataType::Json)
        && text != "null"
        && !text.starts_with('"')
    {
        return Ok(text.into());
    }
    let json: Json = serde_json::from_str(text).map_err(|error| error.to_string())?;
    match encoding {
        Encoding::Unstated if connect_encoding::may_be_time(&json, column.data_type) => {
            Err(format!(
                "{json} can be microseconds or milliseconds: set ENCODING to 'kalamdb' or 'kafka-connect'"
            ))
        }
        Encoding::Unstated | Encoding::Kalamdb => Ok(json),
        Encoding::KafkaConnect => connect_encoding::decode(json, column.data_type),
    }
}
