//! Functions and operators that take a regular expression. As in PostgreSQL, `.` also matches a newline.

mod groups;
pub(super) mod search;

use regex_automata::Span;

use super::Kind::{Integer, MatchOption, Pattern, Text};
use super::json::build::append_json_string;
use super::signature::{BIGINT, BOOLEAN, JSON, TEXT};
use super::strings::{json_strings, offset_after, position_of};
use super::{Call, Datum, Function};
use crate::error::Error;
use search::{Matches, Wanted, compiled, translate_anchors};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("regexp_like", &[Text, Pattern, Pattern], BOOLEAN, |call| {
        is_match(call, single_match_flags(call, 2)?).map(Datum::Boolean)
    })
    .optional(1)
    .with_kernel(),
    Function::new(
        "regexp_replace",
        &[Text, Pattern, Text, Pattern],
        TEXT,
        replace,
    )
    .optional(1),
    Function::new(
        "regexp_count",
        &[Text, Pattern, Integer, Pattern],
        BIGINT,
        count,
    )
    .optional(2),
    Function::new(
        "regexp_instr",
        &[
            Text,
            Pattern,
            Integer,
            Integer,
            MatchOption,
            MatchOption,
            Integer,
        ],
        BIGINT,
        position,
    )
    .optional(5),
    Function::new(
        "regexp_substr",
        &[Text, Pattern, Integer, Integer, Pattern, Integer],
        TEXT,
        |call| {
            let (text, found) = (call.text(0)?, nth_match(call, 4)?);
            Ok(found.map_or(Datum::Null, |found| Datum::text(&text[found])))
        },
    )
    .optional(4),
    // `substring(text FROM pattern)`
    Function::new("substring_match", &[Text, Pattern], TEXT, |call| {
        let (text, mut matches) = (call.text(0)?, Matches::new(call, "", 0, Wanted::Groups)?);
        let found = matches
            .advance()?
            .and(matches.group(matches.group_count().min(1)));
        Ok(found.map_or(Datum::Null, |found| Datum::text(&text[found])))
    }),
    // The rows of `regexp_split_to_table`.
    Function::new(
        "regexp_split_to_json",
        &[Text, Pattern, Pattern],
        JSON,
        split,
    )
    .optional(1),
    Function::new("similar_to_escape", &[Pattern, Text], TEXT, |call| {
        similar_to_regex(call.text(0)?, call.text(1)?).map(Datum::text)
    }),
];

/// `regexp_match`, whose groups are returned as a JSON array.
pub static REGEXP_MATCH: Function =
    Function::new("regexp_match", &[Text, Pattern, Pattern], JSON, |call| {
        let (text, flags) = (call.text(0)?, single_match_flags(call, 2)?);
        let mut matches = Matches::new(call, flags, 0, Wanted::Groups)?;
        if matches.advance()?.is_none() {
            return Ok(Datum::Null);
        }
        let groups = matches.group_count().min(1)..=matches.group_count();
        json_strings(call, groups.map(|index| Some(&text[matches.group(index)?])))
    })
    .optional(1);

/// The translation of a computed pattern for the planner's own regular expressions.
pub static TRANSLATE_ANCHORS: Function =
    Function::new("translate_anchors", &[Text], TEXT, |call| {
        translate_anchors(call.text(0)?).map(Datum::text)
    });

/// Returns whether the first argument contains a match of the second.
pub(super) fn is_match(call: &Call<'_>, flags: &str) -> Result<bool, Error> {
    let text = call.text(0)?;
    Ok(compiled(call, flags, text.len(), Wanted::Existence)?.is_match(text))
}

fn single_match_flags<'a>(call: &Call<'a>, index: usize) -> Result<&'a str, Error> {
    let flags = call.optional(index, Call::text)?.unwrap_or_default();
    if flags.contains('g') {
        return Err(Error::argument(format!(
            "{}() does not support the flag g",
            call.function.name()
        )));
    }
    Ok(flags)
}

/// Returns the byte offset at which the search starts, or `None` if the start position is beyond the end.
fn search_start(call: &Call<'_>) -> Result<Option<usize>, Error> {
    let (text, position) = (call.text(0)?, call.optional(2, Call::integer)?.unwrap_or(1));
    if position < 1 {
        return Err(Error::argument("the start position must be at least 1"));
    }
    let skipped = position.unsigned_abs() - 1;
    Ok((skipped <= text.chars().count() as u64).then(|| offset_after(text, skipped)))
}

fn count<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let mut count = 0;
    if let Some(start) = search_start(call)? {
        let mut matches =
            Matches::new(call, single_match_flags(call, 3)?, start, Wanted::Position)?;
        while matches.advance()?.is_some() {
            count += 1;
        }
    }
    Ok(Datum::Integer(count))
}

/// Evaluates `regexp_instr`. PostgreSQL's fifth argument selects the start or the end of the match, and may be left out here.
fn position<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (is_end, flags_index) = match call.arguments.get(4) {
        Some(Datum::Integer(option @ (0 | 1))) => (*option == 1, 5),
        Some(Datum::Integer(_)) => {
            return Err(Error::argument(
                "the endoption of regexp_instr() must be 0 or 1",
            ));
        }
        _ if call.arguments.len() > 6 => return Err(call.unsupported()),
        _ => (false, 4),
    };
    let (text, found) = (call.text(0)?, nth_match(call, flags_index)?);
    Ok(Datum::count(found.map_or(0, |found| {
        position_of(text, if is_end { found.end } else { found.start })
    })))
}

