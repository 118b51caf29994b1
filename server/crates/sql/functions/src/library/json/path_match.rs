//! `jsonb_path_match` for one comparison, such as `$.author.age >= $min`, in PostgreSQL's lax mode.

use std::cmp::Ordering;
use std::sync::LazyLock;

use regex::Regex;

use super::document::{Level, Member};
use super::order::append_level;
use crate::coerce::check_json;
use crate::error::Error;
use crate::library::{Call, Datum};

/// A string, a variable or `$`, a number, a name, an operator, or any other character.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#""(?:[^"\\]|\\.)*"|\$\w*|-?[0-9][0-9.eE+-]*|\w+|[=!<>]+|\S"#)
        .expect("the pattern is valid")
});

const PATH_BYTES_MAX: usize = 8_192;

pub(super) fn path_match<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (document, path) = (call.json(0)?, call.text(1)?);
    let variables = call.optional(2, Call::json)?;
    let Level::Object(variables) = Level::read(call, variables.as_deref().unwrap_or("{}"), 0)?
    else {
        return Err(Error::argument(
            "the variables of a JSON path must be an object",
        ));
    };
    Error::check_count(path.len(), PATH_BYTES_MAX, "bytes in a JSON path")
        .map_err(Error::caused_by_value)?;
    let tokens = Vec::from_iter(TOKEN.find_iter(path).map(|token| token.as_str()));
    let tokens = tokens.strip_prefix(&["lax"]).unwrap_or(&tokens);
    let mut operators = tokens
        .iter()
        .enumerate()
        .filter_map(|(at, token)| Some((at, comparison(token)?)));
    let (at, holds) = operators.next().ok_or_else(unsupported)?;
    let left = operand(call, &tokens[..at], &document, &variables)?;
    let right = operand(call, &tokens[at + 1..], &document, &variables)?;
    let mut result = Datum::Boolean(false);
    for (left, right) in left
        .iter()
        .flat_map(|left| right.iter().map(move |right| (left, right)))
    {
        call.spend(left.1.len())?;
        let is_true = match (left.0, right.0) {
            (own, other) if own == other && own != ItemType::Container => {
                holds(left.1.cmp(&right.1))
            }
            (ItemType::Null, _) | (_, ItemType::Null) => matches!(tokens[at], "!=" | "<>"),
            _ => {
                result = Datum::Null;
                false
            }
        };
        if is_true {
            return Ok(Datum::Boolean(true));
        }
    }
    Ok(result)
}

/// The type of a compared item. Only scalars of one type have an order.
#[derive(Clone, Copy, PartialEq)]
enum ItemType {
    Null,
    Boolean,
    Number,
    String,
    Container,
}

fn comparison(operator: &str) -> Option<fn(Ordering) -> bool> {
    Some(match operator {
        "==" => Ordering::is_eq,
        "!=" | "<>" => Ordering::is_ne,
        "<" => Ordering::is_lt,
        "<=" => Ordering::is_le,
        ">" => Ordering::is_gt,
        ">=" => Ordering::is_ge,
        _ => return None,
    })
}

/// Returns the type and the sort key of each item that one side of the comparison selects.
fn operand<'j>(
    call: &Call<'_>,
    tokens: &[&'j str],
    document: &'j str,
    variables: &[Member<'j>],
) -> Result<Vec<(ItemType, String)>, Error> {
    let (&first, steps) = tokens.split_first().ok_or_else(unsupported)?;
    let mut items = vec![match first.strip_prefix('$') {
        Some("") => document,
        Some(name) => member(variables, name)
            .ok_or_else(|| Error::argument(format!("JSON path variable not found: `{name}`")))?,
        None => check_json(first)
            .map(|()| first)
            .map_err(|_| unsupported())?,
    }];
    for step in steps.chunks(2) {
        let key = match step {
            [".", name] if name.starts_with(|c: char| c.is_alphabetic() || c == '_') => {
                (*name).to_owned()
            }
            [".", quoted] => serde_json::from_str::<String>(quoted).map_err(|_| unsupported())?,
            _ => return Err(unsupported()),
        };
        let value = |level: Level<'j>| match level {
            Level::Object(members) => member(&members, &key),
            _ => None,
        };
        items = unwrapped(call, &items)?
            .into_iter()
            .filter_map(value)
            .collect();
    }
    Ok(unwrapped(call, &items)?
        .into_iter()
        .map(comparable)
        .collect())
}

fn member<'j>(members: &[Member<'j>], key: &str) -> Option<&'j str> {
    Some(members.iter().rfind(|(own, _)| own == key)?.1)
}

/// Replaces each array with its elements.
fn unwrapped<'j>(call: &Call<'_>, items: &[&'j str]) -> Result<Vec<Level<'j>>, Error> {
    let mut levels = Vec::new();
    for item in items {
        match Level::read(call, item, 0)? {
            Level::Array(elements) => {
                for element in elements {
                    levels.push(Level::read(call, element, 1)?);
                }
            }
            other => levels.push(other),
        }
    }
    Ok(levels)
}

fn comparable(mut level: Level<'_>) -> (ItemType, String) {
    let mut key = String::new();
    append_level(&mut level, &mut key);
    let item_type = match level {
        Level::Literal("null") => ItemType::Null,
        Level::Literal("true" | "false") => ItemType::Boolean,
        Level::Literal(_) => ItemType::Number,
        Level::String(_) => ItemType::String,
        Level::Array(_) | Level::Object(_) => ItemType::Container,
    };
    (item_type, key)
}

fn unsupported() -> Error {
    Error::unsupported_with_hint(
        "this JSON path",
        "write one comparison of keys, variables and constants, such as `$.a.b >= $min`, and combine calls with AND and OR",
    ).caused_by_value()
}
