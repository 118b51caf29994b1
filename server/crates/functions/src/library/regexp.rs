//! Functions and operators that take a regular expression. As in PostgreSQL, `.` also matches a newline.

use std::sync::{Arc, Mutex, PoisonError};

use regex::{Captures, Regex, RegexBuilder};

use super::Kind::{Integer, Pattern, Text};
use super::json::build::append_json_string;
use super::signature::{BIGINT, BOOLEAN, JSON, TEXT};
use super::strings::{json_strings, offset_after, position_of};
use super::{Call, Datum, Function};
use crate::error::Error;

/// The size classes of a compiled expression: its maximum size in bytes, and the worst-case cost of searching one byte.
const SIZE_CLASSES: [(usize, usize); 2] = [(128 << 10, 16), (2 << 20, 256)];

/// The cost of compiling, per byte of the size class.
const COMPILATION_COST: usize = 4;

/// The maximum length of a pattern. Parsing a pattern takes time that the size classes do not limit.
const PATTERN_BYTES_MAX: usize = 4 << 10;

/// The memory that a search may use for its automaton.
const AUTOMATON_BYTES_MAX: usize = 256 << 10;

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
    .optional(1)
    .with_kernel(),
    Function::new(
        "regexp_count",
        &[Text, Pattern, Integer, Pattern],
        BIGINT,
        count,
    )
    .optional(2)
    .with_kernel(),
    Function::new(
        "regexp_instr",
        &[Text, Pattern, Integer, Integer, Pattern],
        BIGINT,
        |call| {
            let (text, found) = (call.text(0)?, nth_match(call)?);
            let position = found.map_or(0, |(start, _)| position_of(text, start));
            Ok(Datum::count(position))
        },
    )
    .optional(3)
    .with_kernel(),
    Function::new(
        "regexp_substr",
        &[Text, Pattern, Integer, Integer, Pattern],
        TEXT,
        |call| {
            let (text, found) = (call.text(0)?, nth_match(call)?);
            Ok(found.map_or(Datum::Null, |(start, end)| Datum::text(&text[start..end])))
        },
    )
    .optional(3),
    // `substring(text FROM pattern)`
    Function::new("substring_match", &[Text, Pattern], TEXT, |call| {
        let text = call.text(0)?;
        let regex = compiled(call, "", text)?;
        let group = usize::from(regex.captures_len() > 1);
        let found = regex.captures(text).and_then(|groups| groups.get(group));
        Ok(found.map_or(Datum::Null, |found| Datum::text(found.as_str())))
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
        let text = call.text(0)?;
        let regex = compiled(call, single_match_flags(call, 2)?, text)?;
        let Some(groups) = regex.captures(text) else {
            return Ok(Datum::Null);
        };
        let groups = groups.iter().skip(usize::from(regex.captures_len() > 1));
        json_strings(call, groups.map(|group| Some(group?.as_str())))
    })
    .optional(1)
    .since_level_17();

/// The expression that one call compiled last.
#[derive(Debug, Default)]
pub(super) struct RegexCache(Mutex<Option<Compiled>>);

/// A compiled expression.
#[derive(Debug)]
struct Compiled {
    pattern: String,
    flags: String,
    regex: Arc<Regex>,
    /// The cost of searching one byte.
    cost: usize,
}

/// Returns the call's second argument as an expression, and charges for one search of `text`.
fn compiled(call: &Call<'_>, flags: &str, text: &str) -> Result<Arc<Regex>, Error> {
    let pattern = call.text(1)?;
    let cache = call.resources.patterns.regex.0.lock();
    let mut cache = cache.unwrap_or_else(PoisonError::into_inner);
    let known = match cache.take() {
        Some(known) if known.pattern == pattern && known.flags == flags => known,
        _ => compile(call, pattern, flags)?,
    };
    let known = cache.insert(known);
    call.spend(text.len().saturating_mul(known.cost))?;
    Ok(Arc::clone(&known.regex))
}

/// Compiles a pattern in the smallest size class that holds it.
fn compile(call: &Call<'_>, pattern: &str, flags: &str) -> Result<Compiled, Error> {
    let too_large = || Error::NeedsPlanner("a regular expression of this size".to_owned());
    if pattern.len() + flags.len() > PATTERN_BYTES_MAX {
        return Err(too_large());
    }
    let translated = translate_anchors(pattern);
    let mut builder = match flags.replace('g', "") {
        flags if flags.is_empty() => RegexBuilder::new(&translated),
        flags => RegexBuilder::new(&format!("(?{flags}){translated}")),
    };
    builder
        .dot_matches_new_line(!flags.contains('m'))
        .dfa_size_limit(AUTOMATON_BYTES_MAX);
    for (size, cost) in SIZE_CLASSES {
        call.spend(size * COMPILATION_COST)?;
        match builder.size_limit(size).build() {
            Ok(regex) => {
                return Ok(Compiled {
                    pattern: pattern.to_owned(),
                    flags: flags.to_owned(),
                    regex: Arc::new(regex),
                    cost,
                });
            }
            Err(regex::Error::CompiledTooBig(_)) => {}
            Err(error) => {
                let report = error.to_string();
                let reason = report.rsplit("error: ").next().unwrap_or_default();
                return Err(Error::argument(format!(
                    "invalid regular expression: {reason}"
                )));
            }
        }
    }
    Err(too_large())
}

