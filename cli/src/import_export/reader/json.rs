//! Reads NDJSON and JSON arrays. The columns are the union of all objects' keys.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt;

use encoding_rs::Encoding;
use kalam_link::{DataType, Value};
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::json_array::ArrayElements;
use super::nan_and_infinity;
use super::rewind::{Replay, records_from};
use super::text_stream::{self, Stream, TextStream};
use super::{Cell, Cells, ExpectedColumns, Input, InputMetadata, RawRow, Reader};
use crate::import_export::error::Error;
use crate::import_export::file_format::Format;
use crate::import_export::line_reader::{LineEnd, Lines, RECORD_BYTES_MAX, Record};
use crate::import_export::print_warnings::Notices;
use crate::import_export::row_error::Rejection;

// Ten times the maximum number of columns in a table.
const KEYS_MAX: usize = 10_000;
/// An input without a valid row in this many lines is assumed to have another format.
const LINES_BEFORE_ROW_MAX: u64 = 400_000;

/// A reader for NDJSON and JSON arrays.
pub struct JsonReader {
    records: Replay,
    encoding: &'static Encoding,
    keys: Keys,
    /// The column names for rows that are arrays.
    in_order: Vec<String>,
    name: String,
    length: Option<u64>,
    /// The text of the last row read.
    text: String,
}

pub fn open(input: &Input, expected: ExpectedColumns<'_>) -> Result<JsonReader, Error> {
    let name = input.location.to_string();
    let mut text = TextStream::open(input)?;
    let head = text
        .bytes
        .until(|head| head.trim_ascii_start().contains(&b'\n'));
    let head = head
        .map_err(|source| input.unreadable(source))?
        .trim_ascii_start();
    if head.is_empty() && input.format == Format::Json {
        return Err(Error::Empty { name });
    }
    let has_lines = input.format == Format::Ndjson && !is_one_array(head, expected);
    let line_end = if head.contains(&b'\n') {
        LineEnd::LineFeed
    } else {
        LineEnd::Any
    };
    Ok(JsonReader {
        encoding: text.encoding,
        keys: Keys::default(),
        in_order: expected.names(),
        name: name.clone(),
        length: text.length,
        text: String::new(),
        records: Replay::new(input, text, move |stream| {
            if has_lines {
                let mut lines = Lines::new(stream, name.clone(), line_end);
                return records_from(move || next_line(&mut lines));
            }
            let mut elements = ArrayElements::new(stream, name.clone());
            records_from(move || elements.next())
        }),
    })
}

/// Returns whether supposed NDJSON is really one array of objects. An NDJSON row can start with `[{` only if the first
/// column is JSON.
fn is_one_array(head: &[u8], expected: ExpectedColumns<'_>) -> bool {
    let Some(rest) = head.strip_prefix(b"[") else {
        return false;
    };
    let may_be_row = matches!(expected, ExpectedColumns::Columns([first, ..]) if first.data_type == DataType::Json);
    matches!(rest, [b'\r' | b'\n', ..])
        || (rest.trim_ascii_start().starts_with(b"{") && !may_be_row)
}

/// Reads the next non-blank line.
fn next_line(lines: &mut Lines<Stream>) -> Result<Option<Record>, Error> {
    let mut bytes = Vec::new();
    while lines.append_to(&mut bytes)? {
        let line = lines.count;
        if bytes.len() > RECORD_BYTES_MAX {
            return Err(Error::LineTooLong {
                line,
                bytes_max: RECORD_BYTES_MAX,
            });
        }
        // Concatenated files can have a byte order mark in the middle.
        let text = bytes
            .strip_prefix(b"\xef\xbb\xbf")
            .unwrap_or(&bytes)
            .trim_ascii();
        if !text.is_empty() {
            return Ok(Some(Record {
                line,
                bytes: text.to_vec(),
            }));
        }
        bytes.clear();
    }
    Ok(None)
}

