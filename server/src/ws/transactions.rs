//! Tracks the interactive transactions of one socket, and orders the requests of each. The executor's `Session` holds a
//! transaction's snapshot and writes, enforces its timeout, and rolls it back when it is dropped.

use std::collections::{BTreeMap, VecDeque};

use kalam_executor::{Autocommit, IsolationLevel, RequestReservation, RoundedParams, Session};
use kalam_link_core::ErrorCode;
use kalam_link_core::message::{Query, TRANSACTION_ID_BYTES_MAX, TRANSACTIONS_MAX};
use kalam_model::ServerError;

/// Maximum requests per socket that wait for an earlier request of their transaction. At the limit, the socket reads no
/// further messages.
const WAITING_MAX: usize = 128;

/// A `query` that belongs to a transaction.
pub(super) enum Request {
    Run {
        query: Query,
        rounded: Option<Box<RoundedParams>>,
        memory: RequestReservation,
    },
    /// A query that was rejected on arrival. It still takes its turn, and then rolls the transaction back. Otherwise
    /// a pipelined COMMIT would commit the other statements without it.
    Reject { id: String, error: ServerError },
}

/// A request whose turn has come, with exclusive use of its transaction's session.
pub(super) struct Turn {
    pub transaction: String,
    pub session: Box<Session>,
    pub request: Request,
}

/// The open transactions of a socket, by id. It allocates nothing while there are none.
#[derive(Default)]
pub(super) struct Transactions(BTreeMap<String, Slot>);

/// The state of one transaction id.
enum Slot {
    Idle(Box<Session>),
    /// A request has the session, and these requests follow it.
    Busy(VecDeque<Request>),
}

impl Request {
    pub(super) fn into_query_id(self) -> String {
        match self {
            Self::Run { query, .. } => query.id,
            Self::Reject { id, .. } => id,
        }
    }
}

impl Transactions {
    /// Returns the reason why the socket cannot accept a request with this transaction id, if there is one.
    pub(super) fn rejection(&self, transaction: &str) -> Option<ServerError> {
        if !(1..=TRANSACTION_ID_BYTES_MAX).contains(&transaction.len()) {
            let message =
                format!("a transaction id must have 1 to {TRANSACTION_ID_BYTES_MAX} bytes");
            return Some(ServerError::new(ErrorCode::InvalidInput, message));
        }
        (self.0.len() >= TRANSACTIONS_MAX && !self.0.contains_key(transaction)).then(|| {
            let message =
                format!("a WebSocket allows at most {TRANSACTIONS_MAX} open transactions");
            ServerError::new(ErrorCode::RateLimitExceeded, message)
                .with_hint("commit or roll back a transaction first, or open another WebSocket")
        })
    }

    /// Returns the request if it can start, and queues it otherwise.
    pub(super) fn submit(&mut self, transaction: String, request: Request) -> Option<Turn> {
        if let Some(Slot::Busy(waiting)) = self.0.get_mut(&transaction) {
            waiting.push_back(request);
            return None;
        }
        let busy = Slot::Busy(VecDeque::new());
        let session = match self.0.insert(transaction.clone(), busy) {
            Some(Slot::Idle(session)) => session,
            Some(Slot::Busy(_)) | None => new_session(),
        };
        Some(Turn {
            transaction,
            session,
            request,
        })
    }

    /// Ends a turn and returns the next one. `session` is `None` if the transaction is closed.
    pub(super) fn finish(
        &mut self,
        transaction: String,
        session: Option<Box<Session>>,
    ) -> Option<Turn> {
        if let Some(Slot::Busy(waiting)) = self.0.get_mut(&transaction)
            && let Some(request) = waiting.pop_front()
        {
            return Some(Turn {
                transaction,
                session: session.unwrap_or_else(new_session),
                request,
            });
        }
        match session {
            Some(session) => self.0.insert(transaction, Slot::Idle(session)),
            None => self.0.remove(&transaction),
        };
        if self.0.is_empty() {
            // An emptied map keeps its root node.
            self.0 = BTreeMap::new();
        }
        None
    }

    /// Returns whether the socket may read another message.
    pub(super) fn accepts_messages(&self) -> bool {
        let waiting = self.0.values().map(|slot| match slot {
            Slot::Idle(_) => 0,
            Slot::Busy(waiting) => waiting.len(),
        });
        waiting.sum::<usize>() < WAITING_MAX
    }
}

/// Creates the session of an id that is not open. Autocommit is off, because the id may belong to a transaction that
/// has been rolled back, whose remaining statements must not run.
fn new_session() -> Box<Session> {
    Box::new(Session::new(IsolationLevel::Serializable, Autocommit::Off))
}
