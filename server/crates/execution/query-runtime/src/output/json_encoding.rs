//! Encodes Arrow batches in the JSON wire format, and describes their columns.
//!
//! Each column's type is inspected once per batch to select a writer. The rows are then written directly into the
//! response buffer. Values use the formats defined in `kalam_link_core::cell`.

use arrow::array::{Array, ArrayRef, AsArray as _, RecordBatch};
use arrow::datatypes::{
    self as types, ArrowPrimitiveType, DataType as ArrowType, IntervalUnit, Schema, TimeUnit,
};
use kalam_arrow_results::{declared_type, wire_type};
use kalam_link_core::value::FieldFlag;
use kalam_link_core::{BytesEncoding, Value, append_cell, cell};
use kalam_model::Field;
use kalam_sql::functions::iso_interval;
use serde_json::value::RawValue;

use crate::error::Error;
use crate::limits::STREAMED_ROW_BYTES_MAX;

pub(crate) use kalam_store::arrow_types::TYPE_METADATA as TYPE_KEY;

/// The Arrow field metadata key that marks a primary key column.
pub const PRIMARY_KEY_METADATA: &str = "kalam:pk";

/// The size above which a batch is split before it is encoded or copied.
const PART_BYTES: usize = 1 << 20;

/// The maximum size of a batch as NDJSON. Encoding expands the data, by up to four times for BYTES.
const LINES_BYTES_MAX: usize = 4 * STREAMED_ROW_BYTES_MAX;

/// A function that appends the JSON for the value at a row index.
type Writer = Box<dyn Fn(usize, &mut Vec<u8>)>;

/// Appends the rows of `batch` as comma-separated JSON arrays, with a leading comma unless `out` is empty. After each
/// value, `check` receives the length of `out` and may reject it. `array_bytes` applies to the elements of arrays.
pub fn json_rows(
    batch: &RecordBatch,
    encoding: BytesEncoding,
    array_bytes: BytesEncoding,
    mut check: impl FnMut(usize) -> Result<(), Error>,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let writers = writers(batch, encoding, array_bytes)?;
    for row in 0..batch.num_rows() {
        if !out.is_empty() {
            out.push(b',');
        }
        write_row(&writers, row, out, &mut check)?;
    }
    Ok(())
}

/// Appends the rows of `batch` as JSON arrays, one per line.
pub fn ndjson_rows(
    batch: &RecordBatch,
    encoding: BytesEncoding,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let writers = writers(batch, encoding, BytesEncoding::Array)?;
    for row in 0..batch.num_rows() {
        write_row(&writers, row, out, |bytes| {
            require_row_fits(bytes <= LINES_BYTES_MAX, STREAMED_ROW_BYTES_MAX)
        })?;
        out.push(b'\n');
    }
    Ok(())
}

fn require_row_fits(fits: bool, bytes_max: usize) -> Result<(), Error> {
    if fits {
        Ok(())
    } else {
        Err(Error::RowTooLarge { bytes_max })
    }
}

/// Splits a batch into parts that are small enough to encode or copy.
pub fn split_batch(batch: RecordBatch, row_bytes_max: usize) -> Result<Vec<RecordBatch>, Error> {
    let (bytes, half) = (batch_bytes(&batch), batch.num_rows() / 2);
    if bytes <= PART_BYTES || half == 0 {
        require_row_fits(bytes <= row_bytes_max, row_bytes_max)?;
        return Ok(vec![batch]);
    }
    let (first, second) = (
        batch.slice(0, half),
        batch.slice(half, batch.num_rows() - half),
    );
    // Each half of a view or dictionary array keeps all values, so splitting it would only repeat them.
    if bytes <= row_bytes_max && batch_bytes(&first) + batch_bytes(&second) > bytes / 2 * 3 {
        return Ok(vec![batch]);
    }
    let mut parts = split_batch(first, row_bytes_max)?;
    parts.extend(split_batch(second, row_bytes_max)?);
    Ok(parts)
}

/// Returns the size of a copy of a batch. Memory that several columns share counts once for each column.
pub fn batch_bytes(batch: &RecordBatch) -> usize {
    batch.columns().iter().map(written_bytes).sum()
}

