//! The functions behind enum types. Their second argument is the [encoded](EnumType::encode) type.

use kalam_model::EnumType;

use super::Kind::{Integer, Text};
use super::signature::{BIGINT, TEXT};
use super::{Call, Datum, Function};
use crate::error::Error;

/// Returns a string unchanged, after checking that it is a label.
pub static TO_ENUM: Function = Function::new("to_enum", &[Text, Text], TEXT, |call| {
    position(call)?;
    Ok(Datum::Text(call.text(0)?.into()))
});

/// The sort key of a label.
pub static ENUM_POSITION: Function =
    Function::new("enum_position", &[Text, Text], BIGINT, position);

/// The inverse of [`ENUM_POSITION`].
pub static ENUM_LABEL: Function = Function::new("enum_label", &[Integer, Text], TEXT, |call| {
    let label = labels(call.text(1)?).nth(call.integer(0)? as usize);
    Ok(label.map_or(Datum::Null, |label| Datum::Text(label.into())))
});

/// Returns whether a function compares its first two arguments, and ignores their case if the first is citext.
#[must_use]
pub fn compares_citext(function: &str) -> bool {
    function.starts_with("regexp_")
        || matches!(
            function,
            "nullif" | "replace" | "split_part" | "strpos" | "translate"
        )
}

/// Returns whether ignoring case cannot change what a string matches.
#[must_use]
pub fn is_caseless(text: &str) -> bool {
    !text.contains(char::is_alphabetic)
}

/// Returns the position of a label, or fails if the type has no such label. Every string is a label of citext.
pub fn find_label(of: &EnumType, text: &str) -> Result<usize, Error> {
    if of.is_citext() {
        return Ok(0);
    }
    let found = of.labels.iter().position(|label| label == text);
    found.ok_or_else(|| invalid_label(&of.id.name, text))
}

fn labels(encoded: &str) -> impl Iterator<Item = &str> {
    encoded.split(EnumType::SEPARATOR).skip(2)
}

fn position<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (text, encoded) = (call.text(0)?, call.text(1)?);
    let name = || {
        encoded
            .split(EnumType::SEPARATOR)
            .nth(1)
            .unwrap_or_default()
    };
    let found = labels(encoded).position(|label| label == text);
    Ok(Datum::Integer(
        found.ok_or_else(|| invalid_label(name(), text))? as i64,
    ))
}

fn invalid_label(type_name: &str, text: &str) -> Error {
    const SHOWN_CHARS_MAX: usize = 80;
    Error::InvalidLabel {
        type_name: type_name.to_owned(),
        shown: text.chars().take(SHOWN_CHARS_MAX).collect(),
    }
}
