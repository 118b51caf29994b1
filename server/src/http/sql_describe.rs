//! The `POST /v1/api/sql/describe` route, from which clients generate the types of a statement.

use std::net::IpAddr;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use kalam_link_core::http::{SqlRequest, StatementDescription};
use kalam_serving::response::{RequestError, json};
use serde::Deserialize;
use utoipa::ToSchema;

use super::read_body::parse;
use super::serve::Peer;
use super::sql::SqlState;
use super::{openapi, writes};

/// The body of a request.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DescribeRequest {
    /// One statement.
    sql: String,
    namespace_id: Option<String>,
}

/// The body of a response.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct DescribeResponse {
    /// The SQL type of each parameter, or null if the statement does not determine one.
    parameters: Vec<Option<String>>,
    columns: Vec<DescribedColumn>,
}

/// A result column.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct DescribedColumn {
    name: String,
    r#type: String,
    nullable: bool,
}

/// Returns the types of a statement's parameters and result columns, without running it.
#[utoipa::path(post, path = "/v1/api/sql/describe", operation_id = "describe_statement", tag = "sql",
    security(("bearer" = []), ("basic" = [])),
    request_body = DescribeRequest,
    responses(
        (status = 200, body = DescribeResponse),
        (status = "4XX", body = openapi::SqlResponse),
        (status = "5XX", body = openapi::SqlResponse),
    ),
)]
pub(super) async fn run(
    State(state): State<SqlState>,
    Extension(Peer(peer)): Extension<Peer>,
    request: Request,
) -> Response {
    match describe(&state, peer.ip(), request).await {
        Ok(description) => json(StatusCode::OK, &description),
        Err(failure) => failure.into_sql_response(0.0),
    }
}

async fn describe(
    state: &SqlState,
    from: IpAddr,
    request: Request,
) -> Result<StatementDescription, RequestError> {
    let (parts, mut body) = request.into_parts();
    let (caller, text, _memory) =
        writes::read_authenticated(state, from, &parts, &mut body).await?;
    let DescribeRequest { sql, namespace_id } = parse(&text)?;
    if let Some(rate) = &state.statements.rate {
        rate.check(&caller.user, 1)?;
    }
    let request = SqlRequest {
        sql,
        namespace_id,
        ..SqlRequest::default()
    };
    Ok(state.statements.executor.describe(&caller, request).await?)
}
