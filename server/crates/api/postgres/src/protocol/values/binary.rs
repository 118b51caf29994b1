//! Converts between the binary and the text format of a value. The functions return `None` for an invalid value and for
//! an unsupported type.

use bytes::{Buf, BufMut, BytesMut};
use fallible_iterator::FallibleIterator;
use kalam_link_core::cell::{UuidText, parse_uuid};
use kalam_sql::functions::Interval;
use postgres_protocol::{IsNull, types as wire};
use postgres_types::{Kind, Type};

use super::time::{self, DAY_MICROS};
use super::{array, bytea, numeric, parse_bool};
use crate::protocol::types::{USER_OID_MIN, VECTOR, is_string};

/// The start of PostgreSQL's epoch, 2000-01-01, in days since 1970.
const EPOCH_DAYS: i64 = 10_957;
pub(crate) const JSONB_VERSION: u8 = 1;

/// Converts a finite double, or a timestamp from 1970 to 2199, without the detour through text. Those need no further check.
pub(crate) fn to_value(bytes: &[u8], pg_type: &Type) -> Option<kalam_link_core::Value> {
    use kalam_link_core::Value;
    const DAYS_MAX: i64 = 84_006;
    let bytes = <[u8; 8]>::try_from(bytes).ok()?;
    let micros = i64::from_be_bytes(bytes).checked_add(EPOCH_DAYS * DAY_MICROS);
    let micros = micros.filter(|micros| (0..DAYS_MAX * DAY_MICROS).contains(micros));
    match *pg_type {
        Type::FLOAT8 => {
            (Some(f64::from_be_bytes(bytes)).filter(|number| number.is_finite())).map(Value::Double)
        }
        Type::TIMESTAMP => micros.map(Value::Timestamp),
        Type::TIMESTAMPTZ => micros.map(Value::DateTime),
        _ => None,
    }
}

pub(crate) fn to_text(mut bytes: &[u8], pg_type: &Type) -> Option<String> {
    Some(match *pg_type {
        Type::BOOL => if wire::bool_from_sql(bytes).ok()? {
            "t"
        } else {
            "f"
        }
        .to_owned(),
        Type::INT2 | Type::INT4 | Type::INT8 => to_integer(bytes, pg_type)?.to_string(),
        Type::OID | Type::REGCLASS | Type::REGTYPE => wire::oid_from_sql(bytes).ok()?.to_string(),
        Type::FLOAT4 => wire::float4_from_sql(bytes).ok()?.to_string(),
        Type::FLOAT8 => wire::float8_from_sql(bytes).ok()?.to_string(),
        Type::NUMERIC => numeric::read(bytes)?,
        Type::BYTEA => bytea::format(bytes),
        Type::UUID => UuidText(&wire::uuid_from_sql(bytes).ok()?).to_string(),
        Type::DATE => time::format(
            i64::from(wire::date_from_sql(bytes).ok()?) + EPOCH_DAYS,
            pg_type,
        )?,
        Type::TIME => time::format(
            wire::time_from_sql(bytes)
                .ok()
                .filter(|micros| (0..DAY_MICROS).contains(micros))?,
            pg_type,
        )?,
        Type::TIMESTAMP | Type::TIMESTAMPTZ => time::format(
            wire::timestamp_from_sql(bytes)
                .ok()?
                .checked_add(EPOCH_DAYS * DAY_MICROS)?,
            pg_type,
        )?,
        Type::INTERVAL if bytes.len() == 16 => {
            let (micros, days, months) = (bytes.get_i64(), bytes.get_i32(), bytes.get_i32());
            format!("{months} months {days} days {micros} microseconds")
        }
        Type::JSONB => to_text(bytes.strip_prefix(&[JSONB_VERSION])?, &Type::JSON)?,
        // An oid does not tell an enum from its array type. An array starts with a zero byte, which a label cannot.
        _ if matches!(pg_type.kind(), Kind::Enum(_)) && bytes.first() == Some(&0) => {
            array_to_text(bytes, &Type::TEXT_ARRAY)?
        }
        _ if is_string(pg_type) || *pg_type == Type::JSON => str::from_utf8(bytes).ok()?.to_owned(),
        _ if *pg_type == *VECTOR => {
            let dimensions = usize::from(bytes.try_get_u16().ok()?);
            let floats = bytes
                .get(2..)
                .filter(|floats| floats.len() == 4 * dimensions)?;
            let floats: Option<Vec<String>> = floats
                .chunks(4)
                .map(|float| to_text(float, &Type::FLOAT4))
                .collect();
            format!("[{}]", floats?.join(","))
        }
        _ => array_to_text(bytes, pg_type)?,
    })
}

pub(crate) fn to_integer(bytes: &[u8], pg_type: &Type) -> Option<i64> {
    match *pg_type {
        Type::INT2 => wire::int2_from_sql(bytes).ok().map(i64::from),
        Type::INT4 => wire::int4_from_sql(bytes).ok().map(i64::from),
        Type::INT8 => wire::int8_from_sql(bytes).ok(),
        _ => None,
    }
}

