//! Converts between KalamDB values and Arrow, for results.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType as ArrowType, Field as ArrowField, Schema, SchemaRef, TimeUnit};
use kalam_arrow_results::{collect_values, planned_column, planned_field, wire_type};
use kalam_link_core::diagnostics::ErrorKind;
use kalam_link_core::value::FieldFlag;
use kalam_link_core::{DataType, ErrorCode, Value};
use kalam_model::{ColumnDef, ColumnType, Field};
use kalam_store::arrow_types::arrow_type;
use kalam_store::arrow_values::{InvalidArrowValue, value_reader};

use super::json_encoding::{self, PRIMARY_KEY_METADATA};
use crate::error::Error;

/// Converts `batch` to rows of values with the types in `fields`.
pub fn rows_of(fields: &[Field], batch: &RecordBatch) -> Result<Vec<Vec<Value>>, Error> {
    let mut rows = vec![Vec::with_capacity(fields.len()); batch.num_rows()];
    for (field, column) in fields.iter().zip(batch.columns()) {
        let read = reader(field.data_type, column)?;
        for (index, row) in rows.iter_mut().enumerate() {
            row.push(read(index)?);
        }
    }
    Ok(rows)
}

/// Returns the memory used by a row of values.
pub fn row_bytes(row: &[Value]) -> usize {
    let cells = row
        .iter()
        .map(|cell| size_of::<Value>() + cell.heap_bytes());
    size_of::<Vec<Value>>() + cells.sum::<usize>()
}

/// A function that reads the value at a row index from one column.
type ColumnReader = Box<dyn Fn(usize) -> Result<Value, Error>>;

fn reader(data_type: DataType, column: &ArrayRef) -> Result<ColumnReader, Error> {
    let expected = arrow_type(data_type);
    let text_like = matches!(
        data_type,
        DataType::Text | DataType::Json | DataType::File | DataType::Uuid
    );
    let read = if *column.data_type() == expected {
        typed_reader(data_type, column)
    } else if text_like && !is_text(column.data_type()) {
        encoded_reader(data_type, column)?
    } else {
        let exact = CastOptions {
            safe: false,
            ..CastOptions::default()
        };
        let cast =
            cast_with_options(column, &expected, &exact).map_err(|error| Error::Execution {
                kind: ErrorKind::from_message(ErrorCode::SqlExecutionError, &error.to_string()),
                message: error.to_string(),
            })?;
        typed_reader(data_type, &cast)
    };
    let nulls = column.logical_nulls();
    Ok(Box::new(move |row| match &nulls {
        Some(nulls) if nulls.is_null(row) => Ok(Value::Null),
        _ => read(row),
    }))
}

fn is_text(arrow: &ArrowType) -> bool {
    match arrow {
        ArrowType::Utf8 | ArrowType::LargeUtf8 | ArrowType::Utf8View | ArrowType::Null => true,
        ArrowType::Dictionary(_, values) => is_text(values),
        _ => false,
    }
}

/// Returns a reader for lists, structs, maps and intervals, which produces their wire format.
fn encoded_reader(data_type: DataType, column: &ArrayRef) -> Result<ColumnReader, Error> {
    let write = json_encoding::writer(column)?;
    Ok(Box::new(move |row| {
        let mut cell = Vec::new();
        write(row, &mut cell);
        let json = String::from_utf8(cell).expect("encoded values are UTF-8");
        if data_type == DataType::Json {
            return Ok(Value::Json(json));
        }
        Ok(Value::Text(json.trim_matches('"').to_owned()))
    }))
}

fn typed_reader(data_type: DataType, column: &ArrayRef) -> ColumnReader {
    let read = value_reader(data_type, column);
    Box::new(move |row| {
        read(row).map_err(|error| Error::Execution {
            message: error.to_string(),
            kind: Some(match error {
                InvalidArrowValue::Decimal => ErrorKind::NumericValueOutOfRange,
                InvalidArrowValue::Uuid(_) => ErrorKind::InvalidTextRepresentation,
            }),
        })
    })
}

/// Converts a value that the planner computed to the type of `column`. JSON is validated, because the planner treats
/// any string as JSON.
pub fn coerce_computed(value: Value, column: &ColumnDef) -> Result<Value, kalam_sql::Error> {
    match value {
        Value::Json(text) if column.data_type == DataType::Json => {
            kalam_sql::coerce(Value::Text(text), column)
        }
        other => kalam_sql::coerce_written(other, column),
    }
}

/// Returns the Arrow field for a result column.
pub(crate) fn arrow_field(field: &Field) -> ArrowField {
    let nullable = !field.flags.contains(&FieldFlag::NotNull);
    let own = ColumnType {
        declared: field.declared.clone(),
        ..field.data_type.into()
    };
    let mut arrow = planned_field(&field.name, &own, nullable);
    if field.flags.contains(&FieldFlag::PrimaryKey) {
        arrow
            .metadata_mut()
            .insert(PRIMARY_KEY_METADATA.to_owned(), String::new());
    }
    arrow
}

/// Builds a batch from rows of values, for Arrow results of statements that bypass the planner.
pub fn batch_of(fields: &[Field], rows: &[Vec<Value>]) -> Result<(SchemaRef, RecordBatch), Error> {
    let schema = Arc::new(Schema::new(
        fields.iter().map(arrow_field).collect::<Vec<_>>(),
    ));
    let mut columns = Vec::with_capacity(fields.len());
    for (index, field) in fields.iter().enumerate() {
        let values = rows
            .iter()
            .map(|row| row.get(index).unwrap_or(&Value::Null));
        columns.push(planned_column(
            collect_values(values, field.data_type)?,
            schema.field(index),
        )?);
    }
    let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
    let batch = RecordBatch::try_new_with_options(Arc::clone(&schema), columns, &options)
        .map_err(Error::library)?;
    Ok((schema, batch))
}

/// Returns the KalamDB type that exactly matches a type that the planner inferred for a parameter or literal, if there
/// is one.
#[must_use]
pub fn kalam_type(field: &ArrowField) -> Option<DataType> {
    match field.data_type() {
        ArrowType::Null => None,
        ArrowType::Timestamp(
            TimeUnit::Second | TimeUnit::Millisecond | TimeUnit::Nanosecond,
            _,
        ) => None,
        _ => Some(wire_type(field)).filter(|expected| arrow_type(*expected) == *field.data_type()),
    }
}
