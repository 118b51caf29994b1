//! Builds requests to `/v1/api/*` and parses their responses. The driver sends them.

use base64::Engine as _;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{
    AuthError, HealthResponse, LoginRequest, LoginResponse, MeResponse, RefreshRequest, SqlRequest,
    SqlResponse, Status,
};
use crate::error::ServerError;
use crate::message::Credentials;

// Enough of an unexpected response, such as a proxy's error page, to recognize it.
const SHOWN_CHARS_MAX: usize = 200;

/// An HTTP request for the driver to send.
#[derive(Clone, PartialEq, Eq)]
pub struct HttpRequest {
    pub method: Method,
    pub url: String,
    /// The value of the `Authorization` header.
    pub authorization: Option<String>,
    /// The JSON body.
    pub body: Option<String>,
}

/// An HTTP method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Get,
    Post,
}

impl Method {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Post => "POST",
        }
    }
}

impl std::fmt::Debug for HttpRequest {
    /// Omits the secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpRequest")
            .field("method", &self.method)
            .field("url", &self.url)
            .finish_non_exhaustive()
    }
}

/// The error in an HTTP response.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ReplyError {
    /// A statement failed. `response` has the results of the preceding statements.
    #[error("{error}")]
    Sql {
        error: ServerError,
        response: Box<SqlResponse>,
    },
    /// Authentication failed, or a request to `/v1/api/auth/*` did.
    #[error("{}", error.message)]
    Auth { status: u16, error: AuthError },
    /// The response does not have KalamDB's format.
    #[error("unexpected response with status {status}: {shown}")]
    Unexpected { status: u16, shown: String },
}

impl HttpRequest {
    /// Builds a SQL request. `base` is the server's URL, such as `http://host:8080`.
    #[must_use]
    pub fn sql(base: &str, request: &SqlRequest, credentials: Option<&Credentials>) -> Self {
        Self {
            authorization: credentials.map(authorization),
            ..Self::post(base, "/v1/api/sql", Some(request))
        }
    }

    /// Builds a request that signs in with a user name and password.
    #[must_use]
    pub fn login(base: &str, user: &str, password: &str) -> Self {
        let body = LoginRequest {
            user: user.to_owned(),
            password: password.to_owned(),
        };
        Self::post(base, "/v1/api/auth/login", Some(&body))
    }

    /// Builds a request that exchanges an OIDC provider's token for a session. Parse the response with [`login_reply`].
    #[must_use]
    pub fn exchange(base: &str, provider_token: &str) -> Self {
        Self {
            authorization: Some(format!("Bearer {provider_token}")),
            ..Self::post(base, "/v1/api/auth/exchange", None::<&()>)
        }
    }

    /// Builds a request for an access token of `user`. `token` belongs to a service or an administrator.
    #[must_use]
    pub fn user_token(base: &str, token: Option<&str>, user: &str) -> Self {
        let body = serde_json::json!({ "user": user });
        Self {
            authorization: token.map(|token| format!("Bearer {token}")),
            ..Self::post(base, "/v1/api/auth/token", Some(&body))
        }
    }

    /// Builds a request that exchanges a single-use refresh token for new tokens.
    #[must_use]
    pub fn refresh(base: &str, refresh_token: &str) -> Self {
        Self {
            authorization: Some(format!("Bearer {refresh_token}")),
            ..Self::post(base, "/v1/api/auth/refresh", None::<&()>)
        }
    }

    /// Like [`refresh`](Self::refresh), but safe to repeat. See [`RefreshRequest`].
    #[must_use]
    pub fn idempotent_refresh(base: &str, refresh_token: &str, retry_key: &str) -> Self {
        let body = RefreshRequest {
            retry_key: retry_key.to_owned(),
        };
        Self {
            authorization: Some(format!("Bearer {refresh_token}")),
            ..Self::post(base, "/v1/api/auth/refresh", Some(&body))
        }
    }

    /// Builds a request that signs out.
    #[must_use]
    pub fn logout(base: &str, token: &str) -> Self {
        Self {
            authorization: Some(format!("Bearer {token}")),
            ..Self::post(base, "/v1/api/auth/logout", None::<&()>)
        }
    }

    /// Builds a request for the signed-in user's account.
    #[must_use]
    pub fn me(base: &str, token: &str) -> Self {
        Self {
            method: Method::Get,
            authorization: Some(format!("Bearer {token}")),
            ..Self::post(base, "/v1/api/auth/me", None::<&()>)
        }
    }

    /// Builds a health check request.
    #[must_use]
    pub fn health(base: &str) -> Self {
        Self {
            method: Method::Get,
            ..Self::post(base, "/v1/api/healthcheck", None::<&()>)
        }
    }

    fn post(base: &str, path: &str, body: Option<&impl Serialize>) -> Self {
        Self {
            method: Method::Post,
            url: format!("{}{path}", base.trim_end_matches('/')),
            authorization: None,
            body: body
                .map(|body| serde_json::to_string(body).expect("plain data is written to memory")),
        }
    }
}

fn authorization(credentials: &Credentials) -> String {
    match credentials {
        Credentials::Jwt { token } => format!("Bearer {token}"),
        Credentials::Basic { username, password } => {
            let pair = format!("{username}:{password}");
            let encoded = base64::engine::general_purpose::STANDARD.encode(pair);
            format!("Basic {encoded}")
        }
    }
}

