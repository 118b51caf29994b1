//! Reads and writes the text and CSV formats of COPY. CSV libraries do not distinguish NULL from a quoted empty string.

mod binary_format;

use std::borrow::Cow;

use bytes::{Buf, BufMut, BytesMut};
use kalam_link_core::Value;
use kalam_sql::parse::copy::{CopyFormat, CsvQuoting, ImportOptions};

use crate::protocol::error::{Error, sqlstate};
use crate::protocol::rows::TextRow;
use crate::protocol::values::bytea::byte_of;
use crate::protocol::values::utf8;
use crate::protocol::{Output, Type};
pub(crate) use binary_format::BinaryWriter;

/// The line that ends the data.
const END_MARKER: &str = "\\.";
/// The escape letters of the text format, each with its character.
const ESCAPES: [(u8, u8); 6] = [
    (b'b', 8),
    (b't', 9),
    (b'n', 10),
    (b'v', 11),
    (b'f', 12),
    (b'r', 13),
];

/// A value of an imported row.
#[derive(Debug)]
pub(crate) enum CopyValue<'a> {
    Null,
    /// The text format, which is borrowed from the input unless it had escapes.
    Text(Cow<'a, str>),
    /// An integer in the binary format.
    Integer(i64),
    /// A finite double or an ordinary timestamp in the binary format.
    Typed(Value),
}

/// A function that receives the position and the value of a column.
pub(crate) type Visitor<'v> = dyn FnMut(usize, CopyValue<'_>) -> Result<(), Error> + 'v;

/// A parser for COPY data, which can be split into messages at any byte.
pub(crate) struct CopyReader {
    format: CopyFormat,
    columns: Vec<Type>,
    /// The names that the header must have, if it is checked.
    header: Option<Vec<String>>,
    /// The positions of the columns in FORCE_NULL and in FORCE_NOT_NULL.
    force_null: Vec<usize>,
    force_not_null: Vec<usize>,
    row_bytes_max: usize,
    /// Whether each byte can end a value, or change the meaning of other bytes.
    is_special: [bool; 256],
    /// The data from the start of the current row.
    pending: BytesMut,
    /// The number of pending bytes that have been scanned, and the positions of the delimiters among them.
    scanned: usize,
    delimiters: Vec<usize>,
    is_quoted: bool,
    has_all_data: bool,
    has_binary_header: bool,
    has_end_marker: bool,
    /// Whether the first row ends with a carriage return alone.
    has_cr_endings: bool,
    rows: u64,
    /// The 1-based number of the row that was read last or has failed, including a header.
    pub line: u64,
}

impl CopyReader {
    pub(crate) fn new(format: CopyFormat, columns: Vec<Type>, row_bytes_max: usize) -> Self {
        let (quote, escape) = format
            .csv
            .map_or((b'\\', b'\\'), |csv| (csv.quote, csv.escape));
        let mut is_special = [false; 256];
        for byte in [b'\r', b'\n', format.delimiter, quote, escape] {
            is_special[usize::from(byte)] = true;
        }
        Self {
            is_special,
            format,
            columns,
            header: None,
            force_null: Vec::new(),
            force_not_null: Vec::new(),
            row_bytes_max,
            pending: BytesMut::new(),
            scanned: 0,
            delimiters: Vec::new(),
            is_quoted: false,
            has_all_data: false,
            has_binary_header: false,
            has_end_marker: false,
            has_cr_endings: false,
            rows: 0,
            line: 0,
        }
    }

    /// Applies the options that refer to the columns, which have these names.
    pub(crate) fn with_options(
        mut self,
        options: &ImportOptions,
        names: Vec<String>,
    ) -> Result<Self, Error> {
        let position = |name: &String| {
            names.iter().position(|own| own == name).ok_or_else(|| {
                let message = format!("column \"{name}\" is not among the columns of COPY");
                Error::new(sqlstate::UNDEFINED_COLUMN, message)
            })
        };
        self.force_null = (options.force_null.iter().map(position)).collect::<Result<_, _>>()?;
        self.force_not_null =
            (options.force_not_null.iter().map(position)).collect::<Result<_, _>>()?;
        self.header = options.matches_header.then_some(names);
        Ok(self)
    }

    pub(crate) fn push(&mut self, data: &[u8]) {
        self.pending.put_slice(data);
    }

