//! PostgreSQL's text format of `bytea`.

use kalam_link_core::DataType;

use crate::cast::invalid;
use crate::error::Error;

pub fn format(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    "\\x"
        .chars()
        .chain(digits.filter_map(|digit| char::from_digit(digit.into(), 16)))
        .collect()
}

/// Parses the hex format, or the older format with octal escapes.
pub fn parse(text: &str) -> Option<Vec<u8>> {
    if let Some(digits) = text.strip_prefix("\\x") {
        return digits
            .as_bytes()
            .chunks(2)
            .map(|pair| byte_of(pair.get(..2)?, 16))
            .collect();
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
