//! Pattern matching with LIKE and regular expressions.

use regex::RegexBuilder;

use super::{Call, Definition};
use crate::catalog::execute::Execution;
use crate::catalog::value::Value;
use crate::catalog::{Result, check_limit, invalid_argument};
use crate::protocol::Error;
use crate::protocol::error::sqlstate;

// A match cannot be interrupted, and takes time proportional to the sizes of the compiled pattern and of the string.
const PATTERN_BYTES_MAX: usize = 4 * 1024;
const COMPILED_BYTES_MAX: usize = 128 * 1024;
const TEXT_BYTES_MAX: usize = 64 * 1024;

const CACHED_PATTERNS_MAX: usize = 64;

pub(super) const FUNCTIONS: &[Definition] = &[("like_escape(text, text) text", like_escape)];

/// The operator `~` or `~~` (LIKE), optionally with `!` before it and `*` after it.
pub(crate) struct Operator {
    is_like: bool,
    is_negated: bool,
    ignores_case: bool,
}

impl Operator {
    pub(crate) fn parse(symbol: &str) -> Option<Self> {
        let core = symbol.strip_prefix('!').unwrap_or(symbol);
        matches!(core, "~" | "~*" | "~~" | "~~*").then(|| Self {
            is_like: core.starts_with("~~"),
            is_negated: core != symbol,
            ignores_case: core.ends_with('*'),
        })
    }

    pub(crate) fn apply(
        &self,
        run: &mut Execution<'_>,
        text: &Value,
        pattern: &Value,
    ) -> Result<Value> {
        let (Value::Text(text), Value::Text(pattern)) = (text, pattern) else {
            return Ok(Value::Null);
        };
        check_limit(pattern.len(), PATTERN_BYTES_MAX, "bytes per pattern")?;
        check_limit(text.len(), TEXT_BYTES_MAX, "bytes per matched string")?;
        run.tick(text.len() * (1 + pattern.len()))?;
        let flags = if self.ignores_case { "(?si)" } else { "(?s)" };
        let source = [
            flags,
            &if self.is_like {
                like_to_regex(pattern)?
            } else {
                kalam_sql::functions::translate_anchors(pattern).map_err(|error| {
                    Error::new(sqlstate::INVALID_REGULAR_EXPRESSION, error.to_string())
                })?
            },
        ]
        .concat();
        if !run.regexes.contains_key(&source) {
            run.session.check_interrupt()?;
            if run.regexes.len() >= CACHED_PATTERNS_MAX {
                run.regexes.clear();
            }
            let regex = RegexBuilder::new(&source)
                .size_limit(COMPILED_BYTES_MAX)
                .dfa_size_limit(COMPILED_BYTES_MAX)
                .nest_limit(32)
                .build();
            let regex = regex.map_err(|error| {
                Error::new(sqlstate::INVALID_REGULAR_EXPRESSION, error.to_string())
            })?;
            // A search keeps the position of every group for every state.
            check_limit(regex.captures_len(), 32, "groups per pattern")?;
            run.regexes.insert(source.clone(), regex);
        }
        Ok((run.regexes[&source].is_match(text) != self.is_negated).into())
    }
}

fn like_to_regex(pattern: &str) -> Result<String> {
    let (mut regex, mut characters) = ("^".to_owned(), pattern.chars());
    while let Some(character) = characters.next() {
        match character {
            '%' => regex += ".*",
            '_' => regex += ".",
            _ => {
                let literal = if character == '\\' {
                    characters.next()
                } else {
                    Some(character)
                };
                let literal = literal.ok_or_else(|| {
                    invalid_argument("LIKE pattern must not end with escape character")
                })?;
                regex += &regex::escape(literal.encode_utf8(&mut [0; 4]));
            }
        }
    }
    Ok(regex + "$")
}

/// Rewrites a LIKE pattern so that its escape character is the backslash.
fn like_escape(call: &mut Call<'_, '_>) -> Result<Value> {
    let escape = call[1].text();
    if escape.chars().count() > 1 {
        return Err(invalid_argument("invalid escape string"));
    }
    let (mut result, mut characters) = (String::new(), call[0].text().chars());
    while let Some(character) = characters.next() {
        match character {
            _ if escape.starts_with(character) => {
                result.extend(['\\'].into_iter().chain(characters.next()))
            }
            '\\' => result += "\\\\",
            _ => result.push(character),
        }
    }
    Ok(result.into())
}