fn written_bytes(array: &ArrayRef) -> usize {
    if let Some(list) = array.as_list_opt::<i32>() {
        let offsets = list.value_offsets();
        let (first, last) = (offsets[0], offsets[list.len()]);
        let items = index(first.into())..index(last.into());
        return written_bytes(&list.values().slice(items.start, items.len()));
    }
    match array.data_type() {
        // All data buffers of a view array are written, however few rows it has.
        ArrowType::Utf8View | ArrowType::BinaryView => array.get_buffer_memory_size(),
        _ => {
            let sliced = array.to_data().get_slice_memory_size();
            sliced.unwrap_or_else(|_| array.get_buffer_memory_size())
        }
    }
}

/// Appends the value of a result column. An array is nested, as a list is, whereas other JSON is a string.
#[inline]
pub fn append_value(field: &Field, value: &Value, encoding: BytesEncoding, out: &mut Vec<u8>) {
    match value {
        Value::Json(array) if field.is_array() => out.extend_from_slice(array.as_bytes()),
        Value::Bytes(_) => append_cell(&encoding.apply(value), out),
        _ => append_cell(value, out),
    }
}

/// Appends rows of values in the same format as [`json_rows`].
pub fn json_value_rows(rows: &[Vec<Value>], out: &mut Vec<u8>) {
    for row in rows {
        if !out.is_empty() {
            out.push(b',');
        }
        out.push(b'[');
        for (column, value) in row.iter().enumerate() {
            if column > 0 {
                out.push(b',');
            }
            append_cell(value, out);
        }
        out.push(b']');
    }
}

/// Wraps the output of [`json_rows`] or [`json_value_rows`] in a JSON array.
pub fn raw_rows(mut rows: Vec<u8>) -> Box<RawValue> {
    rows.reserve_exact("[]".len());
    rows.insert(0, b'[');
    rows.push(b']');
    raw_array(rows)
}

/// Converts a complete JSON array that this crate's writers have produced.
pub(super) fn raw_array(text: Vec<u8>) -> Box<RawValue> {
    let text = String::from_utf8(text).expect("encoded values are UTF-8");
    // SAFETY: this crate's writers produced the text, which is one JSON array without leading or trailing whitespace.
    // Builds with debug assertions, including test builds, verify that. Validating it here would cost as much as
    // writing it did.
    unsafe { RawValue::from_string_unchecked(text) }
}

/// Returns the wire description of a result's columns.
pub fn fields_of(schema: &Schema) -> Vec<Field> {
    let describe = |(index, field): (usize, &types::FieldRef)| {
        let mut flags = Vec::new();
        if field.metadata().contains_key(PRIMARY_KEY_METADATA) {
            flags.push(FieldFlag::PrimaryKey);
        }
        if field.metadata().contains_key(TYPE_KEY) && !field.is_nullable() {
            flags.push(FieldFlag::NotNull);
        }
        Field {
            flags,
            declared: declared_type(field),
            ..Field::new(field.name(), wire_type(field), index)
        }
    };
    schema.fields().iter().enumerate().map(describe).collect()
}

fn writers(
    batch: &RecordBatch,
    encoding: BytesEncoding,
    array_bytes: BytesEncoding,
) -> Result<Vec<Writer>, Error> {
    let columns = batch.columns().iter();
    columns
        .map(|column| match column.data_type() {
            ArrowType::List(_) => column_writer(column, array_bytes),
            other if other.is_nested() => writer(column),
            _ => column_writer(column, encoding),
        })
        .collect()
}

/// Writes one row. After each value, `check` receives the length of `out` and may reject it.
fn write_row(
    writers: &[Writer],
    row: usize,
    out: &mut Vec<u8>,
    mut check: impl FnMut(usize) -> Result<(), Error>,
) -> Result<(), Error> {
    out.push(b'[');
    for (column, write) in writers.iter().enumerate() {
        if column > 0 {
            out.push(b',');
        }
        write(row, out);
        check(out.len())?;
    }
    out.push(b']');
    Ok(())
}

/// Returns a writer for values nested in JSON. Bytes are always arrays there, because no schema would identify a string
/// as base64.
pub(crate) fn writer(array: &ArrayRef) -> Result<Writer, Error> {
    column_writer(array, BytesEncoding::Array)
}

