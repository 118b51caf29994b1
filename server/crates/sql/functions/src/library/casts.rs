//! The casts that are evaluated as functions.

use std::borrow::Cow;

use kalam_link_core::{DataType, Decimal, Value};

use super::Kind::{Any, Bytes, Integer, Json, Text, Timestamp};
use super::signature::{BYTES, DATE, JSON, LIKE_FIRST, Returns, TEXT};
use super::{Argument, Call, Datum, Function, Type, normalize_jsonb};
use crate::bytea;
use crate::cast::{OnFailure, cast, invalid, to_text};
use crate::coerce::round_timestamp;
use crate::coerce::time::{DAY_MICROS, parse_date_time};
use crate::decimal_arithmetic::{
    DECIMAL_SCALE_DEFAULT, PrecisionScale, round, unconstrained_decimal, with_exponent,
    without_trailing_zeros,
};
use crate::error::Error;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("bytea", &[Bytes], BYTES, to_bytea),
    // The last step of a cast to JSONB.
    Function::new("normalize_jsonb", &[Json], JSON, |call| {
        let json = call.json(0)?;
        call.spend(json.len())?;
        let normalized = normalize_jsonb(&json)?;
        Ok(Datum::json(normalized.unwrap_or_else(|| json.into_owned())))
    }),
    Function::new("date", &[Timestamp], DATE, to_date),
    Function::new(
        "round_timestamp",
        &[Timestamp, Integer],
        LIKE_FIRST,
        to_precision,
    ),
];

/// A cast to DECIMAL without a precision, whose scale depends on a parameter.
pub static TO_DECIMAL: Function = Function::new(
    "numeric",
    &[Any],
    Returns::Computed(decimal_type),
    to_decimal,
);

/// The conversion of an interval to a string.
pub static INTERVAL_TO_TEXT: Function = Function::new("interval_to_text", &[Any], TEXT, |call| {
    Ok(Datum::text(call.interval(0)?.postgres_text()))
});

/// The conversion of a NUMERIC without a precision to a string. Its trailing zeros come from the scale in which it is stored.
pub static NUMERIC_TO_TEXT: Function = Function::new("numeric_to_text", &[Any], TEXT, |call| {
    Ok(Datum::text(
        without_trailing_zeros(call.decimal(0)?).to_string(),
    ))
});

/// The digits of a number as a string, which an assignment never rounds. As in PostgreSQL, a DOUBLE has 15 of them.
pub static EXACT_DIGITS: Function = Function::new("exact_digits", &[Any], TEXT, |call| {
    exact_digits(&call.arguments[0]).map(Datum::text)
});

/// The step before a cast to NUMERIC without a precision, which fails if that cast would round the value.
pub static REJECT_ROUNDING: Function =
    Function::new("reject_rounding", &[Any], LIKE_FIRST, reject_rounding);

/// The step before a cast of JSON to an integer, which rounds a number. The cast rejects any other value.
pub static ROUND_JSON: Function = Function::new("round_json", &[Text], TEXT, |call| {
    let json = call.text(0)?;
    let digits = PrecisionScale {
        precision: Decimal::PRECISION_MAX,
        scale: 0,
    };
    let whole = json
        .trim_ascii()
        .parse()
        .ok()
        .and_then(|number| round(number, digits).ok());
    Ok(whole.map_or(Datum::text(json), |whole| Datum::text(whole.to_string())))
});

fn exact_digits(number: &Datum<'_>) -> Result<String, Error> {
    Ok(match number {
        Datum::Double(number) => format!("{number:.14e}"),
        Datum::Text(text) | Datum::Json(text) => text.trim().to_owned(),
        other => to_text(&other.clone().into_value(Type::Unknown)?)?,
    })
}

fn reject_rounding<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let digits = exact_digits(&call.arguments[0])?;
    let is_rounded = match digits.parse::<Decimal>() {
        Ok(number) => without_trailing_zeros(number).scale() > DECIMAL_SCALE_DEFAULT,
        // The cast rounds a tiny float to zero, and rejects the other values that are no decimals.
        Err(_) => digits.parse::<f64>().is_ok_and(|number| number.abs() < 1.0),
    };
    if is_rounded {
        return Err(Error::argument(format!(
            "a cast to NUMERIC would round a value to {DECIMAL_SCALE_DEFAULT} decimal places: declare a scale, as in NUMERIC(38,18)"
        )));
    }
    Ok(call.arguments[0].clone())
}

fn to_bytea<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    Ok(Datum::Bytes(match &call.arguments[0] {
        Datum::Text(text) => Cow::Owned(bytea::decode(text)?),
        _ => Cow::Borrowed(call.bytes(0)?),
    }))
}

fn to_date<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let micros = match &call.arguments[0] {
        Datum::Text(text) => {
            parse_date_time(text)
                .ok_or_else(|| invalid(text, DataType::Date))?
                .local_micros
        }
        _ => call.timestamp(0)?,
    };
    Ok(Datum::Date(micros.div_euclid(DAY_MICROS) as i32))
}

/// Computes the last step of a cast to TIMESTAMP(p).
fn to_precision<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let digits = u8::try_from(call.integer(1)?)
        .ok()
        .filter(|digits| *digits <= 6);
    let digits =
        digits.ok_or_else(|| Error::argument("a timestamp has 0 to 6 fractional digits"))?;
    let time = call.arguments[0].clone().into_value(Type::Unknown)?;
    match round_timestamp(time, digits)? {
        Value::Timestamp(micros) => Ok(Datum::Timestamp(micros)),
        Value::DateTime(micros) => Ok(Datum::DateTime(micros)),
        _ => Err(call.unsupported()),
    }
}

fn decimal_type(arguments: &[Argument<'_>]) -> Option<Type> {
    let Argument { ty, constant } = arguments[0].clone();
    let literal = constant.and_then(|datum| datum.into_value(ty).ok());
    Some(match ty {
        Type::Of(own) => Type::Of(unconstrained_decimal(Some(own), literal.as_ref())),
        _ if literal.is_some() => Type::Of(unconstrained_decimal(None, None)),
        _ => Type::Unknown,
    })
}

fn to_decimal<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let value = match &call.arguments[0] {
        Datum::Text(text) if let Some(number) = with_exponent(text) => Value::Decimal(number),
        other => other.clone().into_value(Type::Unknown)?,
    };
    if let Type::Of(target) = call.result
        && let Value::Decimal(number) = cast(Cow::Owned(value), target, OnFailure::Error)?
    {
        return Ok(Datum::Decimal(number));
    }
    Err(call.unsupported())
}
