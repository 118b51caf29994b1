//! Splits text into PostgreSQL's tokens, and normalizes them to lexemes.

use std::str::FromStr;
use std::sync::LazyLock;

use regex::Regex;
use rust_stemmers::{Algorithm, Stemmer};

use crate::error::Error;

/// Later tokens share this position.
pub const POSITION_MAX: u16 = 16_383;
/// PostgreSQL ignores a longer token.
const TOKEN_BYTES_MAX: usize = 2_046;
/// The Snowball project's English stop words, which PostgreSQL uses.
const STOP_WORDS: &str = "i me my myself we our ours ourselves you your yours yourself yourselves he him his himself she her hers herself \
    it its itself they them their theirs themselves what which who whom this that these those am is are was were be been being have has \
    had having do does did doing a an the and but if or because as until while of at by for with about against between into through \
    during before after above below to from up down in out on off over under again further then once here there when where why how all \
    any both each few more most other some such no nor not only own same so than too very s t can will just don should now";

/// The tokens that contain punctuation, in the order of their precedence. Group 1 is ignored, and groups 2 and 3 are the parts of a URL.
static COMPOUND: LazyLock<Regex> = LazyLock::new(|| {
    let host = r"[a-z0-9]+(?:[._-][a-z0-9]+)*\.[a-z]{2,}\b";
    let forms = [
        r"(</?[a-z][a-z0-9:_.-]*(?:\s[^<>]*)?/?>|&#?[a-z0-9]+;|[a-z]+://)",
        &format!(r"[a-z0-9]+(?:[._-][a-z0-9]+)*@{host}"),
        &format!(r"({host}(?::\d+)?)(/[!#-;=?-\[\]_a-z~]+)?"),
        r"\d+(?:\.\d+){2,}",
        r"[+-]?\d+(?:(?:\.\d+)?e[+-]?\d+|\.\d+)|[+-]\d+",
        r"[a-z0-9]*(?:/[a-z0-9_][a-z0-9_-]*(?:\.[a-z0-9_][a-z0-9_-]*)*)+",
        r"\d*[a-z][a-z0-9]*(?:\.[a-z0-9_][a-z0-9_-]*)+(?:/[a-z0-9_]+)*",
    ];
    Regex::new(&format!(
        "(?i-u)^(?:{})",
        forms.join("|").replace("[^<>]", "(?u:[^<>])")
    ))
    .expect("the pattern is valid")
});

/// A text search configuration.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Configuration {
    Simple,
    English,
}

impl FromStr for Configuration {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self, Error> {
        match name.to_ascii_lowercase().trim_start_matches("pg_catalog.") {
            "simple" => Ok(Self::Simple),
            "english" => Ok(Self::English),
            _ => Err(Error::UnknownConfiguration),
        }
    }
}

impl Configuration {
    /// Returns the lexemes of a text with their positions. A stop word has a position, but no lexeme.
    pub fn lexemes(self, text: &str) -> Vec<(String, u16)> {
        static STOPS: LazyLock<std::collections::HashSet<&str>> =
            LazyLock::new(|| STOP_WORDS.split(' ').collect());
        let (stemmer, mut lexemes, mut position) =
            (Stemmer::create(Algorithm::English), Vec::new(), 0);
        let mut add = |token: &str, is_word: bool| {
            if token.len() > TOKEN_BYTES_MAX {
                return;
            }
            position = POSITION_MAX.min(position + 1);
            let lower = token.to_lowercase();
            if self == Self::Simple || !is_word || token.contains(|c: char| c.is_ascii_digit()) {
                lexemes.push((lower, position));
            } else if !STOPS.contains(lower.as_str()) {
                lexemes.push((stemmer.stem(&lower).into_owned(), position));
            }
        };
        let mut rest = text;
        while let Some(first) = rest.chars().next() {
            rest = &rest[read_token(rest, &mut add).max(first.len_utf8())..];
        }
        lexemes
    }
}

/// Passes the tokens at the start of `text` to `add`, and returns their length.
fn read_token(text: &str, add: &mut impl FnMut(&str, bool)) -> usize {
    let mut end = word_length(text);
    let may_be_compound = text[end..].starts_with(['<', '&', ':', '@', '.', '/', '+', '-', '_'])
        || text.starts_with(|c: char| c.is_ascii_digit());
    // The limit keeps a text without spaces from being searched to its end for each token.
    let window = || &text[..text.floor_char_boundary(TOKEN_BYTES_MAX)];
    if may_be_compound && let Some(found) = COMPOUND.captures(window()) {
        if found.get(1).is_none() {
            add(&found[0], false);
        }
        if let Some(path) = found.get(3) {
            add(&found[2], false);
            add(path.as_str(), false);
        }
        return found[0].len();
    }
    let has_letter = |word: &str| word.contains(char::is_alphabetic);
    let is_word = has_letter(&text[..end]);
    while let Some(rest) = text[end..]
        .strip_prefix('-')
        .filter(|rest| is_word && has_letter(&rest[..word_length(rest)]))
    {
        end += 1 + word_length(rest);
    }
    if text[..end].contains('-') {
        add(&text[..end], true);
    }
    text[..end]
        .split_terminator('-')
        .for_each(|part| add(part, true));
    end
}

fn word_length(text: &str) -> usize {
    text.find(|c: char| !c.is_alphabetic() && !c.is_ascii_digit())
        .unwrap_or(text.len())
}

/// Returns the quoted lexeme at the start of `text`, and the rest.
#[must_use]
pub fn read_quoted(text: &str) -> Option<(String, &str)> {
    let (mut lexeme, mut chars) = (String::new(), text.strip_prefix('\'')?.chars());
    loop {
        match chars.next()? {
            '\'' if !chars.as_str().starts_with('\'') => return Some((lexeme, chars.as_str())),
            '\'' | '\\' => lexeme.push(chars.next()?),
            other => lexeme.push(other),
        }
    }
}

/// Returns the lexemes of a `tsvector` in its output format.
pub(crate) fn of_vector(mut text: &str) -> Vec<String> {
    let mut lexemes = Vec::new();
    while let Some((lexeme, rest)) = read_quoted(text) {
        lexemes.push(lexeme);
        text = rest.split_once(' ').unwrap_or_default().1;
    }
    lexemes
}

/// Returns the start of a lexeme that an index stores.
pub(crate) fn to_term(mut lexeme: String) -> String {
    const TERM_BYTES_MAX: usize = 128;
    lexeme.truncate(
        lexeme.floor_char_boundary(lexeme.find('\0').unwrap_or(usize::MAX).min(TERM_BYTES_MAX)),
    );
    lexeme
}

#[cfg(test)]
mod tests {
    /// Tokens depend on the standard library's character tables. New tables need a new `AnalyzerVersion`.
    #[test]
    fn i2_the_unicode_version_of_lexemes_is_frozen() {
        assert_eq!(char::UNICODE_VERSION, (17, 0, 0));
    }
}
