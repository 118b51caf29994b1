//! The casts that INSERT and UPDATE apply to a value without being asked, as PostgreSQL does.
//!
//! Defaults do not get them, because every node of a cluster must be able to evaluate a stored default.

use kalam_link_core::{DataType, Decimal, Value};
use kalam_model::{ColumnDef, DeclaredType, TypeSynonym};

use super::coerce;
use super::time::{CALENDAR_DAYS, DAY_MICROS, parse_date_time, parse_time};
use crate::array_operation::literal_of;
use crate::cast::{to_boolean, to_text};
use crate::decimal_arithmetic::{PrecisionScale, from_float, round};
use crate::error::Error;
use crate::library::Interval;
use crate::result_types::is_integer;
use crate::{array, bytea};

/// Like [`coerce`], for a value that INSERT or UPDATE has computed for `column`. A number is rounded to the column's scale.
#[inline]
pub fn coerce_written(value: Value, column: &ColumnDef) -> Result<Value, Error> {
    if is_stored_form(&value, column) {
        debug_assert_eq!(convert(value.clone(), column).ok().as_ref(), Some(&value));
        return Ok(value);
    }
    convert(value, column)
}

/// Recognises the common values that need no conversion, which are most values of a bulk insert.
#[inline]
fn is_stored_form(value: &Value, column: &ColumnDef) -> bool {
    let is_plain = match (value, column.data_type) {
        (Value::Boolean(_), DataType::Boolean)
        | (Value::SmallInt(_), DataType::SmallInt)
        | (Value::Int(_), DataType::Int)
        | (Value::BigInt(_), DataType::BigInt)
        | (Value::Uuid(_), DataType::Uuid) => true,
        (Value::Double(number), DataType::Double) => number.is_normal(),
        (Value::Text(_), DataType::Text) => column.max_chars.is_none(),
        (Value::Timestamp(micros), DataType::Timestamp)
        | (Value::DateTime(micros), DataType::DateTime) => {
            CALENDAR_DAYS.contains(&micros.div_euclid(DAY_MICROS))
        }
        _ => false,
    };
    is_plain && column.declared.is_none()
}

fn convert(value: Value, column: &ColumnDef) -> Result<Value, Error> {
    let rounded = match (&column.declared, &value) {
        // A NUMERIC without a precision never rounds. As in PostgreSQL, it takes 15 digits of a DOUBLE.
        (Some(DeclaredType::Synonym(TypeSynonym::Numeric)), Value::Double(number)) => {
            format!("{number:.14e}").parse().ok()
        }
        (Some(DeclaredType::Synonym(TypeSynonym::Numeric)), _) => None,
        _ => rounded(&value, column.data_type),
    };
    coerce_literal(rounded.map_or(value, Value::Decimal), column)
}

/// Returns whether a written literal or parameter is rounded to the type's scale. A type with the maximum precision may stand
/// for a NUMERIC that has more digits in PostgreSQL.
#[must_use]
pub const fn rounds_literals(target: DataType) -> bool {
    matches!(target, DataType::Decimal { precision, .. } if precision < Decimal::PRECISION_MAX)
}

/// Like [`coerce_written`], but never rounds.
pub fn coerce_literal(value: Value, column: &ColumnDef) -> Result<Value, Error> {
    coerce(cast(&value, column.data_type).unwrap_or(value), column)
}

/// Gives an array or an interval in a query's result PostgreSQL's notation, if `column` is a string. `declared` is the value's
/// type, which its stored form does not show.
#[inline]
pub fn with_text_form(
    value: Value,
    declared: Option<&DeclaredType>,
    column: &ColumnDef,
) -> Result<Value, Error> {
    match declared {
        Some(declared) if column.data_type == DataType::Text => text_form(value, declared),
        _ => Ok(value),
    }
}

fn text_form(value: Value, declared: &DeclaredType) -> Result<Value, Error> {
    Ok(match (&value, declared) {
        (Value::Text(iso), DeclaredType::Interval) => {
            Value::Text(Interval::parse(iso).ok_or(Error::Overflow)?.postgres_text())
        }
        (Value::Json(json), DeclaredType::Array(element)) => {
            let literal = |item: Value| match &element.declared {
                Some(inner @ DeclaredType::Array(_)) if !item.is_null() => {
                    to_text(&text_form(item, inner)?)
                }
                Some(inner) => literal_of(&text_form(item, inner)?),
                None => literal_of(&item),
            };
            let items = array::decode(json, element.data_type)?
                .into_iter()
                .map(literal);
            Value::Text(format!(
                "{{{}}}",
                items.collect::<Result<Vec<_>, _>>()?.join(",")
            ))
        }
        _ => value,
    })
}

/// Returns a number with the scale of `target`. [`coerce`] checks its range.
fn rounded(value: &Value, target: DataType) -> Option<Decimal> {
    let digits = PrecisionScale {
        precision: Decimal::PRECISION_MAX,
        ..PrecisionScale::of_type(target)?
    };
    // A DOUBLE has only 15 reliable digits, so a longer result would store digits that are noise.
    let reliable = PrecisionScale {
        precision: f64::DIGITS as u8,
        ..digits
    };
    match value {
        Value::Decimal(number) => round(*number, digits).ok(),
        Value::Text(text) if rounds_literals(target) => round(text.parse().ok()?, digits).ok(),
        _ if is_integer(target) => None,
        Value::Float(number) => from_float(number, reliable).ok(),
        Value::Double(number) => from_float(number, reliable).ok(),
        _ => None,
    }
}

/// Returns the value as `target`, if an assignment cast applies and succeeds.
fn cast(value: &Value, target: DataType) -> Option<Value> {
    match (value, target) {
        (
            Value::SmallInt(_) | Value::Int(_) | Value::BigInt(_) | Value::Decimal(_),
            DataType::Text,
        ) => to_text(value).ok().map(Value::Text),
        // Any other string could be meant as UTF-8 or as base64.
        (Value::Text(text), DataType::Bytes) if text.starts_with("\\x") => {
            bytea::parse(text).map(Value::Bytes)
        }
        (Value::Text(_), DataType::Boolean) => to_boolean(value).ok().map(Value::Boolean),
        (Value::Timestamp(micros) | Value::DateTime(micros), DataType::Date) => date_of(*micros),
        (Value::Timestamp(micros) | Value::DateTime(micros), DataType::Time) => {
            Some(Value::Time(micros.rem_euclid(DAY_MICROS)))
        }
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
