//! Splits text into normalised words. [`crate::analyzer`] stems them.
//!
//! The character classes and the case folding come from pinned Unicode 16 tables, because those of the standard library
//! change with the compiler. Unicode guarantees that the normal forms of assigned characters never change.

use std::borrow::Cow;
use std::ops::{Range, RangeInclusive};

use caseless::Caseless as _;
use unicode_general_category::{GeneralCategory, get_general_category};
use unicode_normalization::UnicodeNormalization as _;

use crate::analyzer::AnalyzerVersion;

/// The number of bytes of a word that a token, and therefore an index, keeps.
pub(crate) const WORD_BYTES_MAX: usize = 64;

/// The number of characters of a word that are normalised. It bounds the work for a long run of combining marks.
const WORD_CHARS_MAX: usize = 4 * WORD_BYTES_MAX;

/// The letters of which two form the flag of a country.
const REGIONAL_INDICATORS: RangeInclusive<char> = '\u{1f1e6}'..='\u{1f1ff}';

/// The invisible characters that turn a black flag into that of a region, such as Wales.
const TAGS: RangeInclusive<char> = '\u{e0020}'..='\u{e007f}';

/// The variation selector that shows the preceding symbol as an emoji.
const EMOJI_PRESENTATION: char = '\u{fe0f}';

/// A normalised word, or a piece of text in a script without spaces.
pub(crate) struct Token<'a> {
    pub text: Cow<'a, str>,
    /// The word as it was written, if it may have accents that matter to a stemmer.
    pub original: Option<&'a str>,
    pub kind: TokenKind,
    /// The position in the original text, in code points. For a bigram, it covers only the first character.
    pub span: Range<usize>,
    /// The word as it was written. Empty for an emoji and in a script without spaces.
    letters: &'a str,
}

impl Token<'_> {
    /// Returns the whole normalised word if `text` has only its start.
    pub fn long_word(&self) -> Option<String> {
        let has_room = self.text.len() + size_of::<char>() <= WORD_BYTES_MAX;
        if has_room && self.letters.len() <= WORD_CHARS_MAX {
            return None;
        }
        let whole = fold(self.letters.chars(), Accents::Remove);
        (whole.len() > self.text.len()).then_some(whole)
    }
}

/// The type of a token. In a script without spaces, each character starts one token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TokenKind {
    Word,
    /// A character together with the next one.
    Bigram,
    /// The last character of a run.
    Unigram,
}

/// An iterator over the tokens of a text.
pub(crate) struct Tokens<'a> {
    rest: &'a str,
    /// The number of code points before `rest`.
    offset: usize,
    version: AnalyzerVersion,
}

/// The treatment of accents in [`normalize`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Accents {
    Keep,
    Remove,
}

/// The role of a character in splitting.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    /// A letter or digit of a script that separates words.
    Letter,
    Unspaced,
    Emoji,
    /// A character that belongs to the preceding one.
    Mark,
    Separator,
}

impl<'a> Tokens<'a> {
    pub const fn new(text: &'a str, version: AnalyzerVersion) -> Self {
        Self {
            rest: text,
            offset: 0,
            version,
        }
    }

    fn advance(&mut self, bytes: usize) -> &'a str {
        let passed;
        (passed, self.rest) = self.rest.split_at(bytes);
        self.offset += passed.chars().count();
        passed
    }

    /// Takes the emoji that comes next, if there is one. Version 1 knows only those of [`Class::Emoji`].
    fn take_emoji(&mut self) -> Option<Token<'a>> {
        if self.version == AnalyzerVersion::V1 {
            return None;
        }
        let start = self.offset;
        let emoji = self.advance(emoji_bytes(self.rest)?);
        let significant = emoji
            .chars()
            .filter(|c| class_of(*c) != Class::Mark || TAGS.contains(c));
        Some(Token {
            text: significant
                .take(WORD_BYTES_MAX / size_of::<char>())
                .collect(),
            original: None,
            kind: TokenKind::Word,
            span: start..self.offset,
            letters: "",
        })
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        loop {
            if let Some(emoji) = self.take_emoji() {
                return Some(emoji);
            }
            let (start, (class, bytes)) = (self.offset, first_unit(self.rest)?);
            let unit = self.advance(bytes);
            if matches!(class, Class::Mark | Class::Separator) {
                continue;
            }
            let (mut text, mut kind) = (normalize(unit, Accents::Remove), TokenKind::Word);
            if class == Class::Unspaced {
                kind = TokenKind::Unigram;
                if let Some((Class::Unspaced, bytes)) = first_unit(self.rest) {
                    text += normalize(&self.rest[..bytes], Accents::Remove);
                    kind = TokenKind::Bigram;
                }
            }
            if !text.is_empty() {
                return Some(Token {
                    text,
                    original: (class == Class::Letter && !unit.is_ascii()).then_some(unit),
                    kind,
                    span: start..self.offset,
                    letters: if class == Class::Letter { unit } else { "" },
                });
            }
        }
    }
}

