//! String and JSON functions, and NULLIF. The shared function library evaluates most of them.

use kalam_sql::ScanBudget;
use kalam_sql::functions::{self as library, Datum, PatternCache, Resources};

use super::{Call, Definition};
use crate::catalog::execute::VALUE_BYTES_MAX;
use crate::catalog::value::Value;
use crate::catalog::{
    Result, identifiers, invalid_argument, limit_exceeded, reject_if, unsupported,
};
use crate::protocol::Type;

pub(super) const FUNCTIONS: &[Definition] = &[
    (
        "nullif(anycompatible, anycompatible) anycompatible nullable",
        |call| Ok((call[0] != call[1]).then(|| call[0].clone()).into()),
    ),
    // The catalog has the C collation, which changes the case of ASCII letters only.
    ("lower(text) text", |call| {
        Ok(call[0].text().to_ascii_lowercase().into())
    }),
    ("upper(text) text", |call| {
        Ok(call[0].text().to_ascii_uppercase().into())
    }),
    ("length char_length(text) int4", |call| {
        Ok(call[0].text().chars().count().into())
    }),
    ("parse_ident(text) text[]", |call| {
        let parts = identifiers::split(call[0].text());
        parts
            .map(Value::array)
            .ok_or_else(|| invalid_argument("string is not a valid identifier"))
    }),
    ("starts_with(text, text) bool", from_library),
    ("position strpos(text, text) int4", from_library),
    ("split_part(text, text, int4) text", from_library),
    ("concat(...) text nullable", from_library),
    ("quote_ident quote_literal(text) text", from_library),
    ("repeat(text, int4) text", from_library),
    ("btrim ltrim rtrim(text, text?) text", from_library),
    ("substring substr(text, int4, int4?) text", from_library),
    ("replace(text, text, text) text", from_library),
    ("format(text, ...) text nullable", from_library),
    ("json_build_object(...) json nullable", json_build_object),
];

/// Calls the library function of the same name. Types that the library lacks, such as `regclass`, are passed as text.
fn from_library(call: &mut Call<'_, '_>) -> Result<Value> {
    evaluate(call, |index| match call[index] {
        Value::Null => Datum::Null,
        Value::Int(number) if call.types[index] == Type::INT4 => Datum::Integer(number),
        _ => Datum::Text(call.output(index).into()),
    })
}

fn json_build_object(call: &mut Call<'_, '_>) -> Result<Value> {
    if !call.arguments.len().is_multiple_of(2) {
        return Err(invalid_argument(
            "json_build_object() takes pairs of keys and values",
        ));
    }
    let is_array = |value: &Value| matches!(value, Value::Array(_));
    reject_if(call.arguments.iter().any(is_array), "an array in JSON")?;
    let numbers = [Type::INT2, Type::INT4, Type::INT8, Type::FLOAT4];
    evaluate(call, |index| match call[index] {
        Value::Null => Datum::Null,
        Value::Bool(truth) => Datum::Boolean(truth),
        Value::Int(number) if numbers.contains(&call.types[index]) => Datum::Integer(number),
        _ if call.types[index] == Type::JSON => Datum::Json(call.output(index).into()),
        _ => Datum::Text(call.output(index).into()),
    })
}

fn evaluate(call: &Call<'_, '_>, argument: impl Fn(usize) -> Datum<'static>) -> Result<Value> {
    let arguments = Vec::from_iter((0..call.arguments.len()).map(argument));
    let (budget, patterns) = (ScanBudget::new(VALUE_BYTES_MAX), PatternCache::default());
    let resources = Resources::new(&budget, &patterns);
    match library::named(call.name).evaluate(&arguments, library::Type::Unknown, resources) {
        Ok(Datum::Null) => Ok(Value::Null),
        Ok(Datum::Boolean(truth)) => Ok(truth.into()),
        Ok(Datum::Integer(number)) => Ok(number.into()),
        Ok(Datum::Text(text) | Datum::Json(text)) => Ok(Value::Text(text.into())),
        Ok(_) => Err(unsupported(format_args!("the result of {}()", call.name))),
        Err(kalam_sql::Error::TooMuchText | kalam_sql::Error::ResultTooLarge { .. }) => {
            Err(limit_exceeded(VALUE_BYTES_MAX, "bytes per value"))
        }
        Err(error) => Err(invalid_argument(error.to_string())),
    }
}
