//! LIKE without a regular expression: what stands between two `%` is searched for from left to right, in linear time.

use std::borrow::Cow;

use super::scan_budget::Effort;
use crate::error::Error;
use crate::expr::Letters;

/// A character that is compared alone takes as long as so many bytes that are gone through together.
const BYTES_PER_COMPARISON: usize = 4;

/// Whether `text` matches `pattern`. An escape character at the end of the pattern stands for itself.
pub(crate) fn matches(
    text: &str,
    pattern: &str,
    escape: char,
    letters: Letters,
    effort: &Effort,
) -> Result<bool, Error> {
    let text = match letters {
        Letters::Exact => Cow::Borrowed(text),
        Letters::Folded => Cow::Owned(text.chars().map(fold).collect()),
    };
    let (first, rest) = Run::read(pattern, escape, letters);
    let Some(mut text) = first.after_start(&text) else {
        return Ok(false);
    };
    let Some(mut wanted) = rest else {
        return Ok(text.is_empty());
    };
    loop {
        let (run, rest) = Run::read(wanted, escape, letters);
        let Some(after) = rest else {
            return Ok(run.is_end_of(text));
        };
        let Some(left) = run.find(text, effort)? else {
            return Ok(false);
        };
        (text, wanted) = (left, after);
    }
}

/// What stands between two `%`: texts, each after a number of characters that may be any.
struct Run {
    parts: Vec<(usize, String)>,
    /// Of all texts.
    bytes: usize,
    characters: usize,
}

impl Run {
    /// Reads up to the next `%`; gives what follows it, if there is one.
    fn read(pattern: &str, escape: char, letters: Letters) -> (Self, Option<&str>) {
        let mut run = Self {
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
                        run.push(skipped, std::mem::take(&mut text));
                        skipped = 0;
                    }
                    skipped += 1;
                    run.characters += 1;
                    continue;
                }
                _ => character,
            };
            text.push(match letters {
                Letters::Exact => literal,
                Letters::Folded => fold(literal),
            });
            run.characters += 1;
        }
        if skipped > 0 || !text.is_empty() {
            run.push(skipped, text);
        }
        (run, rest)
    }

    fn push(&mut self, skipped: usize, text: String) {
        self.bytes += text.len();
        self.parts.push((skipped, text));
    }

    /// What follows the run at the start of `text`.
    fn after_start<'t>(&self, text: &'t str) -> Option<&'t str> {
        follow(&self.parts, text)
    }

    fn is_end_of(&self, text: &str) -> bool {
        let Some(last) = self.characters.checked_sub(1) else {
            return true;
        };
        let start = text.char_indices().rev().nth(last);
        start.is_some_and(|(start, _)| self.after_start(&text[start..]).is_some())
    }

    /// What follows the first place where the run occurs. Linear unless it has `_` inside: then each place where it begins
    /// like the text is tried, and costs effort.
    fn find<'t>(&self, text: &'t str, effort: &Effort) -> Result<Option<&'t str>, Error> {
        let Some(((skipped, first), others)) = self.parts.split_first() else {
            return Ok(Some(text));
        };
        let Some(mut text) = skip(text, *skipped) else {
            return Ok(None);
        };
        while let Some(start) = text.find(first.as_str()) {
            if let Some(left) = follow(others, &text[start + first.len()..]) {
                return Ok(Some(left));
            }
            effort.spend((self.bytes + self.characters) * BYTES_PER_COMPARISON)?;
            text = skip(&text[start..], 1).unwrap_or_default();
        }
        Ok(None)
    }
}

/// What follows the parts at the start of `text`.
fn follow<'t>(parts: &[(usize, String)], text: &'t str) -> Option<&'t str> {
    parts.iter().try_fold(text, |text, (skipped, literal)| {
        skip(text, *skipped)?.strip_prefix(literal.as_str())
    })
}

/// `text` without its first characters; `None` if it has fewer.
fn skip(text: &str, characters: usize) -> Option<&str> {
    let mut left = text.chars();
    for _ in 0..characters {
        left.next()?;
    }
    Some(left.as_str())
}

/// Unicode's simple case folding, as regular expressions use it.
fn fold(character: char) -> char {
    // Upper-cases to `I`, but folds to itself.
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
