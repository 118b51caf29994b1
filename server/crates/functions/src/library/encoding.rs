//! Hashes, and conversions between bytes and strings.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use sha2::Digest;

use super::Kind::{Bytes, Integer, Text};
use super::signature::{BYTES, TEXT};
use super::{Call, Datum, Function};
use crate::error::Error;

/// The time that hashing takes per byte, relative to scanning the byte.
const HASH_COST: usize = 4;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("md5", &[Bytes], TEXT, |call| {
        let digest = md5::Md5::digest(hashed(call)?);
        Ok(Datum::text(hex(&digest)))
    }),
    Function::new("sha224", &[Bytes], BYTES, sha::<sha2::Sha224>),
    Function::new("sha256", &[Bytes], BYTES, sha::<sha2::Sha256>),
    Function::new("sha384", &[Bytes], BYTES, sha::<sha2::Sha384>),
    Function::new("sha512", &[Bytes], BYTES, sha::<sha2::Sha512>),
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

pub(super) fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
}

fn from_hex(text: &[u8]) -> Option<Vec<u8>> {
    let (pairs, []) = text.as_chunks::<2>() else {
        return None;
    };
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let byte = |[high, low]: &[u8; 2]| Some((digit(*high)? * 16 + digit(*low)?) as u8);
    pairs.iter().map(byte).collect()
}

fn hashed<'a>(call: &Call<'a>) -> Result<&'a [u8], Error> {
    let bytes = call.bytes(0)?;
    call.spend(bytes.len() * (HASH_COST - 1))?;
    Ok(bytes)
}

fn sha<'a, D: Digest>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    Ok(Datum::Bytes(Cow::Owned(D::digest(hashed(call)?).to_vec())))
}

fn encode<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (bytes, encoding) = (call.bytes(0)?, call.text(1)?);
    call.check_size(match encoding {
        "hex" => bytes.len() * 2,
        _ => bytes.len().div_ceil(3) * 4,
    })?;
    Ok(Datum::text(match encoding {
        "hex" => hex(bytes),
        "base64" => STANDARD_NO_PAD.encode(bytes),
        "base64pad" => STANDARD.encode(bytes),
        other => return Err(unknown_encoding(other)),
    }))
}

fn decode<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (text, encoding) = (call.bytes(0)?, call.text(1)?);
    let bytes = match encoding {
        "hex" => from_hex(text),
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
    Error::Invalid {
        message: format!("unknown encoding '{name:.60}'"),
        hint: Some("the encodings are 'hex', 'base64' and 'base64pad'"),
    }
}

fn check_utf8_name(name: &str) -> Result<(), Error> {
    if name.eq_ignore_ascii_case("utf8") || name.eq_ignore_ascii_case("utf-8") {
        return Ok(());
    }
    Err(Error::UnsupportedClause {
        clause: format!("the encoding '{name:.60}'"),
        hint: Some("use 'UTF8'"),
    })
}
