//! PostgreSQL's text format of `bytea`.

use kalam_link_core::DataType;

use crate::cast::invalid;
use crate::error::Error;

pub fn format(bytes: &[u8]) -> String {
    hex_after("\\x", bytes)
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    hex_after("", bytes)
}

// The listener converts every BYTES value to hex and back, so neither loop branches on the data.
fn hex_after(prefix: &str, bytes: &[u8]) -> String {
    let digit = |value: u8| value + b'0' + u8::from(value > 9) * (b'a' - b'0' - 10);
    let mut text = Vec::from(prefix);
    text.resize(prefix.len() + 2 * bytes.len(), 0);
    for (pair, byte) in text[prefix.len()..]
        .as_chunks_mut::<2>()
        .0
        .iter_mut()
        .zip(bytes)
    {
        *pair = [digit(byte >> 4), digit(byte & 15)];
    }
    String::from_utf8(text).expect("digits are ASCII")
}

/// Parses pairs of hexadecimal digits.
pub fn from_hex(digits: &[u8]) -> Option<Vec<u8>> {
    let (pairs, []) = digits.as_chunks::<2>() else {
        return None;
    };
    let is_valid = digits
        .iter()
        .fold(true, |all, digit| all & digit.is_ascii_hexdigit());
    let value = |digit: u8| (digit & 15) + 9 * (digit >> 6);
    let bytes = pairs
        .iter()
        .map(|[high, low]| (value(*high) << 4) | value(*low));
    is_valid.then(|| bytes.collect())
}

/// Parses the hex format, or the older format with octal escapes.
pub fn parse(text: &str) -> Option<Vec<u8>> {
    if let Some(digits) = text.strip_prefix("\\x") {
        return from_hex(digits.as_bytes());
    }
    let (mut bytes, mut rest) = (Vec::new(), text.as_bytes());
    loop {
        let (byte, length) = match rest {
            [] => return Some(bytes),
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', digits @ ..] => (byte_of(digits.get(..3)?, 8)?, 4),
            [byte, ..] => (*byte, 1),
        };
        bytes.push(byte);
        rest = &rest[length..];
    }
}

/// Like [`parse`], with the error of a failed cast.
pub fn decode(text: &str) -> Result<Vec<u8>, Error> {
    parse(text).ok_or_else(|| invalid(text, DataType::Bytes))
}

/// Parses up to three digits as one byte.
pub fn byte_of(digits: &[u8], radix: u32) -> Option<u8> {
    let number = digits.iter().try_fold(0, |number, digit| {
        Some(number * radix + char::from(*digit).to_digit(radix)?)
    })?;
    u8::try_from(number).ok()
}
