//! Converts between PostgreSQL's values and the JSON values of the HTTP API, independently of the server's code.

use std::iter::Peekable;
use std::str::Chars;

use bytes::Buf;
use chrono::{NaiveDate, NaiveDateTime, NaiveTime};
use kalam_link_core::cell::{append_cell, value_from_cell};
use kalam_model::{DataType, Decimal, Value};
use kalam_sql::functions::{Interval, iso_interval};
use serde_json::Value as Json;
use tokio_postgres::types::{Kind, Type};

const EPOCH_DAYS: i32 = 10_957;
const VECTOR_OID: u32 = 16_000;
const VECTOR_ARRAY_OID: u32 = 15_999;

pub fn data_type(oid: u32) -> DataType {
    let Some(known) = Type::from_oid(oid) else {
        return DataType::Embedding(1);
    };
    match known {
        Type::BOOL => DataType::Boolean,
        Type::INT2 => DataType::SmallInt,
        Type::INT4 | Type::OID => DataType::Int,
        Type::INT8 => DataType::BigInt,
        Type::FLOAT4 => DataType::Float,
        Type::FLOAT8 => DataType::Double,
        Type::NUMERIC => DataType::Decimal {
            precision: 38,
            scale: 0,
        },
        Type::TIMESTAMP => DataType::Timestamp,
        Type::TIMESTAMPTZ => DataType::DateTime,
        Type::DATE => DataType::Date,
        Type::TIME => DataType::Time,
        Type::BYTEA => DataType::Bytes,
        Type::UUID => DataType::Uuid,
        Type::JSON | Type::JSONB => DataType::Json,
        _ if element_oid(oid).is_some() => DataType::Json,
        _ => DataType::Text,
    }
}

pub fn from_text(bytes: &[u8], oid: u32) -> Json {
    let text = str::from_utf8(bytes).unwrap();
    if let Some(element) = element_oid(oid) {
        return array_from_text(&mut text.chars().peekable(), element)
            .to_string()
            .into();
    }
    let timestamp = |format| {
        NaiveDateTime::parse_from_str(&format!("+{text}"), format)
            .expect(text)
            .and_utc()
            .timestamp_micros()
    };
    cell(match data_type(oid) {
        DataType::Boolean => Value::Boolean(text == "t"),
        DataType::SmallInt | DataType::Int => Value::Int(text.parse().unwrap()),
        DataType::Float => Value::Float(text.parse().unwrap()),
        DataType::Double => Value::Double(text.parse().unwrap()),
        DataType::Timestamp => Value::Timestamp(timestamp("%Y-%m-%d %H:%M:%S%.f")),
        DataType::DateTime => Value::DateTime(timestamp("%Y-%m-%d %H:%M:%S%.f+00")),
        DataType::Date => Value::Date(
            (format!("+{text}").parse::<NaiveDate>().expect(text) - NaiveDate::default()).num_days()
                as i32,
        ),
        DataType::Time => Value::Time(
            (text.parse::<NaiveTime>().unwrap() - NaiveTime::MIN)
                .num_microseconds()
                .unwrap(),
        ),
        DataType::Bytes => Value::Bytes(
            (2..text.len())
                .step_by(2)
                .map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap())
                .collect(),
        ),
        DataType::Embedding(_) => Value::Embedding(
            text.trim_matches(['[', ']'])
                .split(',')
                .map(|float| float.parse().unwrap())
                .collect(),
        ),
        _ if oid == Type::INTERVAL.oid() => {
            let parts = Interval::parse(text).expect(text);
            interval(parts.micros, parts.days, parts.months)
        }
        _ => Value::Text(text.to_owned()),
    })
}

pub fn from_binary(mut bytes: &[u8], oid: u32) -> Json {
    if let Some(element) = element_oid(oid) {
        let [dimensions, _, stated] = [(); 3].map(|()| bytes.get_u32());
        assert_eq!(stated, element);
        let mut lengths = Vec::from_iter((0..dimensions).map(|_| bytes.get_u64() >> 32));
        lengths.resize(lengths.len().max(1), 0);
        return array_from_binary(&mut bytes, &lengths, element)
            .to_string()
            .into();
    }
    cell(match data_type(oid) {
        DataType::Boolean => Value::Boolean(bytes == [1]),
        DataType::SmallInt => Value::SmallInt(bytes.get_i16()),
        DataType::Int => Value::Int(bytes.get_i32()),
        DataType::BigInt => Value::BigInt(bytes.get_i64()),
        DataType::Float => Value::Float(bytes.get_f32()),
        DataType::Double => Value::Double(bytes.get_f64()),
        DataType::Decimal { .. } => Value::Decimal(numeric(bytes)),
        DataType::Timestamp | DataType::DateTime => {
            Value::Timestamp(bytes.get_i64() + i64::from(EPOCH_DAYS) * 86_400_000_000)
        }
        DataType::Date => Value::Date(bytes.get_i32() + EPOCH_DAYS),
        DataType::Time => Value::Time(bytes.get_i64()),
        DataType::Bytes => Value::Bytes(bytes.to_vec()),
        DataType::Uuid => Value::Uuid(bytes.try_into().unwrap()),
        DataType::Embedding(_) => Value::Embedding(
            bytes[4..]
                .chunks(4)
                .map(|mut float| float.get_f32())
                .collect(),
        ),
        _ if oid == Type::INTERVAL.oid() => {
            interval(bytes.get_i64(), bytes.get_i32(), bytes.get_i32())
        }
        _ if oid == Type::JSONB.oid() => return from_text(&bytes[1..], oid),
        _ => return from_text(bytes, oid),
    })
}

