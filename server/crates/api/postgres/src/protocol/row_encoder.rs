//! Encodes the values of a key lookup or a direct read for DataRow messages. The common types are written directly. All
//! others take the conversion from JSON in `rows`, which defines the bytes of every type.

use std::sync::OnceLock;

use bytes::BytesMut;
use kalam_executor::DataRowEncoder;
use kalam_link_core::Value;
use kalam_link_core::cell::uuid_text;
use kalam_model::{DataType, DeclaredType, Field};
use kalam_sql::Zone;
use postgres_types::Type;

use crate::protocol::Error;
use crate::protocol::rows::{ResultStyle, cell_text, malformed_row, put_binary};
use crate::protocol::types::{self, Column};
use crate::protocol::values::time::{self, DAY_MICROS};
use crate::protocol::values::{Formats, binary};

const NULL_LENGTH: [u8; 4] = (-1_i32).to_be_bytes();

/// The distance from 1970 within which every time is finite and has a calendar day, about 146,000 years.
const ORDINARY_MICROS_MAX: u64 = 1 << 62;
const ORDINARY_DAYS_MAX: u32 = (ORDINARY_MICROS_MAX / DAY_MICROS as u64) as u32;

/// The formats in which a client wants the result of one execution.
#[derive(Debug)]
pub(crate) struct RowEncoder<'a> {
    formats: &'a Formats,
    /// The columns with which the client will decode the result, if it knows them already.
    described: Option<&'a [Column]>,
    style: ResultStyle,
    /// The reason why a value could not be encoded, with the SQLSTATE that the executor's error lacks.
    failure: OnceLock<Error>,
}

impl<'a> RowEncoder<'a> {
    pub(crate) fn new(
        formats: &'a Formats,
        described: Option<&'a [Column]>,
        style: ResultStyle,
    ) -> Self {
        Self {
            formats,
            described,
            style,
            failure: OnceLock::new(),
        }
    }

    /// Returns the error for the client, if the encoder has failed the statement.
    pub(crate) fn failure(&self) -> Option<Error> {
        self.failure.get().cloned()
    }

    fn pg_type(field: &Field) -> Type {
        types::column_type(field.data_type, field.declared.as_ref())
    }

    fn convert(
        &self,
        index: usize,
        field: &Field,
        json: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let cell = str::from_utf8(json).map_err(|_| malformed_row())?;
        match cell_text(cell, cell.contains('\\'), field, self.style)? {
            None => out.extend_from_slice(&NULL_LENGTH),
            Some(text) if self.formats.is_binary(index) => {
                let mut bytes = BytesMut::new();
                put_binary(&text, &field.name, &Self::pg_type(field), &mut bytes)?;
                out.extend_from_slice(&bytes);
            }
            Some(text) => put(text.as_bytes(), out),
        }
        Ok(())
    }
}

impl DataRowEncoder for RowEncoder<'_> {
    fn accepts(&self, fields: &[Field]) -> bool {
        let fits = |(index, field): (usize, &Field)| match self.described {
            // Hexadecimal digits take more of `limits.result_bytes_max` than base64 does.
            _ if !self.formats.is_binary(index) => field.data_type != DataType::Bytes,
            Some(columns) => {
                (columns.get(index)).is_some_and(|column| column.pg_type == Self::pg_type(field))
            }
            None => true,
        };
        self.formats.check(fields.len()).is_ok() && fields.iter().enumerate().all(fits)
    }

    fn cache_key(&self) -> Vec<u32> {
        let codes = &self.formats.0;
        let mut key = vec![u32::from(self.style.has_iso_intervals), codes.len() as u32];
        key.extend(codes.iter().map(|code| *code as u32));
        let described = self.described.filter(|_| self.formats.has_binary());
        key.extend(described.into_iter().flatten().map(|one| one.pg_type.oid()));
        key
    }

    fn append_value(&self, index: usize, field: &Field, value: &Value, out: &mut Vec<u8>) -> bool {
        match value {
            Value::Null => out.extend_from_slice(&NULL_LENGTH),
            Value::Text(text) if is_plain_text(field) => put(text.as_bytes(), out),
            Value::Text(_) => return false,
            Value::Json(_) if has_own_syntax(field) => return false,
            _ if self.formats.is_binary(index) => {
                let is_jsonb = || field.declared.as_ref() == Some(&DeclaredType::Jsonb);
                return with_length(out, |out| {
                    binary_value(field.data_type, value, is_jsonb, out)
                });
            }
            _ if field.data_type == DataType::DateTime && self.style.zone != Zone::UTC => {
                return false;
            }
            _ => return text_value(field.data_type, value, out),
        }
        true
    }

    fn append_json(
        &self,
        index: usize,
        field: &Field,
        json: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), kalam_executor::Error> {
        self.convert(index, field, json, out).map_err(|error| {
            let message = self.failure.get_or_init(|| error).message.clone();
            kalam_executor::Error::Execution {
                message,
                kind: None,
            }
        })
    }
}

