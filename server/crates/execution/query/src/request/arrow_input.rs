//! Decodes an Arrow IPC stream into [`InputRows`].
//!
//! Dictionaries and string views let a small stream stand for any amount of data. The stream is therefore measured
//! before its values are copied.

mod ipc_stream;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray as _, RecordBatch, make_array};
use arrow::buffer::Buffer;
use arrow::compute::kernels::length::length;
use arrow::compute::{CastOptions, cast_with_options, sum};
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef, Float64Type, Int32Type, Int64Type};
use arrow::error::ArrowError;
use arrow::temporal_conversions::MICROSECONDS_IN_DAY;
use kalam_link_core::{DataType, Value};
use kalam_model::TableDef;
use kalam_query_runtime::Error;
use kalam_store::arrow_types::{arrow_type, data_type_of};
use kalam_store::arrow_values::value_reader;
use twox_hash::XxHash64;

use super::input_rows::{InputColumn, InputRows, InputSize, InputValue};
use super::long_polls;
use ipc_stream::IpcStream;

/// The record batches of a stream. They share the stream's memory.
pub struct ArrowInput {
    body: Buffer,
    columns: Vec<(String, InputType)>,
    batches: Vec<RecordBatch>,
    pub size: InputSize,
}

/// The way in which an Arrow column is read. The INSERT converts its values to the type of the table's column.
#[derive(Clone, Copy)]
enum InputType {
    Plain(DataType),
    Uuid,
    /// Lists of numbers, for an embedding.
    List,
    /// Any other lists, which become the JSON form of an array.
    Array,
}

/// A function that reads the value at a row index, or returns why it is invalid.
type ValueReader = Box<dyn Fn(usize) -> Result<Value, String>>;

impl ArrowInput {
    /// Validates and measures a stream. Fails if its rows would exceed `bytes_max` in a write.
    ///
    /// `table` is the target, if this node knows it. It only allows a list of numbers to skip the JSON form, which vector
    /// columns accept too.
    pub fn parse(body: Buffer, table: Option<&TableDef>, bytes_max: usize) -> Result<Self, Error> {
        guarded(body.len(), || {
            let mut stream = IpcStream::open(body.clone())?;
            let columns = stream.fields().iter().map(|field| column_of(field, table));
            let columns = columns.collect::<Result<Vec<_>, _>>()?;
            let (mut batches, mut size) = (Vec::new(), InputSize::default());
            let check = |size: InputSize| match size.written_bytes_min() > bytes_max {
                true => Err(Error::StatementTooLarge { bytes_max }),
                false => Ok(()),
            };
            while let Some(batch) = stream.next_batch()? {
                for array in batch.columns() {
                    // An array of NULLs can have any length, so the length is checked first.
                    size.values = size.values.saturating_add(array.len());
                    check(size)?;
                    let bytes = heap_bytes(array).map_err(invalid)?;
                    size.heap_bytes = size.heap_bytes.saturating_add(bytes);
                    check(size)?;
                }
                batches.extend((batch.num_rows() > 0).then_some(batch));
            }
            Ok(Self {
                body,
                columns,
                batches,
                size,
            })
        })
    }

    pub fn into_rows(self) -> Result<InputRows, Error> {
        guarded(self.size.memory_bytes(), || {
            let mut size = InputSize {
                heap_bytes: 0,
                ..self.size
            };
            let mut columns = Vec::with_capacity(self.columns.len());
            for (position, (name, input_type)) in self.columns.iter().enumerate() {
                let arrays = self.batches.iter().map(|batch| batch.column(position));
                let arrays = Vec::from_iter(arrays);
                columns.push(match words(*input_type, &arrays) {
                    Some(words) => words,
                    None => values(name, *input_type, &arrays, &mut size)?,
                });
            }
            let names = self.columns.iter().map(|(name, _)| name.clone());
            let mut rows = InputRows::of_columns(names.collect(), columns, size);
            rows.hash = XxHash64::oneshot(0, &self.body);
            Ok(rows)
        })
    }
}

