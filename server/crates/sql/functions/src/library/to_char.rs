//! `to_char(value, pattern)` with PostgreSQL's format patterns, in English.
//!
//! A date or time pattern that contains a specifier such as `%Y` is treated as a `strftime` format instead.

mod number_patterns;
mod time_patterns;

use std::fmt::Write as _;

pub use number_patterns::NumberPattern;
pub use time_patterns::{TimeParts, TimePattern};

use super::Kind::{Number, Text};
use super::calendar::to_date_time;
use super::signature::TEXT;
use super::{Call, Datum, Function, Interval, Type};
use crate::cast::to_text_with_point;
use crate::error::Error;

/// The maximum length of a pattern. It also limits the output, which is at most a few times as long as the pattern.
const PATTERN_BYTES_MAX: usize = 64 << 10;

/// The time that parsing takes per byte of a pattern, relative to scanning the byte.
const PARSING_COST: usize = 256;

pub fn check_pattern_length(pattern: &str) -> Result<(), Error> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(Error::argument(format!(
            "the pattern of to_char is longer than {PATTERN_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

/// Returns whether the pattern is a `strftime` format or the name of one of Arrow's duration formats.
#[must_use]
pub fn is_strftime(pattern: &str) -> bool {
    let is_specifier = |rest: &str| {
        rest.starts_with(|next: char| next.is_ascii_alphanumeric() || "-_.:+".contains(next))
    };
    matches!(pattern, "pretty" | "ISO8601") || pattern.split('%').skip(1).any(is_specifier)
}

/// `to_char` of a number that is a float in PostgreSQL too.
pub static FLOAT_TO_CHAR: Function =
    Function::new("float_to_char", &[Number, Text], TEXT, |call| {
        let pattern = NumberPattern::parse(read_pattern(call)?)?;
        let shortest = to_text_with_point(&call.arguments[0].clone().into_value(Type::Unknown)?)?;
        Ok(Datum::text(pattern.write_float(call.double(0)?, &shortest)))
    });

pub(super) fn read_pattern<'a>(call: &Call<'a>) -> Result<&'a str, Error> {
    let pattern = call.text(1)?;
    check_pattern_length(pattern)?;
    call.spend(pattern.len() * PARSING_COST)?;
    Ok(pattern)
}

pub(super) fn to_char<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (value, pattern) = (&call.arguments[0], read_pattern(call)?);
    let parts = match *value {
        Datum::Integer(_) | Datum::Float(_) | Datum::Double(_) | Datum::Decimal(_) => {
            let number = to_text_with_point(&value.clone().into_value(Type::Unknown)?)?;
            return Ok(Datum::text(NumberPattern::parse(pattern)?.write(&number)));
        }
        _ if is_strftime(pattern) => return strftime(call, pattern),
        Datum::Interval(interval) => TimeParts::of_interval(interval),
        Datum::Time(micros) => TimeParts::of_interval(Interval {
            micros,
            ..Interval::default()
        }),
        Datum::DateTime(micros) => TimeParts::of_time(to_date_time(micros)?, "UTC"),
        _ => TimeParts::of_time(to_date_time(call.timestamp(0)?)?, ""),
    };
    TimePattern::parse(pattern).write(&parts).map(Datum::text)
}

fn strftime<'a>(call: &Call<'a>, pattern: &str) -> Result<Datum<'a>, Error> {
    let mut text = String::new();
    let written = match call.arguments[0] {
        Datum::DateTime(micros) => {
            let time = to_date_time(micros)?.and_utc().fixed_offset();
            write!(text, "{}", time.format(pattern))
        }
        Datum::Time(micros) => write!(text, "{}", to_date_time(micros)?.time().format(pattern)),
        _ => write!(
            text,
            "{}",
            to_date_time(call.timestamp(0)?)?.format(pattern)
        ),
    };
    written.map_err(|_| Error::argument("the pattern of to_char is not valid for this value"))?;
    Ok(Datum::text(text))
}

/// Consumes `word` from the start of a pattern, if it appears there in upper or lower case.
fn consume_keyword(rest: &mut &str, word: &str) -> bool {
    let after = rest
        .strip_prefix(word)
        .or_else(|| rest.strip_prefix(&word.to_ascii_lowercase()));
    after.map(|after| *rest = after).is_some()
}

/// Consumes literal text from the start of a pattern: a string in double quotes, or a single character.
fn consume_literal(rest: &mut &str) -> String {
    let mut characters = rest.chars();
    let mut text = String::new();
    match characters.next() {
        Some('"') => {
            while let Some(character) = characters.next().filter(|character| *character != '"') {
                text.extend(if character == '\\' {
                    characters.next()
                } else {
                    Some(character)
                });
            }
        }
        Some('\\') if characters.as_str().starts_with('"') => text.extend(characters.next()),
        other => text.extend(other),
    }
    *rest = characters.as_str();
    text
}

/// Returns the English ordinal suffix for a number.
fn ordinal_suffix(digits: &str) -> &'static str {
    match digits.as_bytes() {
        [.., b'1', _] => "th",
        [.., b'1'] => "st",
        [.., b'2'] => "nd",
        [.., b'3'] => "rd",
        _ => "th",
    }
}

/// Returns `text` in the letter case of a pattern such as `MONTH`, `Month` or `month`.
fn in_case_of(pattern: &str, text: &str) -> String {
    if !pattern.contains(char::is_lowercase) {
        text.to_ascii_uppercase()
    } else if pattern.starts_with(char::is_lowercase) {
        text.to_ascii_lowercase()
    } else {
        text.to_owned()
    }
}
