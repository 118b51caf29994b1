//! Assignment coercion: converts a value to the type of a column without loss, or fails.
//!
//! Values are never truncated, wrapped or rounded. The exceptions are a DOUBLE assigned to a REAL and a decimal
//! assigned to either float type, which become the nearest representable value. TIMESTAMP(p) rounds too, and CHAR(n)
//! drops trailing spaces.
//!
//! Each column type accepts these values in addition to its own:
//!
//! | Column | Accepted values |
//! |---|---|
//! | BOOLEAN | no others |
//! | SMALLINT, INT, BIGINT | integers in range, decimals and floats without a fraction, integer strings |
//! | REAL, DOUBLE | exactly representable integers, decimals, floats, numeric strings |
//! | DECIMAL | integers, decimals, floats with at most 15 digits, numeric strings |
//! | TEXT | JSON and UUID |
//! | TIMESTAMP | DATETIME, DATE, ISO 8601 strings without a time zone or with `Z` |
//! | DATETIME | TIMESTAMP, DATE, ISO 8601 strings (UTC if they have no time zone) |
//! | DATE | ISO 8601 strings, a TIMESTAMP at midnight |
//! | TIME | ISO 8601 strings |
//! | JSON, FILE | strings that contain valid JSON |
//! | UUID | strings |
//! | BYTES | no others, but a parameter may be an array or a base64 string |
//! | EMBEDDING | strings such as `[0.5, -1]` with exactly the column's dimension |

use kalam_link_core::cell::{parse_uuid, value_from_cell};
use kalam_link_core::{DataType, Decimal, Value};
use kalam_model::TypeSynonym;
use kalam_model::{ColumnDef, DeclaredType};

use crate::array;
use crate::cast::{decimal_of_float, invalid};
use crate::error::{EPOCH_HINT, Error};
use crate::library::enums::find_label;
use crate::library::normalize_jsonb;
use crate::library::tsearch;

pub mod assignment_cast;
pub mod time;

use time::{DAY_MICROS, TimePrecision, parse_date, parse_date_time, parse_time};

/// 2^53: up to this magnitude, integers and DOUBLE values convert to each other exactly.
const DOUBLE_EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// Converts `value` to the type of `column`. Does not check NOT NULL.
pub fn coerce(value: Value, column: &ColumnDef) -> Result<Value, Error> {
    match &column.declared {
        Some(declared) if !value.is_null() => to_declared(value, declared, column),
        _ => to_type(value, column.data_type).and_then(|value| check_length(value, column)),
    }
    .and_then(|value| check_calendar_range(value, column))
    .map_err(|error| in_column(error, column))
}

/// Rejects a date or timestamp that has no calendar day, because it could not be returned as text. A column without a
/// name stands for an operand, which is not stored.
pub fn check_calendar_range(value: Value, column: &ColumnDef) -> Result<Value, Error> {
    let days = match value {
        // These stand for "always" and "never".
        Value::Date(i32::MIN | i32::MAX) => return Ok(value),
        Value::Date(days) => i64::from(days),
        Value::Timestamp(micros) | Value::DateTime(micros) => micros.div_euclid(DAY_MICROS),
        _ => return Ok(value),
    };
    if time::CALENDAR_DAYS.contains(&days) || column.name.is_empty() {
        return Ok(value);
    }
    Err(Error::out_of_range(column.data_type))
}

/// Checks a value against the declared type of its column, and returns its stored form.
fn to_declared(value: Value, declared: &DeclaredType, column: &ColumnDef) -> Result<Value, Error> {
    match declared {
        DeclaredType::Enum(of) => match &value {
            Value::Text(text) => find_label(of, text).map(|_| value),
            other => Err(type_mismatch(other, DataType::Text)),
        },
        DeclaredType::Precision(digits) => {
            round_timestamp(to_type(value, column.data_type)?, *digits)
        }
        DeclaredType::Char => {
            check_length(without_padding(to_type(value, column.data_type)?), column)
        }
        DeclaredType::Jsonb => Ok(match to_type(value, column.data_type)? {
            Value::Json(json) => Value::Json(normalize_jsonb(&json)?.unwrap_or(json)),
            other => other,
        }),
        DeclaredType::Vector => to_unsized_vector(value),
        DeclaredType::Synonym(TypeSynonym::Tsvector) => match &value {
            Value::Text(text) => tsearch::normalize_vector(text).map(Value::Text),
            other => Err(type_mismatch(other, DataType::Text)),
        },
        DeclaredType::Array(element) => Ok(array::encode(&array::parse(
            &value,
            &element.column(&column.name),
        )?)),
        _ => check_length(to_type(value, column.data_type)?, column),
    }
}

