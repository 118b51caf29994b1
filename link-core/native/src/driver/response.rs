//! Parses the response to a query over the WebSocket.

use kalam_link_core::http::{QueryResult, SqlResponse, Status};
use kalam_link_core::message::TransactionState;
use kalam_link_core::session::QueryError;
use kalam_link_core::{JsonText, ServerError};
use serde::Deserialize;

/// A response, the state of the query's transaction, and the message's text. There is no state outside a transaction,
/// or from an older server.
pub(crate) type SocketResponse = (SqlResponse, Option<TransactionState>, JsonText);

/// The fields of a `query_result` that the caller needs.
#[derive(Deserialize)]
struct Message {
    status: Status,
    results: Vec<QueryResult>,
    took: f64,
    error: Option<ServerError>,
    transaction: Option<TransactionState>,
}

pub(super) fn parse_response(text: JsonText) -> Result<SocketResponse, QueryError> {
    let message: Message = serde_json::from_str(text.as_str())?;
    let response = SqlResponse {
        status: message.status,
        results: message.results,
        took: message.took,
        error: message.error,
    };
    Ok((response, message.transaction, text))
}
