//! Maps column types to Arrow types and back. UUID and JSON are plain strings in Arrow, so the field's metadata records
//! the exact column type.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::datatypes::{DataType as ArrowType, Field, FieldRef, TimeUnit};
use kalam_link_core::DataType;
use kalam_model::{ColumnDef, DeclaredType, TypeSynonym};

/// The key of the field metadata that holds the column type as JSON.
pub const TYPE_METADATA: &str = "kalam:type";

/// The key of the field metadata that holds the declared type as JSON.
pub const DECLARED_METADATA: &str = "kalam:declared";

/// The metadata key that marks a NUMERIC column without a precision.
pub const UNCONSTRAINED_METADATA: &str = "kalam:unconstrained";

/// The metadata key that marks a TSVECTOR column.
pub const TSVECTOR_METADATA: &str = "kalam:tsvector";

/// The name of the hidden column that every table has.
pub const SEQ_COLUMN: &str = "_seq";

/// The time zone of DATETIME columns.
pub const UTC: &str = "UTC";

/// Returns the Arrow type that holds values of a column type.
#[must_use]
pub fn arrow_type(data_type: DataType) -> ArrowType {
    match data_type {
        DataType::Boolean => ArrowType::Boolean,
        DataType::SmallInt => ArrowType::Int16,
        DataType::Int => ArrowType::Int32,
        DataType::BigInt => ArrowType::Int64,
        DataType::Float => ArrowType::Float32,
        DataType::Double => ArrowType::Float64,
        DataType::Decimal { precision, scale } => ArrowType::Decimal128(precision, scale as i8),
        DataType::Text | DataType::Json | DataType::File | DataType::Uuid => ArrowType::Utf8,
        DataType::Timestamp => ArrowType::Timestamp(TimeUnit::Microsecond, None),
        DataType::DateTime => ArrowType::Timestamp(TimeUnit::Microsecond, Some(UTC.into())),
        DataType::Date => ArrowType::Date32,
        DataType::Time => ArrowType::Time64(TimeUnit::Microsecond),
        DataType::Bytes => ArrowType::Binary,
        DataType::Embedding(length) => ArrowType::FixedSizeList(list_item(), length as i32),
    }
}

/// Builds a field that records its column type in its metadata.
#[must_use]
pub fn typed_field(name: &str, data_type: DataType, nullable: bool) -> Field {
    let json = serde_json::to_string(&data_type).expect("a data type is plain data");
    Field::new(name, arrow_type(data_type), nullable)
        .with_metadata(HashMap::from([(TYPE_METADATA.to_owned(), json)]))
}

/// Builds the field for a column.
#[must_use]
pub fn arrow_field(column: &ColumnDef) -> Field {
    let field = typed_field(&column.name, column.data_type, column.nullable);
    with_declared(field, column.declared.as_ref())
}

/// Records a declared type in the metadata of a field.
#[must_use]
pub fn with_declared(mut field: Field, declared: Option<&DeclaredType>) -> Field {
    let marker = match declared {
        Some(DeclaredType::Synonym(TypeSynonym::Numeric)) => Some(UNCONSTRAINED_METADATA),
        Some(DeclaredType::Synonym(TypeSynonym::Tsvector)) => Some(TSVECTOR_METADATA),
        _ => None,
    };
    let marker = marker.map(|key| (key.to_owned(), String::new()));
    field.metadata_mut().extend(marker);
    if let Some(declared) = declared.filter(|own| own.is_in_results()) {
        let json = serde_json::to_string(declared).expect("a declared type is plain data");
        field
            .metadata_mut()
            .insert(DECLARED_METADATA.to_owned(), json);
    }
    field
}

/// Builds the field for `_seq`.
#[must_use]
pub fn seq_field() -> Field {
    typed_field(SEQ_COLUMN, DataType::BigInt, false)
}

/// Returns the type of a field's values. The type in the metadata is used if it matches the Arrow type, and otherwise the
/// closest column type. Returns `None` if no column type can hold the values.
#[must_use]
pub fn data_type_of(field: &Field) -> Option<DataType> {
    let kept = field.metadata().get(TYPE_METADATA);
    let kept = kept.and_then(|json| serde_json::from_str::<DataType>(json).ok());
    match kept {
        Some(data_type) if arrow_type(data_type) == *field.data_type() => {
            Some(data_type.value_type())
        }
        _ => nearest_type(field.data_type()),
    }
}

fn nearest_type(arrow: &ArrowType) -> Option<DataType> {
    Some(match arrow {
        ArrowType::Boolean => DataType::Boolean,
        ArrowType::Int8 | ArrowType::Int16 | ArrowType::UInt8 => DataType::SmallInt,
        ArrowType::Int32 | ArrowType::UInt16 => DataType::Int,
        ArrowType::Int64 | ArrowType::UInt32 | ArrowType::UInt64 => DataType::BigInt,
        ArrowType::Float16 | ArrowType::Float32 => DataType::Float,
        ArrowType::Float64 => DataType::Double,
        ArrowType::Decimal32(precision, scale)
        | ArrowType::Decimal64(precision, scale)
        | ArrowType::Decimal128(precision, scale) => {
            let scale = u8::try_from(*scale)
                .ok()
                .filter(|scale| scale <= precision)?;
            DataType::Decimal {
                precision: *precision,
                scale,
            }
        }
        ArrowType::Utf8 | ArrowType::LargeUtf8 | ArrowType::Utf8View | ArrowType::Null => {
            DataType::Text
        }
        ArrowType::Timestamp(_, None) => DataType::Timestamp,
        ArrowType::Timestamp(_, Some(_)) => DataType::DateTime,
        ArrowType::Date32 | ArrowType::Date64 => DataType::Date,
        ArrowType::Time32(_) | ArrowType::Time64(_) => DataType::Time,
        ArrowType::Binary
        | ArrowType::LargeBinary
        | ArrowType::BinaryView
        | ArrowType::FixedSizeBinary(_) => DataType::Bytes,
        ArrowType::FixedSizeList(item, length) if *item.data_type() == ArrowType::Float32 => {
            DataType::Embedding(u32::try_from(*length).ok()?)
        }
        ArrowType::Dictionary(_, values) => return nearest_type(values),
        _ => return None,
    })
}

/// Returns the field for the elements of an embedding.
#[must_use]
pub fn list_item() -> FieldRef {
    Arc::new(Field::new("item", ArrowType::Float32, true))
}

#[cfg(test)]
mod tests;
