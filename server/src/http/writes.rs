//! The `POST /v1/api/writes` route, which runs a client's queued writes in order.

use std::net::IpAddr;

use axum::Extension;
use axum::body::HttpBody;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use kalam_executor::{
    BatchOutcome, NumberedWrite, RequestMeta, RequestReservation, RequestSettings, StatementResult,
    WriteBatch, WriteStatus, Writer, rounded_params,
};
use kalam_link_core::ErrorCode;
use kalam_link_core::http::SqlRequest;
use kalam_model::writer_record::WriterRecord;
use kalam_model::{Caller, ServerError};
use kalam_serving::auth::credentials::authorization;
use kalam_serving::metrics::RunningSql;
use kalam_serving::response::{RequestError, json_text};
use kalam_serving::statement_runner::milliseconds;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::accept_header::bytes_encoding;
use super::leader_hint::add_leader_hint;
use super::middleware::RequestId;
use super::openapi;
use super::read_body::parse;
use super::serve::Peer;
use super::sql::{self, SqlState};

pub(super) const PATH: &str = "/v1/api/writes";

/// The maximum length of a writer's id.
const WRITER_BYTES_MAX: usize = 64;

/// The body of a request.
#[derive(Deserialize, ToSchema)]
struct WritesRequest {
    writer: Option<WriterField>,
    writes: Vec<WriteField>,
}

/// The client's queue of writes.
#[derive(Deserialize, ToSchema)]
struct WriterField {
    id: String,
    #[serde(default)]
    durable: bool,
    /// The user that the writes were made by. Any other caller gets a 401.
    account: Option<String>,
}

/// One statement, or one BEGIN … COMMIT.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct WriteField {
    number: u64,
    id: String,
    sql: String,
    params: Option<Vec<Json>>,
    namespace_id: Option<String>,
    request_id: Option<String>,
}

/// The text of each write, which has the original digits of its parameters.
#[derive(Deserialize)]
struct RawWrites<'a> {
    #[serde(borrow)]
    writes: Vec<&'a RawValue>,
}

/// The body of a response.
#[derive(Serialize, ToSchema)]
struct WritesResponse {
    last: u64,
    outcomes: Vec<OutcomeField>,
    took: f64,
    /// The error of the last outcome, if its status is `retry`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    error: Option<ServerError>,
}

/// The outcome of one write.
#[derive(Serialize, ToSchema)]
struct OutcomeField {
    number: u64,
    /// `committed`, `rejected` or `retry`.
    status: &'static str,
    #[schema(value_type = Vec<Object>)]
    results: Vec<StatementResult>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    error: Option<ServerError>,
    /// The status that `/v1/api/sql` has for the error.
    #[serde(skip_serializing_if = "Option::is_none")]
    http_status: Option<u16>,
}

/// Runs up to 128 numbered writes in order. With a `writer`, each commits at most once, however often it is sent.
#[utoipa::path(post, path = "/v1/api/writes", operation_id = "run_writes", tag = "sql",
    security(("bearer" = []), ("basic" = [])),
    request_body = WritesRequest,
    responses(
        (status = 200, body = WritesResponse),
        (status = "4XX", body = openapi::SqlResponse),
        (status = "5XX", body = openapi::SqlResponse),
    ),
)]
pub(super) async fn run(
    State(state): State<SqlState>,
    Extension(id): Extension<RequestId>,
    Extension(peer): Extension<Peer>,
    request: Request,
) -> Response {
    let (parts, mut body) = request.into_parts();
    handle(&state, &id, peer, &parts, &mut body).await
}

/// Handles a request whose headers have been read. Both the router and the fast path call it.
pub(super) async fn handle(
    state: &SqlState,
    id: &RequestId,
    Peer(peer): Peer,
    parts: &Parts,
    body: &mut (impl HttpBody<Data = Bytes> + Unpin),
) -> Response {
    let mut running = RunningSql::begin(&state.statements.metrics);
    let ran = execute(state, id, peer.ip(), parts, body).await;
    running.finish();
    match ran {
        Ok((caller, numbers, outcome)) => add_leader_hint(
            encode(state, &numbers, outcome, milliseconds(&running)),
            state,
            &caller,
        ),
        Err(failure) => {
            state
                .statements
                .metrics
                .statement_failed(failure.error.code);
            failure.into_sql_response(milliseconds(&running))
        }
    }
}

/// Returns the caller, the numbers of the writes, and their outcomes.
async fn execute(
    state: &SqlState,
    id: &RequestId,
    from: IpAddr,
    parts: &Parts,
    body: &mut (impl HttpBody<Data = Bytes> + Unpin),
) -> Result<(Caller, Vec<u64>, BatchOutcome), RequestError> {
    let executor = &state.statements.executor;
    let (caller, text, _memory) = read_authenticated(state, from, parts, body).await?;
    let mut batch = batch_of(&text, &caller)?;
    let numbers = Vec::from_iter(batch.writes.iter().map(|write| write.number));
    let over_limit = limit_rate(state, &caller, &mut batch);
    let meta = RequestMeta {
        x_request_id: Some(id.as_str()),
        client_ip: Some(from),
        settings: RequestSettings::with_bytes(bytes_encoding(&parts.headers)?),
        ..RequestMeta::default()
    };
    let mut outcome = executor.execute_writes(&caller, &batch, meta).await?;
    if outcome.outcomes.len() == batch.writes.len()
        && !matches!(outcome.outcomes.last(), Some(WriteStatus::Retry(_)))
    {
        outcome.outcomes.extend(over_limit);
    }
    Ok((caller, numbers, outcome))
}

