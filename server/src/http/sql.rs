//! The `POST /v1/api/sql` route.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::http::header::HOST;
use axum::http::request::Parts;
use axum::http::{HeaderName, StatusCode, Version};
use axum::response::Response;
use bytes::Bytes;
use kalam_engine::Engine;
use kalam_executor::{
    Freshness, RequestMeta, RequestReservation, RequestSettings, ResponseReservation,
    RoundedParams, WsOrigin, rounded_params,
};
use kalam_link_core::http::SqlRequest;
use kalam_link_core::{BytesEncoding, ErrorCode};
use kalam_model::{Caller, ServerError};
use kalam_serving::auth::Auth;
use kalam_serving::auth::credentials::authorization;
use kalam_serving::config::Scheme;
use kalam_serving::metrics::RunningSql;
use kalam_serving::response::{
    EncodedResponse, RequestError, default_retry_after_s, json_response, json_text, status_of,
    with_headers,
};
use kalam_serving::statement_runner::{StatementRunner, milliseconds, rows_bytes, take_unsent};

use super::accept_header::bytes_encoding;
use super::leader_hint::{MemberUrls, add_leader_hint};
use super::middleware::RequestId;
use super::read_body::{BodyLimits, parse};
use super::serve::Peer;
use super::staleness::{self, StaleResponse};
use super::stream_result::{self, Format};
use super::{openapi, sql_multipart};

pub(super) const PATH: &str = "/v1/api/sql";

/// The header in which a proxy reports the scheme that the client used.
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// The state of the SQL route.
#[derive(Clone)]
pub(crate) struct SqlState {
    pub engine: Arc<Engine>,
    pub member_urls: Arc<MemberUrls>,
    pub statements: StatementRunner,
    pub auth: Arc<Auth>,
    pub body_limits: BodyLimits,
    pub scheme: Scheme,
}

/// A request that may run.
struct AdmittedRequest {
    caller: Caller,
    sql: SqlRequest,
    /// The parameters that JSON parsing rounded.
    rounded: Option<Box<RoundedParams>>,
    bytes: BytesEncoding,
    freshness: Freshness,
    /// The age of the node's read index, if the request has `max_staleness_ms`.
    staleness: Option<Duration>,
    _memory: RequestReservation,
}

/// Runs the statements of a request in order, stopping at the first failure.
///
/// With `Accept: application/vnd.apache.arrow.stream` or `application/x-ndjson`, the result of a single SELECT is
/// streamed. If the query fails mid-stream, the connection is closed before the body is complete.
///
/// With `bytes=base64` in `Accept`, as in `application/json; bytes=base64`, BYTES values are returned as base64
/// strings.
///
/// A `multipart/form-data` request has the parts `sql`, `params` and `namespace_id`, followed by a part `file:key` for each
/// `FILE('key')` in its INSERT or UPDATE.
#[utoipa::path(post, path = "/v1/api/sql", tag = "sql",
    security(("bearer" = []), ("basic" = [])),
    params(("X-Request-ID" = Option<String>, Header, description = "echoed in the response; generated if absent")),
    request_body = openapi::SqlRequest,
    responses(
        (status = 200, content(
            (openapi::SqlResponse = "application/json"),
            (String = "application/x-ndjson"),
            (String = "application/vnd.apache.arrow.stream"),
        )),
        (status = "4XX", body = openapi::SqlResponse),
        (status = "5XX", body = openapi::SqlResponse),
    ),
)]
pub(crate) async fn run(
    State(state): State<SqlState>,
    Extension(id): Extension<RequestId>,
    Extension(peer): Extension<Peer>,
    request: Request,
) -> Response {
    let (parts, mut body) = request.into_parts();
    if sql_multipart::is_multipart(&parts.headers) {
        return Box::pin(sql_multipart::handle(
            &state,
            &id,
            peer,
            &parts.headers,
            body,
        ))
        .await;
    }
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
    let statements = &state.statements;
    let mut running = RunningSql::begin(&statements.metrics);
    let format = stream_result::requested_format(&parts.headers);
    let admitted = match admit(state, peer.ip(), parts, body).await {
        Ok(admitted) => admitted,
        Err(failure) => {
            statements.metrics.statement_failed(failure.error.code);
            running.finish();
            return failure.into_sql_response(milliseconds(&running));
        }
    };
    let meta = RequestMeta {
        x_request_id: Some(id.as_str()),
        client_ip: Some(peer.ip()),
        ws_origin: ws_origin(parts, state.scheme),
        rounded: admitted.rounded.as_deref(),
        settings: RequestSettings::with_bytes(admitted.bytes),
        freshness: admitted.freshness,
        ..RequestMeta::default()
    };
    let (caller, sql) = (&admitted.caller, &admitted.sql);
    if let Some(format) = format {
        return Box::pin(run_streaming(
            statements, caller, sql, meta, format, running,
        ))
        .await;
    }
    let response = statements.run(caller, sql, meta, running).await;
    add_leader_hint(encode(response, admitted.staleness), state, caller)
}

