//! Maps SQL type names to column types.

use kalam_functions::decimal_arithmetic::{DECIMAL_PRECISION_DEFAULT, DECIMAL_SCALE_DEFAULT};
use kalam_link_core::{DataType, Decimal};
use sqlparser::ast::{CharacterLength, DataType as Written, ExactNumberInfo, TimezoneInfo};

use crate::error::Error;

/// A data type, with the maximum length of VARCHAR(n) and CHAR(n).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColumnType {
    pub data_type: DataType,
    pub max_chars: Option<u32>,
}

impl From<DataType> for ColumnType {
    fn from(data_type: DataType) -> Self {
        Self {
            data_type,
            max_chars: None,
        }
    }
}

const HINT: &str = "the supported types are BOOLEAN, SMALLINT, INT, BIGINT, FLOAT, DOUBLE, DECIMAL(p,s), TEXT, VARCHAR(n), CHAR(n), \
                    TIMESTAMP, DATETIME, DATE, TIME, JSON, BYTES, UUID, EMBEDDING(n)";

/// Resolves the type of a column, a cast or a typed literal.
pub fn column_type(written: &Written) -> Result<ColumnType, Error> {
    let data_type = match written {
        Written::Boolean | Written::Bool => DataType::Boolean,
        Written::SmallInt(None) | Written::Int2(None) => DataType::SmallInt,
        Written::Int(None) | Written::Integer(None) | Written::Int4(None) => DataType::Int,
        Written::BigInt(None) | Written::Int8(None) => DataType::BigInt,
        Written::Float(ExactNumberInfo::None) | Written::Real | Written::Float4 => DataType::Float,
        Written::Double(ExactNumberInfo::None) | Written::DoublePrecision | Written::Float8 => {
            DataType::Double
        }
        Written::Decimal(info) | Written::Numeric(info) | Written::Dec(info) => decimal(*info)?,
        Written::Text | Written::String(None) => DataType::Text,
        Written::Varchar(length)
        | Written::CharVarying(length)
        | Written::CharacterVarying(length) => {
            return text(*length, None, written);
        }
        Written::Char(length) | Written::Character(length) => {
            return text(*length, Some(1), written);
        }
        Written::Timestamp(None | Some(6), TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => {
            DataType::Timestamp
        }
        Written::Datetime(None | Some(6))
        | Written::Timestamp(None | Some(6), TimezoneInfo::WithTimeZone | TimezoneInfo::Tz) => {
            DataType::DateTime
        }
        Written::Date => DataType::Date,
        Written::Time(None | Some(6), TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => {
            DataType::Time
        }
        Written::JSON | Written::JSONB => DataType::Json,
        Written::Bytes(None) | Written::Binary(None) | Written::Blob(None) | Written::Bytea => {
            DataType::Bytes
        }
        Written::Uuid => DataType::Uuid,
        Written::Custom(name, arguments) if is_vector_name(&name.to_string()) => {
            embedding(&name.to_string().to_ascii_uppercase(), arguments)?
        }
        Written::Timestamp(Some(_), _) => {
            let hint = "omit the precision: times are stored in microseconds";
            return Err(unsupported_type(written, hint));
        }
        other => return Err(unsupported_type(other, HINT)),
    };
    Ok(data_type.into())
}

/// Resolves the target type of a cast, ignoring any length limit.
pub fn cast_type(written: &Written) -> Result<DataType, Error> {
    Ok(column_type(written)?.data_type)
}

/// Returns whether the type is DECIMAL without a precision.
#[must_use]
pub const fn is_unconstrained_decimal(written: &Written) -> bool {
    matches!(
        written,
        Written::Decimal(ExactNumberInfo::None)
            | Written::Numeric(ExactNumberInfo::None)
            | Written::Dec(ExactNumberInfo::None)
    )
}

/// Returns whether the type is pgvector's `vector` without a dimension, which only a cast accepts.
#[must_use]
pub fn is_unsized_vector(written: &Written) -> bool {
    matches!(written, Written::Custom(name, arguments) if arguments.is_empty() && name.to_string().eq_ignore_ascii_case("VECTOR"))
}

fn decimal(info: ExactNumberInfo) -> Result<DataType, Error> {
    let (precision, scale) = match info {
        ExactNumberInfo::None => (
            u64::from(DECIMAL_PRECISION_DEFAULT),
            i64::from(DECIMAL_SCALE_DEFAULT),
        ),
        ExactNumberInfo::Precision(precision) => (precision, 0),
        ExactNumberInfo::PrecisionAndScale(precision, scale) => (precision, scale),
    };
    let precision = u8::try_from(precision)
        .ok()
        .filter(|p| (1..=Decimal::PRECISION_MAX).contains(p));
    let scale = u8::try_from(scale).ok();
    match (precision, scale) {
        (Some(precision), Some(scale)) if scale <= precision => {
            Ok(DataType::Decimal { precision, scale })
        }
        _ => Err(Error::invalid(
            "DECIMAL(p,s) needs 1 ≤ p ≤ 38 and 0 ≤ s ≤ p",
        )),
    }
}

fn text(
    length: Option<CharacterLength>,
    default: Option<u32>,
    written: &Written,
) -> Result<ColumnType, Error> {
    let max_chars =
        match length {
            None => default,
            Some(CharacterLength::IntegerLength { length, unit: None }) => {
                let length = u32::try_from(length).ok().filter(|length| *length > 0);
                Some(length.ok_or_else(|| {
                    Error::invalid(format!("{written} needs a length of at least 1"))
                })?)
            }
            Some(_) => return Err(unsupported_type(written, HINT)),
        };
    Ok(ColumnType {
        data_type: DataType::Text,
        max_chars,
    })
}

fn unsupported_type(written: &Written, hint: &'static str) -> Error {
    Error::unsupported_with_hint(format!("the type {written}"), hint)
}

fn is_vector_name(name: &str) -> bool {
    name.eq_ignore_ascii_case("EMBEDDING") || name.eq_ignore_ascii_case("VECTOR")
}

fn embedding(name: &str, arguments: &[String]) -> Result<DataType, Error> {
    match arguments {
        [length] => length
            .parse()
            .ok()
            .filter(|length| (1..=DataType::EMBEDDING_MAX).contains(length)),
        _ => None,
    }
    .map(DataType::Embedding)
    .ok_or_else(|| {
        Error::invalid(format!(
            "{name}(n) needs one number from 1 to {}",
            DataType::EMBEDDING_MAX
        ))
    })
}
