//! Splits text into normalised words. [`crate::analyzer`] stems them.
//!
//! The character classes and the case folding come from pinned Unicode 16 tables, because those of the standard library
//! change with the compiler. Unicode guarantees that the normal forms of assigned characters never change.

use std::borrow::Cow;
use std::ops::Range;

use caseless::Caseless as _;
use unicode_general_category::{GeneralCategory, get_general_category};
use unicode_normalization::UnicodeNormalization as _;

/// The number of bytes of a word that count.
const WORD_BYTES_MAX: usize = 64;

/// The number of characters of a word that are normalised. It bounds the work for a long run of combining marks.
const WORD_CHARS_MAX: usize = 4 * WORD_BYTES_MAX;

/// A normalised word, or a piece of text in a script without spaces.
pub(crate) struct Token<'a> {
    pub text: Cow<'a, str>,
    pub kind: TokenKind,
    /// The position in the original text, in code points. For a bigram, it covers only the first character.
    pub span: Range<usize>,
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
    pub const fn new(text: &'a str) -> Self {
        Self {
            rest: text,
            offset: 0,
        }
    }

    fn advance(&mut self, bytes: usize) -> &'a str {
        let passed;
        (passed, self.rest) = self.rest.split_at(bytes);
        self.offset += passed.chars().count();
        passed
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        loop {
            self.advance(
                self.rest
                    .find(|c| !matches!(class_of(c), Class::Mark | Class::Separator))?,
            );
            let (start, (class, bytes)) = (self.offset, first_unit(self.rest)?);
            let (mut text, mut kind) = (normalize(self.advance(bytes)), TokenKind::Word);
            if class == Class::Unspaced {
                kind = TokenKind::Unigram;
                if let Some((Class::Unspaced, bytes)) = first_unit(self.rest) {
                    text += normalize(&self.rest[..bytes]);
                    kind = TokenKind::Bigram;
                }
            }
            if !text.is_empty() {
                return Some(Token {
                    text,
                    kind,
                    span: start..self.offset,
                });
            }
        }
    }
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

/// Folds case and compatibility forms, and removes the marks that people omit when they type.
fn normalize(word: &str) -> Cow<'_, str> {
    if word.is_ascii() {
        let word = &word[..word.len().min(WORD_BYTES_MAX)];
        let has_capitals = word.bytes().any(|byte| byte.is_ascii_uppercase());
        return if has_capitals {
            word.to_ascii_lowercase().into()
        } else {
            word.into()
        };
    }
    let mut folded = String::new();
    for c in word
        .chars()
        .take(WORD_CHARS_MAX)
        .nfkd()
        .default_case_fold()
        .nfkd()
    {
        match c {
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
    let mut composed: String = folded.nfc().collect();
    composed.truncate(composed.floor_char_boundary(WORD_BYTES_MAX));
    composed.into()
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
