//! Reads JSON with the lexer `hifijson`, and writes JSON objects. Values can stay unparsed text in both directions.
//!
//! Clients use it instead of serde, which would enlarge the WebAssembly build: see
//! `docs/internals/decisions/0006-browser-driver.md`. The reader validates everything, including the values that it skips.

mod fields;
mod object_builder;

use std::borrow::Cow;

use hifijson::escape::{Lex as _, Lit};
use hifijson::num::Lex as _;
use hifijson::str::LexAlloc as _;
use hifijson::token::Lex as _;
use hifijson::{Expect, Read as _, SliceLexer};

pub use fields::{array, field, items, number_field, text_field};
pub(crate) use fields::{fields, raw_field};
pub use object_builder::Object;

// The same limit as `serde_json`'s.
const DEPTH_MAX: usize = 128;

/// The error for text that is not JSON, or does not have the expected structure.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{expected} expected at byte {at}")]
pub struct JsonError {
    pub expected: &'static str,
    pub at: usize,
    pub kind: JsonErrorKind,
}

impl From<Expect> for JsonError {
    fn from(_: Expect) -> Self {
        // `Reader::sequence` fills in the position.
        Self {
            expected: "valid JSON",
            at: 0,
            kind: JsonErrorKind::Malformed,
        }
    }
}

/// The category of a [`JsonError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonErrorKind {
    /// The text is not valid JSON.
    Malformed,
    /// The text is valid JSON with an unexpected structure.
    Shape,
}

/// A pull parser over JSON text.
#[derive(Clone, Debug)]
pub(crate) struct Reader<'a> {
    text: &'a str,
    at: usize,
    /// The number of open brackets.
    depth: usize,
}

type Result<T> = std::result::Result<T, JsonError>;

/// Validates that `text` is a single JSON value, and returns it without surrounding whitespace.
pub(crate) fn one_value(text: &str) -> Result<&str> {
    let mut reader = Reader::new(text);
    let value = reader.raw()?;
    reader.end()?;
    Ok(value)
}

impl<'a> Reader<'a> {
    pub fn new(text: &'a str) -> Self {
        Self {
            text,
            at: 0,
            depth: 0,
        }
    }

    /// Reads an object. `field` is called with each key and must consume its value.
    pub fn object(&mut self, field: &mut dyn FnMut(&str, &mut Self) -> Result<()>) -> Result<()> {
        self.sequence(*b"{}", "an object", &mut |reader| {
            let name = reader.text()?;
            reader.colon()?;
            field(&name, reader)
        })
    }

    /// Reads an array. `item` is called for each element and must consume it.
    pub fn array(&mut self, item: &mut dyn FnMut(&mut Self) -> Result<()>) -> Result<()> {
        self.sequence(*b"[]", "an array", item)
    }

