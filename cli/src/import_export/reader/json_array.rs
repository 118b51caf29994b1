//! Streams the elements of a JSON array without loading the whole array.
//!
//! It only matches brackets and does not parse the elements, so that one malformed object does not abort the import.

use std::io::BufRead;

use crate::import_export::error::Error;
use crate::import_export::line_reader::{RECORD_BYTES_MAX, Record};
use crate::import_export::print_warnings::excerpt;

/// A reader of array elements. It also accepts a sequence of objects without an enclosing array, as `jq` writes them.
pub struct ArrayElements<R> {
    input: R,
    name: String,
    line: u64,
    /// The line on which the currently open array started.
    array_line: Option<u64>,
}

impl<R: BufRead> ArrayElements<R> {
    pub fn new(input: R, name: String) -> Self {
        Self {
            input,
            name,
            line: 1,
            array_line: None,
        }
    }

    pub fn next(&mut self) -> Result<Option<Record>, Error> {
        loop {
            match (self.buffer()?.first().copied(), self.array_line) {
                (None, None) => return Ok(None),
                (None, Some(line)) => return Err(Error::OpenBracket { line }),
                (Some(b'['), None) => self.array_line = Some(self.line),
                (Some(b']'), Some(_)) => self.array_line = None,
                (Some(b'{' | b'['), _) => return self.element().map(Some),
                (Some(b'\n'), _) => self.line += 1,
                (Some(b' ' | b'\t' | b'\r' | b','), _) => {}
                (Some(_), _) => {
                    let text = String::from_utf8_lossy(self.buffer()?);
                    let shown = excerpt(text.lines().next().unwrap_or_default());
                    return Err(Error::NotAnObject {
                        line: self.line,
                        shown,
                    });
                }
            }
            self.input.consume(1);
        }
    }

    fn element(&mut self) -> Result<Record, Error> {
        let line = self.line;
        let mut bytes = Vec::new();
        let (mut strings, mut depth) = (StringState::Outside, 0_usize);
        loop {
            let buffer = self.buffer()?;
            if buffer.is_empty() {
                return Err(Error::OpenBracket { line });
            }
            let last = buffer.iter().position(|byte| {
                match (strings.is_outside_after(*byte), byte) {
                    (true, b'{' | b'[') => depth += 1,
                    (true, b'}' | b']') => depth -= 1,
                    _ => {}
                }
                depth == 0
            });
            let taken = last.map_or(buffer.len(), |last| last + 1);
            bytes.extend_from_slice(&buffer[..taken]);
            self.input.consume(taken);
            if bytes.len() > RECORD_BYTES_MAX {
                return Err(Error::ObjectTooLong {
                    line,
                    bytes_max: RECORD_BYTES_MAX,
                });
            }
            if last.is_some() {
                let line_ends = bytes.iter().filter(|byte| **byte == b'\n').count();
                self.line += line_ends as u64;
                let bytes = if line_ends > 0 || bytes.contains(&b'\r') {
                    strip_whitespace(bytes)
                } else {
                    bytes
                };
                return Ok(Record { line, bytes });
            }
        }
    }

    fn buffer(&mut self) -> Result<&[u8], Error> {
        self.input.fill_buf().map_err(Error::reading(&self.name))
    }
}

/// Removes the file's indentation from an element, because a JSON column stores its text verbatim.
fn strip_whitespace(bytes: Vec<u8>) -> Vec<u8> {
    let mut strings = StringState::Outside;
    let mut kept = Vec::with_capacity(bytes.len());
    let mut follows_space = false;
    let is_punctuation = |byte: &u8| b"{}[],:".contains(byte);
    for byte in bytes {
        let is_space = strings.is_outside_after(byte) && byte.is_ascii_whitespace();
        if !is_space {
            // Keep a space between two tokens, so that `1 2` does not become `12`.
            if follows_space && !is_punctuation(&byte) && !kept.last().is_some_and(is_punctuation) {
                kept.push(b' ');
            }
            kept.push(byte);
        }
        follows_space = is_space;
    }
    kept
}

/// Tracks whether a byte of JSON is inside a string.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum StringState {
    Outside,
    Inside,
    AfterBackslash,
}

impl StringState {
    pub fn is_outside_after(&mut self, byte: u8) -> bool {
        *self = match (*self, byte) {
            (Self::Outside, b'"') | (Self::AfterBackslash, _) => Self::Inside,
            (Self::Inside, b'"') => Self::Outside,
            (Self::Inside, b'\\') => Self::AfterBackslash,
            (same, _) => same,
        };
        *self == Self::Outside
    }
}
