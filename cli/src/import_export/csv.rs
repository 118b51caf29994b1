//! Reads and writes CSV as defined by RFC 4180.
//!
//! The parser records whether each field was quoted, because an unquoted empty field is NULL. The `csv` crate does not
//! expose that.

use std::borrow::Cow;
use std::io::BufRead;

use super::error::Error;
use super::line_reader::{Lines, RECORD_BYTES_MAX, Record};

/// The way in which fields are separated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dialect {
    pub delimiter: u8,
    /// Whether spaces before a field are ignored.
    pub is_padded: bool,
}

/// The parser's state within a record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ParserState {
    FieldStart,
    Unquoted,
    Quoted,
    QuoteInQuoted,
}

impl ParserState {
    fn after(self, byte: u8, dialect: Dialect) -> Self {
        match (self, byte) {
            (Self::Quoted, b'"') => Self::QuoteInQuoted,
            (Self::Quoted, _) => Self::Quoted,
            (Self::FieldStart | Self::QuoteInQuoted, b'"') => Self::Quoted,
            (Self::FieldStart, b' ') if dialect.is_padded => Self::FieldStart,
            (_, byte) if byte == dialect.delimiter => Self::FieldStart,
            _ => Self::Unquoted,
        }
    }
}

/// Reads the next record, which ends at the first line ending outside quotes.
pub fn next_record(
    lines: &mut Lines<impl BufRead>,
    dialect: Dialect,
) -> Result<Option<Record>, Error> {
    let line = lines.count + 1;
    let mut bytes = Vec::new();
    let mut at = ParserState::FieldStart;
    loop {
        let scanned = bytes.len();
        if !lines.append_to(&mut bytes)? {
            return match at {
                ParserState::Quoted => Err(Error::OpenQuote { line }),
                _ => Ok(None),
            };
        }
        if bytes.len() > RECORD_BYTES_MAX {
            let bytes_max = RECORD_BYTES_MAX;
            return Err(Error::RecordTooLong { line, bytes_max });
        }
        let added = &bytes[scanned..];
        if added.contains(&b'"') {
            at = added.iter().fold(at, |at, byte| at.after(*byte, dialect));
        }
        if at != ParserState::Quoted {
            lines.strip_end(&mut bytes);
            return Ok(Some(Record { line, bytes }));
        }
    }
}

/// One field of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field<'a> {
    pub text: Cow<'a, str>,
    pub quoted: bool,
}

/// A quoting error in a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    #[error("field {field} contains a quote but is not enclosed in quotes")]
    QuoteInside { field: usize },
    #[error("field {field} has text after its closing quote")]
    AfterQuote { field: usize },
}

/// Splits a record into fields.
pub fn fields(
    record: &str,
    dialect: Dialect,
) -> impl Iterator<Item = Result<Field<'_>, Malformed>> {
    let mut rest = Some(record);
    (1..).map_while(move |number| {
        let text = match dialect.is_padded {
            true => rest.take()?.trim_start_matches(' '),
            false => rest.take()?,
        };
        let cut = match text.strip_prefix('"') {
            Some(inner) => quoted(inner, dialect.delimiter, number),
            None => unquoted(text, dialect.delimiter, number),
        };
        Some(cut.map(|(field, after)| {
            rest = after;
            field
        }))
    })
}

/// A field, and the rest of the record after its delimiter.
type FieldAndRest<'a> = (Field<'a>, Option<&'a str>);

fn unquoted(text: &str, delimiter: u8, field: usize) -> Result<FieldAndRest<'_>, Malformed> {
    // Most tools that write TSV do not quote fields, so a quote is an ordinary character there.
    let is_special = |byte: u8| byte == delimiter || (byte == b'"' && delimiter != b'\t');
    let (text, after) = match text.bytes().position(is_special) {
        Some(at) if text.as_bytes()[at] == b'"' => return Err(Malformed::QuoteInside { field }),
        Some(at) => (&text[..at], Some(&text[at + 1..])),
        None => (text, None),
    };
    let (text, quoted) = (Cow::Borrowed(text), false);
    Ok((Field { text, quoted }, after))
}

/// Parses a quoted field. `text` starts after the opening quote.
fn quoted(text: &str, delimiter: u8, field: usize) -> Result<FieldAndRest<'_>, Malformed> {
    let mut value = Cow::Borrowed("");
    let mut rest = text;
    loop {
        // `next_record` guarantees that every quote is closed.
        let (part, after) = rest.split_once('"').unwrap_or((rest, ""));
        value += part;
        let Some(more) = after.strip_prefix('"') else {
            let quoted = true;
            let field_read = Field {
                text: value,
                quoted,
            };
            return match after.strip_prefix(char::from(delimiter)) {
                Some(next) => Ok((field_read, Some(next))),
                None if after.is_empty() => Ok((field_read, None)),
                None => Err(Malformed::AfterQuote { field }),
            };
        };
        value.to_mut().push('"');
        rest = more;
    }
}

