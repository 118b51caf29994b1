//! String and JSON functions, and NULLIF.

use std::collections::HashSet;

use super::{Call, Definition, arrays};
use crate::catalog::execute::check_value_size;
use crate::catalog::value::Value;
use crate::catalog::{Result, identifiers, invalid_argument, reject_if, unsupported};
use crate::protocol::Type;

pub(super) const FUNCTIONS: &[Definition] = &[
    (
        "nullif(anycompatible, anycompatible) anycompatible nullable",
        |call| Ok((call[0] != call[1]).then(|| call[0].clone()).into()),
    ),
    ("lower(text) text", |call| {
        Ok(call[0].text().to_ascii_lowercase().into())
    }),
    ("upper(text) text", |call| {
        Ok(call[0].text().to_ascii_uppercase().into())
    }),
    ("length char_length(text) int4", |call| {
        Ok(call[0].text().chars().count().into())
    }),
    ("starts_with(text, text) bool", |call| {
        Ok(call[0].text().starts_with(call[1].text()).into())
    }),
    ("position strpos(text, text) int4", |call| {
        let parts = call[0].text().split_once(call[1].text());
        Ok(parts
            .map_or(0, |(before, _)| before.chars().count() + 1)
            .into())
    }),
    ("split_part(text, text, int4) text", |call| {
        reject_if(call[2].int() < 1, "a field position below 1")?;
        let parts = arrays::split(call[0].text(), call[1].text());
        Ok(parts
            .get(call[2].int() as usize - 1)
            .copied()
            .unwrap_or_default()
            .into())
    }),
    ("concat(...) text nullable", |call| {
        Ok(String::from_iter((0..call.arguments.len()).map(|index| call.output(index))).into())
    }),
    ("quote_ident(text) text", |call| {
        Ok(identifiers::quote(call[0].text()).into())
    }),
    ("quote_literal(text) text", |call| {
        Ok(quote_literal(call[0].text()).into())
    }),
    ("parse_ident(text) text[]", |call| {
        let parts = identifiers::split(call[0].text());
        parts
            .map(Value::array)
            .ok_or_else(|| invalid_argument("string is not a valid identifier"))
    }),
    ("repeat(text, int4) text", |call| {
        let count = usize::try_from(call[1].int()).unwrap_or(0);
        check_value_size(count.saturating_mul(call[0].text().len()))?;
        Ok(call[0].text().repeat(count).into())
    }),
    ("btrim ltrim rtrim(text, text?) text", trim),
    ("substring substr(text, int4, int4?) text", substring),
    ("replace(text, text, text) text", replace),
    ("format(text, ...) text nullable", format),
    ("json_build_object(...) json nullable", json_build_object),
];

fn quote_literal(text: &str) -> String {
    let prefix = if text.contains('\\') { "E" } else { "" };
    format!(
        "{prefix}'{}'",
        text.replace('\'', "''").replace('\\', "\\\\")
    )
}

fn trim(call: &mut Call<'_, '_>) -> Result<Value> {
    let characters =
        HashSet::<char>::from_iter(call.arguments.get(1).map_or(" ", Value::text).chars());
    let (text, is_trimmed) = (call[0].text(), |c| characters.contains(&c));
    Ok(Value::from(match call.name {
        "ltrim" => text.trim_start_matches(is_trimmed),
        "rtrim" => text.trim_end_matches(is_trimmed),
        _ => text.trim_matches(is_trimmed),
    }))
}

fn substring(call: &mut Call<'_, '_>) -> Result<Value> {
    let (start, length) = (
        call[1].int(),
        call.arguments.get(2).map_or(i64::MAX, Value::int),
    );
    if length < 0 {
        return Err(invalid_argument("negative substring length not allowed"));
    }
    let range = start..start.saturating_add(length);
    let characters = call[0].text().chars().zip(1..);
    Ok(String::from_iter(
        characters.filter_map(|(c, position)| range.contains(&position).then_some(c)),
    )
    .into())
}

fn replace(call: &mut Call<'_, '_>) -> Result<Value> {
    let (parts, replacement) = (
        arrays::split(call[0].text(), call[1].text()),
        call[2].text(),
    );
    check_value_size(parts.len().saturating_mul(replacement.len()))?;
    Ok(parts.join(replacement).into())
}

fn format(call: &mut Call<'_, '_>) -> Result<Value> {
    let (mut result, mut characters, mut indexes) = (
        String::new(),
        call[0].text().chars().peekable(),
        1..call.arguments.len(),
    );
    while let Some(character) = characters.next() {
        if character != '%' || characters.next_if_eq(&'%').is_some() {
            result.push(character);
            continue;
        }
        let index = indexes
            .next()
            .ok_or_else(|| invalid_argument("too few arguments for format()"))?;
        result += &match (characters.next(), call[index].is_null()) {
            (Some('s'), _) => call.output(index),
            (Some('I'), false) => identifiers::quote(&call.output(index)),
            (Some('I'), true) => return Err(invalid_argument("an identifier cannot be NULL")),
            (Some('L'), false) => quote_literal(&call.output(index)),
            (Some('L'), true) => "NULL".to_owned(),
            _ => return Err(unsupported("a format specifier other than %s, %I or %L")),
        };
    }
    Ok((!call[0].is_null()).then_some(result).into())
}

fn json_build_object(call: &mut Call<'_, '_>) -> Result<Value> {
    let string = |index| serde_json::Value::String(call.output(index)).to_string();
    let mut members = Vec::new();
    for key in (0..call.arguments.len()).step_by(2) {
        let Some(pg_type) = call.types.get(key + 1).filter(|_| !call[key].is_null()) else {
            return Err(invalid_argument(
                "json_build_object() takes pairs of keys and values",
            ));
        };
        let value = match &call[key + 1] {
            Value::Null => "null".to_owned(),
            Value::Bool(truth) => truth.to_string(),
            Value::Array(_) => return Err(unsupported("an array in JSON")),
            _ if matches!(
                *pg_type,
                Type::INT2 | Type::INT4 | Type::INT8 | Type::FLOAT4 | Type::JSON
            ) =>
            {
                call.output(key + 1)
            }
            _ => string(key + 1),
        };
        members.push(format!("{} : {value}", string(key)));
    }
    Ok(format!("{{{}}}", members.join(", ")).into())
}
