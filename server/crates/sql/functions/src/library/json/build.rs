//! Converts SQL values to JSON, and builds arrays and objects from them.

use super::access::path;
use crate::coerce::check_json;
use crate::error::Error;
use crate::json_operators::needs_escapes;
use crate::library::format::output_text;
use crate::library::{Call, Datum};

/// The initial room for each value of an array or object.
const VALUE_BYTES: usize = 32;

/// Appends a value as PostgreSQL's `to_json` writes it.
pub fn append_json(datum: &Datum<'_>, json: &mut String) -> Result<(), Error> {
    let Some(text) = output_text(datum)? else {
        json.push_str("null");
        return Ok(());
    };
    match datum {
        Datum::Json(_) => {
            // The planner does not guarantee that a string of the type JSON is valid.
            check_json(&text)?;
            json.push_str(text.trim_ascii());
        }
        Datum::Integer(_) | Datum::Decimal(_) => json.push_str(&text),
        Datum::Float(number) if number.is_finite() => json.push_str(&text),
        Datum::Double(number) if number.is_finite() => json.push_str(&text),
        Datum::Boolean(flag) => json.push_str(if *flag { "true" } else { "false" }),
        Datum::Timestamp(_) => append_json_string(&text.replace(' ', "T"), json),
        Datum::DateTime(_) => append_json_string(&(text.replace(' ', "T") + ":00"), json),
        _ => append_json_string(&text, json),
    }
    Ok(())
}

/// Appends a string in quotes, with JSON's escapes.
pub fn append_json_string(text: &str, json: &mut String) {
    if needs_escapes(text) {
        json.push_str(&serde_json::to_string(text).expect("a string can be serialized"));
    } else {
        json.reserve(text.len() + 2);
        json.push('"');
        json.push_str(text);
        json.push('"');
    }
}

pub(super) fn value(call: &Call<'_>) -> Result<String, Error> {
    let mut json = String::new();
    append_json(&call.arguments[0], &mut json)?;
    call.check_size(json.len())?;
    Ok(json)
}

pub(super) fn array(call: &Call<'_>) -> Result<String, Error> {
    let mut json = String::with_capacity(call.arguments.len() * VALUE_BYTES) + "[";
    for (index, item) in call.arguments.iter().enumerate() {
        json.push_str(if index > 0 { ", " } else { "" });
        append_json(item, &mut json)?;
        call.check_size(json.len())?;
    }
    Ok(json + "]")
}

/// Builds an object from alternating keys and values, with the given text after each key and between members.
pub(super) fn object(call: &Call<'_>, [colon, comma]: [&str; 2]) -> Result<String, Error> {
    let mut json = String::with_capacity(call.arguments.len() * VALUE_BYTES) + "{";
    for (index, [key, value]) in call.arguments.as_chunks::<2>().0.iter().enumerate() {
        json.push_str(if index > 0 { comma } else { "" });
        append_key(key, &mut json)?;
        json.push_str(colon);
        append_json(value, &mut json)?;
        call.check_size(json.len())?;
    }
    Ok(json + "}")
}

fn append_key(key: &Datum<'_>, json: &mut String) -> Result<(), Error> {
    if matches!(key, Datum::Null | Datum::Json(_)) {
        return Err(Error::argument(
            "the key of a JSON object cannot be NULL, JSON or a list",
        ));
    }
    let start = json.len();
    append_json(key, json)?;
    if !json[start..].starts_with('"') {
        json.insert(start, '"');
        json.push('"');
    }
    Ok(())
}

/// Converts a list of keys in any of its forms to a JSON array of strings.
pub(super) fn text_array<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let json = serde_json::to_string(&path(call, 0)?).expect("strings can be serialized");
    Ok(Datum::json(json))
}