/// Returns a writer for the values of `array`, including NULLs.
fn column_writer(array: &ArrayRef, encoding: BytesEncoding) -> Result<Writer, Error> {
    if let ArrowType::Dictionary(_, values) = array.data_type() {
        let plain = arrow::compute::cast(array, values).map_err(Error::library)?;
        return column_writer(&plain, encoding);
    }
    if let ArrowType::RunEndEncoded(_, values) = array.data_type() {
        let plain = arrow::compute::cast(array, values.data_type()).map_err(Error::library)?;
        return column_writer(&plain, encoding);
    }
    let write = value_writer(array, encoding)?;
    Ok(match array.logical_nulls() {
        Some(nulls) if nulls.null_count() > 0 => Box::new(move |row, out| {
            if nulls.is_null(row) {
                out.extend_from_slice(b"null")
            } else {
                write(row, out)
            }
        }),
        _ => write,
    })
}

/// Returns a writer for the non-NULL values of `array`.
fn value_writer(array: &ArrayRef, encoding: BytesEncoding) -> Result<Writer, Error> {
    Ok(match array.data_type() {
        ArrowType::Null => Box::new(|_, out| out.extend_from_slice(b"null")),
        ArrowType::Boolean => {
            let array = array.as_boolean().clone();
            Box::new(move |row, out| {
                out.extend_from_slice(if array.value(row) { b"true" } else { b"false" })
            })
        }
        ArrowType::Int8 => plain::<types::Int8Type>(array),
        ArrowType::Int16 => plain::<types::Int16Type>(array),
        ArrowType::Int32 => plain::<types::Int32Type>(array),
        ArrowType::Int64 => quoted::<types::Int64Type>(array),
        ArrowType::UInt8 => quoted::<types::UInt8Type>(array),
        ArrowType::UInt16 => quoted::<types::UInt16Type>(array),
        ArrowType::UInt32 => quoted::<types::UInt32Type>(array),
        ArrowType::UInt64 => quoted::<types::UInt64Type>(array),
        ArrowType::Float16 => {
            let array = array.as_primitive::<types::Float16Type>().clone();
            Box::new(move |row, out| append_cell(&Value::Float(array.value(row).to_f32()), out))
        }
        ArrowType::Float32 => {
            let array = array.as_primitive::<types::Float32Type>().clone();
            Box::new(move |row, out| append_cell(&Value::Float(array.value(row)), out))
        }
        ArrowType::Float64 => {
            let array = array.as_primitive::<types::Float64Type>().clone();
            Box::new(move |row, out| append_cell(&Value::Double(array.value(row)), out))
        }
        ArrowType::Decimal32(..) => decimal::<types::Decimal32Type>(array),
        ArrowType::Decimal64(..) => decimal::<types::Decimal64Type>(array),
        ArrowType::Decimal128(..) => decimal::<types::Decimal128Type>(array),
        ArrowType::Decimal256(..) => decimal::<types::Decimal256Type>(array),
        ArrowType::Utf8 | ArrowType::LargeUtf8 | ArrowType::Utf8View => text_writer(array),
        ArrowType::Binary
        | ArrowType::LargeBinary
        | ArrowType::BinaryView
        | ArrowType::FixedSizeBinary(_) => bytes_writer(array, encoding),
        ArrowType::Date32
        | ArrowType::Date64
        | ArrowType::Time32(_)
        | ArrowType::Time64(_)
        | ArrowType::Timestamp(..) => time_writer(array),
        ArrowType::Duration(_) | ArrowType::Interval(_) => interval_writer(array),
        ArrowType::List(_) | ArrowType::LargeList(_) | ArrowType::FixedSizeList(..) => {
            list_writer(array, encoding)?
        }
        ArrowType::Struct(_) => struct_writer(array)?,
        ArrowType::Map(..) => map_writer(array)?,
        other => {
            return Err(Error::unsupported(format!(
                "a result column of type {other}"
            )));
        }
    })
}

fn plain<T: ArrowPrimitiveType<Native: serde::Serialize>>(array: &ArrayRef) -> Writer {
    let array = array.as_primitive::<T>().clone();
    Box::new(move |row, out| append_number(&array.value(row), out))
}

fn quoted<T: ArrowPrimitiveType<Native: serde::Serialize>>(array: &ArrayRef) -> Writer {
    let array = array.as_primitive::<T>().clone();
    Box::new(move |row, out| {
        out.push(b'"');
        append_number(&array.value(row), out);
        out.push(b'"');
    })
}

fn append_number(number: &impl serde::Serialize, out: &mut Vec<u8>) {
    serde_json::to_writer(out, number).expect("writing a number to memory cannot fail");
}

