//! Parses PostgreSQL's text form of a one-dimensional array, such as `{1,NULL,"a b"}`.

use std::str::Chars;

use sqlparser::ast::Value;

use crate::PARAMETERS_MAX;
use crate::error::Error;

/// Returns the elements, each a string or NULL.
pub fn parse_array_literal(text: &str, elements_max: usize) -> Result<Vec<Value>, Error> {
    let malformed = || Error::MalformedArray;
    let inside = text.trim_ascii().strip_prefix('{');
    let inside = inside.and_then(|rest| rest.strip_suffix('}'));
    let mut rest = inside.ok_or_else(malformed)?.trim_ascii();
    let mut elements = Vec::new();
    while !rest.is_empty() {
        if elements.len() == elements_max {
            return Err(Error::TooMany {
                what: "elements in array literals",
                max: PARAMETERS_MAX.max(elements_max),
            });
        }
        if !elements.is_empty() {
            rest = rest.strip_prefix(',').ok_or_else(malformed)?;
        }
        let (element, after) = element(rest.trim_ascii_start()).ok_or_else(malformed)?;
        elements.push(element);
        rest = after.trim_ascii_start();
    }
    Ok(elements)
}

/// Returns the element at the start of `text`, and the text after it.
fn element(text: &str) -> Option<(Value, &str)> {
    if let Some(quoted) = text.strip_prefix('"') {
        let mut characters = quoted.chars();
        let element = until_closing_quote(&mut characters)?;
        return Some((Value::SingleQuotedString(element), characters.as_str()));
    }
    let (element, rest) = text.split_at(text.find(',').unwrap_or(text.len()));
    let element = element.trim_ascii_end();
    if element.is_empty() || element.contains(['{', '}', '"', '\\']) {
        return None;
    }
    if element.eq_ignore_ascii_case("null") {
        return Some((Value::Null, rest));
    }
    Some((Value::SingleQuotedString(element.to_owned()), rest))
}

fn until_closing_quote(characters: &mut Chars<'_>) -> Option<String> {
    let mut element = String::new();
    loop {
        match characters.next()? {
            '"' => return Some(element),
            '\\' => element.push(characters.next()?),
            other => element.push(other),
        }
    }
}
