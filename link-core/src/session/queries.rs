//! Tracks WebSocket queries from submission until their response arrives.

use super::{MESSAGE_BYTES_MAX, QUERIES_MAX, QueryError, QueryId, SocketQuery};
use crate::codec::encode_client;
use crate::error::{ErrorCode, ServerError};
use crate::json::{field, items, text_field};
use crate::json_text::JsonText;
use crate::message::{ClientMessage, Params, Query, QueryReply};
use crate::retry::Outcome;

/// The pending queries, in submission order.
#[derive(Debug, Default)]
pub(super) struct Queries {
    open: Vec<OpenQuery>,
    number: u64,
    /// The highest transaction id so far.
    newest_transaction: u64,
    /// The transactions up to this id were rolled back with an earlier connection.
    lost_transactions: u64,
}

/// A pending query.
#[derive(Debug)]
struct OpenQuery {
    /// The wire id. It is never reused, so the response to a cancelled query cannot match another.
    number: u64,
    query: SocketQuery,
    transaction: Option<u64>,
    /// Whether the query has been sent on the current connection.
    is_sent: bool,
    /// Whether the query was sent on a lost connection, and may have been executed.
    was_interrupted: bool,
}

impl Queries {
    pub(super) fn add(
        &mut self,
        query: SocketQuery,
        transaction: Option<u64>,
    ) -> Result<(), QueryError> {
        self.cancel(query.id);
        if let Some(transaction) = transaction {
            if transaction <= self.lost_transactions {
                return Err(QueryError::NotSent);
            }
            self.newest_transaction = self.newest_transaction.max(transaction);
        }
        if self.open.len() >= QUERIES_MAX {
            return Err(QueryError::TooMany);
        }
        if encode_client(&message(u64::MAX, &query, transaction)).len() > MESSAGE_BYTES_MAX {
            return Err(QueryError::TooLarge);
        }
        self.number += 1;
        self.open.push(OpenQuery {
            number: self.number,
            query,
            transaction,
            is_sent: false,
            was_interrupted: false,
        });
        Ok(())
    }

    pub(super) fn cancel(&mut self, id: QueryId) {
        self.open.retain(|open| open.query.id != id);
    }

    /// Marks the waiting queries as sent and returns their messages.
    pub(super) fn send(&mut self) -> Vec<ClientMessage<Params>> {
        let mut messages = Vec::new();
        for open in &mut self.open {
            if !open.is_sent {
                open.is_sent = true;
                messages.push(message(open.number, &open.query, open.transaction));
            }
        }
        messages
    }

    /// Removes the query that `reply` belongs to, and returns its id and outcome.
    pub(super) fn complete(
        &mut self,
        reply: QueryReply,
    ) -> Option<(QueryId, Result<JsonText, QueryError>)> {
        let number: u64 = reply.id.parse().ok()?;
        let index = self.open.iter().position(|open| open.number == number)?;
        let open = self.open.remove(index);
        if open.was_interrupted && hides_earlier_attempt(reply.text.as_str()) {
            return Some((open.query.id, Err(QueryError::Interrupted)));
        }
        Some((open.query.id, Ok(reply.text)))
    }

    /// Handles a lost connection. Idempotent queries are queued again. Returns the other queries in flight, which have
    /// failed.
    pub(super) fn interrupt(&mut self) -> Vec<QueryId> {
        self.lost_transactions = self.newest_transaction;
        let mut failed = Vec::new();
        self.open.retain_mut(|open| {
            if !open.is_sent {
                return true;
            }
            (open.is_sent, open.was_interrupted) = (false, true);
            let keep = open.query.request_id.is_some() && open.transaction.is_none();
            if !keep {
                failed.push(open.query.id);
            }
            keep
        });
        failed
    }

    /// Removes all queries and returns the error for each.
    pub(super) fn clear(&mut self) -> Vec<(QueryId, QueryError)> {
        let open = std::mem::take(&mut self.open);
        open.into_iter()
            .map(|open| match open.is_sent || open.was_interrupted {
                true => (open.query.id, QueryError::Interrupted),
                false => (open.query.id, QueryError::NotSent),
            })
            .collect()
    }
}

/// Returns whether a response claims that the query has had no effect, although that is only known of its last attempt.
fn hides_earlier_attempt(response: &str) -> bool {
    // serde would add 23 kB to the WebAssembly module.
    let text = |name| text_field(field(response, "error")?, name);
    let known = |text: String| ErrorCode::ALL.iter().find(|code| code.as_str() == text);
    let Some(code) = text("code").and_then(known) else {
        return false;
    };
    let error = ServerError {
        details: text("details"),
        ..ServerError::new(*code, "")
    };
    let outcome = Outcome::of_error(&error, items(response, "results").len());
    outcome != Outcome::Unknown && !outcome.decides_earlier_attempt(error.code.http_status())
}

fn message(number: u64, query: &SocketQuery, transaction: Option<u64>) -> ClientMessage<Params> {
    ClientMessage::Query(Query {
        id: number.to_string(),
        sql: query.sql.clone(),
        params: query.params.clone(),
        namespace_id: query.namespace.clone(),
        request_id: query.request_id.clone(),
        transaction: transaction.map(|id| id.to_string()),
    })
}