fn append_quoted(text: &str, out: &mut Vec<u8>) {
    out.push(b'"');
    out.extend_from_slice(text.as_bytes());
    out.push(b'"');
}

fn decimal<T: types::DecimalType + ArrowPrimitiveType>(array: &ArrayRef) -> Writer {
    let array = array.as_primitive::<T>().clone();
    Box::new(move |row, out| append_quoted(&array.value_as_string(row), out))
}

fn text_writer(array: &ArrayRef) -> Writer {
    match array.data_type() {
        ArrowType::Utf8 => {
            let array = array.as_string::<i32>().clone();
            Box::new(move |row, out| cell::append_text(array.value(row), out))
        }
        ArrowType::LargeUtf8 => {
            let array = array.as_string::<i64>().clone();
            Box::new(move |row, out| cell::append_text(array.value(row), out))
        }
        _ => {
            let array = array.as_string_view().clone();
            Box::new(move |row, out| cell::append_text(array.value(row), out))
        }
    }
}

fn bytes_writer(array: &ArrayRef, encoding: BytesEncoding) -> Writer {
    match array.data_type() {
        ArrowType::Binary => {
            let array = array.as_binary::<i32>().clone();
            Box::new(move |row, out| encoding.append(array.value(row), out))
        }
        ArrowType::LargeBinary => {
            let array = array.as_binary::<i64>().clone();
            Box::new(move |row, out| encoding.append(array.value(row), out))
        }
        ArrowType::BinaryView => {
            let array = array.as_binary_view().clone();
            Box::new(move |row, out| encoding.append(array.value(row), out))
        }
        _ => {
            let array = array.as_fixed_size_binary().clone();
            Box::new(move |row, out| encoding.append(array.value(row), out))
        }
    }
}

/// Returns a writer that encodes dates as days, and all other time types as microseconds.
fn time_writer(array: &ArrayRef) -> Writer {
    match array.data_type() {
        ArrowType::Date32 => plain::<types::Date32Type>(array),
        ArrowType::Date64 => scaled::<types::Date64Type>(array, 1, 86_400_000),
        ArrowType::Time32(TimeUnit::Second) => {
            scaled::<types::Time32SecondType>(array, 1_000_000, 1)
        }
        ArrowType::Time32(_) => scaled::<types::Time32MillisecondType>(array, 1_000, 1),
        ArrowType::Time64(TimeUnit::Nanosecond) => {
            scaled::<types::Time64NanosecondType>(array, 1, 1_000)
        }
        ArrowType::Time64(_) => plain::<types::Time64MicrosecondType>(array),
        ArrowType::Timestamp(TimeUnit::Second, _) => {
            scaled::<types::TimestampSecondType>(array, 1_000_000, 1)
        }
        ArrowType::Timestamp(TimeUnit::Millisecond, _) => {
            scaled::<types::TimestampMillisecondType>(array, 1_000, 1)
        }
        ArrowType::Timestamp(TimeUnit::Nanosecond, _) => {
            scaled::<types::TimestampNanosecondType>(array, 1, 1_000)
        }
        _ => plain::<types::TimestampMicrosecondType>(array),
    }
}

fn scaled<T: ArrowPrimitiveType<Native: Into<i64>>>(
    array: &ArrayRef,
    factor: i64,
    divisor: i64,
) -> Writer {
    let array = array.as_primitive::<T>().clone();
    Box::new(move |row, out| {
        let number: i64 = array.value(row).into();
        // Use 128 bits, so that converting seconds far in the future to microseconds cannot overflow.
        append_number(
            &(i128::from(number) * i128::from(factor)).div_euclid(i128::from(divisor)),
            out,
        );
    })
}

