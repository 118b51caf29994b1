//! Reads parts and properties of a JSON value.

use super::document::{Level, Member};
use crate::PARAMETERS_MAX;
use crate::array_literal::parse_array_literal;
use crate::error::Error;
use crate::json_operators::{JsonKey, json_text, json_value};
use crate::library::{Call, Datum};

/// The time that one step of a path takes to parse, relative to scanning one byte. Charging it also limits their memory.
const STEP_COST: usize = 64;

/// Object keys and array indexes, each of which may be NULL.
pub(super) type Steps = Vec<Option<String>>;

/// Reads a list of keys: an array literal such as `'{a,b}'`, or a JSON array, which is how lists and parameters arrive.
pub(super) fn path(call: &Call<'_>, index: usize) -> Result<Steps, Error> {
    let text = call.text(index)?.trim_ascii();
    call.spend(text.matches(',').count() * STEP_COST)?;
    if text.starts_with('[')
        && let Level::Array(items) = Level::read(call, &call.json(index)?, 0)?
    {
        let step = |item: &&str| Ok(json_text(item)?.map(String::from));
        return items.iter().map(step).collect();
    }
    let elements = parse_array_literal(text, PARAMETERS_MAX).map_err(Error::caused_by_value)?;
    Ok(elements
        .into_iter()
        .map(|step| step.into_string())
        .collect())
}

/// Reads a path whose steps are the arguments after the document.
pub(super) fn separate_steps(call: &Call<'_>) -> Result<Steps, Error> {
    let step = |index: usize| match call.arguments[index] {
        Datum::Integer(number) => Ok(Some(number.to_string())),
        _ => call.text(index).map(|key| Some(key.to_owned())),
    };
    (1..call.arguments.len()).map(step).collect()
}

/// Returns the JSON at a path, if it exists.
fn follow<'j>(
    call: &Call<'_>,
    mut json: &'j str,
    path: &[Option<String>],
) -> Result<Option<&'j str>, Error> {
    for step in path {
        let key = match step.as_deref() {
            Some(index) if json.starts_with('[') => index.parse().ok().map(JsonKey::Index),
            name => name.map(JsonKey::Name),
        };
        call.spend(json.len())?;
        match key.map(|key| json_value(json, key)).transpose()?.flatten() {
            Some(found) => json = found,
            None => return Ok(None),
        }
    }
    Ok(Some(json))
}

pub(super) fn json_at(call: &Call<'_>, path: &[Option<String>]) -> Result<Datum<'static>, Error> {
    let document = call.json(0)?;
    let found = follow(call, &document, path)?;
    Ok(found.map_or(Datum::Null, |json| Datum::json(json.to_owned())))
}

pub(super) fn text_at(call: &Call<'_>, path: &[Option<String>]) -> Result<Datum<'static>, Error> {
    let document = call.json(0)?;
    let found = follow(call, &document, path)?.map(json_text).transpose()?;
    let text = found.flatten().map(String::from);
    Ok(text.map_or(Datum::Null, Datum::text))
}

pub(super) fn type_name<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let first = call.json(0)?.bytes().next();
    Ok(Datum::text(match first {
        Some(b'{') => "object",
        Some(b'[') => "array",
        Some(b'"') => "string",
        Some(b't' | b'f') => "boolean",
        Some(b'n') => "null",
        _ => "number",
    }))
}

pub(super) fn array_length<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let document = call.json(0)?;
    let Level::Array(items) = Level::read(call, &document, 0)? else {
        return Err(Error::argument(
            "cannot get the array length of JSON that is not an array",
        ));
    };
    Ok(Datum::count(items.len()))
}

/// Returns the number of elements or members at a path, or NULL if there is no array or object.
pub(super) fn length<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let document = call.json(0)?;
    let found = follow(call, &document, &separate_steps(call)?)?;
    let level = found.map(|json| Level::read(call, json, 0)).transpose()?;
    Ok(match level {
        Some(Level::Array(items)) => Datum::count(items.len()),
        Some(Level::Object(members)) => Datum::count(members.len()),
        _ => Datum::Null,
    })
}

/// Returns the keys of an object as a JSON array.
pub(super) fn keys<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let document = call.json(0)?;
    let keys = Vec::from_iter(members(call, &document)?.into_iter().map(|(key, _)| key));
    let json = serde_json::to_string(&keys).expect("strings can be serialized");
    Ok(Datum::json(json))
}

/// Returns the values of an object as a JSON array.
pub(super) fn values<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let document = call.json(0)?;
    let values = members(call, &document)?
        .into_iter()
        .map(|(_, value)| value);
    Ok(Datum::json(Level::Array(values.collect()).to_json()))
}

fn members<'j>(call: &Call<'_>, object: &'j str) -> Result<Vec<Member<'j>>, Error> {
    match Level::read(call, object, 0)? {
        Level::Object(members) => Ok(members),
        _ => Err(Error::argument(
            "cannot get the keys of JSON that is not an object",
        )),
    }
}