    /// Reads a string, which is copied only if it contains escapes.
    pub fn text(&mut self) -> Result<Cow<'a, str>> {
        if !self.is_text() {
            return Err(self.unexpected("a string"));
        }
        let begin = self.at + 1;
        self.string()?;
        let inner = &self.text[begin..self.at - 1];
        if !inner.contains('\\') {
            return Ok(Cow::Borrowed(inner));
        }
        let decoded = SliceLexer::new(&self.text.as_bytes()[begin..]).str_string();
        decoded.map_err(|_| self.malformed("a valid Unicode string"))
    }

    pub fn is_text(&mut self) -> bool {
        self.peek() == Some(b'"')
    }

    pub fn unsigned(&mut self) -> Result<u64> {
        self.parsed("an integer")
    }

    pub fn boolean(&mut self) -> Result<bool> {
        self.parsed("true or false")
    }

    fn parsed<T: std::str::FromStr>(&mut self, expected: &'static str) -> Result<T> {
        let at = self.at;
        self.raw()?.parse().map_err(|_| JsonError {
            expected,
            at,
            kind: JsonErrorKind::Shape,
        })
    }

    /// Consumes a `null`, if one comes next.
    pub fn null(&mut self) -> bool {
        let is_null = self.peek() == Some(b'n') && self.rest().starts_with(b"null");
        if is_null {
            self.at += 4;
        }
        is_null
    }

    /// Skips a value and returns its text. `hifijson::ignore` would not limit the nesting.
    pub fn raw(&mut self) -> Result<&'a str> {
        let next = self.peek();
        let begin = self.at;
        match next {
            Some(b'"') => self.string()?,
            Some(b'[') => self.array(&mut |item| item.raw().map(drop))?,
            Some(b'{') => self.sequence(*b"{}", "an object", &mut Self::skip_field)?,
            Some(b'a'..=b'z') if self.null_or_bool().is_some() => {}
            Some(b'0'..=b'9' | b'-') if self.num_ignore().validate().is_ok() => {}
            _ => return Err(self.malformed("a value")),
        }
        Ok(&self.text[begin..self.at])
    }

    /// Like [`raw`](Self::raw), but does not scan a value whose end is known. No whitespace may precede such a value.
    pub fn raw_until(&mut self, end: Option<&usize>) -> Result<&'a str> {
        let Some(&end) = end else {
            return self.raw();
        };
        let begin = std::mem::replace(&mut self.at, end);
        Ok(&self.text[begin..end])
    }

    /// Checks that only whitespace remains.
    pub fn end(&mut self) -> Result<()> {
        match self.peek() {
            None => Ok(()),
            Some(_) => Err(self.malformed("the end")),
        }
    }

    pub fn unexpected(&self, expected: &'static str) -> JsonError {
        JsonError {
            expected,
            at: self.at,
            kind: JsonErrorKind::Shape,
        }
    }

    fn malformed(&self, expected: &'static str) -> JsonError {
        JsonError {
            expected,
            at: self.at,
            kind: JsonErrorKind::Malformed,
        }
    }

    /// Calls `item` for each of the comma-separated items between two brackets.
    fn sequence(
        &mut self,
        [open, close]: [u8; 2],
        expected: &'static str,
        item: &mut dyn FnMut(&mut Self) -> Result<()>,
    ) -> Result<()> {
        if self.expect(Self::peek, open).is_none() {
            return Err(self.unexpected(expected));
        }
        if self.depth == DEPTH_MAX {
            return Err(self.malformed("less nesting"));
        }
        self.depth += 1;
        let read = self.seq(close, Self::peek, |_, reader| item(reader));
        self.depth -= 1;
        read.map_err(|error| JsonError {
            at: self.at,
            ..error
        })
    }

    /// Skips a key and its value, without decoding the key.
    fn skip_field(&mut self) -> Result<()> {
        if !self.is_text() {
            return Err(self.malformed("a name"));
        }
        self.string()?;
        self.colon()?;
        self.raw().map(drop)
    }

    fn colon(&mut self) -> Result<()> {
        let colon = self.expect(Self::peek, b':');
        colon.ok_or_else(|| self.malformed("`:`"))
    }

    /// Skips a string, in which a surrogate may be unpaired. The lexer's `str_ignore` would take twice as long.
    fn string(&mut self) -> Result<()> {
        self.at += 1;
        loop {
            self.at += literal_prefix_len(self.rest());
            match self.take_next() {
                Some(b'"') => return Ok(()),
                Some(b'\\') => match self.take_next() {
                    Some(b'u') if self.hex::<u16>().is_ok() => {}
                    Some(escaped) if Lit::try_from(escaped).is_some() => {}
                    _ => return Err(self.malformed("a valid escape")),
                },
                _ => return Err(self.malformed("the end of a string")),
            }
        }
    }

    /// Skips whitespace and returns the next byte. Most calls find none, and avoid the cost of calling the lexer.
    #[inline(always)]
    fn peek(&mut self) -> Option<u8> {
        match self.peek_next() {
            Some(..=b' ') => self.ws_peek(),
            next => next,
        }
    }

    #[inline(always)]
    fn rest(&self) -> &'a [u8] {
        self.text.as_bytes().get(self.at..).unwrap_or_default()
    }
}

impl hifijson::Read for Reader<'_> {
    #[inline(always)]
    fn peek_next(&mut self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    #[inline(always)]
    fn take_next(&mut self) -> Option<u8> {
        let next = self.peek_next()?;
        self.at += 1;
        Some(next)
    }
}

/// Counts the string bytes before the first quote, backslash or control character. It tests eight bytes at a time:
/// <https://graphics.stanford.edu/~seander/bithacks.html#ZeroInWord>.
fn literal_prefix_len(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 255;
    const HIGH: u64 = ONES << 7;
    const QUOTES: u64 = ONES * b'"' as u64;
    const BACKSLASHES: u64 = ONES * b'\\' as u64;
    // Sets the high bit of each ASCII byte that is less than `bound`.
    const fn below(word: u64, bound: u64) -> u64 {
        word.wrapping_sub(ONES * bound) & !word & HIGH
    }
    let (words, rest) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let special = below(word, 0x20) | below(word ^ QUOTES, 1) | below(word ^ BACKSLASHES, 1);
        if special != 0 {
            // Only the lowest set bit is reliable, because the subtraction borrows.
            return index * 8 + special.trailing_zeros() as usize / 8;
        }
    }
    let is_plain = |byte: &&u8| !matches!(byte, b'"' | b'\\' | 0..=0x1f);
    words.len() * 8 + rest.iter().take_while(is_plain).count()
}

/// Joins items with commas. `slice::join` would add more than a kilobyte to the WebAssembly build.
pub(crate) fn comma_separated<'a>(items: impl Iterator<Item = &'a str>) -> String {
    let mut joined = String::new();
    for item in items {
        joined.push_str(item);
        joined.push(',');
    }
    joined.pop();
    joined
}

/// Appends `text` as a JSON string.
pub fn append_string(text: &str, out: &mut String) {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    out.push('"');
    let literal = literal_prefix_len(text.as_bytes());
    out.push_str(&text[..literal]);
    for c in text[literal..].chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\0'..='\u{1f}' => {
                out.push_str("\\u00");
                for digit in [c as usize >> 4, c as usize & 15] {
                    out.push(char::from(HEX[digit]));
                }
            }
            _ => out.push(c),
        }
    }
    out.push('"');
}

#[cfg(test)]
#[cfg(not(target_arch = "wasm32"))]
mod tests;
