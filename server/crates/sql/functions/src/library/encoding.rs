//! Hashes, and conversions between bytes and strings.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use sha2::Digest;

use super::Kind::{Bytes, Integer, Text};
use super::signature::{BYTES, TEXT};
use super::{Call, Datum, Function};
use crate::bytea;
use crate::bytea::{from_hex, hex};
use crate::error::Error;

/// The time that hashing takes per byte, relative to scanning the byte.
const HASH_COST: usize = 4;

/// The bytes that a line of 76 base64 characters encodes.
const LINE_BYTES: usize = 57;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("md5", &[Bytes], TEXT, |call| {
        let digest = md5::Md5::digest(hashed(call)?);
        Ok(Datum::text(hex(&digest)))
    }),
    Function::new("sha224", &[Bytes], BYTES, sha::<sha2::Sha224>),
    Function::new("sha256", &[Bytes], BYTES, sha::<sha2::Sha256>),
    Function::new("sha384", &[Bytes], BYTES, sha::<sha2::Sha384>),
    Function::new("sha512", &[Bytes], BYTES, sha::<sha2::Sha512>),
    Function::new("digest", &[Bytes, Text], BYTES, digest),
    Function::new("encode", &[Bytes, Text], TEXT, encode),
    Function::new("decode", &[Bytes, Text], BYTES, decode),
    Function::new("convert_to", &[Text, Text], BYTES, |call| {
        check_utf8_name(call.text(1)?)?;
        Ok(Datum::Bytes(Cow::Borrowed(call.bytes(0)?)))
    }),
    Function::new("convert_from", &[Bytes, Text], TEXT, |call| {
        check_utf8_name(call.text(1)?)?;
        let text = std::str::from_utf8(call.bytes(0)?);
        text.map(Datum::text)
            .map_err(|_| Error::argument("the bytes are not valid UTF-8"))
    }),
    Function::new("to_hex", &[Integer], TEXT, |call| {
        Ok(Datum::text(format!("{:x}", call.integer(0)?)))
    }),
];

/// `to_hex` of an integer that has 32 bits in PostgreSQL, although it may have 64 here.
pub static INT_TO_HEX: Function = Function::new("int_to_hex", &[Integer], TEXT, |call| {
    let number = call.integer(0)?;
    Ok(Datum::text(match i32::try_from(number) {
        Ok(narrow) => format!("{narrow:x}"),
        Err(_) => format!("{number:x}"),
    }))
});

fn hashed<'a>(call: &Call<'a>) -> Result<&'a [u8], Error> {
    let bytes = call.bytes(0)?;
    call.spend(bytes.len() * (HASH_COST - 1))?;
    Ok(bytes)
}

fn sha<'a, D: Digest>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    Ok(Datum::Bytes(Cow::Owned(D::digest(hashed(call)?).to_vec())))
}

/// pgcrypto's hash function, which takes the name of the algorithm.
fn digest<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    match call.text(1)?.to_ascii_lowercase().as_str() {
        "md5" => sha::<md5::Md5>(call),
        "sha1" | "sha-1" => sha::<sha1::Sha1>(call),
        "sha224" | "sha-224" => sha::<sha2::Sha224>(call),
        "sha256" | "sha-256" => sha::<sha2::Sha256>(call),
        "sha384" | "sha-384" => sha::<sha2::Sha384>(call),
        "sha512" | "sha-512" => sha::<sha2::Sha512>(call),
        other => Err(Error::argument(format!(
            "unknown hash algorithm '{other:.60}': use 'md5', 'sha1', 'sha224', 'sha256', 'sha384' or 'sha512'"
        ))),
    }
}

fn encode<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (bytes, encoding) = (call.bytes(0)?, call.text(1)?);
    call.check_size(match encoding {
        "hex" => bytes.len() * 2,
        "escape" => bytes.len() * 4,
        "base64" => bytes.len().div_ceil(3) * 4 + bytes.len() / LINE_BYTES,
        _ => bytes.len().div_ceil(3) * 4,
    })?;
    Ok(Datum::text(match encoding {
        "hex" => hex(bytes),
        "base64" => base64_lines(bytes),
        "base64pad" => STANDARD.encode(bytes),
        "escape" => bytes.iter().copied().map(escaped).collect(),
        other => return Err(unknown_encoding(other)),
    }))
}

/// Encodes bytes as PostgreSQL does: with padding, and with a line break after each full line.
fn base64_lines(bytes: &[u8]) -> String {
    let mut text = String::new();
    for line in bytes.chunks(LINE_BYTES) {
        STANDARD.encode_string(line, &mut text);
        text.extend((line.len() == LINE_BYTES).then_some('\n'));
    }
    text
}

fn escaped(byte: u8) -> String {
    match byte {
        b'\\' => r"\\".to_owned(),
        0 | 128.. => format!("\\{byte:03o}"),
        _ => char::from(byte).to_string(),
    }
}

fn decode<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (mut text, encoding) = (Cow::Borrowed(call.bytes(0)?), call.text(1)?);
    if text.iter().any(u8::is_ascii_whitespace) {
        text.to_mut().retain(|byte| !byte.is_ascii_whitespace());
    }
    let bytes = match encoding {
        "hex" => from_hex(&text),
        "escape" => bytea::parse(call.text(0)?).filter(|_| !text.starts_with(br"\x")),
        "base64" | "base64pad" => {
            let padding = text.iter().rev().take(2).take_while(|byte| **byte == b'=');
            let unpadded = &text[..text.len() - padding.count()];
            STANDARD_NO_PAD.decode(unpadded).ok()
        }
        other => return Err(unknown_encoding(other)),
    };
    bytes
        .map(|bytes| Datum::Bytes(Cow::Owned(bytes)))
        .ok_or_else(|| Error::argument(format!("the argument of decode() is not valid {encoding}")))
}

fn unknown_encoding(name: &str) -> Error {
    Error::argument(format!(
        "unknown encoding '{name:.60}': use 'hex', 'base64', 'base64pad' or 'escape'"
    ))
}

fn check_utf8_name(name: &str) -> Result<(), Error> {
    if name.eq_ignore_ascii_case("utf8") || name.eq_ignore_ascii_case("utf-8") {
        return Ok(());
    }
    Err(
        Error::unsupported_with_hint(format!("the encoding '{name:.60}'"), "use 'UTF8'")
            .caused_by_value(),
    )
}