/// Returns the host at which the client can open a WebSocket, and whether the client uses TLS, to this server or to a
/// proxy.
fn ws_origin(parts: &Parts, scheme: Scheme) -> Option<WsOrigin<'_>> {
    let host = match parts.headers.get(HOST) {
        Some(host) => host.to_str().ok()?,
        None => parts.uri.authority()?.as_str(),
    };
    let is_secure = scheme == Scheme::Https
        || parts
            .headers
            .get(FORWARDED_PROTO)
            .is_some_and(|scheme| scheme.as_bytes().eq_ignore_ascii_case(b"https"));
    Some(WsOrigin { host, is_secure })
}

/// Authenticates, parses and rate-limits a request.
async fn admit(
    state: &SqlState,
    from: IpAddr,
    parts: &Parts,
    body: &mut (impl HttpBody<Data = Bytes> + Unpin),
) -> Result<AdmittedRequest, RequestError> {
    let authorization = authorization(&parts.headers);
    let (auth, authorization) = (&state.auth, authorization.as_ref());
    let authenticated = auth.authenticate_unconfirmed(authorization, from).await?;
    let mut caller = authenticated.caller();
    if parts.version < Version::HTTP_11 && stream_result::requested_format(&parts.headers).is_some()
    {
        // An HTTP/1.0 body ends when the connection closes, so a truncated stream would look complete (I13).
        return Err(RequestError::new(
            ErrorCode::Unsupported,
            "streaming requires HTTP/1.1: use it, or request application/json",
        ));
    }
    let bytes = bytes_encoding(&parts.headers)?;
    let budget = state.statements.executor.request_memory();
    let (text, memory) = state
        .body_limits
        .counted_text(&parts.headers, body, budget, &caller.user)
        .await?;
    let (sql, staleness_max) = parse::<staleness::SqlRequest>(&text)?.split()?;
    state.statements.check_rate(&caller, &sql)?;
    let rounded = rounded_params(sql.params.as_deref().unwrap_or_default(), &text);
    let mut age = Some(Duration::ZERO);
    if auth.is_clustered() {
        let age_max = staleness_max.unwrap_or(authenticated.age_max());
        age = Box::pin(state.statements.executor.catch_up(&caller, &sql, age_max)).await?;
        let confirmed = Box::pin(auth.confirm(authenticated, authorization, from)).await?;
        caller = confirmed.caller();
    }
    Ok(AdmittedRequest {
        caller,
        sql,
        rounded,
        bytes,
        freshness: match staleness_max {
            Some(_) => Freshness::Stale,
            None => Freshness::after_catch_up(age),
        },
        staleness: staleness_max.and(age),
        _memory: memory,
    })
}

async fn run_streaming(
    statements: &StatementRunner,
    caller: &Caller,
    sql: &SqlRequest,
    meta: RequestMeta<'_>,
    format: Format,
    mut running: RunningSql,
) -> Response {
    let metrics = &statements.metrics;
    let started = match statements.executor.stream(caller, sql, meta).await {
        Ok(rows) => stream_result::begin(rows, format, meta.settings.bytes).await,
        Err(error) => Err(error),
    };
    match started {
        Ok(started) => started.into_response(Arc::clone(metrics), running),
        Err(error) => {
            metrics.statement_failed(error.code);
            running.finish();
            RequestError::from(ServerError {
                details: None,
                ..error
            })
            .into_sql_response(milliseconds(&running))
        }
    }
}

/// A response body that counts against `limits.unsent_answers_bytes` until it has been sent.
struct TrackedResponseBody {
    text: Vec<u8>,
    _unsent: Vec<ResponseReservation>,
}

impl AsRef<[u8]> for TrackedResponseBody {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

pub(super) fn encode(mut response: EncodedResponse, staleness: Option<Duration>) -> Response {
    let code = response.error.as_ref().map(|error| error.code);
    // An estimate that is too low makes the buffer grow, which copies the rows again.
    const COLUMN_BYTES: usize = 96;
    let columns: usize = response.results.iter().map(|one| one.schema.len()).sum();
    let bytes = rows_bytes(&response) + columns * COLUMN_BYTES + 256;
    let text = match staleness {
        Some(age) => json_text(&StaleResponse::new(&response, age), bytes),
        None => json_text(&response, bytes),
    };
    respond(text, take_unsent(&mut response), code)
}

/// Builds a JSON response with the status of `code`. `unsent` is released when the body has been sent.
pub(super) fn respond(
    text: Vec<u8>,
    unsent: Vec<ResponseReservation>,
    code: Option<ErrorCode>,
) -> Response {
    let body = if unsent.is_empty() {
        Body::from(text)
    } else {
        Body::from(Bytes::from_owner(TrackedResponseBody {
            text,
            _unsent: unsent,
        }))
    };
    match code {
        None => json_response(StatusCode::OK, body),
        Some(code) => with_headers(
            json_response(status_of(code), body),
            default_retry_after_s(code),
        ),
    }
}