/// Copies a column of numbers or timestamps. Returns `None` for any other column, and for one with a NULL or an invalid value.
fn words(input_type: InputType, arrays: &[&ArrayRef]) -> Option<InputColumn> {
    let InputType::Plain(data_type) = input_type else {
        return None;
    };
    let restore: fn(i64) -> Value = match data_type {
        DataType::Int => |word| Value::Int(word as i32),
        DataType::BigInt => Value::BigInt,
        DataType::Double => |word| Value::Double(f64::from_bits(word as u64)),
        DataType::Timestamp => Value::Timestamp,
        DataType::DateTime => Value::DateTime,
        _ => return None,
    };
    let mut words = Vec::new();
    for array in arrays {
        if !array.data_type().is_primitive() || array.null_count() > 0 {
            return None;
        }
        let array = cast(array, &arrow_type(data_type)).ok()?;
        match array.as_primitive_opt::<Int32Type>() {
            Some(narrow) => words.extend(narrow.values().iter().copied().map(i64::from)),
            None => words.extend(&array.to_data().buffer::<i64>(0)[..array.len()]),
        }
    }
    Some(InputColumn::Words(words, restore))
}

/// Reads a column of any type, and adds its heap memory to `size`.
fn values(
    name: &str,
    input_type: InputType,
    arrays: &[&ArrayRef],
    size: &mut InputSize,
) -> Result<InputColumn, Error> {
    let mut values = Vec::with_capacity(arrays.iter().map(|array| array.len()).sum());
    for array in arrays {
        let read = reader(input_type, array)
            .map_err(|error| invalid(format!("column '{name}': {error}")))?;
        let nulls = array.logical_nulls();
        for index in 0..array.len() {
            let value = match &nulls {
                Some(nulls) if nulls.is_null(index) => Value::Null,
                _ => read(index).map_err(|reason| invalid_value(values.len(), name, reason))?,
            };
            size.heap_bytes += value.heap_bytes();
            values.push(InputValue::Owned(value));
        }
    }
    Ok(InputColumn::Values(values))
}

fn column_of(field: &Field, table: Option<&TableDef>) -> Result<(String, InputType), Error> {
    let column = table.and_then(|def| def.columns.get(def.column_index(field.name())?));
    let input_type = match list_item(field.data_type()) {
        None => scalar_type(field),
        Some(item) if matches!(item.data_type(), ArrowType::Dictionary(..)) => None,
        Some(item)
            if item.data_type().is_numeric()
                && column.is_some_and(|own| own.element().is_none()) =>
        {
            Some(InputType::List)
        }
        Some(item) => scalar_type(item).map(|_| InputType::Array),
    };
    let name = field.name();
    let input_type = input_type.ok_or_else(|| {
        invalid(format!(
            "column '{name}' has the unsupported type {}",
            field.data_type()
        ))
    })?;
    Ok((name.clone(), input_type))
}

fn list_item(data_type: &ArrowType) -> Option<&FieldRef> {
    match data_type {
        ArrowType::List(item) | ArrowType::LargeList(item) | ArrowType::FixedSizeList(item, _) => {
            Some(item)
        }
        _ => None,
    }
}

fn scalar_type(field: &Field) -> Option<InputType> {
    match field.data_type() {
        ArrowType::FixedSizeBinary(16) if field.extension_type_name() == Some("arrow.uuid") => {
            Some(InputType::Uuid)
        }
        ArrowType::Dictionary(_, values) if values.is_nested() => None,
        other if list_item(other).is_some() => None,
        // The metadata is ignored. A field that claimed to be JSON would skip the validation of its strings.
        other => data_type_of(&Field::new("", other.clone(), true)).map(InputType::Plain),
    }
}

/// Returns the size of an array's strings, bytes or lists.
fn heap_bytes(array: &ArrayRef) -> Result<usize, ArrowError> {
    let Ok(lengths) = length(array) else {
        // The type has no length.
        return Ok(0);
    };
    let lengths = cast(&lengths, &ArrowType::Int64)?;
    let total = sum(lengths.as_primitive::<Int64Type>()).unwrap_or(0) as usize;
    let Some(item) = list_item(array.data_type()) else {
        return Ok(total);
    };
    let mut bytes = total.saturating_mul(size_of::<f32>());
    if !item.data_type().is_numeric() {
        // Elements that no list uses are converted too, and there can be any number of NULLs.
        let items = make_array(array.to_data().child_data()[0].clone());
        bytes = bytes.max(items.len()).saturating_add(heap_bytes(&items)?);
    }
    Ok(bytes)
}

