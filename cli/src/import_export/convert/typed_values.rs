//! Converts typed values, such as those from Parquet, for columns other than dates and times.

use kalam_link::core::cell::value_from_cell;
use kalam_link::core::decimal::Decimal;
use kalam_link::{DataType, Json, Value};

use crate::import_export::row_error::BadValue;
use crate::import_export::value_encoding::{json_of, parameter_of, text_of, time_text};

/// Converts a typed value to the parameter for a column, which may have another type.
///
/// Dates and times are sent as text, because their numbers mean days for one type and microseconds for others. Bytes
/// need care too, because they are sent as base64.
pub fn parameter_for(value: &Value, column: DataType) -> Result<Json, BadValue> {
    let shown = || text_of(value).unwrap_or_default();
    Ok(match (value, column) {
        (Value::Date(_) | Value::Time(_) | Value::Timestamp(_) | Value::DateTime(_), _) => {
            let text = time_text(value);
            Json::String(text.ok_or(BadValue::YearOutOfRange { data_type: column })?)
        }
        (Value::Bytes(bytes), DataType::Uuid) if bytes.len() == 16 => {
            let bytes = bytes.as_slice().try_into().expect("the length was checked");
            json_of(&Value::Uuid(bytes))
        }
        (Value::Bytes(bytes), column) if column != DataType::Bytes => {
            let text = String::from_utf8(bytes.clone());
            Json::String(text.map_err(|_| BadValue::NotText { data_type: column })?)
        }
        (Value::Text(text), DataType::Bytes) => {
            parameter_of(&Value::Bytes(text.clone().into_bytes()))
        }
        (Value::Float(number), DataType::Double) => json_of(&Value::Double(f64::from(*number))),
        (
            Value::Float(_) | Value::Double(_) | Value::Decimal(_),
            DataType::SmallInt | DataType::Int | DataType::BigInt,
        ) => Json::from(integer_of(value).ok_or_else(|| BadValue::Invalid {
            shown: shown(),
            data_type: column,
        })?),
        (
            Value::SmallInt(_) | Value::Int(_) | Value::BigInt(_) | Value::Decimal(_),
            DataType::Float | DataType::Double,
        )
        | (Value::Double(_), DataType::Float)
            if !round_trips(value, column) =>
        {
            return Err(BadValue::Inexact {
                shown: shown(),
                data_type: column,
            });
        }
        (_, DataType::Text) => Json::from(text_of(value)),
        _ => parameter_of(value),
    })
}

/// Returns a number as an integer, if it has no fraction and fits in a BIGINT.
fn integer_of(value: &Value) -> Option<i64> {
    let integer = match value {
        Value::Float(number) if number.fract() == 0.0 => *number as i128,
        Value::Double(number) if number.fract() == 0.0 => *number as i128,
        Value::Decimal(number) => {
            let whole = number.rescale(Decimal::PRECISION_MAX, 0).ok()?;
            whole.unscaled()
        }
        _ => return None,
    };
    i64::try_from(integer).ok()
}

/// Returns whether a number survives a round trip through FLOAT or DOUBLE. Either its exact value or its printed digits
/// must match, since no float is exactly 0.1.
fn round_trips(value: &Value, column: DataType) -> bool {
    let (Some(own), Ok(float)) = (value.data_type(), value_from_cell(&json_of(value), column))
    else {
        return false;
    };
    let integer = integer_of(&float).map(|integer| integer.to_string());
    let mut forms = integer.into_iter().chain(text_of(&float));
    forms.any(|text| value_from_cell(&Json::String(text), own).is_ok_and(|back| back == *value))
}
