//! Evaluates LIKE without a regular expression. The pattern is split at each `%`, and its parts are searched for from
//! left to right, in linear time.

use std::borrow::Cow;

use memchr::memmem;

use crate::error::Error;
use crate::scan_budget::ScanBudget;

/// The case sensitivity of a pattern match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CaseSensitivity {
    Sensitive,
    /// ILIKE.
    Insensitive,
}

/// The cost of comparing a single character, expressed in bytes of a bulk substring search.
const BYTES_PER_COMPARISON: usize = 4;

/// Returns whether `text` matches `pattern`. A trailing escape character matches itself.
pub fn matches(
    text: &str,
    pattern: &str,
    escape: char,
    sensitivity: CaseSensitivity,
    budget: &ScanBudget,
) -> Result<bool, Error> {
    let is_plain = |part: &&str| {
        (part.chars()).all(|character| !matches!(character, '%' | '_') && character != escape)
    };
    if matches!(sensitivity, CaseSensitivity::Sensitive)
        && escape != '%'
        && let Some(rest) = pattern.strip_prefix('%')
        && let Some(literal) = rest.strip_suffix('%').filter(is_plain)
    {
        return Ok(text.contains(literal));
    }
    let text = match sensitivity {
        CaseSensitivity::Sensitive => Cow::Borrowed(text),
        CaseSensitivity::Insensitive if text.is_ascii() => Cow::Owned(text.to_ascii_lowercase()),
        CaseSensitivity::Insensitive => Cow::Owned(text.chars().map(fold).collect()),
    };
    let (first, rest) = PatternPart::read(pattern, escape, sensitivity);
    let Some(mut text) = first.match_prefix(&text) else {
        return Ok(false);
    };
    let Some(mut wanted) = rest else {
        return Ok(text.is_empty());
    };
    loop {
        let (part, rest) = PatternPart::read(wanted, escape, sensitivity);
        let Some(after) = rest else {
            return Ok(part.is_end_of(text));
        };
        let Some(left) = part.find(text, budget)? else {
            return Ok(false);
        };
        (text, wanted) = (left, after);
    }
}

/// The part of a pattern between two `%`: a sequence of literals, each preceded by a number of `_` wildcards.
struct PatternPart {
    parts: Vec<(usize, String)>,
    /// The total length of the literals.
    bytes: usize,
    characters: usize,
}

impl PatternPart {
    /// Parses up to the next `%`. Also returns the pattern after that `%`, if there is one.
    fn read(pattern: &str, escape: char, sensitivity: CaseSensitivity) -> (Self, Option<&str>) {
        let mut part = Self {
            parts: Vec::new(),
            bytes: 0,
            characters: 0,
        };
        let (mut skipped, mut text) = (0, String::new());
        let mut characters = pattern.chars();
        let mut rest = None;
        while let Some(character) = characters.next() {
            let literal = match character {
                _ if character == escape => characters.next().unwrap_or(escape),
                '%' => {
                    rest = Some(characters.as_str());
                    break;
                }
                '_' => {
                    if !text.is_empty() {
                        part.push(skipped, std::mem::take(&mut text));
                        skipped = 0;
                    }
                    skipped += 1;
                    part.characters += 1;
                    continue;
                }
                _ => character,
            };
            text.push(match sensitivity {
                CaseSensitivity::Sensitive => literal,
                CaseSensitivity::Insensitive => fold(literal),
            });
            part.characters += 1;
        }
        if skipped > 0 || !text.is_empty() {
            part.push(skipped, text);
        }
        (part, rest)
    }

    fn push(&mut self, skipped: usize, text: String) {
        self.bytes += text.len();
        self.parts.push((skipped, text));
    }

    /// Matches this part at the start of `text` and returns the remaining text.
    fn match_prefix<'t>(&self, text: &'t str) -> Option<&'t str> {
        match_literals(&self.parts, text)
    }

    fn is_end_of(&self, text: &str) -> bool {
        let Some(last) = self.characters.checked_sub(1) else {
            return true;
        };
        let start = text.char_indices().rev().nth(last);
        start.is_some_and(|(start, _)| self.match_prefix(&text[start..]).is_some())
    }

    /// Finds the first match of this part and returns the text after it. The search is linear unless the part contains
    /// `_`. In that case every occurrence of the first literal is tried and charged to the budget.
    fn find<'t>(&self, text: &'t str, budget: &ScanBudget) -> Result<Option<&'t str>, Error> {
        let Some(((skipped, first), others)) = self.parts.split_first() else {
            return Ok(Some(text));
        };
        let Some(mut text) = skip(text, *skipped) else {
            return Ok(None);
        };
        while let Some(start) = memmem::find(text.as_bytes(), first.as_bytes()) {
            if let Some(left) = match_literals(others, &text[start + first.len()..]) {
                return Ok(Some(left));
            }
            budget.spend((self.bytes + self.characters) * BYTES_PER_COMPARISON)?;
            text = skip(&text[start..], 1).unwrap_or_default();
        }
        Ok(None)
    }
}

/// Matches `parts` at the start of `text` and returns the remaining text.
fn match_literals<'t>(parts: &[(usize, String)], text: &'t str) -> Option<&'t str> {
    parts.iter().try_fold(text, |text, (skipped, literal)| {
        skip(text, *skipped)?.strip_prefix(literal.as_str())
    })
}

/// Skips `characters` characters. Returns `None` if `text` is too short.
fn skip(text: &str, characters: usize) -> Option<&str> {
    let mut left = text.chars();
    for _ in 0..characters {
        left.next()?;
    }
    Some(left.as_str())
}

/// Applies Unicode simple case folding, as regular expressions do.
fn fold(character: char) -> char {
    // This letter upper-cases to `I`, but folds to itself.
    const DOTLESS_I: char = 'ı';
    if character == DOTLESS_I {
        return character;
    }
    let upper = single(character.to_uppercase()).unwrap_or(character);
    single(upper.to_lowercase()).unwrap_or(character)
}

fn single(mut characters: impl Iterator<Item = char>) -> Option<char> {
    let first = characters.next()?;
    characters.next().is_none().then_some(first)
}