/// Returns the caller and the body of a request. It waits for no user group.
#[inline]
pub(super) async fn read_authenticated(
    state: &SqlState,
    from: IpAddr,
    parts: &Parts,
    body: &mut (impl HttpBody<Data = Bytes> + Unpin),
) -> Result<(Caller, Bytes, RequestReservation), RequestError> {
    let (auth, executor) = (&state.auth, &state.statements.executor);
    let credentials = authorization(&parts.headers);
    let authenticated = auth
        .authenticate_unconfirmed(credentials.as_ref(), from)
        .await?;
    let mut caller = authenticated.caller();
    let (limits, budget) = (state.body_limits, executor.request_memory());
    let (text, memory) = limits
        .counted_text(&parts.headers, body, budget, &caller.user)
        .await?;
    if auth.is_clustered() {
        let caught_up = Box::pin(state.engine.catch_up(authenticated.age_max())).await;
        caught_up.map_err(kalam_executor::Error::from)?;
        caller = Box::pin(auth.confirm(authenticated, credentials.as_ref(), from))
            .await?
            .caller();
    }
    Ok((caller, text, memory))
}

fn batch_of(text: &[u8], caller: &Caller) -> Result<WriteBatch, RequestError> {
    let invalid = |message: String| Err(RequestError::new(ErrorCode::InvalidInput, message));
    let WritesRequest { writer, writes } = parse(text)?;
    if !(1..=WriterRecord::WRITES_MAX).contains(&writes.len()) {
        return invalid(format!(
            "`writes` must have 1 to {} writes",
            WriterRecord::WRITES_MAX
        ));
    }
    if writes[0].number == 0 || !writes.is_sorted_by(|one, next| one.number < next.number) {
        return invalid("the numbers of `writes` must be positive, and must increase".to_owned());
    }
    if let Some(WriterField { id, account, .. }) = &writer {
        if !(1..=WRITER_BYTES_MAX).contains(&id.len()) {
            return invalid(format!(
                "`writer.id` must be 1 to {WRITER_BYTES_MAX} bytes long"
            ));
        }
        if account
            .as_ref()
            .is_some_and(|account| account != caller.user.as_str())
        {
            let message = "the writes were made by another user";
            return Err(RequestError::new(ErrorCode::InvalidCredentials, message));
        }
    }
    let has_floats = writes
        .iter()
        .flat_map(|write| write.params.iter().flatten())
        .any(Json::is_f64);
    let raw = match has_floats {
        true => parse::<RawWrites<'_>>(text)?.writes,
        false => Vec::new(),
    };
    let writes = writes
        .into_iter()
        .enumerate()
        .map(|(index, write)| NumberedWrite {
            number: write.number,
            id: write.id,
            rejection: None,
            rounded: raw
                .get(index)
                .and_then(|raw| rounded_params(write.params.as_deref()?, raw.get().as_bytes())),
            request: SqlRequest {
                sql: write.sql,
                params: write.params,
                namespace_id: write.namespace_id,
                request_id: write.request_id,
            },
        });
    Ok(WriteBatch {
        writer: writer.map(|writer| Writer {
            id: writer.id,
            is_durable: writer.durable,
        }),
        writes: writes.collect(),
    })
}

/// Removes the writes from the first one that exceeds the rate limit, and returns the outcome of that write.
fn limit_rate(state: &SqlState, caller: &Caller, batch: &mut WriteBatch) -> Option<WriteStatus> {
    for (index, write) in batch.writes.iter_mut().enumerate() {
        match state.statements.check_rate(caller, &write.request) {
            Ok(()) => {}
            // The write has more statements than the limit, so waiting does not help.
            Err(failure) if failure.retry_after_s.is_none() => {
                write.rejection = Some(failure.error)
            }
            Err(failure) => {
                batch.writes.truncate(index);
                return Some(WriteStatus::Retry(failure.error));
            }
        }
    }
    None
}

fn encode(state: &SqlState, numbers: &[u64], outcome: BatchOutcome, took: f64) -> Response {
    let metrics = &state.statements.metrics;
    let mut response = WritesResponse {
        last: outcome.last,
        outcomes: Vec::with_capacity(outcome.outcomes.len()),
        took,
        error: None,
    };
    let (mut bytes, mut unsent) = (0, Vec::new());
    for (number, status) in numbers.iter().zip(outcome.outcomes) {
        let (status, mut results, error) = match status {
            WriteStatus::Committed(results) => ("committed", results, None),
            WriteStatus::Rejected(error) => ("rejected", Vec::new(), Some(error)),
            WriteStatus::Retry(error) => {
                response.error = Some(error.clone());
                ("retry", Vec::new(), Some(error))
            }
        };
        metrics.statements_done(results.len());
        error
            .iter()
            .for_each(|error| metrics.statement_failed(error.code));
        for rows in results.iter_mut().filter_map(|result| result.rows.as_mut()) {
            bytes += rows.get().len();
            unsent.extend(rows.take_unsent());
        }
        response.outcomes.push(OutcomeField {
            number: *number,
            status,
            results,
            http_status: error.as_ref().map(|error| error.code.http_status()),
            error,
        });
    }
    let text = json_text(&response, bytes + 512 * response.outcomes.len());
    sql::respond(text, unsent, response.error.map(|error| error.code))
}
