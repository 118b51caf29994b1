//! Values that have a type of their own, as in Parquet, into columns that are not for times.

use kalam_link::core::cell::value_from_cell;
use kalam_link::core::decimal::Decimal;
use kalam_link::{DataType, Json, Value};

use crate::transfer::rejection::BadValue;
use crate::transfer::value_encoding::{json_of, parameter_of, text_of, time_text};

/// The parameter that stands for a value of a file in a column of another type, or why there is none. Numbers of times count
/// days in one type and microseconds in others, and bytes travel as base64: only text means the same everywhere.
pub fn parameter_for(value: &Value, column: DataType) -> Result<Json, BadValue> {
    let shown = || text_of(value).unwrap_or_default();
    Ok(match (value, column) {
        (Value::Date(_) | Value::Time(_) | Value::Timestamp(_) | Value::DateTime(_), _) => {
            let text = time_text(value);
            Json::String(text.ok_or(BadValue::FarYear { data_type: column })?)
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
            if !is_kept(value, column) =>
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

/// A number without a fraction, if a BIGINT holds it.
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

/// Whether a FLOAT or DOUBLE gives a number back: by its exact value, or by the digits that it shows, since none is
/// exactly 0.1.
fn is_kept(value: &Value, column: DataType) -> bool {
    let (Some(own), Ok(float)) = (value.data_type(), value_from_cell(&json_of(value), column))
    else {
        return false;
    };
    let integer = integer_of(&float).map(|integer| integer.to_string());
    let mut forms = integer.into_iter().chain(text_of(&float));
    forms.any(|text| value_from_cell(&Json::String(text), own).is_ok_and(|back| back == *value))
}
