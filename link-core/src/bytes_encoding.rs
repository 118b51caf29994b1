//! The two wire forms of a BYTES value.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::value::Value;

/// The encoding of BYTES columns in results and live rows. Parameters are accepted in both encodings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum BytesEncoding {
    /// An array of numbers, which every client understands.
    #[default]
    Array,
    /// A padded base64 string, about a third of the array's size.
    Base64,
}

impl BytesEncoding {
    /// Returns the value to serialize in place of `value`.
    #[must_use]
    pub fn apply(self, value: &Value) -> Cow<'_, Value> {
        match (self, value) {
            (Self::Base64, Value::Bytes(bytes)) => Cow::Owned(Value::Text(STANDARD.encode(bytes))),
            _ => Cow::Borrowed(value),
        }
    }

    /// Appends the JSON form of `bytes`.
    pub fn append(self, bytes: &[u8], out: &mut Vec<u8>) {
        let written = match self {
            Self::Array => serde_json::to_writer(out, bytes),
            Self::Base64 => serde_json::to_writer(out, &STANDARD.encode(bytes)),
        };
        written.expect("writing to memory cannot fail");
    }
}

/// Decodes either alphabet of RFC 4648, with or without padding. The `base64` crate would enlarge the npm package.
pub(crate) fn decode_base64(encoded: &str) -> Option<Vec<u8>> {
    let (mut bytes, mut bits, mut count) = (Vec::new(), 0_u32, 0);
    for symbol in encoded.trim_end_matches('=').bytes() {
        let value = match symbol {
            b'A'..=b'Z' => symbol - b'A',
            b'a'..=b'z' => symbol - b'a' + 26,
            b'0'..=b'9' => symbol - b'0' + 52,
            b'-' | b'+' => 62,
            b'_' | b'/' => 63,
            _ => return None,
        };
        bits = bits << 6 | u32::from(value);
        count += 6;
        if count >= 8 {
            count -= 8;
            bytes.push((bits >> count & 0xff) as u8);
        }
    }
    Some(bytes)
}
