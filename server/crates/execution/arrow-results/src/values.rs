//! Builds an Arrow array from values.

use std::borrow::Borrow;
use std::sync::Arc;

use arrow::array::{self, ArrayRef};
use kalam_functions::cast::wrong_type;
use kalam_functions::error::Error;
use kalam_link_core::cell::UuidText;
use kalam_link_core::{DataType, Value as V};
use kalam_segment::arrow_types::arrow_type;

/// Builds an array of the type [`arrow_type`]. Fails if a value that is not NULL has another type.
pub fn collect_values(
    values: impl Iterator<Item = impl Borrow<V>>,
    data_type: DataType,
) -> Result<ArrayRef, Error> {
    let rows = values.size_hint().0;
    macro_rules! build {
        ($builder:expr, $($pattern:pat $(if $guard:expr)? => $item:expr),+) => {{
            let mut builder = $builder;
            for value in values {
                match value.borrow() {
                    V::Null => builder.append_null(),
                    $($pattern $(if $guard)? => builder.append_value($item),)+
                    other => return Err(wrong_type(&data_type.to_string(), other)),
                }
            }
            Arc::new(builder.finish())
        }};
    }
    macro_rules! primitive {
        ($builder:ident, $pattern:pat => $item:expr) => {
            build!(array::$builder::with_capacity(rows).with_data_type(arrow_type(data_type)), $pattern => $item)
        };
    }
    Ok(match data_type {
        DataType::Boolean => {
            build!(array::BooleanBuilder::with_capacity(rows), V::Boolean(own) => *own)
        }
        DataType::SmallInt => primitive!(Int16Builder, V::SmallInt(own) => *own),
        DataType::Int => primitive!(Int32Builder, V::Int(own) => *own),
        DataType::BigInt => primitive!(Int64Builder, V::BigInt(own) => *own),
        DataType::Float => primitive!(Float32Builder, V::Float(own) => *own),
        DataType::Double => primitive!(Float64Builder, V::Double(own) => *own),
        DataType::Decimal { precision, scale } => primitive!(Decimal128Builder,
            V::Decimal(own) => own.rescale(precision, scale).unwrap_or(*own).unscaled()),
        DataType::Date => primitive!(Date32Builder, V::Date(own) => *own),
        DataType::Time => primitive!(Time64MicrosecondBuilder, V::Time(own) => *own),
        DataType::Timestamp | DataType::DateTime => primitive!(TimestampMicrosecondBuilder,
            V::Timestamp(own) | V::DateTime(own) => *own),
        DataType::Text | DataType::Json | DataType::File | DataType::Uuid => {
            build!(array::StringBuilder::with_capacity(rows, 0),
                V::Text(own) | V::Json(own) => own, V::Uuid(own) => UuidText(own).to_string())
        }
        DataType::Bytes => {
            build!(array::BinaryBuilder::with_capacity(rows, 0), V::Bytes(own) => own)
        }
        DataType::Embedding(length) => {
            let (floats, width) = (array::Float32Builder::with_capacity(0), length as usize);
            let mut builder =
                array::FixedSizeListBuilder::with_capacity(floats, length as i32, rows);
            for value in values {
                match value.borrow() {
                    V::Null => builder.values().append_nulls(width),
                    V::Embedding(own) if own.len() == width => builder.values().append_slice(own),
                    other => return Err(wrong_type(&data_type.to_string(), other)),
                }
                builder.append(!value.borrow().is_null());
            }
            Arc::new(builder.finish())
        }
    })
}