fn element_oid(oid: u32) -> Option<u32> {
    let known = Type::from_oid(oid).filter(|known| known.name().starts_with('_'));
    match known.as_ref().map(Type::kind) {
        Some(Kind::Array(element)) => Some(element.oid()),
        _ => (oid == VECTOR_ARRAY_OID).then_some(VECTOR_OID),
    }
}

/// Reads an array or one of its elements.
fn array_from_text(input: &mut Peekable<Chars<'_>>, element: u32) -> Json {
    let mut text = String::new();
    if input.next_if_eq(&'{').is_some() {
        let mut items = Vec::new();
        while input.peek().unwrap() != &'}' {
            input.next_if_eq(&',');
            items.push(array_from_text(input, element));
        }
        input.next();
        return items.into();
    } else if input.next_if_eq(&'"').is_some() {
        while input.next_if_eq(&'"').is_none() {
            input.next_if_eq(&'\\');
            text.push(input.next().unwrap());
        }
    } else {
        text.extend(std::iter::from_fn(|| {
            input.next_if(|next| !",}".contains(*next))
        }));
        if text == "NULL" {
            return Json::Null;
        }
    }
    from_text(text.as_bytes(), element)
}

fn array_from_binary(bytes: &mut &[u8], lengths: &[u64], element: u32) -> Json {
    match lengths {
        [length, inner @ ..] => (0..*length)
            .map(|_| array_from_binary(bytes, inner, element))
            .collect(),
        [] => usize::try_from(bytes.get_i32()).map_or(Json::Null, |length| {
            from_binary(&bytes.copy_to_bytes(length), element)
        }),
    }
}

fn interval(micros: i64, days: i32, months: i32) -> Value {
    Value::Text(iso_interval(
        months.into(),
        days.into(),
        i128::from(micros) * 1_000,
    ))
}

fn numeric(mut bytes: &[u8]) -> Decimal {
    let [count, weight, sign, scale] = [(); 4].map(|()| i32::from(bytes.get_i16()));
    let unscaled: i128 = (0..count)
        .map(|index| {
            let (digit, exponent) = (i128::from(bytes.get_i16()), 4 * (weight - index) + scale);
            let factor = 10_i128.pow(exponent.unsigned_abs());
            if exponent < 0 {
                digit / factor
            } else {
                digit * factor
            }
        })
        .sum();
    Decimal::new(if sign == 0 { unscaled } else { -unscaled }, scale as u8).unwrap()
}

fn cell(value: Value) -> Json {
    let mut text = Vec::new();
    append_cell(&value, &mut text);
    serde_json::from_slice(&text).unwrap()
}

/// Returns the type that a driver declares for a value, or 0 for none.
pub fn declared_oid(param: &Json) -> u32 {
    match param {
        Json::Bool(_) => Type::BOOL.oid(),
        Json::Number(number) if number.is_i64() => Type::INT8.oid(),
        Json::Number(_) => Type::FLOAT8.oid(),
        _ => 0,
    }
}

/// Formats a parameter for the type that the server has described.
pub fn to_text(param: &Json, oid: u32) -> Option<String> {
    if oid == Type::BYTEA.oid()
        && let Ok(Value::Bytes(bytes)) = value_from_cell(param, DataType::Bytes)
    {
        return Some(
            bytes
                .iter()
                .fold("\\x".to_owned(), |text, byte| format!("{text}{byte:02x}")),
        );
    }
    match (param, Type::from_oid(oid).as_ref().map(Type::kind)) {
        (Json::Null, _) => None,
        (Json::String(text), _) => Some(text.clone()),
        (Json::Array(items), Some(Kind::Array(element))) => {
            let items = items.iter().map(|item| {
                to_text(item, element.oid()).map_or("NULL".to_owned(), |text| format!("{text:?}"))
            });
            Some(format!("{{{}}}", Vec::from_iter(items).join(",")))
        }
        (other, _) => Some(other.to_string()),
    }
}
