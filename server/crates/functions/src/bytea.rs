//! PostgreSQL's text format of `bytea`.

use kalam_link_core::DataType;

use crate::cast::invalid;
use crate::error::Error;

pub fn format(bytes: &[u8]) -> String {
    "\\x".chars().chain(hex_digits(bytes)).collect()
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    hex_digits(bytes).collect()
}

fn hex_digits(bytes: &[u8]) -> impl Iterator<Item = char> {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16))
}

/// Parses pairs of hexadecimal digits.
pub fn from_hex(digits: &[u8]) -> Option<Vec<u8>> {
    let (pairs, []) = digits.as_chunks::<2>() else {
        return None;
    };
    pairs.iter().map(|pair| byte_of(pair, 16)).collect()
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
