//! The arguments and results of functions.

use std::borrow::Cow;

use kalam_link_core::cell::UuidText;
use kalam_link_core::{DataType, Decimal, Value};

use super::{Interval, Type};
use crate::coerce::{normalize_f32, normalize_f64};
use crate::decimal_arithmetic::PrecisionScale;
use crate::error::Error;

/// An argument or a result of a function. Unlike a [`Value`], it can borrow from an Arrow array and can be an interval.
#[derive(Clone, Debug)]
pub enum Datum<'a> {
    Null,
    Boolean(bool),
    /// An integer of any width.
    Integer(i64),
    Float(f32),
    Double(f64),
    Decimal(Decimal),
    /// A string or a UUID.
    Text(Cow<'a, str>),
    /// A JSON value, a list or an embedding.
    Json(Cow<'a, str>),
    Bytes(Cow<'a, [u8]>),
    Timestamp(i64),
    DateTime(i64),
    Date(i32),
    Time(i64),
    Interval(Interval),
}

impl<'a> Datum<'a> {
    #[inline]
    pub fn of(value: &'a Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Boolean(flag) => Self::Boolean(*flag),
            Value::SmallInt(number) => Self::Integer((*number).into()),
            Value::Int(number) => Self::Integer((*number).into()),
            Value::BigInt(number) => Self::Integer(*number),
            Value::Float(number) => Self::Float(*number),
            Value::Double(number) => Self::Double(*number),
            Value::Decimal(number) => Self::Decimal(*number),
            Value::Text(text) => Self::Text(Cow::Borrowed(text)),
            Value::Json(json) => Self::Json(Cow::Borrowed(json)),
            Value::Uuid(uuid) => Self::text(UuidText(uuid).to_string()),
            Value::Bytes(bytes) => Self::Bytes(Cow::Borrowed(bytes)),
            Value::Timestamp(micros) => Self::Timestamp(*micros),
            Value::DateTime(micros) => Self::DateTime(*micros),
            Value::Date(days) => Self::Date(*days),
            Value::Time(micros) => Self::Time(*micros),
            Value::Embedding(floats) => {
                let items: Vec<_> = floats.iter().map(f32::to_string).collect();
                Self::json(format!("[{}]", items.join(",")))
            }
        }
    }

    pub(super) fn text(text: impl Into<Cow<'a, str>>) -> Self {
        Self::Text(text.into())
    }

    pub(super) fn json(json: impl Into<Cow<'a, str>>) -> Self {
        Self::Json(json.into())
    }

    /// Returns a length or a position, which is far below the range of an integer.
    pub(super) const fn count(count: usize) -> Self {
        Self::Integer(count as i64)
    }

    #[must_use]
    pub const fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    pub fn ty(&self) -> Type {
        Type::Of(match self {
            Self::Null => return Type::Unknown,
            Self::Interval(_) => return Type::Interval,
            Self::Boolean(_) => DataType::Boolean,
            Self::Integer(_) => DataType::BigInt,
            Self::Float(_) => DataType::Float,
            Self::Double(_) => DataType::Double,
            Self::Decimal(number) => PrecisionScale::of(*number).data_type(),
            Self::Text(_) => DataType::Text,
            Self::Json(_) => DataType::Json,
            Self::Bytes(_) => DataType::Bytes,
            Self::Timestamp(_) => DataType::Timestamp,
            Self::DateTime(_) => DataType::DateTime,
            Self::Date(_) => DataType::Date,
            Self::Time(_) => DataType::Time,
        })
    }

    /// Converts to a value. `ty` gives the width of a number. An interval becomes its [packed](Interval::pack) form.
    pub fn into_value(self, ty: Type) -> Result<Value, Error> {
        let overflow = |_| Error::Overflow;
        Ok(match (self, ty) {
            (Self::Null, _) => Value::Null,
            (Self::Boolean(flag), _) => Value::Boolean(flag),
            (Self::Integer(number), Type::Of(DataType::SmallInt)) => {
                Value::SmallInt(i16::try_from(number).map_err(overflow)?)
            }
            (Self::Integer(number), Type::Of(DataType::Int)) => {
                Value::Int(i32::try_from(number).map_err(overflow)?)
            }
            (Self::Integer(number), _) => Value::BigInt(number),
            (Self::Float(number), _) => Value::Float(normalize_f32(number)),
            (Self::Double(number), Type::Of(DataType::Float)) => {
                Value::Float(normalize_f32(number as f32))
            }
            (Self::Double(number), _) => Value::Double(normalize_f64(number)),
            (Self::Decimal(number), _) => Value::Decimal(number),
            (Self::Text(text), _) => Value::Text(text.into_owned()),
            (Self::Json(json), _) => Value::Json(json.into_owned()),
            (Self::Bytes(bytes), _) => Value::Bytes(bytes.into_owned()),
            (Self::Timestamp(micros), _) => Value::Timestamp(micros),
            (Self::DateTime(micros), _) => Value::DateTime(micros),
            (Self::Date(days), _) => Value::Date(days),
            (Self::Time(micros), _) => Value::Time(micros),
            (Self::Interval(interval), _) => Value::Bytes(interval.pack()),
        })
    }
}
