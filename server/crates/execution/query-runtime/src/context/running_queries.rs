//! Tracks the queries that are being planned or executed, for `system.queries` and KILL QUERY.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use kalam_model::{Caller, Timestamp, UserId};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::statement_context::StatementContext;
use crate::resources::fair_budget::RequestReservation;

/// The maximum number of characters of a statement that `system.queries` shows.
pub const SQL_CHARS_MAX: usize = 1_024;

/// A running query, as listed in `system.queries`.
#[derive(Clone, Debug)]
pub struct QueryInfo {
    pub id: String,
    /// The account that sent the statement.
    pub user: UserId,
    /// The impersonated user, inside EXECUTE AS USER.
    pub as_user: Option<UserId>,
    pub sql: String,
    pub request_id: Option<String>,
    pub started_at: Timestamp,
    pub token: CancellationToken,
}

/// The registry of a server's running queries.
#[derive(Debug)]
pub struct RunningQueries {
    /// The number of the next query. It starts at the current time in microseconds, so that an id from before a restart
    /// does not match a new query.
    next_number: AtomicI64,
    queries: Mutex<BTreeMap<i64, QueryInfo>>,
}

impl RunningQueries {
    pub(crate) fn new() -> Self {
        Self {
            next_number: AtomicI64::new(Timestamp::now().0),
            queries: Mutex::default(),
        }
    }

    /// Lists a query as running on `node` until the returned registration is dropped.
    pub(crate) fn register(
        self: &Arc<Self>,
        node: impl std::fmt::Display,
        caller: &Caller,
        context: &StatementContext,
    ) -> Registration {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let token = CancellationToken::new();
        let info = QueryInfo {
            id: format!("{node}-{number}"),
            user: caller.actor.as_ref().unwrap_or(&caller.user).clone(),
            as_user: caller.actor.as_ref().map(|_| caller.user.clone()),
            sql: context.sql.clone(),
            request_id: context.x_request_id.clone(),
            started_at: context.now,
            token: token.clone(),
        };
        self.queries.lock().insert(number, info);
        Registration {
            token,
            number,
            queries: Arc::clone(self),
            _memory: context.memory.clone(),
        }
    }

    /// Returns the queries that the caller may see, oldest first. Administrators see all queries, and other users their
    /// own.
    pub fn visible_to(&self, caller: &Caller) -> Vec<QueryInfo> {
        let is_visible = |query: &&QueryInfo| caller.role.is_admin() || query.user == caller.user;
        let queries = self.queries.lock();
        queries.values().filter(is_visible).cloned().collect()
    }
}

/// A guard that keeps a query listed. The query's session and the stream of each of its operators share it, so the
/// query stays listed until its last operator has stopped.
#[derive(Debug)]
pub struct Registration {
    pub token: CancellationToken,
    number: i64,
    queries: Arc<RunningQueries>,
    /// A plan outlives its request if the result is streamed, or if the client disconnects during planning.
    _memory: Option<Arc<RequestReservation>>,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.queries.queries.lock().remove(&self.number);
    }
}