/// Removes the trailing spaces of a string, which do not count in CHAR(n).
#[must_use]
pub fn without_padding(mut value: Value) -> Value {
    if let Value::Text(text) = &mut value {
        text.truncate(text.trim_end_matches(' ').len());
    }
    value
}

/// Rounds to a number of fractional digits. As in PostgreSQL, a tie is rounded away from the start of the year 2000.
pub(crate) fn round_timestamp(mut value: Value, digits: u8) -> Result<Value, Error> {
    const YEAR_2000_MICROS: i64 = 10_957 * DAY_MICROS;
    if let Value::Timestamp(micros) | Value::DateTime(micros) = &mut value {
        let unit = 10_i64.pow(6 - u32::from(digits));
        let half = (unit - i64::from(*micros < YEAR_2000_MICROS)) / 2;
        let rounded = micros
            .checked_add(half)
            .and_then(|sum| sum.div_euclid(unit).checked_mul(unit));
        *micros = rounded.ok_or(Error::out_of_range(DataType::Timestamp))?;
    }
    Ok(value)
}

pub fn in_column(error: Error, column: &ColumnDef) -> Error {
    match error {
        Error::TextTooLong { .. } | Error::Column { .. } => error,
        // A query parameter is coerced through a column without a name.
        _ if column.name.is_empty() => error,
        other => Error::Column {
            column: column.name.clone(),
            source: Box::new(other),
        },
    }
}

pub fn check_length(value: Value, column: &ColumnDef) -> Result<Value, Error> {
    if let (Value::Text(text), Some(max)) = (&value, column.max_chars)
        && text.len() > max as usize
        && text.chars().count() > max as usize
    {
        return Err(Error::TextTooLong {
            column: column.name.clone(),
            max,
        });
    }
    Ok(value)
}

fn to_type(value: Value, target: DataType) -> Result<Value, Error> {
    if value.is_null() {
        return Ok(Value::Null);
    }
    match target {
        DataType::Boolean => match value {
            Value::Boolean(_) => Ok(value),
            other => Err(type_mismatch(&other, target)),
        },
        DataType::SmallInt => to_integer(&value, target).map(Value::SmallInt),
        DataType::Int => to_integer(&value, target).map(Value::Int),
        DataType::BigInt => to_integer(&value, target).map(Value::BigInt),
        DataType::Float => to_float(&value).map(Value::Float),
        DataType::Double => {
            to_double(&value, target).map(|number| Value::Double(normalize_f64(number)))
        }
        DataType::Decimal { precision, scale } => {
            to_decimal(&value, precision, scale).map(Value::Decimal)
        }
        DataType::Text => match value {
            Value::Text(text) | Value::Json(text) => Ok(Value::Text(text)),
            Value::Uuid(_) => crate::cast::to_text(&value).map(Value::Text),
            other => Err(type_mismatch(&other, target)),
        },
        DataType::Timestamp | DataType::DateTime | DataType::Date | DataType::Time => {
            to_time(&value, target)
        }
        DataType::Json | DataType::File => match value {
            Value::Json(_) => Ok(value),
            Value::Text(text) => check_json(&text).map(|()| Value::Json(text)),
            other => Err(type_mismatch(&other, target)),
        },
        DataType::Bytes => to_bytes(value),
        DataType::Uuid => match value {
            Value::Uuid(_) => Ok(value),
            Value::Text(text) => parse_uuid(&text)
                .map(Value::Uuid)
                .ok_or_else(|| invalid(&text, target)),
            other => Err(type_mismatch(&other, target)),
        },
        DataType::Embedding(length) => match value {
            Value::Embedding(floats) if floats.len() == length as usize => Ok(Value::Embedding(
                floats.into_iter().map(normalize_f32).collect(),
            )),
            Value::Text(text) | Value::Json(text) => {
                embedding_from_json(&text, length).map(Value::Embedding)
            }
            other => Err(type_mismatch(&other, target)),
        },
    }
}

fn type_mismatch(value: &Value, target: DataType) -> Error {
    let (value, hint) = match value.data_type() {
        Some(DataType::Int | DataType::BigInt | DataType::Double | DataType::Decimal { .. })
            if matches!(target, DataType::Timestamp | DataType::DateTime) =>
        {
            ("a number".to_owned(), Some(EPOCH_HINT))
        }
        // Every numeric literal arrives as a DECIMAL of maximum precision, so naming that type would mislead.
        Some(DataType::Decimal { .. }) => ("a number".to_owned(), None),
        Some(own) => (format!("a value of type {own}"), None),
        None => return Error::OutOfRange { data_type: target },
    };
    Error::NotAssignable {
        value,
        target,
        hint,
    }
}

