//! Evaluates CAST with the same results as the planner.

use std::borrow::Cow;
use std::fmt::{Display, LowerExp};

use chrono::{DateTime, NaiveDate, NaiveDateTime};
use kalam_link_core::cell::{UuidText, parse_uuid};
use kalam_link_core::{DataType, Decimal, Value};

use crate::TEXT_BYTES_MAX;
use crate::coerce::time::{
    DAY_MICROS, EPOCH_DAYS_FROM_CE, TimePrecision, parse_date, parse_date_time, parse_time,
    time_with_microseconds, with_microseconds, with_seconds, without_offset, without_time,
};
use crate::coerce::{check_json, embedding_from_json, normalize_f32, normalize_f64};
use crate::decimal_arithmetic::{self, PrecisionScale};
use crate::error::Error;
use crate::result_types::{is_numeric, is_text};

/// The behaviour of a cast when a value cannot be converted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    /// CAST.
    Error,
    /// TRY_CAST.
    Null,
}

/// Returns whether this module implements the cast, which it does only if the result is certain to match DataFusion's.
pub fn is_castable(from: DataType, to: DataType) -> bool {
    use DataType as D;
    let decimal = matches!(from, D::Decimal { .. }) || matches!(to, D::Decimal { .. });
    match (from, to) {
        _ if from == to => true,
        (D::Embedding(_), _) => false,
        (D::Bytes, to) => to == D::Text,
        (from, D::Bytes) => matches!(from, D::Text | D::Json),
        (from, D::Text) => from != D::Bytes,
        (D::Text | D::Json, D::Json | D::Uuid | D::Embedding(_)) => true,
        (_, D::Json | D::Uuid | D::Embedding(_)) | (D::Uuid, _) => false,
        (from, _) if is_text(from) => true,
        (D::Boolean, to) | (to, D::Boolean) => is_numeric(to) && !decimal,
        (D::Date, D::Int | D::BigInt | D::Timestamp | D::DateTime) => true,
        (D::Int | D::BigInt, D::Date) => true,
        (
            D::Timestamp | D::DateTime,
            D::BigInt | D::Date | D::Time | D::Timestamp | D::DateTime,
        ) => true,
        (D::Time, D::BigInt) => true,
        _ => is_numeric(from) && is_numeric(to),
    }
}

/// Returns whether `target` is a date or time type and `text` is not in its standard ISO 8601 form.
pub fn is_nonstandard_time(text: &str, target: DataType) -> bool {
    match target {
        DataType::Date => parse_date(text).is_none(),
        DataType::Time => {
            parse_time(text).is_none_or(|time| time.precision == TimePrecision::SubMicrosecond)
        }
        DataType::Timestamp | DataType::DateTime => {
            parse_date_time(text).is_none_or(|time| time.precision != TimePrecision::Standard)
        }
        _ => false,
    }
}

/// Returns `value` with seconds, if it is a string without them and `target` is a timestamp.
pub fn completed_time(value: &Value, target: DataType) -> Option<Value> {
    match (value, target) {
        (Value::Text(text), DataType::Timestamp | DataType::DateTime) => {
            with_seconds(text).map(Value::Text)
        }
        _ => None,
    }
}

/// Returns `value` rounded to microseconds, if it is a string with more digits and `target` is a timestamp.
pub fn rounded_time(value: &Value, target: DataType) -> Option<Value> {
    match (value, target) {
        (Value::Text(text), DataType::Timestamp | DataType::DateTime) => {
            with_microseconds(text).map(Value::Text)
        }
        _ => None,
    }
}

/// Returns `value` without its offset, if it is a string with one and `target` is TIMESTAMP.
pub fn local_time(value: &Value, target: DataType) -> Option<Value> {
    match (value, target) {
        (Value::Text(text), DataType::Timestamp) => {
            without_offset(text).map(|time| Value::Text(time.to_owned()))
        }
        _ => None,
    }
}

/// Returns `value` without its time, if it is a string with one and `target` is DATE.
pub fn local_date(value: &Value, target: DataType) -> Option<Value> {
    match (value, target) {
        (Value::Text(text), DataType::Date) => {
            without_time(text).map(|date| Value::Text(date.to_owned()))
        }
        _ => None,
    }
}

pub fn cast(
    value: Cow<'_, Value>,
    target: DataType,
    on_failure: OnFailure,
) -> Result<Value, Error> {
    let Some(own) = value.data_type() else {
        return Ok(Value::Null);
    };
    if own == target {
        return Ok(value.into_owned());
    }
    if !is_castable(own, target) {
        return Err(Error::Type {
            message: format!("cannot cast {own} to {target}"),
        });
    }
    match (convert(&value, target), on_failure) {
        (Err(_), OnFailure::Null) => Ok(Value::Null),
        (converted, _) => converted,
    }
}