/// Appends one field; `None` is NULL.
pub fn append_field(field: Option<&str>, null: &str, delimiter: u8, out: &mut Vec<u8>) {
    let Some(text) = field else {
        out.extend_from_slice(null.as_bytes());
        return;
    };
    let is_special = |byte: u8| byte == delimiter || matches!(byte, b'"' | b'\n' | b'\r');
    // Quote a leading U+FEFF, which would be mistaken for a byte order mark at the start of a file.
    let is_marked = text.starts_with('\u{feff}');
    if text != null && !text.is_empty() && !is_marked && !text.bytes().any(is_special) {
        out.extend_from_slice(text.as_bytes());
    } else {
        append_quoted(text, out);
    }
}

pub fn append_quoted(text: &str, out: &mut Vec<u8>) {
    out.push(b'"');
    for byte in text.bytes() {
        if byte == b'"' {
            out.push(b'"');
        }
        out.push(byte);
    }
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import_export::line_reader::LineEnd;

    const COMMAS: Dialect = Dialect {
        delimiter: b',',
        is_padded: false,
    };

    fn lines(text: &str) -> Lines<&[u8]> {
        Lines::new(
            text.as_bytes(),
            String::new(),
            LineEnd::detect(text.as_bytes()),
        )
    }

    fn cut(text: &str) -> Result<Vec<Field<'_>>, Malformed> {
        fields(text, COMMAS).collect()
    }

    fn records(text: &str) -> Vec<(u64, Vec<(String, bool)>)> {
        let mut lines = lines(text);
        let mut all = Vec::new();
        while let Some(Record { line, bytes }) = next_record(&mut lines, COMMAS).unwrap() {
            let fields = cut(str::from_utf8(&bytes).unwrap()).unwrap();
            let fields = fields
                .into_iter()
                .map(|field| (field.text.into_owned(), field.quoted));
            all.push((line, fields.collect()));
        }
        all
    }

    fn plain(text: &str) -> (String, bool) {
        (text.to_owned(), false)
    }

    fn in_quotes(text: &str) -> (String, bool) {
        (text.to_owned(), true)
    }

    #[test]
    fn records_know_their_first_line() {
        assert_eq!(
            records("a,b\r\n\"x\ny\",\"\"\n1,\n\"q\"\"q\",🦀"),
            [
                (1, vec![plain("a"), plain("b")]),
                (2, vec![in_quotes("x\ny"), in_quotes("")]),
                (4, vec![plain("1"), plain("")]),
                (5, vec![in_quotes("q\"q"), plain("🦀")]),
            ]
        );
        assert_eq!(records(""), []);
        assert_eq!(records("\n"), [(1, vec![plain("")])]);
        let mut marked = Vec::new();
        append_field(Some("\u{feff}a"), "", b',', &mut marked);
        let marked = String::from_utf8(marked).unwrap();
        assert_eq!(records(&marked), [(1, vec![in_quotes("\u{feff}a")])]);
    }

    #[test]
    fn a_carriage_return_alone_ends_lines_only_if_it_ends_the_first() {
        assert_eq!(records("a\nb\rc\n")[1], (2, vec![plain("b\rc")]));
        assert_eq!(
            records("a\r\"b\rc\"\r\nd\r")[1..],
            [(2, vec![in_quotes("b\rc")]), (4, vec![plain("d")])]
        );
    }

    #[test]
    fn malformed_record_reports_the_field() {
        let of = |text: &str| cut(text).unwrap_err();
        assert_eq!(of("a,5\" disk"), Malformed::QuoteInside { field: 2 });
        assert_eq!(of("\"a\"b,c"), Malformed::AfterQuote { field: 1 });
        let mut lines = lines("a\n\"b\nc");
        assert!(next_record(&mut lines, COMMAS).unwrap().is_some());
        assert!(matches!(
            next_record(&mut lines, COMMAS),
            Err(Error::OpenQuote { line: 2 })
        ));
    }

    #[test]
    fn written_fields_round_trip() {
        let cells = [
            None,
            Some(""),
            Some("a"),
            Some("a,b"),
            Some("\"\r\n"),
            Some("NULL"),
        ];
        for null in ["", "NULL"] {
            let mut out = Vec::new();
            for (index, cell) in cells.iter().enumerate() {
                if index > 0 {
                    out.push(b',');
                }
                append_field(*cell, null, b',', &mut out);
            }
            let read = cut(str::from_utf8(&out).unwrap()).unwrap();
            let read: Vec<_> = read
                .iter()
                .map(|field| (field.quoted || field.text != null).then_some(&*field.text))
                .collect();
            assert_eq!(read, cells);
        }
    }
}
