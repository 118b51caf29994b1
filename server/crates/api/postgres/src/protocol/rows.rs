//! Converts the JSON rows of the executor to DataRow messages.

use std::borrow::Cow;
use std::collections::HashMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::{BufMut, BytesMut};
use kalam_model::{ColumnType, DataType, DeclaredType, Field, Value};
use kalam_sql::Zone;
use kalam_sql::array_operation::{record_literal, text_of};
use kalam_sql::functions::Interval;
use postgres_types::{Kind, Type};
use serde_json::value::RawValue;

use crate::protocol::Output;
use crate::protocol::error::{Error, sqlstate};
use crate::protocol::types::{self, Column};
use crate::protocol::values::{Formats, array, binary, bytea, time};

/// The values of a row in the text format. `None` is NULL.
pub(crate) type TextRow<'a> = Vec<Option<Cow<'a, str>>>;

/// The form of intervals and instants, which the connection's settings select.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ResultStyle {
    pub has_iso_intervals: bool,
    pub zone: Zone,
}

/// Reads the JSON array at `offset`, which follows a comma, a line break or the start of a list, and advances the offset.
/// BYTES must be in base64.
pub(crate) fn next_row<'a>(
    json: &'a str,
    offset: &mut usize,
    fields: &[Field],
    style: ResultStyle,
) -> Result<TextRow<'a>, Error> {
    let (mut rest, mut row) = (&json[*offset..], Vec::with_capacity(fields.len()));
    for field in fields {
        rest = skip(rest, if row.is_empty() { b'[' } else { b',' }).ok_or_else(malformed_row)?;
        let (cell, is_escaped) = first_value(rest).ok_or_else(malformed_row)?;
        rest = &rest[cell.len()..];
        row.push(cell_text(cell, is_escaped, field, style)?);
    }
    *offset = json.len() - skip(rest, b']').ok_or_else(malformed_row)?.len();
    Ok(row)
}

/// Converts one JSON value to the text format. `is_escaped` must be true for a string with escapes.
#[inline]
pub(super) fn cell_text<'a>(
    cell: &'a str,
    is_escaped: bool,
    field: &Field,
    style: ResultStyle,
) -> Result<Option<Cow<'a, str>>, Error> {
    if cell == "null" {
        return Ok(None);
    }
    let mut text = to_text(cell, is_escaped, field.data_type, style.zone);
    if let Some(declared) = &field.declared {
        text = text.and_then(|text| declared_text(text, declared, style));
    }
    text.map(Some).ok_or_else(|| out_of_range(field))
}

pub(super) fn malformed_row() -> Error {
    Error::new(
        sqlstate::INTERNAL_ERROR,
        "internal error: a result row is malformed",
    )
}

/// Returns the text after the next `delimiter`.
fn skip(json: &str, delimiter: u8) -> Option<&str> {
    json.get(json.bytes().position(|byte| byte == delimiter)? + 1..)
}

/// Returns the first JSON value, and whether it is a string with escapes. Scalars need no parser, because the server has
/// written them.
fn first_value(json: &str) -> Option<(&str, bool)> {
    let bytes = json.as_bytes();
    let (length, is_escaped) = match bytes.first()? {
        b'"' => {
            let (mut end, mut is_escaped) = (1, false);
            loop {
                end += memchr::memchr2(b'"', b'\\', bytes.get(end..)?)?;
                if bytes[end] == b'"' {
                    break (end + 1, is_escaped);
                }
                (end, is_escaped) = (end + 2, true);
            }
        }
        b'[' | b'{' => {
            let mut values = serde_json::Deserializer::from_str(json).into_iter::<&RawValue>();
            (values.next()?.ok()?.get().len(), false)
        }
        _ => (
            bytes.iter().position(|byte| matches!(byte, b',' | b']'))?,
            false,
        ),
    };
    Some((json.get(..length)?, is_escaped))
}

