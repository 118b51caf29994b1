//! Functions that search, cut and pad strings. Positions count characters, starting at 1.

use std::collections::HashMap;

use kalam_link_core::DataType;

use super::Kind::{Bytes, Integer, Text};
use super::signature::{BOOLEAN, INT, JSON, Returns, TEXT, Type};
use super::{Call, Datum, Function, append_json_string};
use crate::error::Error;

/// The result type that is BYTES if the first argument is, and TEXT otherwise.
const TEXT_OR_BYTES: Returns = Returns::Computed(|arguments| {
    let bytes = Type::Of(DataType::Bytes);
    Some(if arguments[0].ty == bytes {
        bytes
    } else {
        Type::Of(DataType::Text)
    })
});

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("ascii", &[Text], INT, |call| {
        let first = call.text(0)?.chars().next();
        Ok(Datum::Integer(first.map_or(0, u32::from).into()))
    }),
    Function::new("chr", &[Integer], TEXT, chr),
    Function::new("octet_length", &[Bytes], INT, |call| {
        Ok(Datum::count(call.bytes(0)?.len()))
    }),
    Function::new("bit_length", &[Bytes], INT, |call| {
        Ok(Datum::count(call.bytes(0)?.len() * 8))
    }),
    Function::new("btrim trim", &[Text, Text], TEXT, |call| {
        Ok(Datum::text(call.text(0)?.trim_matches(trimmed(call)?)))
    })
    .optional(1),
    Function::new("ltrim", &[Text, Text], TEXT, |call| {
        let text = call.text(0)?;
        Ok(Datum::text(text.trim_start_matches(trimmed(call)?)))
    })
    .optional(1),
    Function::new("rtrim", &[Text, Text], TEXT, |call| {
        let text = call.text(0)?;
        Ok(Datum::text(text.trim_end_matches(trimmed(call)?)))
    })
    .optional(1),
    Function::new("starts_with", &[Text, Text], BOOLEAN, |call| {
        Ok(Datum::Boolean(call.text(0)?.starts_with(call.text(1)?)))
    })
    .with_kernel(),
    Function::new("ends_with", &[Text, Text], BOOLEAN, |call| {
        Ok(Datum::Boolean(call.text(0)?.ends_with(call.text(1)?)))
    }),
    Function::new("contains", &[Text, Text], BOOLEAN, |call| {
        Ok(Datum::Boolean(call.text(0)?.contains(call.text(1)?)))
    })
    .with_kernel(),
    Function::new("strpos instr position", &[Text, Text], INT, |call| {
        let text = call.text(0)?;
        let found = text.find(call.text(1)?);
        Ok(Datum::count(found.map_or(0, |at| position_of(text, at))))
    }),
    Function::new("find_in_set", &[Text, Text], INT, |call| {
        let wanted = call.text(0)?;
        let found = call.text(1)?.split(',').position(|item| item == wanted);
        Ok(Datum::count(found.map_or(0, |index| index + 1)))
    }),
    Function::new("left", &[Text, Integer], TEXT, |call| {
        let (text, count) = (call.text(0)?, call.integer(1)?);
        let end = match count {
            0.. => offset_after(text, count.unsigned_abs()),
            _ => offset_before_last(text, count.unsigned_abs()),
        };
        Ok(Datum::text(&text[..end]))
    }),
    Function::new("right", &[Text, Integer], TEXT, |call| {
        let (text, count) = (call.text(0)?, call.integer(1)?);
        let start = match count {
            0.. => offset_before_last(text, count.unsigned_abs()),
            _ => offset_after(text, count.unsigned_abs()),
        };
        Ok(Datum::text(&text[start..]))
    }),
    Function::new(
        "substr substring",
        &[Bytes, Integer, Integer],
        TEXT_OR_BYTES,
        substr,
    )
    .optional(1),
    Function::new("overlay", &[Text, Text, Integer, Integer], TEXT, overlay).optional(1),
    Function::new("split_part", &[Text, Text, Integer], TEXT, split_part),
    Function::new(
        "substr_index substring_index",
        &[Text, Text, Integer],
        TEXT,
        substr_index,
    ),
    Function::new("lpad", &[Text, Integer, Text], TEXT, |call| {
        let (text, padding) = padded(call)?;
        Ok(Datum::text(padding + text))
    })
    .optional(1),
    Function::new("rpad", &[Text, Integer, Text], TEXT, |call| {
        let (text, padding) = padded(call)?;
        Ok(Datum::text([text, padding.as_str()].concat()))
    })
    .optional(1),
    Function::new("repeat", &[Text, Integer], TEXT, |call| {
        let (text, count) = (call.text(0)?, call.integer(1)?);
        let count = usize::try_from(count).unwrap_or(0);
        call.check_size(text.len().saturating_mul(count))?;
        Ok(Datum::text(text.repeat(count)))
    }),
    Function::new("replace", &[Text, Text, Text], TEXT, replace),
    Function::new("translate", &[Text, Text, Text], TEXT, translate),
    Function::new("reverse", &[Text], TEXT, |call| {
        Ok(Datum::text(call.text(0)?.chars().rev().collect::<String>()))
    }),
    Function::new("initcap", &[Text], TEXT, initcap),
    Function::new("levenshtein", &[Text, Text], INT, levenshtein).with_kernel(),
];