/// Replaces PostgreSQL's `\Z` (the end of the string) and `\y` (a word boundary) by the `\z` and `\b` of the `regex` crate.
#[must_use]
pub fn translate_anchors(pattern: &str) -> String {
    let mut is_escaped = false;
    let translate = |character| {
        let translated = match (is_escaped, character) {
            (true, 'Z') => 'z',
            (true, 'y') => 'b',
            _ => character,
        };
        is_escaped = !is_escaped && character == '\\';
        translated
    };
    pattern.chars().map(translate).collect()
}

/// Returns whether the first argument contains a match of the second.
pub(super) fn is_match(call: &Call<'_>, flags: &str) -> Result<bool, Error> {
    let text = call.text(0)?;
    Ok(compiled(call, flags, text)?.is_match(text))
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

/// Charges for the next search after a match that ends at `end`. Each search may read all of the remaining text, as it
/// does for `.*[^A-Z]|[A-Z]`.
fn charge_next_search(call: &Call<'_>, text: &str, end: usize) -> Result<(), Error> {
    call.spend(text.len() - end)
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

/// Returns the byte ranges of the matches from the offset `start`. Only under the original rules does `^` match there.
fn matches_from<'a>(
    call: &Call<'a>,
    regex: &'a Regex,
    start: usize,
) -> Result<impl Iterator<Item = (usize, usize)> + use<'a>, Error> {
    let hidden = if call.resources.rules.is_original() {
        start
    } else {
        0
    };
    let text = &call.text(0)?[hidden..];
    let matches = std::iter::successors(regex.find_at(text, start - hidden), move |last| {
        let next = regex.find_at(text, last.end())?;
        if next.end() > last.end() {
            return Some(next);
        }
        // Like `Regex::find_iter`, this skips an empty match directly after another match.
        regex.find_at(
            text,
            last.end() + text[last.end()..].chars().next()?.len_utf8(),
        )
    });
    Ok(matches.map(move |found| (hidden + found.start(), hidden + found.end())))
}

fn count<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let Some(start) = search_start(call)? else {
        return Ok(Datum::Integer(0));
    };
    let text = &call.text(0)?[start..];
    let regex = compiled(call, single_match_flags(call, 3)?, text)?;
    let mut matches = 0;
    for (_, end) in matches_from(call, &regex, start)? {
        charge_next_search(call, text, end - start)?;
        matches += 1;
    }
    Ok(Datum::Integer(matches))
}

/// Returns the byte range of the match that the third to fifth arguments select: the start, the number and the flags.
fn nth_match(call: &Call<'_>) -> Result<Option<(usize, usize)>, Error> {
    let wanted = call.optional(3, Call::integer)?.unwrap_or(1);
    if wanted < 1 {
        return Err(Error::argument(
            "the number of the match must be at least 1",
        ));
    }
    let Some(start) = search_start(call)? else {
        return Ok(None);
    };
    let text = &call.text(0)?[start..];
    let regex = compiled(call, single_match_flags(call, 4)?, text)?;
    for (number, (begin, end)) in (1..).zip(matches_from(call, &regex, start)?) {
        if wanted == number {
            return Ok(Some((begin, end)));
        }
        charge_next_search(call, text, end - start)?;
    }
    Ok(None)
}

fn replace<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (text, template) = (call.text(0)?, with_named_groups(call.text(2)?));
    let flags = call.optional(3, Call::text)?.unwrap_or_default();
    let regex = compiled(call, flags, text)?;
    let references = template.matches('$').count();
    let (mut result, mut copied) = (String::new(), 0);
    for groups in regex.captures_iter(text) {
        let found = whole_match(&groups);
        let expanded_max = references.saturating_mul(found.len());
        call.check_size(expanded_max.saturating_add(result.len() + template.len()))?;
        call.spend(template.len())?;
        result.push_str(&text[copied..found.start()]);
        groups.expand(&template, &mut result);
        copied = found.end();
        if !flags.contains('g') {
            break;
        }
        charge_next_search(call, text, copied)?;
    }
    Ok(Datum::text(result + &text[copied..]))
}

fn whole_match<'t>(groups: &Captures<'t>) -> regex::Match<'t> {
    groups.get(0).expect("group 0 is the whole match")
}

/// Rewrites the group references `\1` and `\\1` as `${1}`.
fn with_named_groups(mut rest: &str) -> String {
    let mut template = String::with_capacity(rest.len());
    while let Some((before, after)) = rest.split_once('\\') {
        template.push_str(before);
        let digits = after.strip_prefix('\\').unwrap_or(after);
        let (group, following) =
            digits.split_at(digits.bytes().take_while(u8::is_ascii_digit).count());
        if group.is_empty() {
            template.push('\\');
            rest = after;
        } else {
            template.extend(["${", group, "}"]);
            rest = following;
        }
    }
    template + rest
}

/// Splits at each match. As in PostgreSQL, an empty match counts only between two characters of a part.
fn split<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let text = call.text(0)?;
    let regex = compiled(call, single_match_flags(call, 2)?, text)?;
    let (mut json, mut start) = (String::from("["), 0);
    for found in regex.find_iter(text) {
        charge_next_search(call, text, found.end())?;
        if found.start() < text.len() && found.end() > start {
            append_json_string(&text[start..found.start()], &mut json);
            json.push(',');
            start = found.end();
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