pub(crate) fn from_text(text: &str, pg_type: &Type, out: &mut BytesMut) -> Option<()> {
    match *pg_type {
        Type::BOOL => out.put_u8(parse_bool(text)?.into()),
        Type::CHAR => out.put_u8(text.bytes().next().unwrap_or(0)),
        Type::INT2 => out.put_i16(text.parse().ok()?),
        Type::INT4 => out.put_i32(text.parse().ok()?),
        Type::INT8 => out.put_i64(text.parse().ok()?),
        Type::OID => out.put_u32(text.parse().ok()?),
        Type::FLOAT4 => out.put_f32(text.parse().ok()?),
        Type::FLOAT8 => out.put_f64(text.parse().ok()?),
        Type::NUMERIC => numeric::write(text, out)?,
        Type::BYTEA => out.put_slice(&bytea::parse(text)?),
        Type::UUID => out.put_slice(&parse_uuid(text)?),
        Type::DATE if text == "infinity" => out.put_i32(i32::MAX),
        Type::DATE if text == "-infinity" => out.put_i32(i32::MIN),
        Type::TIMESTAMP | Type::TIMESTAMPTZ if text == "infinity" => out.put_i64(i64::MAX),
        Type::TIMESTAMP | Type::TIMESTAMPTZ if text == "-infinity" => out.put_i64(i64::MIN),
        Type::DATE => {
            let midnight = time::parse_timestamp(text).filter(|micros| micros % DAY_MICROS == 0)?;
            out.put_slice(&date(midnight / DAY_MICROS)?);
        }
        Type::TIME => out.put_i64(time::parse_time(text)?),
        Type::TIMESTAMP | Type::TIMESTAMPTZ => {
            out.put_slice(&timestamp(time::parse_timestamp(text)?))
        }
        Type::INTERVAL => {
            let interval = Interval::parse(text)?;
            out.put_i64(interval.micros);
            out.put_i32(interval.days);
            out.put_i32(interval.months);
        }
        Type::JSONB => {
            out.put_u8(JSONB_VERSION);
            out.put_slice(text.as_bytes());
        }
        Type::JSON | Type::VOID | Type::PG_NODE_TREE => out.put_slice(text.as_bytes()),
        _ if is_string(pg_type) => out.put_slice(text.as_bytes()),
        _ if *pg_type == *VECTOR => {
            let mut floats = text.strip_prefix('[')?.strip_suffix(']')?.split(',');
            out.put_u16(u16::try_from(floats.clone().count()).ok()?);
            out.put_u16(0);
            floats.try_for_each(|float| from_text(float.trim_ascii(), &Type::FLOAT4, out))?;
        }
        _ => array_from_text(text, pg_type, out)?,
    }
    Some(())
}

/// Encodes a finite date, given in days since 1970.
pub(crate) fn date(days: i64) -> Option<[u8; 4]> {
    Some(i32::try_from(days - EPOCH_DAYS).ok()?.to_be_bytes())
}

/// Encodes a finite timestamp, given in microseconds since 1970.
pub(crate) const fn timestamp(micros: i64) -> [u8; 8] {
    (micros - EPOCH_DAYS * DAY_MICROS).to_be_bytes()
}

fn array_to_text(bytes: &[u8], pg_type: &Type) -> Option<String> {
    let Kind::Array(element_type) = pg_type.kind() else {
        return None;
    };
    let array = wire::array_from_sql(bytes).ok()?;
    // The catalog shows an array of VARCHAR(n) or of an enum with that type, but its results are text[].
    let sent = array.element_type();
    let has_strings =
        sent >= USER_OID_MIN || Type::from_oid(sent).is_some_and(|own| is_string(&own));
    let is_expected = sent == element_type.oid() || (is_string(element_type) && has_strings);
    if !is_expected || array.dimensions().count().ok()? > 1 {
        return None;
    }
    // The count in the header is not trusted for an allocation.
    let (mut values, mut elements) = (array.values(), Vec::new());
    while let Some(value) = values.next().ok()? {
        if elements.len() == kalam_sql::PARAMETERS_MAX {
            return None;
        }
        elements.push(match value {
            Some(bytes) => Some(to_text(bytes, element_type)?),
            None => None,
        });
    }
    Some(array::format(&elements))
}

fn array_from_text(text: &str, pg_type: &Type, out: &mut BytesMut) -> Option<()> {
    let Kind::Array(element_type) = pg_type.kind() else {
        return None;
    };
    let ((mut lengths, elements), lower_bound) = match *pg_type {
        Type::INT2_VECTOR | Type::OID_VECTOR => (
            array::flatten(&format!("{{{}}}", text.replace(' ', ",")))?,
            0,
        ),
        _ => (array::flatten(text)?, 1),
    };
    if elements.is_empty() {
        lengths.clear();
    }
    wire::array_to_sql(
        lengths
            .into_iter()
            .map(|len| wire::ArrayDimension { len, lower_bound }),
        element_type.oid(),
        elements,
        |element: Option<String>, out| match element {
            Some(text) => from_text(&text, element_type, out)
                .map(|()| IsNull::No)
                .ok_or_else(|| "invalid element".into()),
            None => Ok(IsNull::Yes),
        },
        out,
    )
    .ok()
}