/// `string_to_array`, whose elements are returned as a JSON array.
pub static STRING_TO_ARRAY: Function =
    Function::new("string_to_array", &[Text, Text, Text], JSON, |call| {
        let text = |index: usize| {
            let is_given = call.arguments.get(index).is_some_and(|own| !own.is_null());
            is_given.then(|| call.text(index)).transpose()
        };
        let (Some(whole), null) = (text(0)?, text(2)?) else {
            return Ok(Datum::Null);
        };
        let parts: Box<dyn Iterator<Item = &str>> = match text(1)? {
            _ if whole.is_empty() => Box::new(std::iter::empty()),
            None => Box::new(whole.split_inclusive(|_| true)),
            Some("") => Box::new(std::iter::once(whole)),
            Some(delimiter) => Box::new(whole.split(delimiter)),
        };
        json_strings(call, parts.map(|part| (Some(part) != null).then_some(part)))
    })
    .optional(1)
    .accepting_nulls();

/// Returns the JSON array of strings and NULLs.
pub(super) fn json_strings<'s>(
    call: &Call<'_>,
    items: impl Iterator<Item = Option<&'s str>>,
) -> Result<Datum<'static>, Error> {
    let mut json = String::from("[");
    for item in items {
        json.push_str(if json.len() > 1 { "," } else { "" });
        match item {
            Some(text) => append_json_string(text, &mut json),
            None => json.push_str("null"),
        }
        call.check_size(json.len())?;
    }
    Ok(Datum::json(json + "]"))
}

/// Returns the byte offset after the first `count` characters, or the length of a shorter string.
pub(super) fn offset_after(text: &str, count: u64) -> usize {
    let count = usize::try_from(count).map_or(text.len(), |count| count.min(text.len()));
    if text.as_bytes()[..count].is_ascii() {
        return count;
    }
    let found = text.char_indices().nth(count);
    found.map_or(text.len(), |(at, _)| at)
}

/// Returns the byte offset before the last `count` characters, or 0 for a shorter string.
fn offset_before_last(text: &str, count: u64) -> usize {
    let last = text.char_indices().rev().take(count as usize).last();
    last.map_or(text.len(), |(at, _)| at)
}

/// Returns the position of the character at a byte offset.
pub(super) fn position_of(text: &str, offset: usize) -> usize {
    text[..offset].chars().count() + 1
}

fn chr<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let code = call.integer(0)?;
    match u32::try_from(code).ok().and_then(char::from_u32) {
        Some('\0') => Err(Error::argument("null character not permitted")),
        Some(character) => Ok(Datum::text(character.to_string())),
        None => Err(Error::argument(format!(
            "invalid Unicode scalar value: {code}"
        ))),
    }
}

/// Returns a constant-time test for the characters that a trim function removes.
fn trimmed(call: &Call<'_>) -> Result<impl Fn(char) -> bool + use<>, Error> {
    let characters = call.optional(1, Call::text)?.unwrap_or(" ");
    // The charge must stay the same, so that a topic source fails on the same rows in every release (I2).
    call.spend(call.text(0)?.len().saturating_mul(characters.len() / 16))?;
    let largest = characters.chars().max().unwrap_or_default();
    let mut bits = vec![0_u64; largest as usize / 64 + 1];
    for code in characters.chars().map(|one| one as usize) {
        bits[code / 64] |= 1_u64 << (code % 64);
    }
    Ok(
        move |one: char| {
            one <= largest && (bits[one as usize / 64] >> (one as usize % 64)) & 1 == 1
        },
    )
}

fn substr<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let start = call.integer(1)?;
    let first = start.max(1);
    let kept = match call.optional(2, Call::integer)? {
        None => None,
        Some(count @ 0..) => Some(
            start
                .saturating_add(count)
                .saturating_sub(first)
                .max(0)
                .unsigned_abs(),
        ),
        Some(count) => {
            return Err(Error::argument(format!(
                "negative count not allowed: {count}"
            )));
        }
    };
    let skipped = first.unsigned_abs() - 1;
    if let Datum::Bytes(bytes) = &call.arguments[0] {
        let rest = bytes.get(skipped as usize..).unwrap_or_default();
        return Ok(Datum::Bytes(
            rest[..kept.map_or(rest.len(), |kept| rest.len().min(kept as usize))].into(),
        ));
    }
    let text = call.text(0)?;
    let rest = &text[offset_after(text, skipped)..];
    Ok(Datum::text(
        kept.map_or(rest, |kept| &rest[..offset_after(rest, kept)]),
    ))
}

