//! Splits text into PostgreSQL's tokens, and normalizes them to lexemes.

use std::str::FromStr;
use std::sync::LazyLock;

use regex::Regex;
use rust_stemmers::{Algorithm, Stemmer};
use unicode_general_category::{GeneralCategory, get_general_category};

use crate::analyzer::AnalyzerVersion;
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

/// Returns the expression for the tokens that contain punctuation, in the order of their precedence. The group `markup` is
/// ignored, `path` is the end of a URL, and `stop` is an underscore that ends a host name without being a part of it.
fn compound(host_end: &str) -> Regex {
    let name = r"[a-z0-9]+(?:[._-][a-z0-9]+)*";
    let host = format!(r"{name}\.[a-z]{{2,}}");
    let forms = [
        r"(?<markup></?[a-z][a-z0-9:_.-]*(?:\s[^<>]*)?/?>|&#?[a-z0-9]+;|[a-z]+://)",
        &format!(
            r"{name}@{host}(?:\b{})",
            host_end.replace("stop", "mail_stop")
        ),
        &format!(r"{host}(?:\b(?::\d+)?(?<path>/[!#-;=?-\[\]_a-z~]+)?{host_end})"),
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
}

static COMPOUND: LazyLock<Regex> = LazyLock::new(|| compound("|(?<stop>_)"));
static COMPOUND_BEFORE_V3: LazyLock<Regex> = LazyLock::new(|| compound(""));

/// A text search configuration.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Configuration {
    pub dictionary: Dictionary,
    pub version: AnalyzerVersion,
}

/// The rules that turn a word into a lexeme.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Dictionary {
    Simple,
    #[default]
    English,
}

impl FromStr for Dictionary {
    type Err = Error;

    /// Parses the name of a configuration.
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
            if self.dictionary == Dictionary::Simple
                || !is_word
                || token.contains(|c: char| c.is_ascii_digit())
            {
                lexemes.push((lower, position));
            } else if !STOPS.contains(lower.as_str()) {
                lexemes.push((stemmer.stem(&lower).into_owned(), position));
            }
        };
        let mut rest = text;
        while let Some(first) = rest.chars().next() {
            rest = &rest[read_token(rest, self.version, &mut add).max(first.len_utf8())..];
        }
        lexemes
    }
}

/// Passes the tokens at the start of `text` to `add`, and returns their length.
fn read_token(text: &str, version: AnalyzerVersion, add: &mut impl FnMut(&str, bool)) -> usize {
    let (compound, word_length): (_, fn(&str) -> usize) = match version {
        AnalyzerVersion::V1 | AnalyzerVersion::V2 => (&COMPOUND_BEFORE_V3, letters_length),
        AnalyzerVersion::V3 | AnalyzerVersion::V4 => (&COMPOUND, marked_word_length),
    };
    let mut end = word_length(text);
    let may_be_compound = text[end..].starts_with(['<', '&', ':', '@', '.', '/', '+', '-', '_'])
        || text.starts_with(|c: char| c.is_ascii_digit());
    // The limit keeps a text without spaces from being searched to its end for each token.
    let window = || &text[..text.floor_char_boundary(TOKEN_BYTES_MAX)];
    if may_be_compound && let Some(found) = compound.captures(window()) {
        let stop = found.name("stop").or_else(|| found.name("mail_stop"));
        let token = &text[..stop.map_or(found[0].len(), |stop| stop.start())];
        if found.name("markup").is_none() {
            add(token, false);
        }
        if let Some(path) = found.name("path") {
            add(&token[..path.start()], false);
            add(path.as_str(), false);
        }
        return token.len();
    }
    let has_letter = |word: &str| word.contains(is_letter);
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

/// Returns the length of the letters and digits of any script at the start of `text`, with their combining marks.
fn marked_word_length(text: &str) -> usize {
    use GeneralCategory::{DecimalNumber, EnclosingMark, NonspacingMark, SpacingMark};
    let is_in_word = |at: usize, c: char| match get_general_category(c) {
        DecimalNumber => true,
        NonspacingMark | SpacingMark | EnclosingMark if at > 0 => true,
        _ => is_letter(c),
    };
    let end = text.char_indices().find(|(at, c)| !is_in_word(*at, *c));
    end.map_or(text.len(), |(at, _)| at)
}

/// Returns whether the character is alphabetic in Unicode 17, on which stored lexemes depend. The ranges are the letters that the
/// standard library has gained since.
#[rustfmt::skip]
fn is_letter(c: char) -> bool {
    c.is_alphabetic() && !matches!(u32::from(c),
        0x558 | 0x58B..=0x58C | 0x5C8..=0x5C9 | 0x208F | 0x209D..=0x209F | 0xA7DD
        | 0xA7E2 | 0xAB6C..=0xAB6D | 0x107BB..=0x107BF | 0x10ECB..=0x10ECD | 0x10ED9..=0x10EEE | 0x10EF3
        | 0x10EF5 | 0x10EF7..=0x10EF8 | 0x11B0A | 0x11DF0..=0x11DF1 | 0x1246F | 0x12475..=0x1247F
        | 0x12550..=0x12686 | 0x18CD6..=0x18CDA | 0x18D1F..=0x18D20 | 0x18E00..=0x19191 | 0x191A0..=0x191D2 | 0x1B123..=0x1B128
        | 0x1B168 | 0x1D6A6 | 0x1DF1F..=0x1DF24 | 0x1DF2B..=0x1DF81 | 0x1DF90..=0x1DF96 | 0x1DFCD..=0x1DFFF
        | 0x2B81E | 0x3D000..=0x3FC3F)
}

fn letters_length(text: &str) -> usize {
    text.find(|c: char| !is_letter(c) && !c.is_ascii_digit())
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
    use super::*;

    #[test]
    fn i2_each_version_keeps_its_lexemes() {
        let text = "हिन्दी orders.total_price a.bc:80/d";
        for (version, expected) in [
            (
                AnalyzerVersion::V2,
                "हिन दी orders.total_price a.bc:80/d a.bc:80 /d",
            ),
            (
                AnalyzerVersion::V3,
                "हिन्दी orders.total price a.bc:80/d a.bc:80 /d",
            ),
        ] {
            let dictionary = Dictionary::Simple;
            let lexemes = Configuration {
                dictionary,
                version,
            }
            .lexemes(text);
            let words = Vec::from_iter(lexemes.into_iter().map(|(lexeme, _)| lexeme));
            assert_eq!(words.join(" "), expected);
        }
    }

    /// The checksum of the letters and their lower case is that of Rust 1.95, which has Unicode 17. If a later standard library
    /// has more letters, exclude them in `is_letter`.
    #[test]
    fn i2_the_unicode_version_of_lexemes_is_frozen() {
        let letters = ('\0'..=char::MAX).filter(|c| is_letter(*c));
        let checksum = letters
            .flat_map(|c| std::iter::once(c).chain(c.to_lowercase()))
            .fold(0_u64, |sum, c| sum.wrapping_mul(31).wrapping_add(c.into()));
        assert_eq!(checksum, 12_243_982_388_127_451_162);
    }
}