fn to_integer<T: TryFrom<i64>>(value: &Value, target: DataType) -> Result<T, Error> {
    let out_of_range = || Error::OutOfRange { data_type: target };
    let whole = |number: f64| match integral(number) {
        None if number.fract().abs() > 0.0 => Err(Error::argument(format!(
            "{target} cannot hold the fraction of {number}: use round()"
        ))),
        other => other.ok_or_else(out_of_range),
    };
    let number = match value {
        Value::SmallInt(number) => i64::from(*number),
        Value::Int(number) => i64::from(*number),
        Value::BigInt(number) => *number,
        Value::Decimal(number) => {
            let whole = number.rescale(Decimal::PRECISION_MAX, 0)?;
            i64::try_from(whole.unscaled()).map_err(|_| out_of_range())?
        }
        Value::Float(number) => whole(f64::from(*number))?,
        Value::Double(number) => whole(*number)?,
        Value::Text(text) => text.parse().map_err(|_| invalid(text, target))?,
        other => return Err(type_mismatch(other, target)),
    };
    T::try_from(number).map_err(|_| out_of_range())
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the number is integral and in range"
)]
fn integral(number: f64) -> Option<i64> {
    (number.fract() == 0.0 && number.abs() <= DOUBLE_EXACT_MAX).then_some(number as i64)
}

#[expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    reason = "an integer is converted back and compared"
)]
fn to_double(value: &Value, target: DataType) -> Result<f64, Error> {
    let exactly = |number: i64| {
        let float = number as f64;
        let same = float < i64::MAX as f64 && float as i64 == number;
        same.then_some(float)
            .ok_or(Error::OutOfRange { data_type: target })
    };
    match value {
        Value::SmallInt(number) => Ok(f64::from(*number)),
        Value::Int(number) => Ok(f64::from(*number)),
        Value::BigInt(number) => exactly(*number),
        Value::Float(number) => Ok(f64::from(*number)),
        Value::Double(number) => Ok(*number),
        Value::Decimal(number) => Ok(crate::decimal_arithmetic::to_double(*number)),
        Value::Text(text) => {
            let cell = serde_json::Value::String(text.clone());
            match value_from_cell(&cell, DataType::Double) {
                Ok(_) if crate::float_range::text_exceeds(text, target) => {
                    Err(Error::out_of_range(target))
                }
                Ok(Value::Double(number)) => Ok(number),
                _ => Err(invalid(text, target)),
            }
        }
        other => Err(type_mismatch(other, target)),
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "REAL is the nearest 32-bit float"
)]
fn to_float(value: &Value) -> Result<f32, Error> {
    let out_of_range = Error::out_of_range(DataType::Float);
    let wide = to_double(value, DataType::Float)?;
    let narrowed = wide as f32;
    let integer = matches!(value, Value::SmallInt(_) | Value::Int(_) | Value::BigInt(_));
    let lost = integer && f64::from(narrowed) != wide;
    if lost || crate::float_range::exceeds_real(wide) {
        return Err(out_of_range);
    }
    Ok(normalize_f32(narrowed))
}

/// Normalizes NaN and negative zero. Equal values then have equal bits, so they group, join and sort together.
#[inline]
pub fn normalize_f64(number: f64) -> f64 {
    if number.is_nan() {
        f64::NAN
    } else {
        number + 0.0
    }
}

#[inline]
pub fn normalize_f32(number: f32) -> f32 {
    if number.is_nan() {
        f32::NAN
    } else {
        number + 0.0
    }
}

fn to_decimal(value: &Value, precision: u8, scale: u8) -> Result<Decimal, Error> {
    let target = DataType::Decimal { precision, scale };
    let number = match value {
        Value::SmallInt(number) => i64::from(*number).into(),
        Value::Int(number) => i64::from(*number).into(),
        Value::BigInt(number) => (*number).into(),
        Value::Decimal(number) => *number,
        Value::Float(number) => decimal_of_float(number, target)?,
        Value::Double(number) => Decimal::from_double(*number)?,
        Value::Text(text) => text.parse().map_err(|_| invalid(text, target))?,
        other => return Err(type_mismatch(other, target)),
    };
    Ok(number.rescale(precision, scale)?)
}

