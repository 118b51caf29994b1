//! Reads an input line by line, with LF, CRLF or CR line endings.

use std::io::{self, BufRead, Read as _};

use super::error::Error;

// Larger than any request that the server accepts.
pub const RECORD_BYTES_MAX: usize = 16 << 20;

/// The text of one row, without its line ending.
#[derive(Debug, PartialEq, Eq)]
pub struct Record {
    /// The 1-based line on which the record starts.
    pub line: u64,
    pub bytes: Vec<u8>,
}

/// The line endings that an input uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineEnd {
    /// LF or CRLF. A lone CR is an ordinary character.
    LineFeed,
    /// LF, CRLF or a lone CR.
    Any,
}

impl LineEnd {
    /// Detects the line ending from the first one outside quotes.
    pub fn detect(head: &[u8]) -> Self {
        let mut in_quotes = false;
        let first = head.iter().position(|byte| {
            in_quotes ^= *byte == b'"';
            !in_quotes && matches!(byte, b'\r' | b'\n')
        });
        match first.map(|at| &head[at..]) {
            None | Some([b'\n', ..] | [b'\r', b'\n', ..]) => Self::LineFeed,
            Some(_) => Self::Any,
        }
    }
}

/// A reader that counts lines and limits their length.
pub struct Lines<R> {
    input: R,
    name: String,
    end: LineEnd,
    /// Number of lines read so far.
    pub count: u64,
}

impl<R: BufRead> Lines<R> {
    pub fn new(input: R, name: String, end: LineEnd) -> Self {
        Self {
            input,
            name,
            end,
            count: 0,
        }
    }

    /// Appends a line with its ending, stopping once `record` exceeds the size limit. Returns false at the end of the
    /// input.
    pub fn append_to(&mut self, record: &mut Vec<u8>) -> Result<bool, Error> {
        let before = record.len();
        let mut input = (&mut self.input).take((RECORD_BYTES_MAX + 1 - before) as u64);
        let read = match self.end {
            LineEnd::LineFeed => input.read_until(b'\n', record).map(drop),
            LineEnd::Any => read_until_any_end(&mut input, record),
        };
        read.map_err(Error::reading(&self.name))?;
        let has_line = record.len() > before;
        self.count += u64::from(has_line);
        Ok(has_line)
    }

    pub fn strip_end(&self, record: &mut Vec<u8>) {
        let had_feed = record.pop_if(|last| *last == b'\n').is_some();
        if had_feed || self.end == LineEnd::Any {
            record.pop_if(|last| *last == b'\r');
        }
    }
}

fn read_until_any_end(input: &mut impl BufRead, record: &mut Vec<u8>) -> io::Result<()> {
    loop {
        let buffer = input.fill_buf()?;
        let end = buffer.iter().position(|byte| matches!(byte, b'\r' | b'\n'));
        let taken = end.map_or(buffer.len(), |end| end + 1);
        record.extend_from_slice(&buffer[..taken]);
        input.consume(taken);
        if end.is_some() || taken == 0 {
            break;
        }
    }
    if record.ends_with(b"\r") && input.fill_buf()?.starts_with(b"\n") {
        record.push(b'\n');
        input.consume(1);
    }
    Ok(())
}
