//! Encodes and decodes WebSocket messages, as JSON text or as MessagePack with named fields.
//!
//! The driver handles compression: it decompresses frames that match [`is_gzip`] before decoding them. It also enforces
//! size limits, because it can reject a frame before buffering it.

mod client;
mod delta;
mod msgpack;
#[cfg(feature = "msgpack")]
mod rows;
mod schema;
mod server;
mod transaction;

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

pub(crate) use client::{authenticate_object, encode_subscribe, query_text, subscribe_text};
pub use client::{encode_client, text_of};
pub use delta::{DELTA_SLOTS, DeltaDecoder, RowDelta};
#[cfg(feature = "msgpack")]
pub use rows::{Cell, ChangeBody, ChangeParts, RowEncoder, batch_frame};
pub use schema::append_schema;
pub(crate) use server::decode_with_deltas;
pub use server::{DecodeError, decode_server};
pub use transaction::decode_client_with_transaction;

use crate::message::{ClientMessage, Serialization};

/// The owned payload of a WebSocket message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    Text(String),
    Binary(Vec<u8>),
}

/// The error for a frame that is not a valid client message.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error("invalid JSON protocol message: {0}")]
    Json(#[from] serde_json::Error),
    #[error("invalid MessagePack protocol message: {0}")]
    Msgpack(#[from] msgpack::Error),
    /// A binary frame arrived on a connection that negotiated JSON.
    #[error("binary frames need MessagePack to be negotiated")]
    UnsupportedData,
}

impl CodecError {
    /// Returns whether the frame is well-formed but not a known message. It may come from a newer peer.
    #[must_use]
    pub fn is_unknown_message(&self) -> bool {
        match self {
            Self::Json(cause) => cause.is_data(),
            Self::Msgpack(cause) => msgpack::is_data(cause),
            Self::UnsupportedData => false,
        }
    }
}

impl Frame {
    /// Encodes a message in the negotiated serialization.
    #[must_use]
    pub fn encode(message: &impl Serialize, serialization: Serialization) -> Self {
        match serialization {
            Serialization::Json => Self::json(message),
            Serialization::Msgpack => msgpack::encode(message),
        }
    }

    /// Encodes a message as JSON regardless of the negotiated serialization, as authentication requires.
    #[must_use]
    pub fn json(message: &impl Serialize) -> Self {
        Self::Text(
            serde_json::to_string(message)
                .expect("messages are plain data, and writing to memory does not fail"),
        )
    }

    /// Wraps bytes that are already encoded in `serialization`.
    ///
    /// # Panics
    ///
    /// Panics if JSON bytes are not UTF-8. This crate's encoders always produce UTF-8.
    #[must_use]
    pub fn from_bytes(bytes: Vec<u8>, serialization: Serialization) -> Self {
        match serialization {
            Serialization::Json => {
                Self::Text(String::from_utf8(bytes).expect("JSON is written as UTF-8"))
            }
            Serialization::Msgpack => Self::Binary(bytes),
        }
    }

    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Text(text) => text.as_bytes(),
            Self::Binary(bytes) => bytes,
        }
    }
}

/// Decodes a client message. A text frame is JSON, and a binary frame is MessagePack if that was negotiated.
pub fn decode_client(
    frame: &Frame,
    serialization: Serialization,
) -> Result<ClientMessage, CodecError> {
    decode(frame, serialization)
}

fn decode<T: DeserializeOwned>(
    frame: &Frame,
    serialization: Serialization,
) -> Result<T, CodecError> {
    match (frame, serialization) {
        (Frame::Text(text), _) => decode_json(text),
        (Frame::Binary(bytes), Serialization::Msgpack) => msgpack::decode(bytes),
        (Frame::Binary(_), Serialization::Json) => Err(CodecError::UnsupportedData),
    }
}

/// Decodes JSON. A syntax error takes precedence over a schema error that occurs earlier in the text.
fn decode_json<T: DeserializeOwned>(text: &str) -> Result<T, CodecError> {
    serde_json::from_str(text).map_err(|error| {
        let malformed = serde_json::from_str::<IgnoredAny>(text).err();
        malformed.unwrap_or(error).into()
    })
}

/// Returns whether a binary frame is compressed. No MessagePack map or JSON text starts with the gzip magic bytes.
#[must_use]
pub fn is_gzip(bytes: &[u8]) -> bool {
    bytes.starts_with(&[0x1f, 0x8b])
}

#[cfg(test)]
mod tests;
