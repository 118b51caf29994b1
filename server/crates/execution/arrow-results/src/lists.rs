//! Converts arrays and intervals from their stored forms, which are strings, to their Arrow types.
//!
//! The element type is in the metadata of the list's field, because DataFusion's functions drop that of the item field.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, IntervalMonthDayNanoArray, ListArray};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{DataType as ArrowType, Field, IntervalMonthDayNano, IntervalUnit};
use kalam_functions::array;
use kalam_functions::error::Error;
use kalam_functions::library::Interval;
use kalam_model::{ColumnType, DataType, DeclaredType, Value};
use kalam_segment::arrow_types::{arrow_type, typed_field, with_declared};

use crate::values::collect_values;
use crate::wire_types::declared_type;

/// Returns the field that a column has in a plan, where an array is a list.
#[must_use]
pub fn planned_field(name: &str, own: &ColumnType, nullable: bool) -> Field {
    let field = typed_field(name, own.data_type, nullable).with_data_type(planned_type(own));
    with_declared(field, own.declared.as_ref())
}

/// Returns the field of an array that has no name.
#[must_use]
pub fn list_field(element: ColumnType) -> Field {
    planned_field(
        "",
        &ColumnType::declared(DataType::Json, DeclaredType::array_of(element)),
        true,
    )
}

pub(crate) fn planned_type(own: &ColumnType) -> ArrowType {
    match &own.declared {
        Some(DeclaredType::Array(element)) => ArrowType::new_list(planned_type(element), true),
        Some(DeclaredType::Interval) => ArrowType::Interval(IntervalUnit::MonthDayNano),
        _ => arrow_type(own.data_type),
    }
}

/// Converts a column of stored values to the type of its [`planned_field`].
pub fn planned_column(column: ArrayRef, field: &Field) -> Result<ArrayRef, Error> {
    if let (ArrowType::List(_), Some(stored)) = (field.data_type(), column.as_string_opt::<i32>())
        && let Some(DeclaredType::Array(element)) = declared_type(field)
    {
        let decode = |json| array::decode(json, element.data_type);
        let mut rows = stored.iter().map(|json| json.map(decode).transpose());
        return collect_lists(&mut rows, &element, |error| error);
    }
    if let (ArrowType::Interval(_), Some(stored)) =
        (field.data_type(), column.as_string_opt::<i32>())
    {
        let intervals = stored
            .iter()
            .map(|text| text.map(parse_interval).transpose());
        return Ok(Arc::new(
            intervals.collect::<Result<IntervalMonthDayNanoArray, _>>()?,
        ));
    }
    Ok(column)
}

fn parse_interval(text: &str) -> Result<IntervalMonthDayNano, Error> {
    let interval =
        Interval::parse(text).ok_or_else(|| Error::argument("a value is not an interval"))?;
    let nanos = interval.micros.checked_mul(1_000).ok_or(Error::Overflow)?;
    Ok(IntervalMonthDayNano::new(
        interval.months,
        interval.days,
        nanos,
    ))
}

/// Builds a column of lists. It holds the decoded elements of only one row at a time.
pub fn collect_lists<E>(
    rows: &mut dyn Iterator<Item = Result<Option<Vec<Value>>, E>>,
    element: &ColumnType,
    convert: fn(Error) -> E,
) -> Result<ArrayRef, E> {
    let (mut lengths, mut is_valid, mut outcome) = (Vec::new(), Vec::new(), Ok(()));
    let rows = rows.map_while(|row| row.map_err(|error| outcome = Err(error)).ok());
    let items = rows.flat_map(|row| {
        is_valid.push(row.is_some());
        lengths.push(row.as_ref().map_or(0, Vec::len));
        row.unwrap_or_default()
    });
    let items = collect_values(items, element.data_type)
        .and_then(|items| planned_column(items, &planned_field("", element, true)));
    outcome?;
    Ok(Arc::new(ListArray::new(
        Field::new_list_field(planned_type(element), true).into(),
        OffsetBuffer::from_lengths(lengths),
        items.map_err(convert)?,
        Some(is_valid.into()),
    )))
}