/// Parses the response to [`HttpRequest::sql`].
pub fn sql_reply(status: u16, body: &[u8]) -> Result<SqlResponse, ReplyError> {
    let Ok(response) = serde_json::from_slice::<SqlResponse>(body) else {
        return Err(reply_error(status, body));
    };
    match (response.status, response.error.clone()) {
        (Status::Success, _) => Ok(response),
        (Status::Error, Some(error)) => Err(ReplyError::Sql {
            error,
            response: Box::new(response),
        }),
        (Status::Error, None) => Err(reply_error(status, body)),
    }
}

/// Parses the response to [`HttpRequest::login`], [`HttpRequest::exchange`] or [`HttpRequest::refresh`].
pub fn login_reply(status: u16, body: &[u8]) -> Result<LoginResponse, ReplyError> {
    auth_reply(status, body)
}

/// Returns the access token in the response to [`HttpRequest::user_token`].
pub fn user_token_reply(status: u16, body: &[u8]) -> Result<String, ReplyError> {
    #[derive(serde::Deserialize)]
    struct Response {
        access_token: String,
    }
    auth_reply(status, body).map(|response: Response| response.access_token)
}

/// Parses the response to [`HttpRequest::me`].
pub fn me_reply(status: u16, body: &[u8]) -> Result<MeResponse, ReplyError> {
    auth_reply(status, body)
}

/// Parses the response to [`HttpRequest::health`].
pub fn health_reply(status: u16, body: &[u8]) -> Result<HealthResponse, ReplyError> {
    auth_reply(status, body)
}

/// Parses the response to [`HttpRequest::logout`].
pub fn logout_reply(status: u16, body: &[u8]) -> Result<(), ReplyError> {
    auth_reply(status, body).map(|_: serde::de::IgnoredAny| ())
}

fn auth_reply<T: DeserializeOwned>(status: u16, body: &[u8]) -> Result<T, ReplyError> {
    if !(200..300).contains(&status) {
        return Err(reply_error(status, body));
    }
    serde_json::from_slice(body).map_err(|_| reply_error(status, body))
}

fn reply_error(status: u16, body: &[u8]) -> ReplyError {
    match serde_json::from_slice(body) {
        Ok(error) => ReplyError::Auth { status, error },
        Err(_) => ReplyError::Unexpected {
            status,
            shown: String::from_utf8_lossy(body)
                .chars()
                .take(SHOWN_CHARS_MAX)
                .collect(),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorCode;
    #[cfg(target_arch = "wasm32")]
    use wasm_bindgen_test::wasm_bindgen_test as test;

    const BASE: &str = "http://localhost:8080/";

    #[test]
    fn requests_name_the_documented_paths() {
        let sql = SqlRequest {
            sql: "SELECT 1".into(),
            ..SqlRequest::default()
        };
        let basic = Credentials::Basic {
            username: "alice".into(),
            password: "secret".into(),
        };
        let request = HttpRequest::sql(BASE, &sql, Some(&basic));
        assert_eq!(request.url, "http://localhost:8080/v1/api/sql");
        assert_eq!(request.body.as_deref(), Some(r#"{"sql":"SELECT 1"}"#));
        assert_eq!(
            request.authorization.as_deref(),
            Some("Basic YWxpY2U6c2VjcmV0")
        );
        assert!(!format!("{request:?}").contains("YWxp"));
        let me = HttpRequest::me(BASE, "t");
        assert_eq!(
            (me.method.as_str(), me.body, me.authorization.as_deref()),
            ("GET", None, Some("Bearer t"))
        );
    }

    #[test]
    fn a_failed_statement_keeps_the_results_before_it() {
        let body = br#"{"status":"error","results":[{"row_count":1,"as_user":"a"}],"took":1.0,
            "error":{"code":"TABLE_NOT_FOUND","message":"table not found: `x`","details":null}}"#;
        match sql_reply(404, body) {
            Err(ReplyError::Sql { error, response }) => {
                assert_eq!(error.code, ErrorCode::TableNotFound);
                assert_eq!(response.results.len(), 1);
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn an_error_from_a_newer_server_keeps_its_message() {
        let body = br#"{"status":"error","results":[],"took":1.0,
            "error":{"code":"FUTURE_ERROR","message":"no room left for `alice`","details":null}}"#;
        match sql_reply(507, body) {
            Err(ReplyError::Sql { error, .. }) => {
                assert_eq!(error.code, ErrorCode::Unknown);
                assert_eq!(error.message, "no room left for `alice`");
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn an_unexpected_response_is_included_in_the_error() {
        assert_eq!(
            sql_reply(502, b"<html>Bad Gateway</html>"),
            Err(ReplyError::Unexpected {
                status: 502,
                shown: "<html>Bad Gateway</html>".into()
            })
        );
        let rejected = br#"{"error":"unauthorized","message":"wrong password"}"#;
        match login_reply(401, rejected) {
            Err(ReplyError::Auth { status: 401, error }) => assert_eq!(error.error, "unauthorized"),
            other => panic!("{other:?}"),
        }
    }
}