/// Returns the byte range that the arguments select: the start, the number of the match, the flags, and after them the group.
fn nth_match(call: &Call<'_>, flags_index: usize) -> Result<Option<Span>, Error> {
    let number = call.optional(3, Call::integer)?.unwrap_or(1);
    if number < 1 {
        return Err(Error::argument(
            "the number of the match must be at least 1",
        ));
    }
    let group = usize::try_from(call.optional(flags_index + 1, Call::integer)?.unwrap_or(0))
        .map_err(|_| Error::argument("the number of the group must not be negative"))?;
    let Some(start) = search_start(call)? else {
        return Ok(None);
    };
    let wanted = if group == 0 {
        Wanted::Position
    } else {
        Wanted::Groups
    };
    let mut matches = Matches::new(call, single_match_flags(call, flags_index)?, start, wanted)?;
    for _ in 1..number {
        if matches.advance()?.is_none() {
            return Ok(None);
        }
    }
    let found = matches.advance()?;
    // In a pattern without groups, the first group is the whole match.
    let is_whole = group == 0 || (group == 1 && matches.group_count() == 0);
    Ok(if is_whole {
        found
    } else {
        found.and(matches.group(group))
    })
}

fn replace<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (text, template) = (call.text(0)?, template(call)?);
    let flags = call.optional(3, Call::text)?.unwrap_or_default();
    let references = template.matches("${").count();
    let wanted = match references > template.matches("${0}").count() {
        true => Wanted::Groups,
        false => Wanted::Position,
    };
    let mut matches = Matches::new(call, flags, 0, wanted)?;
    let (mut result, mut copied) = (String::new(), 0);
    while let Some(found) = matches.advance()? {
        let expanded_max = references.saturating_mul(found.len());
        call.check_size(expanded_max.saturating_add(result.len() + template.len()))?;
        call.spend(template.len())?;
        result.push_str(&text[copied..found.start]);
        matches.expand(&template, &mut result);
        copied = found.end;
        if !flags.contains('g') {
            break;
        }
    }
    Ok(Datum::text(result + &text[copied..]))
}

/// Returns the replacement with `${1}` in place of `\1`, `${0}` in place of `\&`, one backslash in place of two, and `$$` in
/// place of a dollar sign.
fn template(call: &Call<'_>) -> Result<String, Error> {
    let mut characters = call.text(2)?.chars().peekable();
    let mut template = String::new();
    while let Some(character) = characters.next() {
        let escaped =
            characters.next_if(|next| character == '\\' && matches!(next, '1'..='9' | '&' | '\\'));
        match (character, escaped) {
            (_, Some('&')) => template.push_str("${0}"),
            (_, Some(group @ '1'..='9')) => template.extend(['$', '{', group, '}']),
            ('$', _) => template.push_str("$$"),
            _ => template.push(character),
        }
    }
    Ok(template)
}

/// Splits at each match. As in PostgreSQL, an empty match counts only between two characters of a part.
fn split<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let text = call.text(0)?;
    let mut matches = Matches::new(call, single_match_flags(call, 2)?, 0, Wanted::Position)?;
    let (mut json, mut start) = (String::from("["), 0);
    while let Some(found) = matches.advance()? {
        if found.start < text.len() && found.end > start {
            append_json_string(&text[start..found.start], &mut json);
            json.push(',');
            start = found.end;
        }
    }
    append_json_string(&text[start..], &mut json);
    Ok(Datum::json(json + "]"))
}

/// Translates a SIMILAR TO pattern into a regular expression.
fn similar_to_regex(pattern: &str, escape: &str) -> Result<String, Error> {
    let mut escapes = escape.chars();
    let (escape, None) = (escapes.next(), escapes.next()) else {
        return Err(Error::argument("ESCAPE must be a single character"));
    };
    let mut regex = String::from("^(?:");
    // The depth is 2 inside `[[:alpha:]]`.
    let mut open_brackets = 0;
    let mut characters = pattern.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            _ if Some(character) == escape => match characters.next() {
                // A character class such as `\d`.
                Some(letter) if letter.is_ascii_alphabetic() => regex.extend(['\\', letter]),
                Some(itself) => regex.push_str(&regex::escape(itself.encode_utf8(&mut [0; 4]))),
                None => {
                    return Err(Error::argument(
                        "the pattern of SIMILAR TO ends with its escape character",
                    ));
                }
            },
            '[' if open_brackets == 0 || characters.peek() == Some(&':') => {
                open_brackets += 1;
                regex.push('[');
                regex.extend(characters.next_if_eq(&'^'));
                regex.extend(characters.next_if_eq(&']'));
            }
            ']' if open_brackets > 0 => {
                open_brackets -= 1;
                regex.push(']');
            }
            '%' if open_brackets == 0 => regex.push_str(".*"),
            '_' if open_brackets == 0 => regex.push('.'),
            '(' if open_brackets == 0 => regex.push_str("(?:"),
            '\\' | '.' | '^' | '$' | '[' | '&' | '~' => regex.extend(['\\', character]),
            other => regex.push(other),
        }
    }
    Ok(regex + ")$")
}
