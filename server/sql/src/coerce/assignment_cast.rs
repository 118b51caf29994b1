//! The casts that INSERT and UPDATE apply to a value without being asked, as PostgreSQL does.
//!
//! Defaults do not get them, because every node of a cluster must be able to evaluate a stored default. No number is
//! ever rounded.

use kalam_link_core::{DataType, Value};
use kalam_model::ColumnDef;

use super::coerce;
use super::time::{DAY_MICROS, parse_date_time, parse_time};
use crate::error::Error;
use crate::eval::cast::{to_boolean, to_text};

/// Like [`coerce`], for a value that INSERT or UPDATE writes to `column`.
pub fn coerce_written(value: Value, column: &ColumnDef) -> Result<Value, Error> {
    coerce(cast(&value, column.data_type).unwrap_or(value), column)
}

/// Returns the value as `target`, if an assignment cast applies and succeeds.
fn cast(value: &Value, target: DataType) -> Option<Value> {
    match (value, target) {
        (
            Value::SmallInt(_) | Value::Int(_) | Value::BigInt(_) | Value::Decimal(_),
            DataType::Text,
        ) => to_text(value).ok().map(Value::Text),
        (Value::Text(_), DataType::Boolean) => to_boolean(value).ok().map(Value::Boolean),
        (Value::Timestamp(micros) | Value::DateTime(micros), DataType::Date) => date_of(*micros),
        (Value::Text(text), DataType::Date) => date_of(parse_date_time(text)?.local_micros),
        (Value::Text(text), DataType::Time) if text.as_bytes().get(1) == Some(&b':') => {
            let padded = format!("0{text}");
            parse_time(&padded).map(|_| Value::Text(padded))
        }
        _ => None,
    }
}

fn date_of(micros: i64) -> Option<Value> {
    i32::try_from(micros.div_euclid(DAY_MICROS))
        .ok()
        .map(Value::Date)
}
