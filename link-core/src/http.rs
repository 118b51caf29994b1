//! The JSON bodies of `/v1/api/sql` and `/v1/api/auth/*`.

mod call;
mod description;
pub mod failover;
mod request;
pub mod write_queue;

pub use description::{ResultColumn, StatementDescription};
pub use request::{
    HttpRequest, Method, ReplyError, health_reply, login_reply, logout_reply, me_reply, sql_reply,
    user_token_reply,
};

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::diagnostics::Notice;
use crate::error::ServerError;
use crate::ids::{Role, UserId};
use crate::value::Field;

/// The body of `POST /v1/api/sql`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SqlRequest<P = Vec<Json>> {
    /// One or more statements, separated by `;`.
    pub sql: String,
    /// The values of `$1`, `$2`, …, encoded like the values in results.
    #[serde(default = "none", skip_serializing_if = "Option::is_none")]
    pub params: Option<P>,
    /// The default namespace for unqualified names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace_id: Option<String>,
    /// An idempotency key. A repeated write with the same id returns the first response instead of running again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Success,
    Error,
}

/// The response of `POST /v1/api/sql`.
///
/// `Rows` and `Columns` are the representations of each result's rows and schema. Clients use the defaults, and the
/// server substitutes pre-encoded JSON.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound(
    serialize = "Rows: Serialize, Columns: Serialize + AsRef<[Field]>",
    deserialize = "Rows: Deserialize<'de>, Columns: Deserialize<'de> + Default"
))]
pub struct SqlResponse<Rows = Vec<Vec<Json>>, Columns = Vec<Field>> {
    pub status: Status,
    /// One result per statement, in order. After an error, these are the results of the preceding statements.
    pub results: Vec<QueryResult<Rows, Columns>>,
    /// The execution time in milliseconds, with three decimal places.
    pub took: f64,
    #[serde(default = "none", skip_serializing_if = "Option::is_none")]
    pub error: Option<ServerError>,
}

/// The result of one statement.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound(
    serialize = "Rows: Serialize, Columns: Serialize + AsRef<[Field]>",
    deserialize = "Rows: Deserialize<'de>, Columns: Deserialize<'de> + Default"
))]
#[non_exhaustive]
pub struct QueryResult<Rows = Vec<Vec<Json>>, Columns = Vec<Field>> {
    /// The columns of `rows`. It is empty if the statement returns no rows.
    #[serde(default, skip_serializing_if = "has_none")]
    pub schema: Columns,
    /// The rows, each with its values in the order of `schema`.
    #[serde(default = "none", skip_serializing_if = "Option::is_none")]
    pub rows: Option<Rows>,
    /// The number of rows returned, or affected by a write.
    pub row_count: u64,
    /// A human-readable summary of a statement that is not a query.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<Notice>,
    /// The user on whose rows the statement ran.
    pub as_user: UserId,
    /// Always false. A result that exceeds a limit is an error instead of being truncated.
    #[serde(default)]
    pub truncated: bool,
}

fn none<T>() -> Option<T> {
    None
}

fn has_none(columns: &impl AsRef<[Field]>) -> bool {
    columns.as_ref().is_empty()
}

/// The body of `POST /v1/api/auth/login`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginRequest {
    pub user: String,
    pub password: String,
}

/// The optional body of `POST /v1/api/auth/refresh`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefreshRequest {
    /// A random string that a client sends with all of its refreshes. Repeating a refresh with the same key does not
    /// count as reuse of the token.
    pub retry_key: String,
}

/// The signed-in user's account. Times are in RFC 3339 format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserInfo {
    pub id: UserId,
    pub username: String,
    pub role: Role,
    pub email: Option<String>,
    pub created_at: String,
    pub updated_at: String,
}

/// The response to a login or refresh. Times are in RFC 3339 format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginResponse {
    pub user: UserInfo,
    pub admin_ui_access: bool,
    pub expires_at: String,
    pub access_token: String,
    pub refresh_token: String,
    pub refresh_expires_at: String,
}

/// The response of `GET /v1/api/auth/me`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeResponse {
    pub user: UserInfo,
    pub admin_ui_access: bool,
}

/// The error response of `/v1/api/auth/*`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthError {
    /// An error code such as `unauthorized`, `account_locked`, `forbidden` or `weak_password`.
    pub error: String,
    pub message: String,
}

/// The response of `GET /health` and `GET /v1/api/healthcheck`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthResponse {
    pub status: String,
    pub version: String,
    pub api_version: String,
    pub build_date: String,
}

/// Returns the WebSocket URL for a server's base URL: `http://host:8080` becomes `ws://host:8080/v1/ws`. A `ws` or
/// `wss` URL is kept.
#[must_use]
pub fn websocket_url(base: &str) -> String {
    let base = base.trim_end_matches('/');
    let (scheme, rest) = if let Some(rest) = base.strip_prefix("https://") {
        ("wss", rest)
    } else if let Some(rest) = base.strip_prefix("http://") {
        ("ws", rest)
    } else if base.as_bytes().windows(3).any(|three| three == b"://") {
        return base.to_owned();
    } else {
        ("ws", base)
    };
    format!("{scheme}://{rest}/v1/ws")
}
