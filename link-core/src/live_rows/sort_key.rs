//! Encodes values as order-preserving bytes, so that sorting by several columns is a single byte comparison.
//!
//! Each encoded value is self-delimiting, so concatenated values compare column by column.

use std::borrow::Cow;

use crate::bytes_encoding::decode_base64;
use crate::cell::parse_uuid;
use crate::ids::SeqId;
use crate::json::Reader;
use crate::message::{KeyField, OrderBy, Row, SEQ};
use crate::value::DataType;

const NULL: &str = "null";

// The tag byte of a value. A value that is invalid for its column's type sorts after all valid ones.
const NULL_FIRST: u8 = 0;
const VALUE: u8 = 1;
const UNREADABLE: u8 = 2;
const NULL_LAST: u8 = 3;

/// A sort column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Term {
    pub(super) column: String,
    pub(super) data_type: DataType,
    pub(super) descending: bool,
    pub(super) nulls_first: bool,
}

impl From<&OrderBy> for Term {
    fn from(term: &OrderBy) -> Self {
        Self {
            column: term.column.clone(),
            data_type: term.data_type,
            descending: term.descending,
            nulls_first: term.nulls_first,
        }
    }
}

impl From<&KeyField> for Term {
    fn from(field: &KeyField) -> Self {
        Self {
            column: field.name.clone(),
            data_type: field.data_type,
            descending: false,
            nulls_first: false,
        }
    }
}

impl Term {
    /// Appends the sort key of this column in `row`. A missing column counts as NULL.
    pub(super) fn append(&self, row: &Row, out: &mut Vec<u8>) {
        let cell = row.raw(&self.column).unwrap_or(NULL);
        if cell == NULL {
            out.push(if self.nulls_first {
                NULL_FIRST
            } else {
                NULL_LAST
            });
            return;
        }
        let begin = out.len();
        out.push(VALUE);
        if append_ordered(cell, self.data_type, out).is_none() {
            out.truncate(begin);
            out.push(UNREADABLE);
            append_bytes(cell.as_bytes(), out);
        } else if self.descending {
            for byte in &mut out[begin + 1..] {
                *byte = !*byte;
            }
        }
    }
}

/// Returns the `_seq` of a row.
pub(super) fn row_seq(row: &Row) -> Option<SeqId> {
    unquoted(row.raw(SEQ)?).parse().ok().map(SeqId)
}

/// Appends the sort key of a value. Returns `None` if it is invalid for the type, and the caller must then discard the
/// partial output.
fn append_ordered(cell: &str, data_type: DataType, out: &mut Vec<u8>) -> Option<()> {
    match data_type {
        DataType::Boolean => out.push(u8::from(Reader::new(cell).boolean().ok()?)),
        DataType::SmallInt
        | DataType::Int
        | DataType::BigInt
        | DataType::Date
        | DataType::Time
        | DataType::Timestamp
        | DataType::DateTime
        | DataType::Float
        | DataType::Double
        | DataType::Decimal { .. } => append_number(unquoted(cell), out)?,
        DataType::Text | DataType::Json | DataType::File => {
            append_bytes(text(cell)?.as_bytes(), out)
        }
        DataType::Uuid => out.extend_from_slice(&parse_uuid(&text(cell)?)?),
        DataType::Bytes if cell.starts_with('"') => {
            append_bytes(&decode_base64(&text(cell)?)?, out);
        }
        DataType::Bytes => {
            let mut bytes = Vec::new();
            let read = Reader::new(cell).array(&mut |item| {
                let byte = u8::try_from(item.unsigned()?);
                bytes.push(byte.map_err(|_| item.unexpected("a byte"))?);
                Ok(())
            });
            read.ok()?;
            append_bytes(&bytes, out);
        }
        // All embeddings in a column have the same length, so they need no terminator.
        DataType::Embedding(_) => {
            let read = Reader::new(cell).array(&mut |item| {
                let number = unquoted(item.raw()?);
                append_number(number, out).ok_or_else(|| item.unexpected("a number"))
            });
            read.ok()?;
        }
    }
    Some(())
}

/// Strips the quotes from a number that is encoded as a string.
fn unquoted(cell: &str) -> &str {
    let text = cell
        .strip_prefix('"')
        .and_then(|text| text.strip_suffix('"'));
    text.unwrap_or(cell)
}

fn text(cell: &str) -> Option<Cow<'_, str>> {
    if cell.starts_with('"') {
        Reader::new(cell).text().ok()
    } else {
        Some(Cow::Borrowed(cell))
    }
}

// The tag byte of a number.
const INFINITE_BELOW: u8 = 0x10;
const BELOW_ZERO: u8 = 0x20;
const ZERO: u8 = 0x80;
const ABOVE_ZERO: u8 = 0xd0;
const INFINITE: u8 = 0xe0;
const NOT_A_NUMBER: u8 = 0xf0;

// The bias that makes every exponent positive.
const EXPONENT_BIAS: i32 = 0x4000;

/// Appends the exact sort key of a number of any type: its sign, exponent and significant digits. NaN sorts last, and
/// -0 equals 0. Returns `None` if `text` is not a number.
fn append_number(text: &str, out: &mut Vec<u8>) -> Option<()> {
    match text {
        "NaN" => out.push(NOT_A_NUMBER),
        "Infinity" => out.push(INFINITE),
        "-Infinity" => out.push(INFINITE_BELOW),
        _ => append_finite(text, out)?,
    }
    Some(())
}

fn append_finite(text: &str, out: &mut Vec<u8>) -> Option<()> {
    let (is_below, unsigned) = match text.strip_prefix('-') {
        Some(unsigned) => (true, unsigned),
        None => (false, text),
    };
    let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse::<i32>().ok()?),
        None => (unsigned, 0),
    };
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = || whole.bytes().chain(fraction.bytes());
    if whole.is_empty() || !digits().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let zeros = digits().take_while(|digit| *digit == b'0').count();
    if zeros == whole.len() + fraction.len() {
        out.push(ZERO);
        return Some(());
    }
    // The exponent of the first significant digit.
    let exponent = i32::try_from(whole.len()).ok()? - i32::try_from(zeros).ok()? + exponent;
    let biased = u16::try_from(exponent.checked_add(EXPONENT_BIAS)?).ok()?;
    out.push(if is_below { BELOW_ZERO } else { ABOVE_ZERO });
    let begin = out.len();
    out.extend_from_slice(&biased.to_be_bytes());
    out.extend(digits().skip(zeros));
    while out.last() == Some(&b'0') {
        out.pop();
    }
    out.push(0);
    if is_below {
        for byte in &mut out[begin..] {
            *byte = !*byte;
        }
    }
    Some(())
}

/// Appends bytes and a terminator, escaping zero bytes. UTF-8 bytes sort in code point order.
fn append_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    for byte in bytes {
        out.push(*byte);
        if *byte == 0 {
            out.push(0xff);
        }
    }
    out.extend_from_slice(&[0, 0]);
}

#[cfg(test)]
#[cfg(not(target_arch = "wasm32"))]
mod tests;
