//! Converts values between Arrow, CSV text and the protocol's JSON.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray as _, BooleanArray, RecordBatch, StringArray};
use arrow::compute::kernels::cmp::distinct;
use arrow::compute::{cast, is_null};
use arrow::datatypes::{
    DataType as ArrowType, Date32Type, Decimal128Type, Field as ArrowField, FieldRef, Float32Type,
    Float64Type, Int16Type, Int32Type, Int64Type, Schema, Time64MicrosecondType, TimeUnit,
    TimestampMicrosecondType,
};
use arrow::error::ArrowError;
use base64::Engine as _;
use chrono::{DateTime, Datelike as _, NaiveDate, NaiveTime, TimeDelta};
use kalam_link::core::cell::{append_cell, parse_uuid};
use kalam_link::core::decimal::Decimal;
use kalam_link::{DataType, Json, Value};

use super::conventions::is_mistakable;
use super::error::Error;

const TYPE_METADATA: &str = "kalam:type";
/// The scale kept for a decimal type with more than 38 digits, which leaves 20 digits before the point.
const WIDE_DECIMAL_SCALE_MAX: u8 = 18;

/// An Arrow field with the KalamDB type of its values.
#[derive(Clone, Debug, PartialEq)]
pub struct Column {
    pub name: String,
    pub data_type: DataType,
}

/// Returns the columns of an Arrow schema.
///
/// # Errors
///
/// Fails for types that no column can hold, such as lists, structs and intervals.
pub fn columns(schema: &Schema) -> Result<Vec<Column>, Error> {
    let known = |field: &Arc<ArrowField>| {
        column(field).ok_or_else(|| Error::NotExportable {
            column: field.name().clone(),
            kind: field.data_type().to_string(),
        })
    };
    schema.fields().iter().map(known).collect()
}

/// Returns the column for an Arrow field, or `None` if no column type can hold it.
pub fn column(field: &ArrowField) -> Option<Column> {
    Some(Column {
        name: field.name().clone(),
        data_type: data_type_of(field)?,
    })
}

/// Returns the type from the field's metadata if it matches the Arrow type, or else the closest type.
fn data_type_of(field: &ArrowField) -> Option<DataType> {
    let kept = field.metadata().get(TYPE_METADATA);
    let kept = kept.and_then(|json| serde_json::from_str::<DataType>(json).ok());
    match kept {
        Some(data_type) if arrow_type(data_type).equals_datatype(field.data_type()) => {
            Some(data_type)
        }
        _ => nearest_type(field.data_type()),
    }
}

