//! Encodes the batches of an import into a STREAM table as Arrow IPC, which the server inserts faster than SQL.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, Float64Array, Int64Array, RecordBatch, StringArray};
use arrow::compute::cast;
use arrow::ipc::writer::StreamWriter;
use kalam_link::core::cell::value_from_cell;
use kalam_link::{DataType, Field, Json, Value};

use super::target_columns::Params;
use super::value_encoding::arrow_type;

/// Returns the rows as an IPC stream, or `None` if they need SQL: a row uses a default, or a column has bytes, embeddings,
/// files or values in mixed forms.
pub fn encode(columns: &[Field], rows: &[&Params]) -> Option<Vec<u8>> {
    let mut arrays = Vec::with_capacity(columns.len());
    for (index, field) in columns.iter().enumerate() {
        let cells = rows.iter().map(|row| row.get(index)?.as_ref());
        let cells = cells.collect::<Option<Vec<_>>>()?;
        arrays.push((&field.name, array_of(&cells, field.data_type)?));
    }
    let batch = RecordBatch::try_from_iter(arrays).ok()?;
    let mut writer = StreamWriter::try_new(Vec::new(), &batch.schema()).ok()?;
    writer.write(&batch).ok()?;
    writer.into_inner().ok()
}

fn array_of(cells: &[&Json], data_type: DataType) -> Option<ArrayRef> {
    let strings = || collect::<_, StringArray>(cells, Json::as_str);
    let integer = |cell: &Json| match value_from_cell(cell, data_type).ok()? {
        Value::SmallInt(number) => Some(number.into()),
        Value::Int(number) | Value::Date(number) => Some(number.into()),
        Value::BigInt(number)
        | Value::Timestamp(number)
        | Value::DateTime(number)
        | Value::Time(number) => Some(number),
        _ => None,
    };
    let float = |cell: &Json| match value_from_cell(cell, DataType::Double).ok()? {
        Value::Double(number) => Some(number),
        _ => None,
    };
    let integers = || collect::<i64, Int64Array>(cells, integer);
    match data_type {
        DataType::Boolean => collect::<_, BooleanArray>(cells, Json::as_bool),
        DataType::SmallInt | DataType::Int | DataType::BigInt => integers(),
        DataType::Float | DataType::Double => collect::<_, Float64Array>(cells, float),
        DataType::Text | DataType::Json | DataType::Uuid | DataType::Decimal { .. } => strings(),
        DataType::Timestamp | DataType::DateTime | DataType::Date | DataType::Time => {
            strings().or_else(|| cast(&integers()?, &arrow_type(data_type)).ok())
        }
        DataType::Bytes | DataType::Embedding(_) | DataType::File => None,
    }
}

/// Builds an array, or returns `None` if `read` rejects a value other than NULL.
fn collect<'a, T, A: arrow::array::Array + FromIterator<Option<T>> + 'static>(
    cells: &[&'a Json],
    read: impl Fn(&'a Json) -> Option<T>,
) -> Option<ArrayRef> {
    let values = cells.iter().map(|cell| match cell {
        Json::Null => Some(None),
        other => read(other).map(Some),
    });
    // Arrow's `FromIterator` needs an iterator of known length.
    let values = values.collect::<Option<Vec<_>>>()?;
    Some(Arc::new(A::from_iter(values)))
}