    /// Returns the size of the data that has not been returned as rows yet.
    #[must_use]
    pub(crate) fn pending_bytes(&self) -> usize {
        self.pending.len()
    }

    pub(crate) const fn finish(&mut self) {
        self.has_all_data = true;
    }

    /// Passes the values of the next complete row to `visit`, with their positions. Returns false if there is no such row.
    pub(crate) fn next_row(&mut self, visit: &mut Visitor<'_>) -> Result<bool, Error> {
        loop {
            self.line = self.rows + 1;
            if self.format.is_binary {
                return self.next_binary_row(visit);
            }
            if !self.scan_row()? {
                return Ok(false);
            }
            self.rows += 1;
            let end = std::mem::take(&mut self.scanned);
            let is_data = self.visit_row(end, visit)?;
            let line_break = match self.pending[end..] {
                [b'\r', b'\n', ..] => 2,
                [] => 0,
                _ => 1,
            };
            self.pending.advance(end + line_break);
            self.delimiters.clear();
            if is_data {
                return Ok(true);
            }
        }
    }

    /// Visits the values of the row that ends at `end`. Returns false for a line without data.
    fn visit_row(&mut self, end: usize, visit: &mut Visitor<'_>) -> Result<bool, Error> {
        let row = &self.pending[..end];
        if self.has_end_marker && !row.is_empty() {
            return Err(malformed("data after the end-of-copy marker"));
        }
        self.has_end_marker |= row == END_MARKER.as_bytes();
        let is_header = self.rows == 1 && self.format.has_header;
        let header = self.header.as_ref().filter(|_| is_header);
        let is_skipped = is_header || (row.is_empty() && self.columns.len() > 1);
        if self.has_end_marker || (is_skipped && header.is_none()) {
            return Ok(false);
        }
        if self.delimiters.len() + 1 != self.columns.len() {
            let problem = if self.delimiters.len() < self.columns.len() {
                "missing data for a column"
            } else {
                "extra data after the last expected column"
            };
            return Err(malformed(problem));
        }
        let has_byte_order_mark = self.rows == 1 && row.starts_with("\u{feff}".as_bytes());
        let mut start = if has_byte_order_mark { 3 } else { 0 };
        for (index, end) in self.delimiters.iter().copied().chain([end]).enumerate() {
            let null = self.format.null.as_str();
            match (self.value(&row[start..end])?, header) {
                (CopyValue::Text(name), Some(names)) if name == names[index] => {}
                (_, Some(names)) => {
                    let (number, name) = (index + 1, &names[index]);
                    return Err(malformed(&format!(
                        "field {number} of the header is not \"{name}\""
                    )));
                }
                (CopyValue::Null, None) if self.force_not_null.contains(&index) => {
                    visit(index, CopyValue::Text(null.into()))?
                }
                (CopyValue::Text(text), None)
                    if self.force_null.contains(&index) && text == null =>
                {
                    visit(index, CopyValue::Null)?
                }
                (value, None) => visit(index, value)?,
            }
            start = end + 1;
        }
        Ok(!is_header)
    }

    /// Advances `scanned`, and returns whether it has reached the end of a row.
    fn scan_row(&mut self) -> Result<bool, Error> {
        loop {
            let rest = &self.pending[self.scanned..];
            let special = rest
                .iter()
                .position(|byte| self.is_special[usize::from(*byte)]);
            self.scanned += special.unwrap_or(rest.len());
            if self.scanned > self.row_bytes_max {
                return Err(self.row_too_large());
            }
            let (byte, next) = match self.pending[self.scanned..] {
                [byte, next, ..] => (byte, Some(next)),
                // The next byte can change the meaning of the last one.
                _ if !self.has_all_data => return Ok(false),
                [byte] => (byte, None),
                [] if self.is_quoted => return Err(malformed("unterminated CSV quoted field")),
                [] => return Ok(self.scanned > 0),
            };
            match self.format.csv {
                None if byte == b'\\' && next.is_some() => self.scanned += 1,
                Some(csv) if self.is_quoted && is_escape(csv, byte, next) => self.scanned += 1,
                Some(csv) if byte == csv.quote => self.is_quoted = !self.is_quoted,
                _ if self.is_quoted => {}
                _ if matches!(byte, b'\r' | b'\n') => {
                    let is_cr = byte == b'\r' && next != Some(b'\n');
                    if std::mem::replace(&mut self.has_cr_endings, is_cr) != is_cr && self.rows > 0
                    {
                        return Err(malformed("the data has mixed line endings")
                            .with_hint("quote or escape a line break inside a value"));
                    }
                    return Ok(true);
                }
                _ if byte == self.format.delimiter
                    && self.delimiters.len() < self.columns.len() =>
                {
                    self.delimiters.push(self.scanned)
                }
                _ => {}
            }
            self.scanned += 1;
        }
    }

