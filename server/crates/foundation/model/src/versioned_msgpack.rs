//! The encoding of stored records such as table definitions and commands: a version byte, followed by MessagePack with
//! named fields. Table rows have their own encoding, in `kalam-store`.
//!
//! Named fields allow adding a field with a default without a new version. Byte strings use MessagePack's `bin` type,
//! not arrays of numbers.

use kalam_link_core::Value;
use rmp_serde::Serializer;
use rmp_serde::config::BytesMode;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// First byte of every record.
const VERSION: u8 = 1;

/// The reason why bytes cannot be decoded as the expected record.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error("unknown version")]
    Version,
    #[error("unexpected record contents")]
    Content(#[source] rmp_serde::decode::Error),
}

#[must_use]
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(64);
    bytes.push(VERSION);
    let mut serializer = Serializer::new(&mut bytes)
        .with_struct_map()
        .with_bytes(BytesMode::ForceIterables);
    value
        .serialize(&mut serializer)
        .expect("records are plain data, and writing to memory does not fail");
    bytes
}

pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RecordError> {
    let Some((&VERSION, body)) = bytes.split_first() else {
        return Err(RecordError::Version);
    };
    rmp_serde::from_slice(body).map_err(RecordError::Content)
}

/// Estimates the encoded size of a value, erring slightly high, without encoding it.
pub(crate) fn value_bytes(value: &Value) -> usize {
    // The type marker and length of a string, byte string or array.
    const LENGTH_BYTES: usize = 5;
    let content = match value {
        Value::Null => return 1 + "Null".len(),
        Value::Boolean(_) => 1,
        Value::SmallInt(number) => integer_bytes((*number).into()),
        Value::Int(number) | Value::Date(number) => integer_bytes((*number).into()),
        Value::BigInt(number)
        | Value::Timestamp(number)
        | Value::DateTime(number)
        | Value::Time(number) => integer_bytes(*number),
        Value::Float(_) => 5,
        Value::Double(_) => 9,
        // Two named fields: 16 bytes and a small number.
        Value::Decimal(_) => 35,
        Value::Text(text) | Value::Json(text) => LENGTH_BYTES + text.len(),
        Value::Bytes(bytes) => LENGTH_BYTES + bytes.len(),
        // An array of numbers, each of up to two bytes.
        Value::Uuid(_) => 35,
        Value::Embedding(numbers) => LENGTH_BYTES + 5 * numbers.len(),
    };
    // A value is encoded as a map from its type name to its content.
    let name = value
        .data_type()
        .map_or(0, |data_type| data_type.wire_name().len());
    2 + name + content
}

/// Returns the encoded size of an integer. MessagePack uses the shortest form that fits.
const fn integer_bytes(number: i64) -> usize {
    match number {
        -32..=127 => 1,
        -128..=255 => 2,
        -32_768..=65_535 => 3,
        -2_147_483_648..=4_294_967_295 => 5,
        _ => 9,
    }
}