/// Returns the length in bytes of the emoji at the start of a text, with its marks.
fn emoji_bytes(text: &str) -> Option<usize> {
    let mut chars = text.chars();
    let (first, mut rest) = (chars.next()?, chars.as_str());
    let is_emoji = match u32::from(first) {
        // Symbols that are punctuation unless they are shown as an emoji.
        0x23
        | 0x2a
        | 0xa9
        | 0xae
        | 0x203c
        | 0x2049
        | 0x2122
        | 0x2194..=0x21aa
        | 0x24c2
        | 0x25aa..=0x25fc
        | 0x2934
        | 0x2935
        | 0x3030
        | 0x303d
        | 0x3297
        | 0x3299 => rest.starts_with(EMOJI_PRESENTATION),
        0..=0x22ff => false,
        0x25fd | 0x25fe => true,
        // Tiles, cards, enclosed characters and regional indicators.
        0x1f000..=0x1f2ff => get_general_category(first) == GeneralCategory::OtherSymbol,
        _ => class_of(first) == Class::Emoji,
    };
    if REGIONAL_INDICATORS.contains(&first) {
        rest = rest
            .strip_prefix(|c| REGIONAL_INDICATORS.contains(&c))
            .unwrap_or(rest);
    }
    is_emoji.then(|| {
        text.len()
            - rest
                .trim_start_matches(|c| class_of(c) == Class::Mark)
                .len()
    })
}

/// Returns the class and the length in bytes of the first word, or of the first other character with its marks.
fn first_unit(text: &str) -> Option<(Class, usize)> {
    let mut chars = text.char_indices();
    let first = class_of(chars.next()?.1);
    let end = chars.find(|(_, c)| {
        !matches!(
            (first, class_of(*c)),
            (_, Class::Mark) | (Class::Letter, Class::Letter)
        )
    });
    Some((first, end.map_or(text.len(), |(end, _)| end)))
}

fn class_of(c: char) -> Class {
    use GeneralCategory as G;
    match u32::from(c) {
        _ if c.is_ascii_alphanumeric() => Class::Letter,
        // The rest of ASCII, and the zero-width space.
        0..=0x7f | 0x200b => Class::Separator,
        // The vowels and final consonants of decomposed Hangul, and the voicing marks of half-width Katakana.
        0x1160..=0x11ff | 0xff9e..=0xff9f => Class::Mark,
        code => match get_general_category(c) {
            G::NonspacingMark | G::SpacingMark | G::EnclosingMark | G::Format => Class::Mark,
            G::ModifierLetter | G::OtherLetter | G::LetterNumber if is_unspaced(code) => {
                Class::Unspaced
            }
            G::UppercaseLetter
            | G::LowercaseLetter
            | G::TitlecaseLetter
            | G::ModifierLetter
            | G::OtherLetter
            | G::DecimalNumber
            | G::LetterNumber
            | G::OtherNumber => Class::Letter,
            G::OtherSymbol if matches!(code, 0x2300..=0x23ff | 0x2600..=0x27bf | 0x2b00..=0x2bff | 0x1f300..=0x1faff) => {
                Class::Emoji
            }
            _ => Class::Separator,
        },
    }
}

/// Returns whether a letter is Thai, Lao, Burmese, Khmer, Chinese, Japanese or Korean. Korean has spaces, but attaches
/// particles to its words.
const fn is_unspaced(code: u32) -> bool {
    matches!(code, 0x0e00..=0x0eff | 0x1000..=0x109f | 0x1100..=0x115f | 0x1780..=0x17ff | 0x3000..=0x9fff
        | 0xac00..=0xd7af | 0xf900..=0xfaff | 0xff66..=0xffdc | 0x20000..=0x3ffff)
}

/// Returns the start of a word after [`fold`].
pub(crate) fn normalize(word: &str, accents: Accents) -> Cow<'_, str> {
    if word.is_ascii() {
        let word = &word[..word.len().min(WORD_BYTES_MAX)];
        let has_capitals = word.bytes().any(|byte| byte.is_ascii_uppercase());
        return if has_capitals {
            word.to_ascii_lowercase().into()
        } else {
            word.into()
        };
    }
    let mut folded = fold(word.chars().take(WORD_CHARS_MAX), accents);
    folded.truncate(folded.floor_char_boundary(WORD_BYTES_MAX));
    folded.into()
}

/// Folds case and compatibility forms, and removes the marks that people omit when they type.
fn fold(word: impl Iterator<Item = char>, accents: Accents) -> String {
    let mut folded = String::new();
    for c in word.nfkd().default_case_fold().nfkd() {
        match c {
            // Case folding turns the Turkish `İ` into an `i` with a second dot.
            '\u{307}' if folded.ends_with('i') => {}
            // The Romanian stemmer expects a cedilla in place of the comma of `ș` and `ț`.
            '\u{326}' if accents == Accents::Keep => folded.push('\u{327}'),
            'æ' | 'ı' | 'ø' | '\u{300}'..='\u{36f}' if accents == Accents::Keep => {
                folded.push(c)
            }
            // These Latin letters have no decomposition.
            'æ' => folded.push_str("ae"),
            'œ' => folded.push_str("oe"),
            'đ' => folded.push('d'),
            'ı' => folded.push('i'),
            'ł' => folded.push('l'),
            'ø' => folded.push('o'),
            _ if is_ignored(c, folded.chars().next_back()) => {}
            _ => folded.push(c),
        }
    }
    folded.nfc().collect()
}

fn is_ignored(c: char, previous: Option<char>) -> bool {
    match u32::from(c) {
        // The accents of Latin and Greek letters, and of the Cyrillic letter U+0435.
        0x0300..=0x036f => matches!(previous.map_or(0, u32::from), 0..=0x03ff | 0x0435),
        // Hebrew and Arabic vowel points, the Arabic elongation, and variation selectors.
        0x0591..=0x05c7 | 0x0640 | 0x064b..=0x0652 | 0xfe00..=0xfe0f | 0xe0100..=0xe01ef => true,
        _ => class_of(c) == Class::Separator || get_general_category(c) == GeneralCategory::Format,
    }
}
