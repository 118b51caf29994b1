//! Converts the JSON rows of the executor to DataRow messages.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::{BufMut, BytesMut};
use kalam_link_core::Field;
use kalam_model::DataType;
use postgres_types::Type;
use serde_json::value::RawValue;

use crate::protocol::Output;
use crate::protocol::error::{Error, sqlstate};
use crate::protocol::types::{self, Column};
use crate::protocol::values::{Formats, binary, bytea, time};

/// The values of a row in the text format. `None` is NULL.
pub(crate) type TextRow<'a> = Vec<Option<Cow<'a, str>>>;

/// Reads the JSON array at `offset`, which follows a comma, a line break or the start of a list, and advances the offset.
/// BYTES must be in base64.
pub(crate) fn next_row<'a>(
    json: &'a str,
    offset: &mut usize,
    fields: &[Field],
) -> Result<TextRow<'a>, Error> {
    let malformed = || {
        Error::new(
            sqlstate::INTERNAL_ERROR,
            "internal error: a result row is malformed",
        )
    };
    let (mut rest, mut row) = (&json[*offset..], Vec::with_capacity(fields.len()));
    for field in fields {
        rest = skip(rest, if row.is_empty() { b'[' } else { b',' }).ok_or_else(malformed)?;
        let (cell, is_escaped) = first_value(rest).ok_or_else(malformed)?;
        rest = &rest[cell.len()..];
        row.push(match cell {
            "null" => None,
            _ => Some(
                to_text(cell, is_escaped, field.data_type).ok_or_else(|| out_of_range(field))?,
            ),
        });
    }
    *offset = json.len() - skip(rest, b']').ok_or_else(malformed)?.len();
    Ok(row)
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
    Error::new(sqlstate::DATA_EXCEPTION, message)
}

fn to_text(cell: &str, is_escaped: bool, data_type: DataType) -> Option<Cow<'_, str>> {
    let text: Cow<'_, str> = match cell.strip_prefix('"') {
        None => cell.into(),
        Some(quoted) if !is_escaped => quoted.strip_suffix('"')?.into(),
        Some(_) => serde_json::from_str::<String>(cell).ok()?.into(),
    };
    Some(match data_type {
        DataType::Boolean => cell.get(..1)?.into(),
        DataType::Float | DataType::Double => cell.strip_suffix(".0").map_or(text, Cow::from),
        DataType::Timestamp | DataType::DateTime | DataType::Date | DataType::Time => {
            time::format(text.parse().ok()?, &types::pg_type(data_type))?.into()
        }
        DataType::Bytes => bytea::format(&BASE64.decode(&*text).ok()?).into(),
        DataType::Embedding(_) => text
            .replace('"', "")
            .replace(".0,", ",")
            .replace(".0]", "]")
            .into(),
        _ => text,
    })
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
        let (from, to) = (&actual.pg_type, &described.pg_type);
        // A NULL parameter has the type TEXT.
        from == to
            || *from == Type::TEXT
            || *to == Type::TEXT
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
                    Some(text) if formats.is_binary(index) => put_binary(text, column, out)?,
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

fn put_binary(text: &str, column: &Column, out: &mut BytesMut) -> Result<(), Error> {
    out.put_u32(0);
    let start = out.len();
    binary::from_text(text, &column.pg_type, out).ok_or_else(|| {
        Error::result_type_changed().with_hint(format!(
            "cast column '{}': its value has no binary form of type {}",
            column.name, column.pg_type
        ))
    })?;
    let length = (out.len() - start) as u32;
    out[start - 4..start].copy_from_slice(&length.to_be_bytes());
    Ok(())
}