pub fn arrow_type(data_type: DataType) -> ArrowType {
    match data_type {
        DataType::Boolean => ArrowType::Boolean,
        DataType::SmallInt => ArrowType::Int16,
        DataType::Int => ArrowType::Int32,
        DataType::BigInt => ArrowType::Int64,
        DataType::Float => ArrowType::Float32,
        DataType::Double => ArrowType::Float64,
        DataType::Decimal { precision, scale } => {
            ArrowType::Decimal128(precision, i8::try_from(scale).unwrap_or(i8::MAX))
        }
        DataType::Text | DataType::Json | DataType::File | DataType::Uuid => ArrowType::Utf8,
        DataType::Timestamp => ArrowType::Timestamp(TimeUnit::Microsecond, None),
        DataType::DateTime => ArrowType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
        DataType::Date => ArrowType::Date32,
        DataType::Time => ArrowType::Time64(TimeUnit::Microsecond),
        DataType::Bytes => ArrowType::Binary,
        DataType::Embedding(length) => {
            let item = ArrowField::new("item", ArrowType::Float32, true);
            let length = i32::try_from(length).unwrap_or(i32::MAX);
            ArrowType::FixedSizeList(Arc::new(item), length)
        }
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
            let precision = *precision;
            let scale = u8::try_from(*scale)
                .ok()
                .filter(|scale| *scale <= precision)?;
            DataType::Decimal { precision, scale }
        }
        ArrowType::Decimal256(precision, scale) => {
            let scale = u8::try_from(*scale).ok()?;
            match *precision <= Decimal::PRECISION_MAX {
                true => DataType::Decimal {
                    precision: *precision,
                    scale,
                },
                false => DataType::Decimal {
                    precision: Decimal::PRECISION_MAX,
                    scale: scale.min(WIDE_DECIMAL_SCALE_MAX),
                },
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

/// Returns the field and the type of a list's elements, if an array column can hold them.
pub fn list_element(arrow: &ArrowType) -> Option<(&FieldRef, DataType)> {
    let (ArrowType::List(item) | ArrowType::LargeList(item) | ArrowType::FixedSizeList(item, _)) =
        arrow
    else {
        return None;
    };
    let element = match (item.data_type(), item.extension_type_name()) {
        (ArrowType::FixedSizeBinary(16), Some("arrow.uuid")) => DataType::Uuid,
        (other, _) => nearest_type(other).filter(|_| !other.is_nested())?,
    };
    Some((item, element))
}

/// An array cast to the Arrow type that [`value_at`] reads.
pub struct NormalizedArray {
    pub values: ArrayRef,
    /// Marks the values that the cast altered, or `None` if it was lossless.
    pub lost: Option<BooleanArray>,
}

impl NormalizedArray {
    pub fn from_array(array: &ArrayRef, data_type: DataType) -> Result<Self, Error> {
        if let DataType::Embedding(_) = data_type {
            return Self::from_lists(array, &arrow_type(data_type)).map_err(Error::Decode);
        }
        if let (DataType::Json, Some((item, element))) =
            (data_type, list_element(array.data_type()))
        {
            return Self::lists_as_json(array, item, element);
        }
        let wanted = arrow_type(data_type);
        let is_binary_uuid =
            data_type == DataType::Uuid && *array.data_type() == ArrowType::FixedSizeBinary(16);
        if is_binary_uuid || wanted.equals_datatype(array.data_type()) {
            let values = Arc::clone(array);
            return Ok(Self { values, lost: None });
        }
        let convert = || {
            // The cast turns unconvertible values into NULL and truncates extra precision.
            let values = cast(array, &wanted)?;
            let lost = if is_finer(array.data_type()) {
                distinct(&cast(&values, array.data_type())?, array)?
            } else {
                distinct(&is_null(&values)?, &is_null(array)?)?
            };
            let lost = (lost.true_count() > 0).then_some(lost);
            Ok(Self { values, lost })
        };
        convert().map_err(Error::Decode)
    }

    /// Casts lists to embeddings. A list of another length or with a NULL element counts as lost.
    fn from_lists(array: &ArrayRef, wanted: &ArrowType) -> Result<Self, ArrowError> {
        let values = cast(array, wanted)?;
        let lists = values.as_fixed_size_list();
        let is_lost =
            |row| array.is_valid(row) && (lists.is_null(row) || lists.value(row).null_count() > 0);
        let lost: BooleanArray = (0..array.len()).map(|row| Some(is_lost(row))).collect();
        let lost = (lost.true_count() > 0).then_some(lost);
        Ok(Self { values, lost })
    }

    /// Converts lists to JSON arrays. A list counts as lost if one of its elements does.
    fn lists_as_json(array: &ArrayRef, item: &FieldRef, element: DataType) -> Result<Self, Error> {
        let lists = cast(array, &ArrowType::List(Arc::clone(item))).map_err(Error::Decode)?;
        let lists = lists.as_list::<i32>();
        let items = Self::from_array(lists.values(), element)?;
        let cell = |index| match value_at(&items.values, element, index) {
            Value::BigInt(number) => Json::from(number),
            // The number of a date or time would not show its unit.
            other => time_text(&other).map_or_else(|| parameter_of(&other), Json::from),
        };
        let (mut texts, mut lost) = (Vec::new(), Vec::new());
        for (row, ends) in lists.value_offsets().windows(2).enumerate() {
            let mut range = ends[0] as usize..ends[1] as usize;
            let is_valid = lists.is_valid(row);
            texts.push(is_valid.then(|| range.clone().map(cell).collect::<Json>().to_string()));
            lost.push(is_valid && range.any(|index| items.is_lost(index)));
        }
        Ok(Self {
            values: Arc::new(StringArray::from(texts)),
            lost: Some(BooleanArray::from(lost)).filter(|lost| lost.true_count() > 0),
        })
    }

    pub fn is_lost(&self, row: usize) -> bool {
        self.lost.as_ref().is_some_and(|lost| lost.value(row))
    }
}

/// Returns whether an Arrow type is more precise than every date, time or decimal column type.
fn is_finer(arrow: &ArrowType) -> bool {
    matches!(
        arrow,
        ArrowType::Timestamp(TimeUnit::Nanosecond, _)
            | ArrowType::Time64(TimeUnit::Nanosecond)
            | ArrowType::Date64
            | ArrowType::Decimal256(..)
    )
}

/// Casts a batch's columns to the Arrow types that [`value_at`] reads. Fails if a value would be rounded or truncated.
pub fn normalized_arrays(batch: &RecordBatch, columns: &[Column]) -> Result<Vec<ArrayRef>, Error> {
    let plain = |(array, column): (&ArrayRef, &Column)| {
        let plain = NormalizedArray::from_array(array, column.data_type)?;
        match plain.lost {
            None => Ok(plain.values),
            Some(_) => Err(Error::LossyConversion {
                column: column.name.clone(),
                kind: array.data_type().to_string(),
            }),
        }
    };
    batch.columns().iter().zip(columns).map(plain).collect()
}

/// Returns one value of a normalized array.
pub fn value_at(array: &dyn Array, data_type: DataType, row: usize) -> Value {
    if array.is_null(row) {
        return Value::Null;
    }
    match data_type {
        DataType::Boolean => Value::Boolean(array.as_boolean().value(row)),
        DataType::SmallInt => Value::SmallInt(array.as_primitive::<Int16Type>().value(row)),
        DataType::Int => Value::Int(array.as_primitive::<Int32Type>().value(row)),
        DataType::BigInt => Value::BigInt(array.as_primitive::<Int64Type>().value(row)),
        DataType::Float => Value::Float(array.as_primitive::<Float32Type>().value(row)),
        DataType::Double => Value::Double(array.as_primitive::<Float64Type>().value(row)),
        DataType::Decimal { scale, .. } => {
            let unscaled = array.as_primitive::<Decimal128Type>().value(row);
            // A file from another tool may have more digits than its type allows. The server then reports the error.
            let too_long = || Value::Text(format!("{unscaled}e-{scale}"));
            Decimal::new(unscaled, scale).map_or_else(too_long, Value::Decimal)
        }
        DataType::Text => Value::Text(array.as_string::<i32>().value(row).to_owned()),
        DataType::Json | DataType::File => {
            Value::Json(array.as_string::<i32>().value(row).to_owned())
        }
        DataType::Uuid => {
            if let Some(binary) = array.as_fixed_size_binary_opt() {
                return Value::Uuid(binary.value(row).try_into().expect("a UUID has 16 bytes"));
            }
            let text = array.as_string::<i32>().value(row);
            parse_uuid(text).map_or_else(|| Value::Text(text.to_owned()), Value::Uuid)
        }
        DataType::Timestamp => {
            Value::Timestamp(array.as_primitive::<TimestampMicrosecondType>().value(row))
        }
        DataType::DateTime => {
            Value::DateTime(array.as_primitive::<TimestampMicrosecondType>().value(row))
        }
        DataType::Date => Value::Date(array.as_primitive::<Date32Type>().value(row)),
        DataType::Time => Value::Time(array.as_primitive::<Time64MicrosecondType>().value(row)),
        DataType::Bytes => Value::Bytes(array.as_binary::<i32>().value(row).to_vec()),
        DataType::Embedding(_) => {
            let items = array.as_fixed_size_list().value(row);
            Value::Embedding(items.as_primitive::<Float32Type>().values().to_vec())
        }
    }
}

/// Returns a value in the protocol's JSON form.
pub fn json_of(value: &Value) -> Json {
    let mut bytes = Vec::new();
    append_cell(value, &mut bytes);
    serde_json::from_slice(&bytes).expect("a cell is JSON")
}

/// Returns a value as a statement parameter. Unlike [`json_of`], it encodes bytes compactly as base64.
pub fn parameter_of(value: &Value) -> Json {
    match value {
        Value::Bytes(bytes) => {
            Json::String(base64::engine::general_purpose::STANDARD.encode(bytes))
        }
        other => json_of(other),
    }
}

/// Returns whether a value is a date or time whose number an import would misread or reject.
pub fn has_mistakable_number(value: &Value) -> bool {
    match value {
        Value::Timestamp(micros) | Value::DateTime(micros) => {
            is_mistakable(*micros, DataType::Timestamp)
        }
        Value::Time(micros) => is_mistakable(*micros, DataType::Time),
        Value::Date(days) => is_mistakable(i64::from(*days), DataType::Date),
        _ => false,
    }
}

/// Formats a date or time as ISO 8601. Returns `None` outside the years 1 to 9999.
pub fn time_text(value: &Value) -> Option<String> {
    match value {
        Value::Timestamp(micros) => date_time(*micros),
        Value::DateTime(micros) => date_time(*micros).map(|text| text + "Z"),
        Value::Date(days) => date(*days),
        Value::Time(micros) => time(*micros),
        _ => None,
    }
}

/// Formats a value for CSV, with `None` for NULL. Dates and times use ISO 8601, or their number outside the years 1 to
/// 9999.
pub fn text_of(value: &Value) -> Option<String> {
    Some(match value {
        Value::Null => return None,
        Value::Text(text) | Value::Json(text) => text.clone(),
        Value::Bytes(bytes) => base64::engine::general_purpose::STANDARD.encode(bytes),
        // A leading `+`, even before a minus sign, tells an import that the number is in the protocol's unit.
        Value::Date(days) => {
            time_text(value).unwrap_or_else(|| match *days > 0 || has_mistakable_number(value) {
                true => format!("+{days}"),
                false => days.to_string(),
            })
        }
        Value::Timestamp(micros) | Value::DateTime(micros) | Value::Time(micros) => {
            time_text(value).unwrap_or_else(|| match has_mistakable_number(value) {
                true => format!("+{micros}"),
                false => micros.to_string(),
            })
        }
        other => {
            let mut bytes = Vec::new();
            append_cell(other, &mut bytes);
            let text = String::from_utf8_lossy(&bytes);
            text.trim_matches('"').to_owned()
        }
    })
}

fn has_four_digits(year: i32) -> bool {
    (1..=9999).contains(&year)
}

fn date_time(micros: i64) -> Option<String> {
    let time = DateTime::from_timestamp_micros(micros)?;
    let text = || format!("{}T{}", time.date_naive(), time.time());
    has_four_digits(time.year()).then(text)
}

fn date(days: i32) -> Option<String> {
    let epoch = NaiveDate::from_ymd_opt(1970, 1, 1)?;
    let date = epoch.checked_add_signed(TimeDelta::try_days(i64::from(days))?)?;
    has_four_digits(date.year()).then(|| date.to_string())
}

fn time(micros: i64) -> Option<String> {
    let midnight = NaiveTime::MIN;
    let (time, overflow) = midnight.overflowing_add_signed(TimeDelta::microseconds(micros));
    (overflow == 0).then(|| time.to_string())
}
