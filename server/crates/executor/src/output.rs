//! Encodes results for the client.

pub(crate) mod arrow_conversion;
pub(crate) mod json_encoding;
pub(crate) mod result;
pub(crate) mod unsent_responses;
