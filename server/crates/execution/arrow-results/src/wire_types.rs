//! Maps Arrow types to the KalamDB types that clients see.

use arrow::datatypes::{DataType as ArrowType, Field as ArrowField, Fields};
use kalam_link_core::DataType;
use kalam_model::{ColumnType, DeclaredType, HiddenType};
use kalam_segment::arrow_types::{DECLARED_METADATA, TYPE_METADATA, UNCONSTRAINED_METADATA};

use crate::lists::planned_type;

/// Returns the type that clients see for an Arrow field. The field's metadata identifies types that Arrow lacks, such
/// as UUID.
#[must_use]
pub fn wire_type(field: &ArrowField) -> DataType {
    let named = field
        .metadata()
        .get(TYPE_METADATA)
        .and_then(|json| serde_json::from_str::<DataType>(json).ok());
    // A cast or function may keep the metadata of its argument, so the metadata counts only if it matches the Arrow
    // type.
    match named {
        Some(named) if kalam_segment::arrow_types::arrow_type(named) == *field.data_type() => named,
        _ => wire_type_of(field.data_type()),
    }
}

/// Returns the declared type of an Arrow field. Metadata that a cast has left behind is ignored.
#[must_use]
pub fn declared_type(field: &ArrowField) -> Option<DeclaredType> {
    let named = field.metadata().get(DECLARED_METADATA);
    match (
        named.and_then(|json| serde_json::from_str(json).ok()),
        field.data_type(),
    ) {
        (Some(DeclaredType::Array(element)), ArrowType::List(item))
            if planned_type(&element) == *item.data_type() =>
        {
            Some(DeclaredType::Array(element))
        }
        (Some(DeclaredType::Vector), ArrowType::List(item))
            if *item.data_type() == ArrowType::Float32 =>
        {
            Some(DeclaredType::Vector)
        }
        (_, ArrowType::List(item) | ArrowType::LargeList(item)) => {
            let is_array = !matches!(item.data_type(), ArrowType::Struct(_) | ArrowType::Map(..));
            is_array.then(|| {
                DeclaredType::array_of(ColumnType {
                    declared: declared_type(item),
                    ..wire_type(item).into()
                })
            })
        }
        (_, ArrowType::Interval(_) | ArrowType::Duration(_)) => Some(DeclaredType::Interval),
        (_, ArrowType::Struct(values)) if is_record(values) => {
            let types = values.iter().map(|value| ColumnType {
                declared: declared_type(value),
                ..wire_type(value).into()
            });
            Some(DeclaredType::Record(types.collect()))
        }
        (named, _) => named.filter(|named| match named {
            DeclaredType::Array(_) | DeclaredType::Record(_) => false,
            DeclaredType::Jsonb | DeclaredType::Vector => wire_type(field) == DataType::Json,
            DeclaredType::Precision(_) => field.data_type().is_temporal(),
            DeclaredType::WideDecimal { .. } => field.data_type().is_decimal(),
            _ => wire_type(field) == DataType::Text,
        }),
    }
}

/// Returns whether a struct has the names that DataFusion gives the values of `ROW(…)`.
fn is_record(values: &Fields) -> bool {
    (values.iter().enumerate()).all(|(index, value)| *value.name() == format!("c{index}"))
}

/// Returns the type that clients see for an Arrow type without metadata.
#[must_use]
pub fn wire_type_of(arrow: &ArrowType) -> DataType {
    match arrow {
        ArrowType::Boolean => DataType::Boolean,
        ArrowType::Int8 | ArrowType::Int16 => DataType::SmallInt,
        ArrowType::Int32 => DataType::Int,
        ArrowType::Int64
        | ArrowType::UInt8
        | ArrowType::UInt16
        | ArrowType::UInt32
        | ArrowType::UInt64 => DataType::BigInt,
        ArrowType::Float16 | ArrowType::Float32 => DataType::Float,
        ArrowType::Float64 => DataType::Double,
        ArrowType::Decimal32(precision, scale)
        | ArrowType::Decimal64(precision, scale)
        | ArrowType::Decimal128(precision, scale) => DataType::Decimal {
            precision: *precision,
            scale: u8::try_from(*scale).unwrap_or(0),
        },
        ArrowType::Timestamp(_, None) => DataType::Timestamp,
        ArrowType::Timestamp(_, Some(_)) => DataType::DateTime,
        ArrowType::Date32 | ArrowType::Date64 => DataType::Date,
        ArrowType::Time32(_) | ArrowType::Time64(_) => DataType::Time,
        ArrowType::Binary
        | ArrowType::LargeBinary
        | ArrowType::BinaryView
        | ArrowType::FixedSizeBinary(_) => DataType::Bytes,
        ArrowType::FixedSizeList(item, length) if *item.data_type() == ArrowType::Float32 => {
            DataType::Embedding(u32::try_from(*length).unwrap_or(0))
        }
        ArrowType::List(_)
        | ArrowType::LargeList(_)
        | ArrowType::ListView(_)
        | ArrowType::LargeListView(_)
        | ArrowType::FixedSizeList(..)
        | ArrowType::Struct(_)
        | ArrowType::Map(..)
        | ArrowType::Union(..) => DataType::Json,
        ArrowType::Dictionary(_, values) => wire_type_of(values),
        ArrowType::RunEndEncoded(_, values) => wire_type_of(values.data_type()),
        ArrowType::Null
        | ArrowType::Utf8
        | ArrowType::LargeUtf8
        | ArrowType::Utf8View
        | ArrowType::Decimal256(..)
        | ArrowType::Duration(_)
        | ArrowType::Interval(_) => DataType::Text,
    }
}

/// Returns whether the type is an interval or the difference of two timestamps.
#[must_use]
pub const fn is_time_span(data_type: &ArrowType) -> bool {
    matches!(data_type, ArrowType::Interval(_) | ArrowType::Duration(_))
}

/// The key of the field metadata that marks each hidden type in the input of a query.
const HIDDEN_METADATA: [(HiddenType, &str); 5] = [
    (HiddenType::Json, "kalam:json"),
    (HiddenType::Instant, "kalam:instant"),
    (HiddenType::Numeric, UNCONSTRAINED_METADATA),
    (HiddenType::Uuid, "kalam:uuid"),
    (HiddenType::Char, "kalam:char"),
];

/// Records a hidden type in the metadata of a field.
#[must_use]
pub fn with_hidden_type(mut field: ArrowField, hidden: Option<HiddenType>) -> ArrowField {
    let marker = HIDDEN_METADATA.iter().find(|(own, _)| Some(*own) == hidden);
    field
        .metadata_mut()
        .extend(marker.map(|(_, key)| ((*key).to_owned(), String::new())));
    field
}

/// Returns the type that [`with_hidden_type`] has recorded.
#[must_use]
pub fn hidden_type(field: &ArrowField) -> Option<HiddenType> {
    let mut markers = HIDDEN_METADATA.iter();
    Some(
        markers
            .find(|(_, key)| field.metadata().contains_key(key))?
            .0,
    )
}