fn out_of_range(field: &Field) -> Error {
    let name = &field.name;
    let message = format!("a value of column '{name}' is out of range for the PostgreSQL protocol");
    let error = Error::new(sqlstate::DATA_EXCEPTION, message);
    match field.declared {
        Some(DeclaredType::Array(_)) => error.with_hint(
            "the arrays inside an array must have equal lengths and cannot be NULL: use to_json",
        ),
        _ => error,
    }
}

fn to_text(cell: &str, is_escaped: bool, data_type: DataType, zone: Zone) -> Option<Cow<'_, str>> {
    let text: Cow<'_, str> = match cell.strip_prefix('"') {
        None => cell.into(),
        Some(quoted) if !is_escaped => quoted.strip_suffix('"')?.into(),
        Some(_) => serde_json::from_str::<String>(cell).ok()?.into(),
    };
    Some(match data_type {
        DataType::Boolean => cell.get(..1)?.into(),
        DataType::Float | DataType::Double => float_text(text, data_type)?,
        DataType::Timestamp | DataType::DateTime | DataType::Date | DataType::Time => {
            let (number, pg_type) = (text.parse().ok()?, types::pg_type(data_type));
            match time::infinity(number, &pg_type) {
                Some(word) => word.into(),
                None if data_type == DataType::DateTime && zone != Zone::UTC => {
                    time::format_in(number, zone)?.into()
                }
                None => time::format(number, &pg_type)?.into(),
            }
        }
        DataType::Bytes if cell.starts_with('[') => {
            bytea::format(&serde_json::from_str::<Vec<u8>>(cell).ok()?).into()
        }
        DataType::Bytes => bytea::format(&BASE64.decode(&*text).ok()?).into(),
        DataType::Embedding(_) => vector_text(&text).into(),
        _ => text,
    })
}

/// Converts a JSON number to PostgreSQL's notation, which changes to an exponent at other magnitudes.
fn float_text(json: Cow<'_, str>, data_type: DataType) -> Option<Cow<'_, str>> {
    let digits = json.trim_start_matches('-');
    let is_ordinary = digits.find('.').is_some_and(|point| point <= 6)
        && !digits.starts_with("0.0000")
        && !digits.contains('e');
    match json {
        Cow::Borrowed(json) if is_ordinary => Some(json.strip_suffix(".0").unwrap_or(json).into()),
        _ if data_type == DataType::Float => text_of(&Value::Float(json.parse().ok()?))
            .ok()
            .map(Cow::Owned),
        _ => text_of(&Value::Double(json.parse().ok()?))
            .ok()
            .map(Cow::Owned),
    }
}

fn vector_text(json: &str) -> String {
    json.replace('"', "")
        .replace(".0,", ",")
        .replace(".0]", "]")
}

/// Converts the text of a stored value to that of its declared type.
fn declared_text<'a>(
    text: Cow<'a, str>,
    declared: &DeclaredType,
    style: ResultStyle,
) -> Option<Cow<'a, str>> {
    Some(match declared {
        DeclaredType::Array(element) => {
            let mut out = String::new();
            let lengths = push_array(&text, element, style, &mut out)?;
            if lengths.contains(&0) {
                "{}".into()
            } else {
                out.into()
            }
        }
        DeclaredType::Interval if !style.has_iso_intervals => {
            Interval::parse(&text)?.postgres_text().into()
        }
        DeclaredType::Vector => vector_text(&text).into(),
        DeclaredType::Record(types) => record_text(&text, types, style)?.into(),
        _ => text,
    })
}

/// Converts a JSON object with the keys `c0`, `c1` and so on.
fn record_text(json: &str, types: &[ColumnType], style: ResultStyle) -> Option<String> {
    let cells: HashMap<&str, &RawValue> = serde_json::from_str(json).ok()?;
    let mut values = Vec::with_capacity(types.len());
    for (index, own) in types.iter().enumerate() {
        let cell = cells.get(format!("c{index}").as_str())?.get();
        let text = || to_text(cell, cell.contains('\\'), own.data_type, style.zone);
        values.push(match &own.declared {
            _ if cell == "null" => None,
            Some(declared) => Some(declared_text(text()?, declared, style)?),
            None => Some(text()?),
        });
    }
    Some(record_literal(values))
}

