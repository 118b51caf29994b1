//! Converts the logical types of Kafka Connect, as its `JsonConverter` writes them without a schema, to parameters.

use chrono::DateTime;
use kalam_model::DataType;
use serde_json::Value as Json;

const DAY_MS: i64 = 86_400_000;

/// Returns dates and times as strings, because a numeric parameter is rejected if it appears to be in another unit.
pub(super) fn decode(json: Json, data_type: DataType) -> Result<Json, String> {
    let number = json.as_i64();
    let (milliseconds, format, unit) = match (data_type, &json) {
        (DataType::Timestamp | DataType::DateTime, Json::Number(_)) => {
            (number, "%FT%T%.3f", "milliseconds since 1970")
        }
        (DataType::Date, Json::Number(_)) => (
            number.and_then(|days| days.checked_mul(DAY_MS)),
            "%F",
            "days since 1970",
        ),
        (DataType::Time, Json::Number(_)) => (
            number.filter(|ms| (0..DAY_MS).contains(ms)),
            "%T%.3f",
            "milliseconds since midnight",
        ),
        // The default is base64 without the scale. It can consist of digits, as in "1234", and would then be misread.
        (DataType::Decimal { .. }, Json::String(_)) => {
            return Err(
                "a decimal must be a number: set the converter's decimal.format to NUMERIC"
                    .to_owned(),
            );
        }
        _ => return Ok(json),
    };
    let time = milliseconds.and_then(DateTime::from_timestamp_millis);
    time.map(|time| time.format(format).to_string().into())
        .ok_or_else(|| format!("{json} is not a valid number of {unit}"))
}

/// Returns whether a value may be Connect's TIME, which as microseconds would be another valid time.
pub(super) fn may_be_time(json: &Json, data_type: DataType) -> bool {
    data_type == DataType::Time && json.as_i64().is_some_and(|ms| (1..DAY_MS).contains(&ms))
}