fn to_time(value: &Value, target: DataType) -> Result<Value, Error> {
    let text = match (value, target) {
        (Value::Timestamp(micros) | Value::DateTime(micros), DataType::Timestamp) => {
            return Ok(Value::Timestamp(*micros));
        }
        (Value::Timestamp(micros) | Value::DateTime(micros), DataType::DateTime) => {
            return Ok(Value::DateTime(*micros));
        }
        (Value::Date(days), DataType::Timestamp | DataType::DateTime) => {
            let micros = i64::from(*days)
                .checked_mul(DAY_MICROS)
                .ok_or(Error::OutOfRange { data_type: target })?;
            return to_time(&Value::Timestamp(micros), target);
        }
        // `day + INTERVAL '1 month'` returns a TIMESTAMP at midnight, which must be assignable to a DATE.
        (Value::Timestamp(micros), DataType::Date) if micros % DAY_MICROS == 0 => {
            let days = i32::try_from(micros / DAY_MICROS);
            return days
                .map(Value::Date)
                .map_err(|_| Error::OutOfRange { data_type: target });
        }
        (Value::Date(_), DataType::Date) | (Value::Time(_), DataType::Time) => {
            return Ok(value.clone());
        }
        (Value::Text(text), _) => text,
        (other, _) => return Err(type_mismatch(other, target)),
    };
    time_from_text(text, target)
}

/// Parses an ISO 8601 string as the date or time type `target`.
pub fn time_from_text(text: &str, target: DataType) -> Result<Value, Error> {
    let value = match target {
        DataType::Date => parse_date(text).map(Value::Date),
        DataType::Time => parse_time(text)
            .filter(|time| time.precision != TimePrecision::SubMicrosecond)
            .map(|time| Value::Time(time.micros)),
        _ => {
            let time = parse_date_time(text)
                .filter(|time| time.precision != TimePrecision::SubMicrosecond);
            match target {
                DataType::Timestamp => time
                    .filter(|time| matches!(time.offset_seconds, None | Some(0)))
                    .map(|time| Value::Timestamp(time.local_micros)),
                DataType::DateTime => time.map(|time| Value::DateTime(time.utc_micros())),
                _ => None,
            }
        }
    };
    value.ok_or_else(|| invalid(text, target))
}

fn to_bytes(value: Value) -> Result<Value, Error> {
    match value {
        Value::Bytes(_) => Ok(value),
        // An array parameter arrives as JSON if its target column was unknown when it was bound.
        Value::Json(text) => serde_json::from_str(&text)
            .ok()
            .filter(serde_json::Value::is_array)
            .and_then(|cell| value_from_cell(&cell, DataType::Bytes).ok())
            .ok_or_else(|| invalid(&text, DataType::Bytes)),
        Value::Text(_) => Err(Error::NotAssignable {
            value: "a value of type TEXT".to_owned(),
            target: DataType::Bytes,
            hint: Some("write bytes as X'00ff', or pass them as a parameter"),
        }),
        other => Err(type_mismatch(&other, DataType::Bytes)),
    }
}

/// Checks that `text` is valid JSON.
pub fn check_json(text: &str) -> Result<(), Error> {
    serde_json::from_str::<&serde_json::value::RawValue>(text)
        .map(|_| ())
        .map_err(|_| invalid(text, DataType::Json))
}

/// Converts a vector of any dimension to a JSON array of its REAL values.
fn to_unsized_vector(value: Value) -> Result<Value, Error> {
    let floats = match value {
        Value::Embedding(floats) => floats,
        Value::Text(text) | Value::Json(text) => {
            let length = text
                .split(',')
                .count()
                .min(DataType::EMBEDDING_MAX as usize);
            embedding_from_json(&text, length as u32)?
        }
        _ => {
            return Err(Error::argument(
                "a VECTOR must be a list of numbers, such as '[1, 0.5]'",
            ));
        }
    };
    Error::check_count(floats.len(), DataType::EMBEDDING_MAX as usize, "dimensions")
        .map_err(Error::caused_by_value)?;
    let text = format!(
        "[{}]",
        Vec::from_iter(floats.iter().map(f32::to_string)).join(",")
    );
    // This rejects NaN and infinity.
    check_json(&text).map(|()| Value::Json(text))
}

pub fn embedding_from_json(text: &str, length: u32) -> Result<Vec<f32>, Error> {
    let target = DataType::Embedding(length);
    match value_from_cell(&serde_json::Value::String(text.to_owned()), target) {
        Ok(Value::Embedding(floats)) => Ok(floats.into_iter().map(normalize_f32).collect()),
        _ => Err(invalid(text, target)),
    }
}

#[cfg(test)]
mod tests;
