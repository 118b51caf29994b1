//! Encodes and decodes WebSocket messages, which are JSON in text frames.
//!
//! The driver enforces size limits, because it can reject a frame before buffering it.

mod client;
mod delta;
mod rows;
mod schema;
mod server;

use serde::Serialize;
use serde::de::IgnoredAny;

pub use client::encode_client;
pub use delta::{DELTA_SLOTS, DeltaDecoder, RowDelta};
pub use rows::{Cell, ChangeBody, ChangeParts, RowEncoder, batch_frame};
pub use schema::append_schema;
pub(crate) use server::decode_with_deltas;
pub use server::{DecodeError, decode_server};

use crate::message::ClientMessage;

/// The payload of a WebSocket text frame: one message as JSON.
pub type Frame = String;

/// The error for a frame that is not a valid client message.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error("invalid JSON protocol message: {0}")]
    Json(#[from] serde_json::Error),
    #[error("messages must be JSON in text frames")]
    UnsupportedData,
}

impl CodecError {
    /// Returns whether the frame is well-formed but not a known message. It may come from a newer peer.
    #[must_use]
    pub fn is_unknown_message(&self) -> bool {
        matches!(self, Self::Json(cause) if cause.is_data())
    }
}

/// Encodes a message, or a part of one, through its `Serialize` implementation.
#[must_use]
pub fn encode_json(message: &impl Serialize) -> Frame {
    serde_json::to_string(message)
        .expect("messages are plain data, and writing to memory does not fail")
}

/// Decodes a client message. A syntax error takes precedence over a schema error that occurs earlier in the text.
pub fn decode_client(text: &str) -> Result<ClientMessage, CodecError> {
    // serde buffers a whole message to find its tag, which the most frequent message avoids.
    let decoded = if text.starts_with(r#"{"type":"query","#) {
        serde_json::from_str(text).map(ClientMessage::Query)
    } else {
        serde_json::from_str(text)
    };
    decoded.map_err(|error| {
        let malformed = serde_json::from_str::<IgnoredAny>(text).err();
        malformed.unwrap_or(error).into()
    })
}

#[cfg(test)]
mod tests;
