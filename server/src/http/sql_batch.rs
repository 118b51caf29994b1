//! The `POST /v1/api/sql/batch` route, which runs one statement for many rows of parameters.

use std::net::IpAddr;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use kalam_executor::{ParameterBatch, RequestSettings, RoundedParams, RowOutcomes};
use kalam_link_core::ErrorCode;
use kalam_link_core::http::SqlRequest;
use kalam_serving::metrics::RunningSql;
use kalam_serving::response::{RequestError, json};
use kalam_serving::statement_runner::milliseconds;
use serde::Deserialize;
use serde_json::Value as Json;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::middleware::RequestId;
use super::read_body::parse;
use super::serve::Peer;
use super::sql::SqlState;
use super::{openapi, writes};

const ROWS_MAX: usize = 1_024;

/// The number of rows that count as one statement towards the rate limit.
const ROWS_PER_STATEMENT: usize = 10;

/// The body of a request.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct BatchRequest {
    /// An UPDATE by primary key or an INSERT of one row, optionally inside `EXECUTE AS USER $n`.
    sql: String,
    namespace_id: Option<String>,
    /// The parameters of each execution.
    rows: Vec<Vec<Json>>,
}

/// The original digits of the parameters.
#[derive(Deserialize)]
struct RawRows<'a> {
    #[serde(borrow)]
    rows: Vec<Vec<&'a RawValue>>,
}

/// The body of a response, which has exactly one of its fields.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct BatchResponse {
    /// The row count of each execution, or null if it has not run. Send such a row to `/v1/api/sql`.
    counts: Option<Vec<Json>>,
    /// The Raft group of each row, if they differ. Nothing has run: send one request per group.
    groups: Option<Vec<u32>>,
}

/// Runs a statement for up to 1,024 independent rows of parameters, which share a commit.
#[utoipa::path(post, path = "/v1/api/sql/batch", operation_id = "run_batch", tag = "sql",
    security(("bearer" = []), ("basic" = [])),
    request_body = BatchRequest,
    responses(
        (status = 200, body = BatchResponse),
        (status = "4XX", body = openapi::SqlResponse),
        (status = "5XX", body = openapi::SqlResponse),
    ),
)]
pub(super) async fn run(
    State(state): State<SqlState>,
    Extension(id): Extension<RequestId>,
    Extension(Peer(peer)): Extension<Peer>,
    request: Request,
) -> Response {
    let metrics = &state.statements.metrics;
    let mut running = RunningSql::begin(metrics);
    let ran = execute(&state, &id, peer.ip(), request).await;
    running.finish();
    match ran {
        Ok(outcomes) => {
            if let RowOutcomes::Counts(counts) = &outcomes {
                metrics.statements_done(counts.iter().flatten().count());
            }
            json(StatusCode::OK, &outcomes)
        }
        Err(failure) => {
            metrics.statement_failed(failure.error.code);
            failure.into_sql_response(milliseconds(&running))
        }
    }
}

async fn execute(
    state: &SqlState,
    id: &RequestId,
    from: IpAddr,
    request: Request,
) -> Result<RowOutcomes, RequestError> {
    let (parts, mut body) = request.into_parts();
    let (caller, text, _memory) =
        writes::read_authenticated(state, from, &parts, &mut body).await?;
    let BatchRequest {
        sql,
        namespace_id,
        rows,
    } = parse(&text)?;
    if !(1..=ROWS_MAX).contains(&rows.len()) {
        let message = format!("`rows` must have 1 to {ROWS_MAX} rows");
        return Err(RequestError::new(ErrorCode::InvalidInput, message));
    }
    if let Some(rate) = &state.statements.rate {
        let statements = u32::try_from(rows.len().div_ceil(ROWS_PER_STATEMENT)).unwrap_or(u32::MAX);
        match rate.check(&caller.user, statements) {
            // The batch is larger than the limit, so waiting does not help.
            Err(failure) if failure.retry_after_s.is_none() => {
                return Ok(RowOutcomes::Counts(vec![None; rows.len()]));
            }
            checked => checked?,
        }
    }
    let batch = ParameterBatch {
        caller,
        request: SqlRequest {
            sql,
            namespace_id,
            params: None,
            request_id: None,
        },
        rounded: rounded(&rows, &text)?,
        rows,
        x_request_id: id.as_str().to_owned(),
        client_ip: from,
        settings: RequestSettings::default(),
    };
    Ok(state.statements.executor.execute_batch(&batch).await?)
}

fn rounded(rows: &[Vec<Json>], text: &[u8]) -> Result<Vec<Option<RoundedParams>>, RequestError> {
    if !rows.iter().flatten().any(Json::is_f64) {
        return Ok(Vec::new());
    }
    let pairs = rows.iter().zip(parse::<RawRows<'_>>(text)?.rows);
    Ok(pairs
        .map(|(row, raw)| RoundedParams::find(row, &raw))
        .collect())
}
