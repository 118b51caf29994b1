//! The stored form of an array: a JSON array of its elements, each encoded as it is in a result.

use kalam_link_core::cell::value_from_cell;
use kalam_link_core::{DataType, Value, append_cell};
use kalam_model::ColumnDef;
use serde::de::IgnoredAny;
use serde_json::Value as Json;

use crate::array_literal::parse_array_literal;
use crate::cast::{invalid, to_text, wrong_type};
use crate::coerce::assignment_cast::coerce_literal;
use crate::error::Error;
use crate::result_types::Ty;

/// The maximum number of elements, which bounds the memory of a decoded array.
const ELEMENTS_MAX: usize = 1_000_000;

#[must_use]
pub fn encode(elements: &[Value]) -> Value {
    let mut json = vec![b'['];
    for element in elements {
        if json.len() > 1 {
            json.push(b',');
        }
        append_cell(element, &mut json);
    }
    json.push(b']');
    Value::Json(String::from_utf8(json).expect("encoded values are UTF-8"))
}

/// Encodes elements for a column whose element type is not known yet. Dates and times become strings, because a number does
/// not show its unit.
pub fn encode_input(mut elements: Vec<Value>) -> Result<Value, Error> {
    for element in &mut elements {
        if let Value::Date(_) | Value::Time(_) | Value::Timestamp(_) | Value::DateTime(_) = element
        {
            *element = Value::Text(to_text(element)?);
        }
    }
    Ok(encode(&elements))
}

pub fn decode(json: &str, element: DataType) -> Result<Vec<Value>, Error> {
    let value = |cell| match cell {
        Json::String(text) if element == DataType::Text => Ok(Value::Text(text)),
        Json::String(text) if element == DataType::Json => Ok(Value::Json(text)),
        _ => value_from_cell(&cell, element).map_err(|error| invalid(&error.shown, element)),
    };
    cells(json)?.into_iter().map(value).collect()
}

/// Reads a JSON array or a literal such as `{1,2}`, and converts each element as a value of the column `element`.
pub fn parse(value: &Value, element: &ColumnDef) -> Result<Vec<Value>, Error> {
    let (Value::Text(text) | Value::Json(text)) = value else {
        return Err(wrong_type("an array", value));
    };
    if matches!(value, Value::Text(_)) && !text.trim_ascii_start().starts_with('[') {
        return parse_array_literal(text, ELEMENTS_MAX)
            .map_err(Error::caused_by_value)?
            .into_iter()
            .map(|item| item.into_string().map_or(Value::Null, Value::Text))
            .map(|item| coerce_literal(item, element))
            .collect();
    }
    let convert = |cell: Json| {
        let value = match (value_from_cell(&cell, element.data_type), cell) {
            // The planner returns an array of dates as numbers of days.
            (Ok(Value::Timestamp(number) | Value::DateTime(number)), _)
                if (1..1_000_000).contains(&number.unsigned_abs()) =>
            {
                return Err(Error::argument(
                    "an array of dates cannot be used as an array of timestamps: add a cast, such as ::TIMESTAMP[]",
                ));
            }
            (Ok(value), _) => value,
            (_, Json::String(text)) => Value::Text(text),
            (_, Json::Number(number)) => Value::Text(number.to_string()),
            (_, Json::Array(_)) => {
                let what = "an array with several dimensions here";
                return Err(Error::unsupported_with_hint(what, "use JSON").caused_by_value());
            }
            (Err(error), _) => return Err(invalid(&error.shown, element.data_type)),
        };
        coerce_literal(value, element)
    };
    cells(text)?.into_iter().map(convert).collect()
}

/// Converts the elements of an array of type `ty` for a column with another element type. A stored number does not show
/// whether it counts days or microseconds, so this must precede the coercion. Any other value is returned unchanged.
#[inline]
pub fn for_column(value: Value, ty: Ty, column: &ColumnDef) -> Result<Value, Error> {
    match (&value, ty, column.element()) {
        (Value::Json(json), Ty::Array(own), Some(element)) if own != element.data_type => {
            let element = element.column(&column.name);
            let items = decode(json, own)?
                .into_iter()
                .map(|item| coerce_literal(item, &element));
            Ok(encode(&items.collect::<Result<Vec<_>, _>>()?))
        }
        _ => Ok(value),
    }
}

pub fn check_count(elements: usize) -> Result<(), Error> {
    Error::check_count(elements, ELEMENTS_MAX, "elements in an array")
        .map_err(Error::caused_by_value)
}

fn cells(json: &str) -> Result<Vec<Json>, Error> {
    let malformed = |_| Error::MalformedArray;
    if json.len() > 2 * ELEMENTS_MAX {
        let skipped: Vec<IgnoredAny> = serde_json::from_str(json).map_err(malformed)?;
        check_count(skipped.len())?;
    }
    serde_json::from_str(json).map_err(malformed)
}
