//! The containment operator `@>` and the existence operator `?`.

use std::borrow::Cow;
use std::collections::HashSet;

use kalam_link_core::Decimal;

use super::document::{DEPTH_MAX, Level, key_order, sort_members};
use crate::error::Error;
use crate::library::{Call, Datum};

/// Returns the strings for which `?` is true: the keys of an object, the strings of an array, or the string itself.
pub(super) fn existing_keys(call: &Call<'_>) -> Result<HashSet<String>, Error> {
    let document = call.json(0)?;
    let mut keys = HashSet::new();
    match Level::read(call, &document, 0)? {
        Level::Object(members) => keys.extend(members.into_iter().map(|(key, _)| key.into_owned())),
        Level::Array(items) => {
            for item in items.into_iter().filter(|item| item.starts_with('"')) {
                if let Level::String(text) = Level::read(call, item, 1)? {
                    keys.insert(text.into_owned());
                }
            }
        }
        Level::String(text) => keys.extend([text.into_owned()]),
        Level::Literal(_) => {}
    }
    Ok(keys)
}

/// Evaluates `outer @> inner`. Only at the top level does an array also contain a bare scalar.
pub(super) fn contains(call: &Call<'_>, outer: &str, inner: &str) -> Result<Datum<'static>, Error> {
    let is_contained = if outer.starts_with('[') && !is_container(inner) {
        contains_at(call, outer, &format!("[{inner}]"), 0)?
    } else {
        contains_at(call, outer, inner, 0)?
    };
    Ok(Datum::Boolean(is_contained))
}

fn is_container(json: &str) -> bool {
    json.starts_with(['{', '['])
}

fn contains_at(call: &Call<'_>, outer: &str, inner: &str, depth: usize) -> Result<bool, Error> {
    if depth == DEPTH_MAX && outer == inner {
        return Ok(true);
    }
    if !is_container(outer) && !is_container(inner) {
        return Ok(scalar_key(call, outer)? == scalar_key(call, inner)?);
    }
    match (
        Level::read(call, outer, depth)?,
        Level::read(call, inner, depth)?,
    ) {
        (Level::Object(mut members), Level::Object(mut wanted)) => {
            sort_members(&mut members);
            sort_members(&mut wanted);
            for (key, value) in wanted {
                match members.binary_search_by(|(own, _)| key_order(own, &key)) {
                    Ok(at) if contains_at(call, members[at].1, value, depth + 1)? => {}
                    _ => return Ok(false),
                }
            }
            Ok(true)
        }
        (Level::Array(items), Level::Array(wanted)) => contains_all(call, items, wanted, depth + 1),
        _ => Ok(false),
    }
}

/// Returns whether each of `wanted` is contained in one of `items`.
fn contains_all(
    call: &Call<'_>,
    mut items: Vec<&str>,
    wanted: Vec<&str>,
    depth: usize,
) -> Result<bool, Error> {
    let scalars = items.extract_if(.., |item| !is_container(item));
    let scalars = scalars.map(|item| scalar_key(call, item));
    let mut scalars = scalars.collect::<Result<Vec<_>, _>>()?;
    scalars.sort_unstable();
    'wanted: for item in wanted {
        if !is_container(item) {
            if scalars.binary_search(&scalar_key(call, item)?).is_ok() {
                continue;
            }
            return Ok(false);
        }
        for container in &items {
            if contains_at(call, container, item, depth)? {
                continue 'wanted;
            }
        }
        return Ok(false);
    }
    Ok(true)
}

/// Returns whether a scalar is a string, and a text that is the same for equal scalars, such as `1.0` and `1`.
fn scalar_key<'j>(call: &Call<'_>, json: &'j str) -> Result<(bool, Cow<'j, str>), Error> {
    if let Level::String(text) = Level::read(call, json, 0)? {
        return Ok((true, text));
    }
    let Ok(number) = json.parse::<Decimal>() else {
        return Ok((false, json.into()));
    };
    let mut digits = number.to_string();
    if number.scale() > 0 {
        digits.truncate(digits.trim_end_matches('0').trim_end_matches('.').len());
    }
    Ok((false, digits.into()))
}
