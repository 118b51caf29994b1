//! The OpenAPI document. Routes carry their own annotations, and this module has the schemas of the bodies.
//!
//! The real body types are in link-core, which does not depend on OpenAPI tooling. They are mirrored here, and a test
//! compares the field names.

use std::sync::{Arc, OnceLock};

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use kalam_serving::response::json;
use serde_json::Value as Json;
use utoipa::ToSchema;
use utoipa::openapi::security::{ApiKey, ApiKeyValue, Http, HttpAuthScheme, SecurityScheme};
use utoipa::openapi::{ComponentsBuilder, InfoBuilder, OpenApi, OpenApiBuilder};

use super::auth::{ACCESS_COOKIE, REFRESH_COOKIE};

/// The OpenAPI document, set once the router is complete.
pub(crate) type Description = Arc<OnceLock<OpenApi>>;

/// Returns the parts of the document that belong to no route: the title and the security schemes.
pub(crate) fn base() -> OpenApi {
    let info = InfoBuilder::new()
        .title("KalamDB")
        .version(env!("CARGO_PKG_VERSION"))
        .description(Some(
            "SQL over HTTP. See docs/api and docs/reference for value encodings, error codes and limits.",
        ))
        .build();
    let cookie = |name: &str| SecurityScheme::ApiKey(ApiKey::Cookie(ApiKeyValue::new(name)));
    let components = ComponentsBuilder::new()
        .security_scheme(
            "bearer",
            SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer)),
        )
        .security_scheme(
            "basic",
            SecurityScheme::Http(Http::new(HttpAuthScheme::Basic)),
        )
        .security_scheme("access_cookie", cookie(ACCESS_COOKIE))
        .security_scheme("refresh_cookie", cookie(REFRESH_COOKIE))
        .build();
    OpenApiBuilder::new()
        .info(info)
        .components(Some(components))
        .build()
}

/// Returns this OpenAPI document.
#[utoipa::path(get, path = "/v1/openapi.json", tag = "health", responses(
    (status = 200, description = "OpenAPI 3.1", content_type = "application/json"),
))]
pub(crate) async fn show(State(description): State<Description>) -> Response {
    json(StatusCode::OK, &description.get())
}

/// SQL statements and their parameters.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct SqlRequest {
    /// One or more statements, separated by `;`.
    sql: String,
    /// Values for `$1`, `$2` and so on, encoded like the values in results.
    params: Option<Vec<Json>>,
    /// The namespace of unqualified names.
    namespace_id: Option<String>,
    /// An idempotency key. Retrying a write with the same id returns the first result.
    request_id: Option<String>,
    /// In a cluster, lets queries miss the writes of this many milliseconds, up to 60,000. The request may only contain
    /// SELECT, EXPLAIN and USE.
    max_staleness_ms: Option<u64>,
}

/// The envelope of every SQL response.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct SqlResponse {
    /// `success` or `error`.
    status: String,
    /// One result per statement, in order. After an error, only the results of the statements before the failed one.
    results: Vec<QueryResult>,
    /// The elapsed time in milliseconds.
    took: f64,
    error: Option<ServerError>,
    /// Present if the request has `max_staleness_ms`. The results include every write that was acknowledged more than
    /// this many milliseconds before the request ran.
    staleness_ms: Option<u64>,
}

/// The result of one statement.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct QueryResult {
    schema: Option<Vec<Field>>,
    /// The rows, each an array of values in the order of `schema`.
    rows: Option<Vec<Vec<Json>>>,
    /// The number of rows returned, or the number of rows affected by a write.
    row_count: u64,
    message: Option<String>,
    /// Remarks that `message` repeats, each with a `severity` (`notice` or `warning`) and a `message`.
    notices: Option<Vec<Json>>,
    /// The user that the statement ran as.
    as_user: String,
    /// Always false. A result that exceeds a limit is an error and is never truncated.
    truncated: bool,
}

/// A column of a result.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct Field {
    name: String,
    /// The column type, such as `BigInt`, `Text` or `{"Decimal":{"precision":10,"scale":2}}`.
    data_type: Json,
    index: u32,
    /// Column flags, such as `pk` (primary key) and `nn` (not null).
    flags: Option<Vec<String>>,
    /// The type of an array's elements. The array's own `data_type` is `Json`.
    element_type: Option<Json>,
}

/// The error of a failed request.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct ServerError {
    /// A stable error code. It determines the HTTP status.
    code: String,
    message: String,
    details: Option<String>,
    hint: Option<String>,
    /// A more specific cause than `code`, as a PostgreSQL condition name such as `undefined_column`.
    kind: Option<String>,
    /// The 1-based number of the failed statement, in a request that has several.
    statement: Option<u64>,
    /// The 1-based `line` and `column` of a syntax error.
    position: Option<Json>,
    /// The 1-based number of the rejected row.
    row: Option<u64>,
    /// The name or value that the error is about.
    subject: Option<String>,
    /// The message without its statement number and position, if it has either.
    reason: Option<String>,
}

/// The details of an account.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct UserInfo {
    id: String,
    username: String,
    /// `user`, `service`, `dba` or `system`.
    role: String,
    email: Option<String>,
    /// An RFC 3339 timestamp.
    created_at: String,
    /// An RFC 3339 timestamp.
    updated_at: String,
}

/// The account and the tokens of a session.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct LoginResponse {
    user: UserInfo,
    admin_ui_access: bool,
    /// The expiry of the access token, as an RFC 3339 timestamp.
    expires_at: String,
    access_token: String,
    refresh_token: String,
    /// The expiry of the refresh token, as an RFC 3339 timestamp.
    refresh_expires_at: String,
    /// Present, and true, for a guest.
    is_guest: Option<bool>,
}

/// The account that a token belongs to.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct MeResponse {
    user: UserInfo,
    admin_ui_access: bool,
}

/// The error response of the auth routes.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct AuthError {
    /// An error code, such as `unauthorized`, `account_locked` or `forbidden`.
    error: String,
    message: String,
}

/// A human-readable confirmation.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct Message {
    message: String,
}

/// The server's version and status.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct HealthResponse {
    status: String,
    version: String,
    api_version: String,
    build_date: String,
}

#[cfg(test)]
mod tests;