fn interval_writer(array: &ArrayRef) -> Writer {
    macro_rules! parts {
        ($type:ty, $split:expr) => {{
            let array = array.as_primitive::<$type>().clone();
            Box::new(move |row, out: &mut Vec<u8>| {
                let (months, days, nanos): (i64, i64, i128) = $split(array.value(row));
                append_quoted(&iso_interval(months, days, nanos), out);
            })
        }};
    }
    match array.data_type() {
        ArrowType::Interval(IntervalUnit::YearMonth) => {
            parts!(types::IntervalYearMonthType, |months: i32| (
                i64::from(months),
                0,
                0
            ))
        }
        ArrowType::Interval(IntervalUnit::DayTime) => {
            parts!(types::IntervalDayTimeType, |v: types::IntervalDayTime| (
                0,
                i64::from(v.days),
                i128::from(v.milliseconds) * 1_000_000
            ))
        }
        ArrowType::Interval(IntervalUnit::MonthDayNano) => {
            parts!(
                types::IntervalMonthDayNanoType,
                |v: types::IntervalMonthDayNano| (
                    i64::from(v.months),
                    i64::from(v.days),
                    i128::from(v.nanoseconds)
                )
            )
        }
        ArrowType::Duration(TimeUnit::Second) => {
            parts!(types::DurationSecondType, duration::<1_000_000_000>)
        }
        ArrowType::Duration(TimeUnit::Millisecond) => {
            parts!(types::DurationMillisecondType, duration::<1_000_000>)
        }
        ArrowType::Duration(TimeUnit::Microsecond) => {
            parts!(types::DurationMicrosecondType, duration::<1_000>)
        }
        _ => parts!(types::DurationNanosecondType, duration::<1>),
    }
}

/// Splits the difference of two timestamps into months, days and nanoseconds. As in PostgreSQL, 24 hours become a day.
fn duration<const UNIT_NANOS: i128>(units: i64) -> (i64, i64, i128) {
    const DAY_NANOS: i128 = 86_400_000_000_000;
    let nanos = i128::from(units) * UNIT_NANOS;
    (0, (nanos / DAY_NANOS) as i64, nanos % DAY_NANOS)
}

fn list_writer(array: &ArrayRef, encoding: BytesEncoding) -> Result<Writer, Error> {
    let range: Box<dyn Fn(usize) -> std::ops::Range<usize>>;
    let values: ArrayRef;
    match array.data_type() {
        ArrowType::List(_) => {
            let list = array.as_list::<i32>().clone();
            values = list.values().clone();
            range = Box::new(move |row| {
                let offsets = list.value_offsets();
                index(offsets[row].into())..index(offsets[row + 1].into())
            });
        }
        ArrowType::LargeList(_) => {
            let list = array.as_list::<i64>().clone();
            values = list.values().clone();
            range = Box::new(move |row| {
                let offsets = list.value_offsets();
                index(offsets[row])..index(offsets[row + 1])
            });
        }
        _ => {
            let list = array.as_fixed_size_list().clone();
            values = list.values().clone();
            let length = index(list.value_length().into());
            range = Box::new(move |row| {
                let start = list.value_offset_at(row);
                start..start + length
            });
        }
    }
    let write = column_writer(&values, encoding)?;
    Ok(Box::new(move |row, out| {
        out.push(b'[');
        for (position, item) in range(row).enumerate() {
            if position > 0 {
                out.push(b',');
            }
            write(item, out);
        }
        out.push(b']');
    }))
}

fn index(offset: i64) -> usize {
    usize::try_from(offset).expect("Arrow offsets are never negative")
}

fn struct_writer(array: &ArrayRef) -> Result<Writer, Error> {
    let array = array.as_struct();
    let mut members = Vec::with_capacity(array.num_columns());
    for (field, column) in array.fields().iter().zip(array.columns()) {
        let mut name = Vec::new();
        cell::append_text(field.name(), &mut name);
        name.push(b':');
        members.push((name, writer(column)?));
    }
    Ok(Box::new(move |row, out| {
        out.push(b'{');
        for (position, (name, write)) in members.iter().enumerate() {
            if position > 0 {
                out.push(b',');
            }
            out.extend_from_slice(name);
            write(row, out);
        }
        out.push(b'}');
    }))
}

fn map_writer(array: &ArrayRef) -> Result<Writer, Error> {
    let map = array.as_map().clone();
    let (write_key, write_value) = (writer(map.keys())?, writer(map.values())?);
    Ok(Box::new(move |row, out| {
        let offsets = map.value_offsets();
        out.push(b'{');
        for (position, entry) in
            (index(offsets[row].into())..index(offsets[row + 1].into())).enumerate()
        {
            if position > 0 {
                out.push(b',');
            }
            let start = out.len();
            write_key(entry, out);
            // JSON object keys must be strings, whatever the map's key type is.
            if out.get(start) != Some(&b'"') {
                let key = String::from_utf8_lossy(&out[start..]).into_owned();
                out.truncate(start);
                cell::append_text(&key, out);
            }
            out.push(b':');
            write_value(entry, out);
        }
        out.push(b'}');
    }))
}

#[cfg(test)]
mod tests;
