//! Chooses the type that a Parquet column is read as, where its Arrow type alone does not determine it.

use arrow::array::{Array as _, ArrayRef, AsArray as _};
use arrow::datatypes::{DataType as ArrowType, UInt64Type};
use kalam_link::DataType;
use parquet::basic::{ConvertedType, LogicalType};

use super::file::ParquetFile;
use crate::import_export::error::Error;
use crate::import_export::value_encoding;

/// A type that can hold every unsigned 64-bit integer.
const UNSIGNED_BIGINT: DataType = DataType::Decimal {
    precision: 20,
    scale: 0,
};

/// The table column that the values are imported into.
#[derive(Clone, Copy)]
pub enum Destination {
    Existing(DataType),
    /// A column that `--create` adds with the chosen type. A segment's manifest may declare the type.
    New {
        declared: Option<DataType>,
    },
}

/// Chooses the type to read a column as. Returns `None` if no column type can hold its values.
pub fn choose(
    file: &ParquetFile,
    index: usize,
    destination: Destination,
) -> Result<Option<DataType>, Error> {
    use Destination::{Existing, New};
    let field = &file.fields()[index];
    let annotations = file.parquet_type(index).get_basic_info();
    let is_json = annotations.converted_type() == ConvertedType::JSON;
    let is_uuid = matches!(annotations.logical_type_ref(), Some(LogicalType::Uuid));
    // FILE is read as JSON, because a table that `--create` adds cannot own the files of another table.
    let nearest = value_encoding::column(field).map(|column| column.data_type.value_type());
    Ok(match (field.data_type(), destination) {
        (ArrowType::FixedSizeBinary(16), Existing(DataType::Bytes)) => nearest,
        (ArrowType::FixedSizeBinary(16), _) if is_uuid => Some(DataType::Uuid),
        (ArrowType::Binary, _) if annotations.converted_type() == ConvertedType::ENUM => {
            Some(DataType::Text)
        }
        (_, New { .. }) if is_json && nearest == Some(DataType::Text) => Some(DataType::Json),
        (
            ArrowType::Utf8,
            New {
                declared: declared @ Some(DataType::Json | DataType::Uuid),
            },
        ) => declared,
        (ArrowType::UInt64, Existing(DataType::Decimal { .. } | DataType::Text)) => {
            Some(UNSIGNED_BIGINT)
        }
        (ArrowType::UInt64, New { .. }) => find_map(file, index, type_above_bigint)?.or(nearest),
        // The server describes an array column as JSON.
        (list, Existing(DataType::Json)) if value_encoding::list_element(list).is_some() => {
            Some(DataType::Json)
        }
        (list, _) if nearest.is_none() && is_list_of_floats(list) => match destination {
            Existing(embedding @ DataType::Embedding(_))
            | New {
                declared: Some(embedding @ DataType::Embedding(_)),
            } => Some(embedding),
            Existing(_) => None,
            New { .. } => find_map(file, index, type_of_first_list)?,
        },
        _ => nearest,
    })
}

fn is_list_of_floats(arrow: &ArrowType) -> bool {
    matches!(
        arrow,
        ArrowType::List(item) | ArrowType::LargeList(item) | ArrowType::FixedSizeList(item, _)
            if item.data_type().is_floating()
    )
}

/// Reads a column batch by batch until `find` returns a type.
fn find_map(
    file: &ParquetFile,
    index: usize,
    find: fn(&ArrayRef) -> Option<DataType>,
) -> Result<Option<DataType>, Error> {
    for batch in file.read(vec![index])? {
        file.input.monitor.check()?;
        if let Some(found) = find(batch.map_err(Error::Decode)?.column(0)) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

fn type_above_bigint(array: &ArrayRef) -> Option<DataType> {
    let mut values = array.as_primitive::<UInt64Type>().iter().flatten();
    values
        .any(|value| i64::try_from(value).is_err())
        .then_some(UNSIGNED_BIGINT)
}

fn type_of_first_list(array: &ArrayRef) -> Option<DataType> {
    let length_at = |row| match array.data_type() {
        ArrowType::List(_) => array.as_list::<i32>().value(row).len(),
        ArrowType::LargeList(_) => array.as_list::<i64>().value(row).len(),
        _ => array.as_fixed_size_list().value(row).len(),
    };
    let rows = (0..array.len()).filter(|row| array.is_valid(*row));
    let length = rows.map(length_at).find(|length| *length > 0)?;
    u32::try_from(length).ok().map(DataType::Embedding)
}