fn overlay<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (text, inserted, start) = (call.text(0)?, call.text(1)?, call.integer(2)?);
    if start < 1 {
        return Err(Error::argument(format!(
            "overlay start position must be at least 1: {start}"
        )));
    }
    let count = call.optional(3, Call::integer)?;
    let count = count.unwrap_or_else(|| inserted.chars().count() as i64);
    let skipped = (start - 1).saturating_add(count).max(0);
    let parts = [
        &text[..offset_after(text, start.unsigned_abs() - 1)],
        inserted,
        &text[offset_after(text, skipped.unsigned_abs())..],
    ];
    call.check_size(parts.iter().map(|part| part.len()).sum())?;
    Ok(Datum::text(parts.concat()))
}

fn split_part<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (text, delimiter, field) = (call.text(0)?, call.text(1)?, call.integer(2)?);
    let Some(skipped) = (field.unsigned_abs() as usize).checked_sub(1) else {
        return Err(Error::argument("field position must not be zero"));
    };
    let part = match field {
        _ if delimiter.is_empty() => (skipped == 0).then_some(text),
        1.. => text.split(delimiter).nth(skipped),
        // Delimiters can overlap, so they are searched from the left here too.
        _ => {
            let index = text.matches(delimiter).count().checked_sub(skipped);
            index.and_then(|index| text.split(delimiter).nth(index))
        }
    };
    Ok(Datum::text(part.unwrap_or_default()))
}

fn substr_index<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (text, delimiter, count) = (call.text(0)?, call.text(1)?, call.integer(2)?);
    let part = match (count.unsigned_abs() as usize).checked_sub(1) {
        Some(skipped) if !delimiter.is_empty() && count > 0 => {
            let found = text.match_indices(delimiter).nth(skipped);
            found.map_or(text, |(at, _)| &text[..at])
        }
        Some(skipped) if !delimiter.is_empty() => {
            let found = text.rmatch_indices(delimiter).nth(skipped);
            found.map_or(text, |(at, _)| &text[at + delimiter.len()..])
        }
        _ => "",
    };
    Ok(Datum::text(part))
}

/// Returns the string of `lpad` or `rpad`, truncated to the requested length, and the padding that it needs.
fn padded<'a>(call: &Call<'a>) -> Result<(&'a str, String), Error> {
    let (text, length) = (call.text(0)?, call.integer(1)?.max(0).unsigned_abs());
    let fill = call.optional(2, Call::text)?.unwrap_or(" ");
    let text = &text[..offset_after(text, length)];
    let missing = length as usize - text.chars().count();
    let fill_length = fill.chars().count();
    let Some(repeats) = missing.checked_div(fill_length) else {
        return Ok((text, String::new()));
    };
    let rest = &fill[..offset_after(fill, (missing % fill_length) as u64)];
    let whole_bytes = repeats.saturating_mul(fill.len());
    call.check_size(whole_bytes.saturating_add(text.len() + rest.len()))?;
    Ok((text, fill.repeat(repeats) + rest))
}

fn replace<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (text, from, to) = (call.text(0)?, call.text(1)?, call.text(2)?);
    if from.is_empty() {
        return Ok(Datum::text(text));
    }
    if let Some(growth @ 1..) = to.len().checked_sub(from.len()) {
        let added = text.matches(from).count().saturating_mul(growth);
        call.check_size(added.saturating_add(text.len()))?;
    }
    Ok(Datum::text(text.replace(from, to)))
}

fn translate<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (text, from, mut to) = (call.text(0)?, call.text(1)?, call.text(2)?.chars());
    // Most characters are ASCII, and a table is much faster for them than a hash map.
    let mut ascii: [Option<Option<char>>; 128] = [None; 128];
    let mut others = HashMap::new();
    for character in from.chars() {
        let replacement = to.next();
        match ascii.get_mut(character as usize) {
            Some(entry) => entry.get_or_insert(replacement),
            None => others.entry(character).or_insert(replacement),
        };
    }
    let translated = text.chars().filter_map(|character| {
        let entry = ascii.get(character as usize).copied();
        let entry = entry.unwrap_or_else(|| others.get(&character).copied());
        entry.unwrap_or(Some(character))
    });
    Ok(Datum::text(translated.collect::<String>()))
}

fn initcap<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let text = call.text(0)?;
    let (mut result, mut is_in_word) = (String::with_capacity(text.len()), false);
    for character in text.chars() {
        if is_in_word {
            result.extend(character.to_lowercase());
        } else {
            result.extend(character.to_uppercase());
        }
        is_in_word = character.is_alphanumeric();
    }
    Ok(Datum::text(result))
}

fn levenshtein<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    const STEP_COST: usize = 4;
    let (left, right) = (call.text(0)?, call.text(1)?);
    call.spend(((left.len() + 1) * STEP_COST).saturating_mul(right.len()))?;
    Ok(Datum::count(strsim::levenshtein(left, right)))
}
