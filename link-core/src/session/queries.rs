//! Tracks WebSocket queries from submission until their response arrives.

use super::{MESSAGE_BYTES_MAX, QUERIES_MAX, QueryError, QueryId, SocketQuery};
use crate::codec::{Frame, encode_client, query_text};
use crate::message::{ClientMessage, Params, Query, Serialization};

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
    progress: Progress,
}

/// Whether a query has been sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Waiting,
    Sent,
    /// Sent on a lost connection, and waiting to be sent again.
    WaitingAgain,
}

impl Queries {
    pub(super) fn add(
        &mut self,
        query: SocketQuery,
        transaction: Option<u64>,
    ) -> Result<(), QueryError> {
        self.cancel(query.id);
        if let Some(transaction) = transaction {
            // The next server could be an older one, which would ignore the id and commit the statement.
            if transaction <= self.lost_transactions {
                return Err(QueryError::NotSent);
            }
            self.newest_transaction = self.newest_transaction.max(transaction);
        }
        if self.open.len() >= QUERIES_MAX {
            return Err(QueryError::TooMany);
        }
        if query_text(&message(u64::MAX, &query), transaction).len() > MESSAGE_BYTES_MAX {
            return Err(QueryError::TooLarge);
        }
        self.number += 1;
        let progress = Progress::Waiting;
        self.open.push(OpenQuery {
            number: self.number,
            query,
            transaction,
            progress,
        });
        Ok(())
    }

    pub(super) fn cancel(&mut self, id: QueryId) {
        self.open.retain(|open| open.query.id != id);
    }

    /// Marks the waiting queries as sent and returns their frames.
    pub(super) fn send(&mut self, serialization: Serialization) -> Vec<Frame> {
        let mut frames = Vec::new();
        for open in &mut self.open {
            if open.progress != Progress::Sent {
                open.progress = Progress::Sent;
                let query = message(open.number, &open.query);
                frames.push(match open.transaction {
                    // The server accepts JSON regardless of the negotiated serialization.
                    Some(_) => Frame::Text(query_text(&query, open.transaction)),
                    None => encode_client(&ClientMessage::Query(query), serialization),
                });
            }
        }
        frames
    }

    /// Removes the query with this wire id and returns its id.
    pub(super) fn complete(&mut self, wire: &str) -> Option<QueryId> {
        let number: u64 = wire.parse().ok()?;
        let index = self.open.iter().position(|open| open.number == number)?;
        Some(self.open.remove(index).query.id)
    }

    /// Handles a lost connection. Idempotent queries are queued again. Returns the other queries in flight, which have
    /// failed.
    pub(super) fn interrupt(&mut self) -> Vec<QueryId> {
        self.lost_transactions = self.newest_transaction;
        let mut failed = Vec::new();
        self.open.retain_mut(|open| {
            if open.progress != Progress::Sent {
                return true;
            }
            open.progress = Progress::WaitingAgain;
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
            .map(|open| match open.progress {
                Progress::Waiting => (open.query.id, QueryError::NotSent),
                Progress::Sent | Progress::WaitingAgain => (open.query.id, QueryError::Interrupted),
            })
            .collect()
    }
}

fn message(number: u64, query: &SocketQuery) -> Query<Params> {
    Query {
        id: number.to_string(),
        sql: query.sql.clone(),
        params: query.params.clone(),
        namespace_id: query.namespace.clone(),
        request_id: query.request_id.clone(),
    }
}
