//! Reads the expiry time of an X.509 certificate (RFC 5280, section 4.1), which rustls does not expose.

use chrono::{DateTime, NaiveDateTime, Utc};

const VERSION_TAG: u8 = 0xa0;
const UTC_TIME_TAG: u8 = 0x17;

/// Returns the `notAfter` field of a DER-encoded certificate.
pub(super) fn expiry_time(der: &[u8]) -> Option<DateTime<Utc>> {
    let (_, certificate) = elements(der).next()?;
    let (_, signed_part) = elements(certificate).next()?;
    // The validity follows the optional version, the serial number, the signature algorithm and the issuer.
    let (_, validity) = elements(signed_part)
        .skip_while(|(tag, _)| *tag == VERSION_TAG)
        .nth(3)?;
    let (tag, time) = elements(validity).nth(1)?;
    let time = std::str::from_utf8(time).ok()?;
    let century = match tag {
        UTC_TIME_TAG if time < "50" => "20",
        UTC_TIME_TAG => "19",
        _ => "",
    };
    let time = NaiveDateTime::parse_from_str(&format!("{century}{time}"), "%Y%m%d%H%M%SZ").ok()?;
    Some(time.and_utc())
}

/// Iterates over the tags and contents of consecutive DER elements, up to the first malformed one.
fn elements(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (&[tag, first], rest) = der.split_first_chunk::<2>()?;
        // A length of 128 or more is preceded by the number of its bytes.
        let (length, rest) = match first.checked_sub(0x80) {
            None => (usize::from(first), rest),
            Some(count) => {
                let (bytes, rest) = rest.split_at_checked(usize::from(count))?;
                let append = |length: usize, byte: &u8| (length << 8) | usize::from(*byte);
                (bytes.iter().fold(0, append), rest)
            }
        };
        let (contents, rest) = rest.split_at_checked(length)?;
        der = rest;
        Some((tag, contents))
    })
}
