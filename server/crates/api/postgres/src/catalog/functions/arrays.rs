//! Array functions and set-returning functions.

use super::{Call, Definition};
use crate::catalog::execute::check_value_size;
use crate::catalog::value::Value;
use crate::catalog::{Result, cast, invalid_argument, types};
use crate::protocol::Type;

pub(super) const FUNCTIONS: &[Definition] = &[
    (
        "array_length array_lower array_upper(anyarray, int4) int4",
        dimension,
    ),
    ("cardinality(anyarray) int4", |call| {
        Ok(call[0].items().len().into())
    }),
    (
        "array_position(anyarray, anyelement) int4 nullable",
        |call| {
            Ok(call[0]
                .subscripts()
                .find(|subscript| call[0].item(*subscript) == call[1])
                .into())
        },
    ),
    (
        "array_remove(anyarray, anyelement) anyarray nullable",
        |call| {
            let kept = call[0].items().iter().filter(|item| **item != call[1]);
            Ok((!call[0].is_null())
                .then(|| Value::array(kept.cloned()))
                .into())
        },
    ),
    ("array_to_string(anyarray, text) text", array_to_string),
    ("string_to_array(text, text) text[] nullable", |call| {
        Ok(match (&call[0], &call[1]) {
            (Value::Null, _) => Value::Null,
            (text, Value::Null) => Value::array(text.text().chars().map(String::from)),
            (text, separator) => Value::array(split(text.text(), separator.text())),
        })
    }),
    ("unnest(anyarray) anyelement setof", |call| {
        Ok(call[0].clone())
    }),
    ("generate_subscripts(anyarray, int4) int4 setof", |call| {
        Ok(Value::array(
            call[0].subscripts().filter(|_| call[1].int() == 1),
        ))
    }),
    (
        "generate_series(int4, int4, int4?) int4 setof",
        generate_series,
    ),
    (
        "_pg_expandarray(int2[]) record setof x:int2 n:int4",
        |call| {
            let items = call[0].items().iter().cloned().zip(1..);
            Ok(Value::array(items.map(|(item, number)| {
                Value::array([item, Value::Int(number)])
            })))
        },
    ),
];

fn split<'t>(text: &'t str, separator: &str) -> Vec<&'t str> {
    match (text, separator) {
        ("", _) => Vec::new(),
        (_, "") => vec![text],
        _ => text.split(separator).collect(),
    }
}

fn dimension(call: &mut Call<'_, '_>) -> Result<Value> {
    let subscripts = call[0].subscripts();
    let result = match call.name {
        "array_lower" => subscripts.start,
        "array_upper" => subscripts.end - 1,
        _ => subscripts.end - subscripts.start,
    };
    Ok((call[1].int() == 1 && !subscripts.is_empty())
        .then_some(result)
        .into())
}

fn array_to_string(call: &mut Call<'_, '_>) -> Result<Value> {
    let (items, separator) = (call[0].items(), call[1].text());
    check_value_size(items.len().saturating_mul(separator.len()))?;
    let element = types::element(&call.types[0]).unwrap_or(&Type::TEXT);
    let texts = items
        .iter()
        .filter(|item| !item.is_null())
        .map(|item| cast::output(call.run, item, element));
    Ok(Vec::from_iter(texts).join(separator).into())
}

fn generate_series(call: &mut Call<'_, '_>) -> Result<Value> {
    for argument in call.arguments {
        cast::in_range(Some(argument.int()), &Type::INT4)?;
    }
    let (start, step) = (call[0].int(), call.arguments.get(2).map_or(1, Value::int));
    let count = (call[1].int() - start + step).checked_div(step);
    let count = count
        .ok_or_else(|| invalid_argument("step size cannot equal zero"))?
        .max(0);
    check_value_size((count as usize).saturating_mul(size_of::<Value>()))?;
    Ok(Value::array((0..count).map(|index| start + index * step)))
}
