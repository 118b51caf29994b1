//! Decodes the `transaction` field of a `query`. [`Query`] is a released type that cannot gain fields, so the field is
//! returned beside the message.

use serde::Deserialize;
use serde_json::Value as Json;

use super::{CodecError, decode, decode_client};
use crate::message::{ClientMessage, Query};

/// Decodes a client message like [`decode_client`], and also returns the id of the transaction that a `query` belongs
/// to.
pub fn decode_client_with_transaction(
    text: &str,
) -> Result<(ClientMessage, Option<String>), CodecError> {
    // Queries are the most frequent messages, so they are tried first and parsed only once.
    match decode::<QueryMessage>(text) {
        Ok(message) => Ok(message.into_parts()),
        Err(error) => match decode_client(text)? {
            // Only `transaction` is invalid. Ignoring it would run the query outside its transaction.
            ClientMessage::Query(_) => Err(error),
            message => Ok((message, None)),
        },
    }
}

/// The wire format of a `query`.
#[derive(Deserialize)]
struct QueryMessage {
    #[serde(rename = "type")]
    _type: QueryType,
    id: String,
    sql: String,
    #[serde(default)]
    params: Option<Vec<Json>>,
    #[serde(default)]
    namespace_id: Option<String>,
    #[serde(default)]
    request_id: Option<String>,
    #[serde(default)]
    transaction: Option<String>,
}

/// The only `type` that [`QueryMessage`] accepts.
#[derive(Deserialize)]
#[serde(variant_identifier, rename_all = "lowercase")]
enum QueryType {
    Query,
}

impl QueryMessage {
    fn into_parts(self) -> (ClientMessage, Option<String>) {
        let query = Query {
            id: self.id,
            sql: self.sql,
            params: self.params,
            namespace_id: self.namespace_id,
            request_id: self.request_id,
        };
        (ClientMessage::Query(query), self.transaction)
    }
}