fn convert(value: &Value, target: DataType) -> Result<Value, Error> {
    match target {
        DataType::Float | DataType::Double if crate::float_range::exceeds(value, target) => {
            Err(Error::out_of_range(target))
        }
        DataType::Boolean => to_boolean(value).map(Value::Boolean),
        DataType::SmallInt => narrow(value, target).map(Value::SmallInt),
        DataType::Int => narrow(value, target).map(Value::Int),
        DataType::BigInt => narrow(value, target).map(Value::BigInt),
        DataType::Float => to_float(value).map(|number| Value::Float(normalize_f32(number))),
        DataType::Double => to_double(value).map(|number| Value::Double(normalize_f64(number))),
        DataType::Decimal { precision, scale } => {
            to_decimal(value, precision, scale).map(Value::Decimal)
        }
        DataType::Text => to_text(value).map(Value::Text),
        DataType::Timestamp => to_micros(value, target).map(Value::Timestamp),
        DataType::DateTime => to_micros(value, target).map(Value::DateTime),
        DataType::Date => to_date(value).map(Value::Date),
        DataType::Time => to_time(value).map(Value::Time),
        DataType::Json | DataType::File => {
            to_text(value).and_then(|text| check_json(&text).map(|()| Value::Json(text)))
        }
        DataType::Bytes => to_text(value).map(|text| Value::Bytes(text.into_bytes())),
        DataType::Uuid => {
            let text = to_text(value)?;
            parse_uuid(&text)
                .map(Value::Uuid)
                .ok_or_else(|| invalid(&text, target))
        }
        DataType::Embedding(length) => {
            embedding_from_json(&to_text(value)?, length).map(Value::Embedding)
        }
    }
}

pub fn invalid(text: &str, data_type: DataType) -> Error {
    const SHOWN_CHARS_MAX: usize = 60;
    let shown = match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((at, _)) => format!("{}…", &text[..at]),
        None => text.to_owned(),
    };
    Error::InvalidValue { shown, data_type }
}

pub(crate) fn to_boolean(value: &Value) -> Result<bool, Error> {
    match value {
        Value::SmallInt(number) => Ok(*number != 0),
        Value::Int(number) => Ok(*number != 0),
        Value::BigInt(number) => Ok(*number != 0),
        Value::Float(number) => Ok(*number != 0.0),
        Value::Double(number) => Ok(*number != 0.0),
        Value::Text(text) | Value::Json(text) => match text.trim().to_ascii_lowercase().as_str() {
            "t" | "tr" | "tru" | "true" | "y" | "ye" | "yes" | "on" | "1" => Ok(true),
            "f" | "fa" | "fal" | "fals" | "false" | "n" | "no" | "of" | "off" | "0" => Ok(false),
            _ => Err(invalid(text, DataType::Boolean)),
        },
        other => Err(wrong_type("BOOLEAN", other)),
    }
}

fn narrow<T: TryFrom<i64>>(value: &Value, target: DataType) -> Result<T, Error> {
    T::try_from(to_integer(value, target)?).map_err(|_| Error::OutOfRange { data_type: target })
}

fn to_integer(value: &Value, target: DataType) -> Result<i64, Error> {
    let out_of_range = Error::OutOfRange { data_type: target };
    match value {
        Value::Boolean(flag) => Ok(i64::from(*flag)),
        Value::SmallInt(number) => Ok(i64::from(*number)),
        Value::Int(number) => Ok(i64::from(*number)),
        Value::BigInt(number) => Ok(*number),
        Value::Float(number) => nearest(f64::from(*number)).ok_or(out_of_range),
        Value::Double(number) => nearest(*number).ok_or(out_of_range),
        Value::Decimal(number) => {
            let whole = decimal_arithmetic::round(
                *number,
                PrecisionScale {
                    precision: Decimal::PRECISION_MAX,
                    scale: 0,
                },
            )?;
            i64::try_from(whole.unscaled()).map_err(|_| out_of_range)
        }
        Value::Date(days) => Ok(i64::from(*days)),
        Value::Timestamp(micros) | Value::DateTime(micros) | Value::Time(micros) => Ok(*micros),
        Value::Text(text) | Value::Json(text) => {
            text.trim_ascii().parse().map_err(|_| invalid(text, target))
        }
        other => Err(wrong_type("an integer", other)),
    }
}

/// Rounds to the nearest integer with ties to even, as PostgreSQL does. Returns `None` outside the BIGINT range.
#[expect(clippy::cast_possible_truncation, reason = "the range was checked")]
fn nearest(number: f64) -> Option<i64> {
    const BOUND: f64 = 9_223_372_036_854_775_808.0;
    (-BOUND..BOUND)
        .contains(&number)
        .then_some(number.round_ties_even() as i64)
}

