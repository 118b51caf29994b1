//! Decodes SQL files in the encodings that editors and shells save: UTF-8 or UTF-16, with or without a byte order mark.

pub mod unversioned_dump;

use std::path::Path;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

use crate::error::Error;

/// Decodes the contents of the file at `path`.
///
/// # Errors
///
/// [`Error::Malformed`] for UTF-32, and [`Error::NotText`] for any other encoding, because a wrong guess would store wrong strings.
pub fn decode(bytes: &[u8], path: &Path) -> Result<String, Error> {
    if let [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] = bytes {
        return Err(Error::Malformed {
            path: path.to_owned(),
            problem: "UTF-32 is not supported, so save the file as UTF-8".to_owned(),
        });
    }
    // SQL starts with an ASCII character, of which one byte is zero in UTF-16.
    let (encoding, mark_bytes) = Encoding::for_bom(bytes).unwrap_or(match bytes {
        [0, 1..=127, ..] => (UTF_16BE, 0),
        [1..=127, 0, ..] => (UTF_16LE, 0),
        _ => (UTF_8, 0),
    });
    let (text, has_errors) = encoding.decode_without_bom_handling(&bytes[mark_bytes..]);
    if has_errors {
        let valid = text
            .chars()
            .take_while(|c| *c != char::REPLACEMENT_CHARACTER);
        return Err(Error::NotText {
            path: path.to_owned(),
            encoding: encoding.name(),
            line: 1 + valid.filter(|c| *c == '\n').count(),
        });
    }
    Ok(text.into_owned())
}