/// Appends a JSON array in the text format. Returns the lengths of its dimensions, or `None` if it is not rectangular.
fn push_array(
    json: &str,
    element: &ColumnType,
    style: ResultStyle,
    out: &mut String,
) -> Option<Vec<usize>> {
    let cells: Vec<&RawValue> = serde_json::from_str(json).ok()?;
    let mut lengths = Vec::new();
    out.push('{');
    for (index, cell) in cells.iter().map(|cell| cell.get()).enumerate() {
        out.extend((index > 0).then_some(','));
        let text = || to_text(cell, cell.contains('\\'), element.data_type, style.zone);
        match &element.declared {
            Some(DeclaredType::Array(inner)) => {
                let own = push_array(&text()?, inner, style, out)?;
                lengths = (index == 0 || own == lengths).then_some(own)?;
            }
            _ if cell == "null" => out.push_str("NULL"),
            Some(declared) => out.push_str(&array::quote_element(&declared_text(
                text()?,
                declared,
                style,
            )?)),
            None => out.push_str(&array::quote_element(&text()?)),
        }
    }
    out.push('}');
    lengths.push(cells.len());
    Some(lengths)
}

/// Fails unless the values of `actual` can be sent as the columns that the client expects. The types of a result depend
/// on the values of its parameters, so they can differ slightly from the described ones.
pub(crate) fn check_compatible(actual: &[Column], described: &[Column]) -> Result<(), Error> {
    let rank = |pg_type: &Type| match *pg_type {
        Type::INT2 | Type::INT4 | Type::INT8 => Some(0),
        Type::NUMERIC | Type::FLOAT4 | Type::FLOAT8 => Some(1),
        _ => None,
    };
    let fits = |(actual, described): (&Column, &Column)| {
        let (from, to) = match (actual.pg_type.kind(), described.pg_type.kind()) {
            (Kind::Array(from), Kind::Array(to)) => (from, to),
            _ => (&actual.pg_type, &described.pg_type),
        };
        // A NULL parameter has the type TEXT.
        from == to
            || *from == Type::TEXT
            || *to == Type::TEXT
            || [from, to]
                .iter()
                .all(|one| matches!(**one, Type::JSON | Type::JSONB))
            || (rank(from).is_some() && rank(from) <= rank(to))
    };
    if actual.len() != described.len() || !actual.iter().zip(described).all(fits) {
        return Err(Error::result_type_changed());
    }
    Ok(())
}

impl Output {
    pub(crate) fn data_row(
        &mut self,
        row: &TextRow<'_>,
        columns: &[Column],
        formats: &Formats,
    ) -> Result<(), Error> {
        formats.check(row.len())?;
        self.send_with(b'D', |out| {
            out.put_u16(row.len() as u16);
            for (index, (value, column)) in row.iter().zip(columns).enumerate() {
                match value {
                    None => out.put_i32(-1),
                    Some(text) if formats.is_binary(index) => {
                        put_binary(text, &column.name, &column.pg_type, out)?
                    }
                    Some(text) => {
                        out.put_u32(text.len() as u32);
                        out.put_slice(text.as_bytes());
                    }
                }
            }
            Ok(())
        })
    }
}

/// Appends the length and the binary format of a value.
pub(super) fn put_binary(
    text: &str,
    column: &str,
    pg_type: &Type,
    out: &mut BytesMut,
) -> Result<(), Error> {
    out.put_u32(0);
    let start = out.len();
    binary::from_text(text, pg_type, out).ok_or_else(|| {
        Error::result_type_changed().with_hint(format!(
            "cast column '{column}': its value has no binary form of type {pg_type}"
        ))
    })?;
    let length = (out.len() - start) as u32;
    out[start - 4..start].copy_from_slice(&length.to_be_bytes());
    Ok(())
}