fn reader(input_type: InputType, array: &ArrayRef) -> Result<ValueReader, ArrowError> {
    // A cast would expand the dictionary entries and the views that no row uses, which were not measured.
    if let Some(dictionary) = array.as_any_dictionary_opt() {
        let read = reader(input_type, dictionary.values())?;
        let keys = cast(dictionary.keys(), &ArrowType::Int64)?;
        let keys = keys.as_primitive::<Int64Type>().values().clone();
        return Ok(Box::new(move |row| read(keys[row] as usize)));
    }
    if let Some(views) = array.as_binary_view_opt().cloned() {
        return Ok(Box::new(move |row| {
            match (input_type, views.value(row).to_vec()) {
                (InputType::Plain(DataType::Bytes), bytes) => Ok(Value::Bytes(bytes)),
                (_, text) => String::from_utf8(text)
                    .map(Value::Text)
                    .map_err(|error| error.to_string()),
            }
        }));
    }
    Ok(match input_type {
        InputType::Plain(data_type) => {
            // This cast turns an invalid value into NULL, so that the error can name its row.
            let (source, to) = (Arc::clone(array), arrow_type(data_type));
            let converted = arrow::compute::cast(array, &to)?;
            let read = value_reader(data_type, &converted);
            Box::new(move |row| match read(row) {
                _ if converted.is_null(row) => cast(&source.slice(row, 1), &to)
                    .map(|_| Value::Null)
                    .map_err(|error| error.to_string()),
                Ok(Value::Time(micros)) if !(0..MICROSECONDS_IN_DAY).contains(&micros) => {
                    Err("the time is not within a day".to_owned())
                }
                value => value.map_err(|error| error.to_string()),
            })
        }
        InputType::Uuid => {
            let array = array.as_fixed_size_binary().clone();
            Box::new(move |row| {
                let bytes = array.value(row).try_into();
                Ok(Value::Uuid(bytes.expect("the type has 16 bytes")))
            })
        }
        InputType::List => {
            let lists = cast(array, &ArrowType::new_list(ArrowType::Float64, true))?;
            Box::new(move |row| embedding(&lists.as_list::<i32>().value(row)))
        }
        InputType::Array => array_reader(array)?,
    })
}

fn array_reader(array: &ArrayRef) -> Result<ValueReader, ArrowError> {
    let item = list_item(array.data_type()).expect("the column has lists");
    let item_type = scalar_type(item).expect("the type of the elements was checked");
    let lists = cast(array, &ArrowType::List(Arc::clone(item)))?;
    let lists = lists.as_list::<i32>().clone();
    let (nulls, read) = (
        lists.values().logical_nulls(),
        reader(item_type, lists.values())?,
    );
    let element = move |index: usize| match &nulls {
        Some(nulls) if nulls.is_null(index) => Ok(Value::Null),
        _ => read(index),
    };
    Ok(Box::new(move |row| {
        let offsets = lists.value_offsets();
        let range = offsets[row] as usize..offsets[row + 1] as usize;
        kalam_sql::array::check_count(range.len()).map_err(|error| error.to_string())?;
        let elements = range.map(&element).collect::<Result<_, String>>()?;
        kalam_sql::array::encode_input(elements).map_err(|error| error.to_string())
    }))
}

fn embedding(numbers: &ArrayRef) -> Result<Value, String> {
    let narrow = |number: Option<f64>| match number {
        Some(wide) if (wide as f32).is_finite() || !wide.is_finite() => Ok(wide as f32),
        _ => Err("a list element is NULL, or out of range for REAL".to_owned()),
    };
    let numbers = numbers.as_primitive::<Float64Type>().iter().map(narrow);
    numbers.collect::<Result<_, _>>().map(Value::Embedding)
}

/// Casts an array. A value that does not fit is an error instead of NULL.
fn cast(array: &dyn Array, to: &ArrowType) -> Result<ArrayRef, ArrowError> {
    let options = CastOptions {
        safe: false,
        ..CastOptions::default()
    };
    cast_with_options(array, to, &options)
}

/// Runs a step whose input has `bytes` bytes. arrow-ipc panics on some malformed messages, such as a schema with a 7-bit
/// integer type.
fn guarded<T>(bytes: usize, step: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    long_polls::parse(bytes, || catch_unwind(AssertUnwindSafe(step)))
        .unwrap_or_else(|_| Err(invalid("a message is malformed")))
}

fn invalid(reason: impl ToString) -> Error {
    Error::ArrowInput {
        reason: reason.to_string(),
        row: None,
    }
}

fn invalid_value(index: usize, column: &str, reason: impl std::fmt::Display) -> Error {
    let row = index as u64 + 1;
    Error::ArrowInput {
        reason: format!("row {row}: column '{column}': {reason}"),
        row: Some(row),
    }
}
