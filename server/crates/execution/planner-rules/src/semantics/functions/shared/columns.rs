//! Reads the arguments of shared functions from Arrow arrays. Lists and structs are read as JSON.

use arrow::array::{
    Array as _, ArrayRef, AsArray as _, BinaryArray, BooleanArray, Decimal128Array, Float32Array,
    Float64Array, Int64Array, IntervalMonthDayNanoArray, StringArray,
};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::{DataType as ArrowType, Field};
use datafusion::common::{Result, exec_err, not_impl_err};
use kalam_link_core::DataType;
use kalam_segment::arrow_types::{arrow_type, data_type_of};
use kalam_sql::functions::{Datum, Type, append_json, append_json_string};

use super::is_json_string;
use crate::limits::VALUES_BYTES_MAX;
use crate::semantics::functions::date_time::{as_intervals, interval_of};
use crate::semantics::functions::decimal_arithmetic::decimal_of;
use crate::semantics::functions::scalar_function::{as_strings, sql_error, strict_cast};

/// Returns the type that a shared function sees for a field, or `None` if no function can take the field.
pub(super) fn type_of(field: &Field) -> Option<Type> {
    match field.data_type() {
        ArrowType::Null => Some(Type::Unknown),
        ArrowType::Interval(_) | ArrowType::Duration(_) => Some(Type::Interval),
        ArrowType::List(_)
        | ArrowType::LargeList(_)
        | ArrowType::FixedSizeList(..)
        | ArrowType::Struct(_) => Some(Type::Of(DataType::Json)),
        _ => data_type_of(field).map(Type::Of),
    }
}

/// The values of one argument.
pub(super) struct Column {
    values: Values,
    nulls: Option<NullBuffer>,
}

/// An array, in the form from which its values are read.
enum Values {
    Boolean(BooleanArray),
    Integer(Int64Array),
    Float(Float32Array),
    Double(Float64Array),
    Decimal(Decimal128Array),
    Text(StringArray),
    Json(StringArray),
    Bytes(BinaryArray),
    /// Dates or times as numbers, with the function that gives a number its type.
    Time(Int64Array, fn(i64) -> Datum<'static>),
    Interval(IntervalMonthDayNanoArray),
    List(OffsetBuffer<i32>, Box<Column>),
    Struct(Vec<(String, Column)>),
}

impl Column {
    /// Prepares an array for reading. `is_json` says whether its strings are JSON.
    pub fn new(array: &ArrayRef, is_json: bool) -> Result<Self> {
        let values = match array.data_type() {
            ArrowType::List(item)
            | ArrowType::LargeList(item)
            | ArrowType::FixedSizeList(item, _) => {
                let lists = strict_cast(array, &ArrowType::List(item.clone()))?;
                let lists = lists.as_list::<i32>();
                let items = Self::new(lists.values(), is_json || is_json_string(item))?;
                Values::List(lists.offsets().clone(), Box::new(items))
            }
            ArrowType::Struct(fields) => {
                let mut members = Vec::with_capacity(fields.len());
                for (field, member) in fields.iter().zip(array.as_struct().columns()) {
                    // The fields of `ROW(…)` are `c0`, `c1`, … in DataFusion.
                    let name = match *field.name() == format!("c{}", members.len()) {
                        true => format!("f{}", members.len() + 1),
                        false => field.name().clone(),
                    };
                    members.push((name, Self::new(member, is_json_string(field))?));
                }
                Values::Struct(members)
            }
            ArrowType::Interval(_) | ArrowType::Duration(_) => {
                Values::Interval(as_intervals(array)?)
            }
            _ => scalar_values(array, is_json)?,
        };
        let nulls = array.logical_nulls();
        Ok(Self { values, nulls })
    }

    pub fn datum(&self, row: usize) -> Result<Datum<'_>> {
        if self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
            return Ok(Datum::Null);
        }
        Ok(match &self.values {
            Values::Boolean(array) => Datum::Boolean(array.value(row)),
            Values::Integer(array) => Datum::Integer(array.value(row)),
            Values::Float(array) => Datum::Float(array.value(row)),
            Values::Double(array) => Datum::Double(array.value(row)),
            Values::Decimal(array) => {
                Datum::Decimal(decimal_of(array.value(row), array.scale()).map_err(sql_error)?)
            }
            Values::Text(array) => Datum::Text(array.value(row).into()),
            Values::Json(array) => Datum::Json(array.value(row).into()),
            Values::Bytes(array) => Datum::Bytes(array.value(row).into()),
            Values::Time(array, typed) => typed(array.value(row)),
            Values::Interval(array) => Datum::Interval(interval_of(array.value(row))),
            Values::List(offsets, items) => {
                let rows = offsets[row] as usize..offsets[row + 1] as usize;
                container(['[', ']'], rows.map(|row| (None, items.datum(row))))?
            }
            Values::Struct(members) => {
                let members = members
                    .iter()
                    .map(|(name, member)| (Some(name.as_str()), member.datum(row)));
                container(['{', '}'], members)?
            }
        })
    }
}

fn scalar_values(array: &ArrayRef, is_json: bool) -> Result<Values> {
    let Some(data_type) = data_type_of(&Field::new("", array.data_type().clone(), true)) else {
        return not_impl_err!(
            "a function argument of type {} is not supported",
            array.data_type()
        );
    };
    let typed = strict_cast(array, &arrow_type(data_type))?;
    let integers = || -> Result<Int64Array> {
        Ok(strict_cast(&typed, &ArrowType::Int64)?
            .as_primitive()
            .clone())
    };
    Ok(match data_type {
        DataType::Boolean => Values::Boolean(typed.as_boolean().clone()),
        DataType::SmallInt | DataType::Int | DataType::BigInt => Values::Integer(integers()?),
        DataType::Float => Values::Float(typed.as_primitive().clone()),
        DataType::Double => Values::Double(typed.as_primitive().clone()),
        DataType::Decimal { .. } => Values::Decimal(typed.as_primitive().clone()),
        DataType::Bytes => Values::Bytes(typed.as_binary().clone()),
        DataType::Timestamp => Values::Time(integers()?, Datum::Timestamp),
        DataType::DateTime => Values::Time(integers()?, Datum::DateTime),
        DataType::Time => Values::Time(integers()?, Datum::Time),
        DataType::Date => Values::Time(integers()?, |days| Datum::Date(days as i32)),
        _ if is_json => Values::Json(as_strings(&typed)?),
        _ => Values::Text(as_strings(&typed)?),
    })
}

/// Writes the elements of a JSON array, or the named members of an object.
fn container<'a>(
    [open, close]: [char; 2],
    items: impl Iterator<Item = (Option<&'a str>, Result<Datum<'a>>)>,
) -> Result<Datum<'static>> {
    let mut json = String::from(open);
    for (index, (name, item)) in items.enumerate() {
        json.push_str(if index > 0 { "," } else { "" });
        if let Some(name) = name {
            append_json_string(name, &mut json);
            json.push(':');
        }
        append_json(&item?, &mut json).map_err(sql_error)?;
        if json.len() > VALUES_BYTES_MAX {
            return exec_err!("the JSON form of a list exceeds {VALUES_BYTES_MAX} bytes");
        }
    }
    json.push(close);
    Ok(Datum::Json(json.into()))
}
