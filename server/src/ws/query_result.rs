//! Runs a `query` message and encodes its `query_result`: the HTTP response envelope plus the client's id.

use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt as _;
use kalam_engine::Presence;
use kalam_engine::cluster::PERMISSIONS_AGE_MAX;
use kalam_executor::{
    Freshness, RequestMeta, RequestReservation, RequestSettings, ResponseReservation,
    RoundedParams, Session, TransactionStatus,
};
use kalam_link_core::codec::Frame;
use kalam_link_core::http::SqlRequest;
use kalam_link_core::message::TransactionState;
use kalam_link_core::{BytesEncoding, ErrorCode};
use kalam_model::{Caller, ServerError};
use kalam_serving::auth::SocketCredentials;
use kalam_serving::metrics::RunningSql;
use kalam_serving::response::{EncodedResponse, RequestError};
use kalam_serving::statement_runner::{StatementRunner, rows_bytes, take_unsent};
use serde::Serialize;

use crate::http::middleware::is_valid_request_id;

/// An encoded `query_result`, with the guards that count its memory until it is sent.
pub(super) struct QueryResultFrame {
    pub frame: Frame,
    pub unsent: Vec<ResponseReservation>,
}

/// A `query` with everything that it needs to run as a task. Dropping its future cancels the statement.
pub(super) struct QueryJob {
    pub statements: StatementRunner,
    pub caller: Caller,
    /// Present on a cluster member, which may not have learned of a revocation yet.
    pub credentials: Option<Box<SocketCredentials>>,
    pub id: String,
    pub request: SqlRequest,
    /// The parameters that JSON parsing rounded.
    pub rounded: Option<Box<RoundedParams>>,
    /// The memory of the query's message.
    pub _memory: RequestReservation,
    pub presence: Arc<Presence>,
    pub client_ip: IpAddr,
    pub bytes: BytesEncoding,
}

impl QueryJob {
    pub(super) async fn run(self) -> QueryResultFrame {
        let (response, _) = self.execute(None).await;
        encode(self.id, response, None)
    }

    /// Runs the query in a session. Returns the session too, unless its transaction is closed.
    pub(super) async fn run_in(
        self,
        mut session: Box<Session>,
    ) -> (QueryResultFrame, Option<Box<Session>>) {
        let (response, state) = self.execute(Some(&mut *session)).await;
        let result = encode(self.id, response, Some(state));
        (
            result,
            (state != TransactionState::Closed).then_some(session),
        )
    }

    /// Returns the response and the state of the session's transaction. A rejected request closes the transaction
    /// instead of failing it, because the client's ROLLBACK could be rejected too.
    async fn execute(
        &self,
        mut session: Option<&mut Session>,
    ) -> (EncodedResponse, TransactionState) {
        let statements = &self.statements;
        let running = RunningSql::begin(&statements.metrics);
        let freshness = match self.admit().await {
            Ok(freshness) => freshness,
            Err(failure) => {
                let response = statements.rejected(&failure, running);
                return (response, TransactionState::Closed);
            }
        };
        let meta = RequestMeta {
            x_request_id: self.loggable_id(),
            client_ip: Some(self.client_ip),
            rounded: self.rounded.as_deref(),
            presence: Some(&self.presence),
            settings: RequestSettings::with_bytes(self.bytes),
            freshness,
            ..RequestMeta::default()
        };
        let (caller, request) = (&self.caller, &self.request);
        let run = statements.run_in(session.as_deref_mut(), caller, request, meta, running);
        // Unwind safety: as with HTTP requests, a panic cannot leave shared state inconsistent.
        let Ok(response) = AssertUnwindSafe(run).catch_unwind().await else {
            statements.metrics.panicked();
            tracing::error!(query_id = self.loggable_id(), "a statement panicked");
            let failure = RequestError::new(ErrorCode::InternalError, "internal error");
            let response = statements.rejected(&failure, RunningSql::begin(&statements.metrics));
            return (response, TransactionState::Closed);
        };
        let state = match session.map(|session| session.status()) {
            Some(TransactionStatus::Open) => TransactionState::Open,
            Some(TransactionStatus::Failed) => TransactionState::Failed,
            Some(TransactionStatus::Idle) | None => TransactionState::Closed,
        };
        (response, state)
    }

    /// Applies the rate limit. On a cluster member, also checks the socket's credentials against a recent read index.
    async fn admit(&self) -> Result<Freshness, RequestError> {
        self.statements.check_rate(&self.caller, &self.request)?;
        let Some(credentials) = &self.credentials else {
            return Ok(Freshness::Unconfirmed);
        };
        let executor = &self.statements.executor;
        let age =
            Box::pin(executor.catch_up(&self.caller, &self.request, PERMISSIONS_AGE_MAX)).await?;
        credentials.check(&self.caller.user)?;
        Ok(Freshness::after_catch_up(age))
    }

    fn loggable_id(&self) -> Option<&str> {
        is_valid_request_id(self.id.as_bytes()).then_some(self.id.as_str())
    }
}

/// Encodes the result of a `query` that is rejected without being run.
pub(super) fn reject_query(
    statements: &StatementRunner,
    id: String,
    error: ServerError,
    transaction: Option<TransactionState>,
) -> QueryResultFrame {
    let running = RunningSql::begin(&statements.metrics);
    let response = statements.rejected(&RequestError::from(error), running);
    encode(id, response, transaction)
}

/// A `query_result` whose columns and rows are already encoded.
#[derive(Serialize)]
#[serde(tag = "type", rename = "query_result")]
struct Message {
    id: String,
    #[serde(flatten)]
    response: EncodedResponse,
    #[serde(skip_serializing_if = "Option::is_none")]
    transaction: Option<TransactionState>,
}

fn encode(
    id: String,
    mut response: EncodedResponse,
    transaction: Option<TransactionState>,
) -> QueryResultFrame {
    let unsent = take_unsent(&mut response);
    let mut text = Vec::with_capacity(rows_bytes(&response) + 512);
    serde_json::to_writer(
        &mut text,
        &Message {
            id,
            response,
            transaction,
        },
    )
    .expect("messages are plain data, and writing to memory does not fail");
    let frame = String::from_utf8(text).expect("JSON is written as UTF-8");
    QueryResultFrame { frame, unsent }
}
