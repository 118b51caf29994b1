//! Converts one value to text: dates and times as ISO 8601, bytes as base64, and everything else unchanged.

use std::borrow::Cow;

use base64::Engine as _;
use chrono::{DateTime, NaiveDate, NaiveTime, SecondsFormat};
use kalam_cli_common::text::escape_for_terminal;
use kalam_link::{DataType, Field, Json};

const MICROS: i64 = 1_000_000;
const SECONDS_PER_DAY: i64 = 86_400;

/// Returns a value as text in a form that the server accepts as input, or `None` for NULL.
#[must_use]
pub fn text<'a>(cell: &'a Json, data_type: &DataType) -> Option<Cow<'a, str>> {
    let special = match data_type {
        DataType::Timestamp | DataType::DateTime => cell.as_i64().and_then(timestamp),
        DataType::Date => cell.as_i64().and_then(date),
        DataType::Time => cell.as_i64().and_then(time),
        DataType::Bytes => bytes(cell),
        _ => None,
    };
    if let Some(text) = special {
        return Some(Cow::Owned(text));
    }
    match cell {
        Json::Null => None,
        Json::String(text) => Some(Cow::Borrowed(text)),
        other => Some(Cow::Owned(other.to_string())),
    }
}

/// Returns the value of a column, with the dates and times in an array as strings.
#[must_use]
pub fn readable<'a>(cell: &'a Json, field: &Field) -> Cow<'a, Json> {
    use DataType::{Date, DateTime, Time, Timestamp};
    match (cell, field.element_type) {
        (Json::Array(items), Some(Date | DateTime | Time | Timestamp)) => {
            let items = items.iter().map(|item| readable(item, field).into_owned());
            Cow::Owned(items.collect())
        }
        (Json::Number(_), Some(element @ (Date | DateTime | Time | Timestamp))) => {
            Cow::Owned(text(cell, &element).map_or(Json::Null, Json::from))
        }
        _ => Cow::Borrowed(cell),
    }
}

/// Returns a value as text for a terminal, with control and bidirectional characters escaped.
#[must_use]
pub fn display_text<'a>(cell: &'a Json, data_type: &DataType, null: &'a str) -> Cow<'a, str> {
    match text(cell, data_type) {
        Some(text) => escape_for_terminal(text),
        None => Cow::Borrowed(null),
    }
}

/// Formats a timestamp. Returns `None` outside chrono's range, in which case the raw microseconds are shown.
fn timestamp(micros: i64) -> Option<String> {
    let time = DateTime::from_timestamp_micros(micros)?;
    Some(time.to_rfc3339_opts(SecondsFormat::AutoSi, true))
}

fn date(days: i64) -> Option<String> {
    let seconds = days.checked_mul(SECONDS_PER_DAY)?;
    let date: NaiveDate = DateTime::from_timestamp(seconds, 0)?.date_naive();
    Some(date.to_string())
}

fn time(micros: i64) -> Option<String> {
    let seconds = u32::try_from(micros.div_euclid(MICROS)).ok()?;
    let nanos = u32::try_from(micros.rem_euclid(MICROS)).ok()? * 1_000;
    Some(NaiveTime::from_num_seconds_from_midnight_opt(seconds, nanos)?.to_string())
}

fn bytes(cell: &Json) -> Option<String> {
    let byte = |item: &Json| item.as_u64().and_then(|byte| u8::try_from(byte).ok());
    let bytes: Option<Vec<u8>> = cell.as_array()?.iter().map(byte).collect();
    Some(base64::engine::general_purpose::STANDARD.encode(bytes?))
}