/// Returns whether a string of this column is sent as it is, in both formats.
fn is_plain_text(field: &Field) -> bool {
    matches!(field.data_type, DataType::Text)
        && !has_own_syntax(field)
        && !matches!(field.declared, Some(DeclaredType::Jsonb))
}

/// Returns whether a column's values are stored as JSON or TEXT, but have another syntax in PostgreSQL.
fn has_own_syntax(field: &Field) -> bool {
    matches!(
        field.declared,
        Some(
            DeclaredType::Array(_)
                | DeclaredType::Interval
                | DeclaredType::Vector
                | DeclaredType::Record(_)
        )
    )
}

#[inline(always)]
fn put(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
    out.extend_from_slice(bytes);
}

/// Appends the bytes of `write` after their length. Returns false, and appends nothing, if `write` returns `None`.
#[inline]
fn with_length(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> Option<()>) -> bool {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    if write(out).is_none() {
        out.truncate(start);
        return false;
    }
    let length = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
    true
}

/// Appends a value's length and its text. Returns false, and appends nothing, if the value needs the conversion from JSON.
#[inline]
fn text_value(data_type: DataType, value: &Value, out: &mut Vec<u8>) -> bool {
    use DataType as T;
    let integer =
        |number: i64, out: &mut Vec<u8>| put(itoa::Buffer::new().format(number).as_bytes(), out);
    let time = |number: i64, pg_type: &Type, out: &mut Vec<u8>| {
        with_length(out, |out| time::append(number, pg_type, out))
    };
    match (data_type, value) {
        (T::Boolean, Value::Boolean(flag)) => put(if *flag { b"t" } else { b"f" }, out),
        (T::SmallInt, Value::SmallInt(number)) => integer((*number).into(), out),
        (T::Int, Value::Int(number)) => integer((*number).into(), out),
        (T::BigInt, Value::BigInt(number)) => integer(*number, out),
        (T::Timestamp, Value::Timestamp(micros) | Value::DateTime(micros)) => {
            return time(*micros, &Type::TIMESTAMP, out);
        }
        (T::DateTime, Value::Timestamp(micros) | Value::DateTime(micros)) => {
            return time(*micros, &Type::TIMESTAMPTZ, out);
        }
        (T::Time, Value::Time(micros)) => return time(*micros, &Type::TIME, out),
        (T::Date, Value::Date(days)) => return time((*days).into(), &Type::DATE, out),
        (T::Uuid, Value::Uuid(bytes)) => put(&uuid_text(bytes), out),
        (T::Json | T::File, Value::Json(json)) => put(json.as_bytes(), out),
        _ => return false,
    }
    true
}

#[inline]
fn binary_value(
    data_type: DataType,
    value: &Value,
    is_jsonb: impl FnOnce() -> bool,
    out: &mut Vec<u8>,
) -> Option<()> {
    use DataType as T;
    match (data_type, value) {
        (T::Boolean, Value::Boolean(flag)) => out.push((*flag).into()),
        (T::SmallInt, Value::SmallInt(number)) => out.extend_from_slice(&number.to_be_bytes()),
        (T::Int, Value::Int(number)) => out.extend_from_slice(&number.to_be_bytes()),
        (T::BigInt, Value::BigInt(number)) => out.extend_from_slice(&number.to_be_bytes()),
        // A NaN has many bit patterns, and the conversion from JSON sends only one.
        (T::Float, Value::Float(number)) if !number.is_nan() => {
            out.extend_from_slice(&number.to_be_bytes())
        }
        (T::Double, Value::Double(number)) if !number.is_nan() => {
            out.extend_from_slice(&number.to_be_bytes())
        }
        (T::Timestamp | T::DateTime, Value::Timestamp(micros) | Value::DateTime(micros))
            if micros.unsigned_abs() <= ORDINARY_MICROS_MAX =>
        {
            out.extend_from_slice(&binary::timestamp(*micros))
        }
        (T::Date, Value::Date(days)) if days.unsigned_abs() <= ORDINARY_DAYS_MAX => {
            out.extend_from_slice(&binary::date((*days).into())?)
        }
        (T::Time, Value::Time(micros)) if (0..DAY_MICROS).contains(micros) => {
            out.extend_from_slice(&micros.to_be_bytes())
        }
        (T::Uuid, Value::Uuid(bytes)) => out.extend_from_slice(bytes),
        (T::Bytes, Value::Bytes(bytes)) => out.extend_from_slice(bytes),
        (T::Json | T::File, Value::Json(json)) => {
            out.extend(is_jsonb().then_some(binary::JSONB_VERSION));
            out.extend_from_slice(json.as_bytes());
        }
        _ => return None,
    }
    Some(())
}