impl Reader for JsonReader {
    fn next(&mut self) -> Result<Option<RawRow<'_>>, Error> {
        let Some(record) = self.records.next()? else {
            return Ok(None);
        };
        let line = record.line;
        self.text = text_stream::decode(record, self.encoding)?;
        let cells = cells(&self.text, &self.in_order, &mut self.keys);
        if self.keys.are_too_many() {
            return Err(Error::TooManyKeys {
                line,
                keys_max: KEYS_MAX,
            });
        }
        if self.keys.names.is_empty() && line > LINES_BEFORE_ROW_MAX {
            return Err(Error::NotNdjson {
                name: self.name.clone(),
                lines: line,
            });
        }
        Ok(Some(RawRow {
            line,
            input: &self.text,
            names: &self.keys.names,
            cells,
        }))
    }

    fn rewind(&mut self, _: &mut Notices) -> Result<(), Error> {
        self.records.rewind()
    }

    fn release(&mut self) {
        self.records.release();
    }

    fn names(&self) -> &[String] {
        &self.keys.names
    }

    fn outline(&self) -> InputMetadata {
        InputMetadata {
            length: self.length,
            ..InputMetadata::default()
        }
    }
}

fn cells<'a>(text: &'a str, in_order: &[String], keys: &mut Keys) -> Result<Cells<'a>, Rejection> {
    let masked = nan_and_infinity::masked(text);
    let parsed = masked.as_deref().unwrap_or(text);
    let entries = if text.starts_with('[') {
        let values: Vec<&RawValue> = serde_json::from_str(parsed)?;
        let (found, wanted) = (values.len(), in_order.len());
        if found != wanted {
            return Err(Rejection::CellCount { found, wanted });
        }
        let names = in_order.iter().map(|name| JsonString(name.clone().into()));
        names.zip(values).collect()
    } else {
        let mut json = serde_json::Deserializer::from_str(parsed);
        let entries = json.deserialize_map(Entries)?;
        json.end()?;
        entries
    };
    let mut cells = Vec::with_capacity(entries.len());
    for (key, value) in entries {
        // Masking keeps every position, so the same range of `text` is the value as it was written.
        let start = value.get().as_ptr().addr() - parsed.as_ptr().addr();
        let written = &text[start..start + value.get().len()];
        cells.push((keys.index_of(&key.0, cells.len()), cell(written)?));
    }
    Ok(cells)
}

fn cell(json: &str) -> Result<Cell<'_>, serde_json::Error> {
    Ok(match json.as_bytes() {
        b"null" => Cell::Null,
        b"true" | b"false" => Cell::Typed(Value::Boolean(json == "true")),
        [b'"', ..] => Cell::Text(serde_json::from_str::<JsonString<'_>>(json)?.0),
        [b'{' | b'[', ..] => Cell::Nested(json),
        _ => Cell::Number(json),
    })
}

/// The object keys, in order of first appearance.
#[derive(Default)]
struct Keys {
    names: Vec<String>,
    indexes: HashMap<String, usize>,
    bytes: usize,
}

impl Keys {
    /// Returns a key's index, adding the key if it is new. `likely` is the index that it has if all objects have the
    /// same shape.
    fn index_of(&mut self, key: &str, likely: usize) -> usize {
        if self.names.get(likely).is_some_and(|name| name == key) {
            return likely;
        }
        if let Some(place) = self.indexes.get(key) {
            return *place;
        }
        self.indexes.insert(key.to_owned(), self.names.len());
        self.names.push(key.to_owned());
        self.bytes += key.len();
        self.names.len() - 1
    }

    fn are_too_many(&self) -> bool {
        self.names.len() > KEYS_MAX || self.bytes > RECORD_BYTES_MAX
    }
}

/// A JSON string that borrows from the input unless it contains escapes.
#[derive(Deserialize)]
struct JsonString<'a>(#[serde(borrow)] Cow<'a, str>);

/// A visitor that reads an object's entries in order, including duplicate keys.
struct Entries;

impl<'a> Visitor<'a> for Entries {
    type Value = Vec<(JsonString<'a>, &'a RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut map: M) -> Result<Self::Value, M::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}
