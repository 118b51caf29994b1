//! MessagePack support, and a stub for builds without the `msgpack` feature. Browsers use the stub, because their
//! native JSON parser is faster than a MessagePack decoder.

#[cfg(feature = "msgpack")]
pub use built_in::*;
#[cfg(not(feature = "msgpack"))]
pub use left_out::*;

#[cfg(feature = "msgpack")]
mod built_in {
    use serde::Serialize;
    use serde::de::{DeserializeOwned, IgnoredAny};

    use crate::codec::{CodecError, Frame, text_of};
    use crate::message::{ClientMessage, Params};

    pub type Error = rmp_serde::decode::Error;

    /// Returns whether the input was well-formed but had the wrong structure.
    pub fn is_data(error: &Error) -> bool {
        matches!(error, rmp_serde::decode::Error::Syntax(_))
    }

    pub fn encode(message: &impl Serialize) -> Frame {
        Frame::Binary(
            rmp_serde::to_vec_named(message)
                .expect("messages are plain data, and writing to memory does not fail"),
        )
    }

    /// Uses JSON for parameters that cannot be converted, such as an unpaired surrogate. The server then rejects only that
    /// query or subscription.
    pub fn encode_client(message: &ClientMessage<Params>) -> Frame {
        rmp_serde::to_vec_named(message)
            .map_or_else(|_| Frame::Text(text_of(message)), Frame::Binary)
    }

    /// Converts MessagePack to the equivalent JSON.
    pub fn to_json(bytes: &[u8]) -> Result<String, Error> {
        let value: serde_json::Value = rmp_serde::from_slice(bytes)?;
        Ok(value.to_string())
    }

    /// Decodes MessagePack. Malformed input takes precedence over a schema error that occurs earlier in it.
    pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
        rmp_serde::from_slice(bytes).map_err(|error| {
            let malformed = rmp_serde::from_slice::<IgnoredAny>(bytes).err();
            malformed.unwrap_or(error).into()
        })
    }
}

#[cfg(not(feature = "msgpack"))]
mod left_out {
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    use crate::codec::{CodecError, Frame, text_of};
    use crate::message::{ClientMessage, Params};

    /// An error that is never constructed.
    #[derive(Debug, thiserror::Error)]
    pub enum Error {}

    pub fn is_data(error: &Error) -> bool {
        match *error {}
    }

    /// Falls back to JSON, which every server accepts.
    pub fn encode(message: &impl Serialize) -> Frame {
        Frame::json(message)
    }

    /// Falls back to JSON, which every server accepts.
    pub fn encode_client(message: &ClientMessage<Params>) -> Frame {
        Frame::Text(text_of(message))
    }

    pub fn decode<T: DeserializeOwned>(_: &[u8]) -> Result<T, CodecError> {
        Err(CodecError::UnsupportedData)
    }

    /// Returns an empty string, which fails to decode as a message.
    pub fn to_json(_: &[u8]) -> Result<String, Error> {
        Ok(String::new())
    }
}
