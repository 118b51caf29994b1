//! Encodes results for the client.

pub mod arrow_conversion;
pub mod json_encoding;
pub mod result;
pub mod row_writer;
pub mod unsent_responses;
