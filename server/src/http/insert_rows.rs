//! The route that inserts an Arrow IPC stream into a table.

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::HeaderMap;
use axum::response::Response;
use kalam_executor::{InputRows, RequestMeta};
use kalam_link_core::http::SqlRequest;
use kalam_link_core::{ErrorCode, quote};
use kalam_serving::auth::credentials::authorization;
use kalam_serving::metrics::RunningSql;
use kalam_serving::response::RequestError;
use serde::Deserialize;

use super::middleware::RequestId;
use super::openapi;
use super::serve::Peer;
use super::sql::{self, SqlState};

/// The parameters in the query string.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Options {
    request_id: Option<String>,
    user_id: Option<String>,
}

/// Inserts the rows of an Arrow IPC stream atomically, like one INSERT. The stream's fields name the columns.
#[utoipa::path(post, path = "/v1/api/tables/{namespace}/{table}/rows", operation_id = "insert_rows", tag = "sql",
    security(("bearer" = []), ("basic" = [])),
    params(
        ("namespace" = String, Path),
        ("table" = String, Path),
        ("request_id" = Option<String>, Query, description = "an idempotency key"),
        ("user_id" = Option<String>, Query, description = "the user to impersonate"),
    ),
    request_body(content = String, content_type = "application/vnd.apache.arrow.stream"),
    responses(
        (status = 200, body = openapi::SqlResponse),
        (status = "4XX", body = openapi::SqlResponse),
        (status = "5XX", body = openapi::SqlResponse),
    ),
)]
pub(super) async fn insert(
    State(state): State<SqlState>,
    Extension(id): Extension<RequestId>,
    Extension(Peer(peer)): Extension<Peer>,
    path: Result<Path<(String, String)>, PathRejection>,
    options: Result<Query<Options>, QueryRejection>,
    headers: HeaderMap,
    mut body: Body,
) -> Response {
    let (statements, from) = (&state.statements, peer.ip());
    let inserted = async {
        let authenticated = state
            .auth
            .authenticate(authorization(&headers), from)
            .await?;
        let (Path(table), Query(options)) = (path.map_err(invalid)?, options.map_err(invalid)?);
        let user = authenticated.caller().user;
        if let Some(rate) = &statements.rate {
            rate.check(&user, 1)?;
        }
        let (executor, limits) = (&statements.executor, state.body_limits);
        let reading = limits.counted_bytes(&headers, &mut body, executor.request_memory(), &user);
        let (stream, input_memory) = reading.await?;
        let (rows, _memory) = executor.decode_arrow(&user, &table, stream.into()).await?;
        drop(input_memory);
        // The credentials may have been revoked while the body arrived.
        let credentials = authorization(&headers);
        let confirming = state
            .auth
            .confirm(authenticated, credentials.as_ref(), from);
        let caller = confirming.await?.caller();
        let (request, rows) = (request_of(&rows, &table, options), Arc::new(rows));
        let meta = RequestMeta {
            x_request_id: Some(id.as_str()),
            client_ip: Some(from),
            input_rows: Some(&rows),
            ..RequestMeta::default()
        };
        let running = RunningSql::begin(&statements.metrics);
        Ok::<_, RequestError>(statements.run(&caller, &request, meta, running).await)
    };
    match inserted.await {
        Ok(response) => sql::encode(response, None),
        Err(failure) => {
            statements.metrics.statement_failed(failure.error.code);
            failure.into_sql_response(0.0)
        }
    }
}

fn request_of(
    rows: &InputRows,
    (namespace, table): &(String, String),
    options: Options,
) -> SqlRequest {
    let mut request = rows.insert_into(&quote::qualified(namespace, table));
    if let Some(user) = options.user_id {
        let params = request.params.get_or_insert_default();
        params.push(user.into());
        request.sql = format!("EXECUTE AS USER ${} ({})", params.len(), request.sql);
    }
    request.request_id = options.request_id;
    request
}

fn invalid(rejection: impl ToString) -> RequestError {
    RequestError::new(ErrorCode::InvalidInput, rejection.to_string())
}
