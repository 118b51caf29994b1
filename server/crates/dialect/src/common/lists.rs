//! Converts arrays from their stored form to Arrow lists.
//!
//! The element type is in the metadata of the list's field, because DataFusion's functions drop that of the item field.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, ListArray};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{DataType as ArrowType, Field};
use datafusion::common::{Result, ScalarValue};
use kalam_model::{ColumnType, DataType, DeclaredType, Value};
use kalam_store::arrow_types::{arrow_type, typed_field, with_declared};

use super::scalar_values::scalar_of;
use super::wire_types::declared_type;
use crate::error::Error;

/// Returns the field that a column has in a plan, where an array is a list.
#[must_use]
pub fn planned_field(name: &str, own: &ColumnType, nullable: bool) -> Field {
    let field = typed_field(name, own.data_type, nullable).with_data_type(planned_type(own));
    with_declared(field, own.declared.as_ref())
}

pub(crate) fn list_field(element: ColumnType) -> Field {
    planned_field(
        "",
        &ColumnType::declared(DataType::Json, DeclaredType::array_of(element)),
        true,
    )
}

pub(super) fn planned_type(own: &ColumnType) -> ArrowType {
    match &own.declared {
        Some(DeclaredType::Array(element)) => ArrowType::new_list(planned_type(element), true),
        _ => arrow_type(own.data_type),
    }
}

/// Converts a column of stored values to the type of its [`planned_field`].
pub fn planned_column(column: ArrayRef, field: &Field) -> Result<ArrayRef> {
    if let (ArrowType::List(_), Some(stored)) = (field.data_type(), column.as_string_opt::<i32>())
        && let Some(DeclaredType::Array(element)) = declared_type(field)
    {
        let decode = |json| {
            kalam_sql::array::decode(json, element.data_type)
                .map_err(|error| Error::Sql(error).external())
        };
        return collect_lists(
            &mut stored.iter().map(|json| json.map(decode).transpose()),
            &element,
        );
    }
    Ok(column)
}

/// Builds a column of lists. It holds the decoded elements of only one row at a time.
pub(crate) fn collect_lists(
    rows: &mut dyn Iterator<Item = Result<Option<Vec<Value>>>>,
    element: &ColumnType,
) -> Result<ArrayRef> {
    let (mut lengths, mut is_valid, mut outcome) = (Vec::new(), Vec::new(), Ok(()));
    let rows = rows.map_while(|row| row.map_err(|error| outcome = Err(error)).ok());
    let mut items = rows.flat_map(|row| {
        is_valid.push(row.is_some());
        lengths.push(row.as_ref().map_or(0, Vec::len));
        row.unwrap_or_default()
    });
    let items = collect_values(&mut items, element.data_type)?;
    outcome?;
    Ok(Arc::new(ListArray::try_new(
        Field::new_list_field(planned_type(element), true).into(),
        OffsetBuffer::from_lengths(lengths),
        planned_column(items, &planned_field("", element, true))?,
        Some(is_valid.into()),
    )?))
}

pub(crate) fn collect_values(
    values: &mut dyn Iterator<Item = Value>,
    data_type: DataType,
) -> Result<ArrayRef> {
    let mut scalars = values.map(|value| scalar_of(&value, data_type)).peekable();
    match scalars.peek() {
        Some(_) => ScalarValue::iter_to_array(scalars),
        None => Ok(arrow::array::new_empty_array(&arrow_type(data_type))),
    }
}
