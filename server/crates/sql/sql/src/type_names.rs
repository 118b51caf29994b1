//! Maps SQL type names to column types.

use kalam_functions::decimal_arithmetic::{DECIMAL_PRECISION_DEFAULT, DECIMAL_SCALE_DEFAULT};
use kalam_link_core::{DataType, Decimal};
use kalam_model::{ColumnType, DeclaredType, EnumType, TypeSynonym};
use sqlparser::ast::{
    ArrayElemTypeDef, CharacterLength, DataType as Written, ExactNumberInfo, TimezoneInfo,
};

use crate::enum_names::written_name;
use crate::error::Error;

pub(crate) const HINT: &str = "the supported types are BOOLEAN, SMALLINT, INT, BIGINT, REAL, DOUBLE, DECIMAL(p,s), TEXT, VARCHAR(n), CHAR(n), \
                    TIMESTAMP, DATETIME, DATE, TIME, JSON, BYTES, UUID, EMBEDDING(n)";

/// Resolves the type in a column definition.
pub fn defined_type(written: &Written) -> Result<ColumnType, Error> {
    if is_unsized_vector(written) {
        return Ok(ColumnType::declared(DataType::Json, DeclaredType::Vector));
    }
    if is_tsvector(written) {
        return Ok(ColumnType::declared(
            DataType::Text,
            DeclaredType::Synonym(TypeSynonym::Tsvector),
        ));
    }
    if is_custom(written, "jsonpath") {
        return Err(unsupported_type(written, "store the path as TEXT"));
    }
    match element_type(written) {
        Some(element) => array_type(defined_type(element)?),
        None => declared_scalar(written).map_or_else(|| with_synonym(written), Ok),
    }
}

fn with_synonym(written: &Written) -> Result<ColumnType, Error> {
    let declared = match written {
        Written::Varchar(None) | Written::CharacterVarying(None) => {
            DeclaredType::Synonym(TypeSynonym::Varchar)
        }
        Written::Char(_) | Written::Character(_) => DeclaredType::Char,
        _ if is_unconstrained_decimal(written) => DeclaredType::Synonym(TypeSynonym::Numeric),
        _ => return column_type(written),
    };
    Ok(ColumnType {
        declared: Some(declared),
        ..column_type(written)?
    })
}

/// Resolves an enum, whose labels are not known yet, TIMESTAMP(p), or a DECIMAL with too many fractional digits.
fn declared_scalar(written: &Written) -> Option<ColumnType> {
    const WIDE_DECIMAL: DataType = DataType::Decimal {
        precision: Decimal::PRECISION_MAX,
        scale: 18,
    };
    let (data_type, declared) = match *written {
        Written::Timestamp(Some(digits @ 0..6), zone) => (
            cast_type(&Written::Timestamp(None, zone)).ok()?,
            DeclaredType::Precision(digits as u8),
        ),
        Written::Datetime(Some(digits @ 0..6)) => {
            (DataType::DateTime, DeclaredType::Precision(digits as u8))
        }
        Written::Decimal(info) | Written::Numeric(info) | Written::Dec(info) => {
            let ExactNumberInfo::PrecisionAndScale(precision @ 39..=1_000, scale @ 18..=1_000) =
                info
            else {
                return None;
            };
            let (precision, scale) = (precision as u16, scale as u16);
            // Every stored value must also fit the declared type.
            (precision >= scale + 20)
                .then_some((WIDE_DECIMAL, DeclaredType::WideDecimal { precision, scale }))?
        }
        _ => {
            let id = written_name(written).filter(|_| column_type(written).is_err())?;
            let labels = Vec::new();
            (
                DataType::Text,
                DeclaredType::Enum(EnumType { id, labels }.into()),
            )
        }
    };
    Some(ColumnType::declared(data_type, declared))
}

/// Returns the type of a column whose values are arrays of `element`.
pub(crate) fn array_type(element: ColumnType) -> Result<ColumnType, Error> {
    if matches!(element.data_type, DataType::File | DataType::Embedding(_))
        || matches!(&element.declared, Some(DeclaredType::Enum(own)) if *own.id.name == *EnumType::CITEXT)
        || matches!(
            element.declared,
            Some(
                DeclaredType::Array(_)
                    | DeclaredType::Vector
                    | DeclaredType::Synonym(TypeSynonym::Tsvector)
            )
        )
    {
        return Err(Error::unsupported_with_hint(
            format!("a column of type {element}[]"),
            "use JSON or a child table",
        ));
    }
    Ok(ColumnType::declared(
        DataType::Json,
        DeclaredType::array_of(element),
    ))
}

/// Returns the element type of an array type. As in PostgreSQL, a size has no meaning.
#[must_use]
pub fn element_type(written: &Written) -> Option<&Written> {
    match written {
        Written::Array(
            ArrayElemTypeDef::SquareBracket(element, _) | ArrayElemTypeDef::Qualified(element, _),
        ) => Some(element),
        _ => None,
    }
}

/// Resolves a scalar type of a column, a cast or a typed literal.
pub fn column_type(written: &Written) -> Result<ColumnType, Error> {
    let data_type = match written {
        Written::Boolean | Written::Bool => DataType::Boolean,
        Written::SmallInt(None) | Written::Int2(None) => DataType::SmallInt,
        Written::Int(None) | Written::Integer(None) | Written::Int4(None) => DataType::Int,
        Written::BigInt(None) | Written::Int8(None) => DataType::BigInt,
        Written::Float(ExactNumberInfo::Precision(1..=24)) | Written::Real | Written::Float4 => {
            DataType::Float
        }
        Written::Float(ExactNumberInfo::None | ExactNumberInfo::Precision(25..=53))
        | Written::Double(ExactNumberInfo::None)
        | Written::DoublePrecision
        | Written::Float8 => DataType::Double,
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
        Written::JSON => DataType::Json,
        Written::JSONB => return Ok(ColumnType::declared(DataType::Json, DeclaredType::Jsonb)),
        Written::Bytes(None) | Written::Binary(None) | Written::Blob(None) | Written::Bytea => {
            DataType::Bytes
        }
        Written::Uuid => DataType::Uuid,
        Written::Custom(_, arguments) if arguments.is_empty() && is_custom(written, "jsonpath") => {
            DataType::Text
        }
        Written::Custom(name, arguments)
            if is_custom(written, "vector")
                || name.to_string().eq_ignore_ascii_case("EMBEDDING") =>
        {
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

/// Returns whether the type is pgvector's `vector` without a dimension.
#[must_use]
pub fn is_unsized_vector(written: &Written) -> bool {
    matches!(written, Written::Custom(_, arguments) if arguments.is_empty())
        && is_custom(written, "vector")
}

pub(crate) fn is_tsvector(written: &Written) -> bool {
    *written == Written::TsVector || is_custom(written, "tsvector")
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
        declared: None,
    })
}

fn unsupported_type(written: &Written, hint: &'static str) -> Error {
    Error::unsupported_with_hint(format!("the type {written}"), hint)
}

/// Returns whether the type has this name. Its schema can be any, because an extension can be created anywhere.
fn is_custom(written: &Written, expected: &str) -> bool {
    let Written::Custom(name, _) = written else {
        return false;
    };
    name.0
        .last()
        .and_then(|part| part.as_ident())
        .is_some_and(|last| crate::fold(last) == expected)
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
