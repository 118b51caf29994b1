//! Compares JSON by value, in the order of PostgreSQL's `jsonb`.
//!
//! Each value is converted to a string that sorts in that order, and that is the same for equal values. Comparisons, sorts,
//! joins and grouping then need no rules of their own. The keys are never stored.

use std::cmp::Ordering;
use std::fmt::Write as _;

use super::document::{Level, Step, sort_members, walk};
use crate::error::Error;
use crate::library::Kind::Text;
use crate::library::signature::TEXT;
use crate::library::{Call, Datum, Function};

/// The function that returns the key of a JSON value.
pub static JSON_ORDER_KEY: Function = Function::new("jsonb_order_key", &[Text], TEXT, |call| {
    key(call, 0).map(Datum::text)
});

/// Returns the version of `nullif`, `greatest` or `least` for JSON values.
#[must_use]
pub fn json_choice(name: &str) -> Option<&'static Function> {
    const CHOICES: &[Function] = &[
        Function::new("nullif", &[Text, Text], TEXT, null_if).accepting_nulls(),
        Function::new("greatest", &[Text], TEXT, |call| {
            extreme(call, Ordering::Greater)
        })
        .for_any_arguments(),
        Function::new("least", &[Text], TEXT, |call| extreme(call, Ordering::Less))
            .for_any_arguments(),
    ];
    CHOICES.iter().find(|function| function.name() == name)
}

/// The first character of a value's key, in ascending order.
#[derive(Clone, Copy)]
#[repr(u8)]
enum Tag {
    /// PostgreSQL sorts an empty array first if it is the whole document.
    EmptyDocument = b'a',
    Null,
    String,
    Negative,
    Zero,
    Positive,
    False,
    True,
    Array,
    Object,
    /// A string that is compared with JSON but is not valid JSON, as in `j <> ''`.
    Invalid,
}

impl Tag {
    fn append(self, key: &mut String) {
        key.push(char::from(self as u8));
    }
}

fn null_if<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let is_null = match call.arguments {
        [Datum::Null, _] => true,
        [_, Datum::Null] => false,
        _ => key(call, 0)? == key(call, 1)?,
    };
    Ok(if is_null {
        Datum::Null
    } else {
        Datum::text(call.text(0)?)
    })
}

fn extreme<'a>(call: &Call<'a>, wanted: Ordering) -> Result<Datum<'a>, Error> {
    let mut best: Option<(String, &'a str)> = None;
    for (index, argument) in call.arguments.iter().enumerate() {
        if !matches!(argument, Datum::Null) {
            let own = key(call, index)?;
            if best
                .as_ref()
                .is_none_or(|(other, _)| own.cmp(other) == wanted)
            {
                best = Some((own, call.text(index)?));
            }
        }
    }
    Ok(best.map_or(Datum::Null, |(_, json)| Datum::text(json)))
}

fn key(call: &Call<'_>, index: usize) -> Result<String, Error> {
    let mut key = String::new();
    let Ok(json) = call.json(index) else {
        Tag::Invalid.append(&mut key);
        return Ok(key + call.text(index)?);
    };
    walk(call, &json, |step, depth| {
        match step {
            Step::Value(Level::Array(items)) if depth == 0 && items.is_empty() => {
                Tag::EmptyDocument.append(&mut key)
            }
            Step::Value(level) => append_level(level, &mut key),
            Step::Item {
                key: Some(name), ..
            } => append_string(name, &mut key),
            Step::Item { .. } | Step::End(_) => {}
        }
        call.check_size(key.len())
    })?;
    Ok(key)
}

/// Appends a scalar, or the size of a container, which takes precedence over its items.
pub(super) fn append_level(level: &mut Level<'_>, key: &mut String) {
    match level {
        Level::Object(members) => {
            sort_members(members);
            Tag::Object.append(key);
            append_integer(members.len() as i64, key);
        }
        Level::Array(items) => {
            Tag::Array.append(key);
            append_integer(items.len() as i64, key);
        }
        Level::String(text) => append_string(text, key),
        Level::Literal("null") => Tag::Null.append(key),
        Level::Literal("false") => Tag::False.append(key),
        Level::Literal("true") => Tag::True.append(key),
        Level::Literal(number) => append_number(number, key),
    }
}

/// Appends a string and a zero byte. The escape of a zero byte inside the string is greater than any tag that can follow.
fn append_string(text: &str, key: &mut String) {
    Tag::String.append(key);
    key.push_str(&text.replace('\0', "\0~"));
    key.push('\0');
}

/// Appends the magnitude and the significant digits of a number, which may have any precision.
fn append_number(number: &str, key: &mut String) {
    let unsigned = number.trim_start_matches('-');
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    let digits = digits.trim_start_matches('0');
    let overflowed = if exponent.starts_with('-') {
        i64::MIN
    } else {
        i64::MAX
    };
    let magnitude = exponent
        .parse::<i64>()
        .unwrap_or(overflowed)
        .saturating_add(digits.len() as i64 - fraction.len() as i64);
    let digits = digits.trim_end_matches('0');
    if digits.is_empty() {
        Tag::Zero.append(key);
    } else if number.starts_with('-') {
        Tag::Negative.append(key);
        append_integer(!magnitude, key);
        key.extend(digits.bytes().map(|digit| char::from(b'9' - digit + b'0')));
        key.push('~');
    } else {
        Tag::Positive.append(key);
        append_integer(magnitude, key);
        key.extend([digits, " "]);
    }
}

/// Appends a small integer as one letter, and any other as fixed-width digits that sort before or after the letters.
fn append_integer(number: i64, key: &mut String) {
    let _ = match number {
        ..-8 => write!(key, "-{number:016x}"),
        -8..18 => key.write_char(char::from(b'a' + (number + 8) as u8)),
        18.. => write!(key, "~{number:016x}"),
    };
}