/// Converts an integer for a function that returns a DOUBLE here and a decimal in PostgreSQL. Fails instead of rounding.
pub(crate) fn exact_double(number: i64, function: &str) -> Result<f64, Error> {
    if number.unsigned_abs() > 1 << f64::MANTISSA_DIGITS {
        return Err(Error::argument(format!(
            "{number} is too large for the DOUBLE that {function}() returns: cast the argument to NUMERIC(38,0), or to DOUBLE to round it"
        )));
    }
    Ok(number as f64)
}

#[expect(
    clippy::cast_precision_loss,
    reason = "a conversion to floating point rounds"
)]
fn to_double(value: &Value) -> Result<f64, Error> {
    match value {
        Value::Float(number) => Ok(f64::from(*number)),
        Value::Double(number) => Ok(*number),
        Value::Decimal(number) => Ok(decimal_arithmetic::to_double(*number)),
        Value::Text(text) | Value::Json(text) => text
            .trim_ascii()
            .parse()
            .map_err(|_| invalid(text, DataType::Double)),
        other => to_integer(other, DataType::Double).map(|number| number as f64),
    }
}

#[expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    reason = "a conversion to floating point rounds"
)]
fn to_float(value: &Value) -> Result<f32, Error> {
    match value {
        Value::Text(text) | Value::Json(text) => text
            .trim_ascii()
            .parse()
            .map_err(|_| invalid(text, DataType::Float)),
        Value::Float(_) | Value::Double(_) | Value::Decimal(_) => {
            to_double(value).map(|number| number as f32)
        }
        other => to_integer(other, DataType::Float).map(|number| number as f32),
    }
}

fn to_decimal(value: &Value, precision: u8, scale: u8) -> Result<Decimal, Error> {
    let digits = PrecisionScale { precision, scale };
    let target = digits.data_type();
    match value {
        Value::Float(number) => decimal_arithmetic::from_float(number, digits),
        Value::Double(number) => decimal_arithmetic::from_float(number, digits),
        Value::Decimal(number) => decimal_arithmetic::round(*number, digits),
        Value::Text(text) | Value::Json(text) => {
            let number = text
                .trim()
                .parse()
                .ok()
                .filter(|_| !text.contains(['e', 'E']));
            decimal_arithmetic::round(number.ok_or_else(|| invalid(text, target))?, digits)
        }
        other => decimal_arithmetic::round(to_integer(other, target)?.into(), digits),
    }
}

fn to_micros(value: &Value, target: DataType) -> Result<i64, Error> {
    match value {
        Value::Timestamp(micros) | Value::DateTime(micros) => Ok(*micros),
        Value::Date(days) => i64::from(*days)
            .checked_mul(DAY_MICROS)
            .ok_or(Error::OutOfRange { data_type: target }),
        Value::Text(text) | Value::Json(text) => parse_date_time(text)
            .filter(|time| time.precision != TimePrecision::NoSeconds)
            .map(|time| time.utc_micros())
            .ok_or_else(|| invalid(text, target)),
        other => Err(wrong_type("a time", other)),
    }
}

fn to_date(value: &Value) -> Result<i32, Error> {
    let out_of_range = Error::out_of_range(DataType::Date);
    match value {
        Value::Timestamp(micros) | Value::DateTime(micros) => {
            i32::try_from(micros.div_euclid(DAY_MICROS)).map_err(|_| out_of_range)
        }
        Value::Int(days) => Ok(*days),
        Value::BigInt(days) => i32::try_from(*days).map_err(|_| out_of_range),
        Value::Text(text) | Value::Json(text) => {
            parse_date(text).ok_or_else(|| invalid(text, DataType::Date))
        }
        other => Err(wrong_type("a date", other)),
    }
}

fn to_time(value: &Value) -> Result<i64, Error> {
    match value {
        Value::Timestamp(micros) | Value::DateTime(micros) => Ok(micros.rem_euclid(DAY_MICROS)),
        Value::Text(text) | Value::Json(text) => {
            parse_time(time_with_microseconds(text).as_ref().unwrap_or(text))
                .map(|time| time.micros)
                .ok_or_else(|| invalid(text, DataType::Time))
        }
        other => Err(wrong_type("a time", other)),
    }
}