    fn row_too_large(&self) -> Error {
        let message = format!("a row is larger than {} bytes", self.row_bytes_max);
        Error::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message)
    }

    fn value<'a>(&self, mut raw: &'a [u8]) -> Result<CopyValue<'a>, Error> {
        if raw == self.format.null.as_bytes() {
            return Ok(CopyValue::Null);
        }
        if memchr::memchr(self.format.csv.map_or(b'\\', |csv| csv.quote), raw).is_none() {
            return Ok(CopyValue::Text(utf8(raw)?.into()));
        }
        let (mut value, mut is_quoted) = (Vec::with_capacity(raw.len()), false);
        while let Ok(byte) = raw.try_get_u8() {
            match self.format.csv {
                None if byte == b'\\' && !raw.is_empty() => value.push(unescape(&mut raw)),
                Some(csv) if is_quoted && is_escape(csv, byte, raw.first().copied()) => {
                    value.push(raw.get_u8())
                }
                Some(csv) if byte == csv.quote => is_quoted = !is_quoted,
                _ => value.push(byte),
            }
        }
        Ok(CopyValue::Text(utf8(&value)?.to_owned().into()))
    }
}

fn is_escape(csv: CsvQuoting, byte: u8, next: Option<u8>) -> bool {
    byte == csv.escape && (next == Some(csv.quote) || next == Some(csv.escape))
}

/// Consumes the sequence after a backslash.
fn unescape(raw: &mut &[u8]) -> u8 {
    let (start, radix) = if raw[0] == b'x' { (1, 16) } else { (0, 8) };
    let number = (start + 1..=3)
        .rev()
        .find_map(|end| Some((byte_of(raw.get(start..end)?, radix)?, end)));
    let letter = ESCAPES.into_iter().find(|(letter, _)| *letter == raw[0]);
    let (byte, length) = number.unwrap_or((letter.map_or(raw[0], |(_, byte)| byte), 1));
    raw.advance(length);
    byte
}

fn malformed(problem: &str) -> Error {
    Error::new(sqlstate::BAD_COPY_FILE_FORMAT, problem)
}

impl Output {
    /// Sends one row as a CopyData message.
    pub(crate) fn copy_row(&mut self, row: &TextRow<'_>, format: &CopyFormat) -> Result<(), Error> {
        self.send_with(b'd', |out| {
            for (index, value) in row.iter().enumerate() {
                out.extend((index > 0).then_some(format.delimiter));
                match (value, format.csv) {
                    (None, _) => out.put_slice(format.null.as_bytes()),
                    (Some(text), Some(csv)) => put_csv(text, format, csv, out),
                    (Some(text), None) => put_escaped(text, format.delimiter, out),
                }
            }
            out.put_u8(b'\n');
            Ok(())
        })
    }
}

fn put_csv(text: &str, format: &CopyFormat, csv: CsvQuoting, out: &mut BytesMut) {
    let special = [format.delimiter, csv.quote, b'\r', b'\n'];
    if text != format.null
        && text != END_MARKER
        && !text.bytes().any(|byte| special.contains(&byte))
    {
        return out.put_slice(text.as_bytes());
    }
    out.put_u8(csv.quote);
    for byte in text.bytes() {
        if byte == csv.quote || byte == csv.escape {
            out.put_u8(csv.escape);
        }
        out.put_u8(byte);
    }
    out.put_u8(csv.quote);
}

fn put_escaped(text: &str, delimiter: u8, out: &mut BytesMut) {
    for byte in text.bytes() {
        match ESCAPES.into_iter().find(|(_, escaped)| *escaped == byte) {
            Some((letter, _)) => out.put_slice(&[b'\\', letter]),
            None if byte == b'\\' || byte == delimiter => out.put_slice(&[b'\\', byte]),
            None => out.put_u8(byte),
        }
    }
}
