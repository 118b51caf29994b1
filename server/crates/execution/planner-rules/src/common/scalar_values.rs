//! Converts KalamDB values to DataFusion literals.

use std::sync::Arc;

use arrow::datatypes::{DataType as ArrowType, Field as ArrowField};
use datafusion::common::ScalarValue;
use kalam_link_core::cell::UuidText;
use kalam_link_core::{DataType, Decimal, Value};
use kalam_segment::arrow_types::arrow_type;

/// Converts a value of type `data_type` to a DataFusion literal of the corresponding Arrow type.
pub fn scalar_of(value: &Value, data_type: DataType) -> ScalarValue {
    match value {
        Value::Null => ScalarValue::try_from(&arrow_type(data_type)).unwrap_or(ScalarValue::Null),
        Value::Boolean(flag) => ScalarValue::Boolean(Some(*flag)),
        Value::SmallInt(number) => ScalarValue::Int16(Some(*number)),
        Value::Int(number) => ScalarValue::Int32(Some(*number)),
        Value::BigInt(number) => ScalarValue::Int64(Some(*number)),
        Value::Float(number) => ScalarValue::Float32(Some(*number)),
        Value::Double(number) => ScalarValue::Float64(Some(*number)),
        Value::Decimal(number) => {
            let (precision, scale) = match data_type {
                DataType::Decimal { precision, scale } => (precision, scale),
                _ => (Decimal::PRECISION_MAX, number.scale()),
            };
            let rescaled = number.rescale(precision, scale).ok().map(Decimal::unscaled);
            ScalarValue::Decimal128(
                Some(rescaled.unwrap_or_else(|| number.unscaled())),
                precision,
                i8::try_from(scale).unwrap_or(i8::MAX),
            )
        }
        Value::Text(text) | Value::Json(text) => ScalarValue::Utf8(Some(text.clone())),
        Value::Uuid(bytes) => ScalarValue::Utf8(Some(UuidText(bytes).to_string())),
        Value::Timestamp(micros) => ScalarValue::TimestampMicrosecond(Some(*micros), None),
        Value::DateTime(micros) => {
            ScalarValue::TimestampMicrosecond(Some(*micros), Some("UTC".into()))
        }
        Value::Date(days) => ScalarValue::Date32(Some(*days)),
        Value::Time(micros) => ScalarValue::Time64Microsecond(Some(*micros)),
        Value::Bytes(bytes) => ScalarValue::Binary(Some(bytes.clone())),
        Value::Embedding(floats) => embedding_scalar(floats),
    }
}

/// Converts a decimal to a literal with the precision and scale that it was written with.
pub fn decimal_scalar(number: Decimal) -> ScalarValue {
    scalar_of(
        &Value::Decimal(number),
        kalam_sql::decimal_arithmetic::PrecisionScale::of(number).data_type(),
    )
}

/// Converts an embedding to a literal.
pub(crate) fn embedding_scalar(floats: &[f32]) -> ScalarValue {
    let length = i32::try_from(floats.len()).unwrap_or(i32::MAX);
    let items = Arc::new(arrow::array::Float32Array::from(floats.to_vec()));
    let item = Arc::new(ArrowField::new_list_field(ArrowType::Float32, true));
    ScalarValue::FixedSizeList(Arc::new(arrow::array::FixedSizeListArray::new(
        item, length, items, None,
    )))
}