/// Formats a non-NULL value as text.
pub fn to_text(value: &Value) -> Result<String, Error> {
    Ok(match value {
        Value::Boolean(flag) => flag.to_string(),
        Value::SmallInt(number) => number.to_string(),
        Value::Int(number) => number.to_string(),
        Value::BigInt(number) => number.to_string(),
        Value::Float(number) => float_text(number, 6),
        Value::Double(number) => float_text(number, 15),
        Value::Decimal(number) => number.to_string(),
        Value::Text(text) | Value::Json(text) => text.clone(),
        Value::Timestamp(micros) => timestamp_in_text(*micros)?,
        Value::DateTime(micros) => timestamp_in_text(*micros)? + "+00",
        Value::Date(days) => {
            format!(
                "{:?}",
                date_of(*days).ok_or(Error::out_of_range(DataType::Date))?
            )
        }
        Value::Time(micros) => timestamp_in_text(*micros)?.split_off("1970-01-01 ".len()),
        Value::Uuid(uuid) => UuidText(uuid).to_string(),
        Value::Bytes(bytes) => crate::bytea::format(bytes),
        Value::Null | Value::Embedding(_) => {
            return Err(wrong_type("a value that can be cast to TEXT", value));
        }
    })
}

/// Formats a TIMESTAMP as PostgreSQL does: `2026-01-31 12:30:00.25`.
pub fn timestamp_in_text(micros: i64) -> Result<String, Error> {
    let mut text = instant(micros, DataType::Timestamp)?.to_string();
    if text.contains('.') {
        text.truncate(text.trim_end_matches('0').len());
    }
    Ok(text)
}

/// Formats a float as PostgreSQL does: in fixed notation if it has at most `digits_max` digits before the decimal point.
fn float_text(number: impl Display + LowerExp, digits_max: i32) -> String {
    let scientific = format!("{number:e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific.replace("inf", "Infinity");
    };
    match exponent.parse::<i32>() {
        Ok(exponent) if !(-4..digits_max).contains(&exponent) => {
            format!("{mantissa}e{exponent:+03}")
        }
        _ => number.to_string(),
    }
}

/// Works like [`to_text`], but a finite float always has a decimal point or an exponent, as in `1.0` and `1e20`.
pub(crate) fn to_text_with_point(value: &Value) -> Result<String, Error> {
    let (number, plain, fixed, scientific) = match *value {
        Value::Float(own) => (own.into(), 1e-6..1e13, own.to_string(), format!("{own:e}")),
        Value::Double(own) => (own, 1e-5..1e16, own.to_string(), format!("{own:e}")),
        _ => return to_text(value),
    };
    Ok(
        if number.is_finite() && number != 0.0 && !plain.contains(&number.abs()) {
            scientific
        } else if number.is_finite() && !fixed.contains('.') {
            fixed + ".0"
        } else {
            fixed
        },
    )
}

fn instant(micros: i64, data_type: DataType) -> Result<NaiveDateTime, Error> {
    DateTime::from_timestamp_micros(micros)
        .map(|instant| instant.naive_utc())
        .ok_or(Error::OutOfRange { data_type })
}

/// Converts days since the Unix epoch to a date. Returns `None` beyond ±262,143 years.
pub fn date_of(days: i32) -> Option<NaiveDate> {
    NaiveDate::from_num_days_from_ce_opt(days.checked_add(EPOCH_DAYS_FROM_CE)?)
}

/// Converts a float to the shortest decimal that round-trips to it.
pub(crate) fn decimal_of_float(number: &impl LowerExp, target: DataType) -> Result<Decimal, Error> {
    format!("{number:e}")
        .parse()
        .map_err(|_| Error::OutOfRange { data_type: target })
}

/// Appends `value` as text, or fails if the result would exceed [`TEXT_BYTES_MAX`].
pub fn join(joined: &mut String, value: &Value, operation: &'static str) -> Result<(), Error> {
    let more = match value {
        Value::Text(text) | Value::Json(text) => Cow::Borrowed(text.as_str()),
        other => Cow::Owned(to_text(other)?),
    };
    if joined.len() + more.len() > TEXT_BYTES_MAX {
        return Err(Error::TextBytes {
            operation,
            bytes_max: TEXT_BYTES_MAX,
        });
    }
    joined.push_str(&more);
    Ok(())
}

/// Appends an argument of `concat`, which is not cast to TEXT but written as a client would receive it.
pub fn join_argument(joined: &mut String, value: &Value) -> Result<(), Error> {
    match value {
        Value::Boolean(flag) => join(
            joined,
            &Value::Text((if *flag { "t" } else { "f" }).to_owned()),
            "concat()",
        ),
        other => join(joined, other, "concat()"),
    }
}

pub fn wrong_type(expected: &str, given: &Value) -> Error {
    let given = given
        .data_type()
        .map_or_else(|| "NULL".to_owned(), |data_type| data_type.to_string());
    Error::Type {
        message: format!("expected {expected}, got {given}"),
    }
}
