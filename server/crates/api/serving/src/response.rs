//! Error responses: the envelope of `/v1/api/sql`, and the smaller formats of `/v1/api/auth/*` and `/v1/api/topics/*`.

use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use kalam_executor::StatementResult;
use kalam_link_core::ErrorCode;
use kalam_link_core::http::{AuthError, Status};
use kalam_model::ServerError;
use serde::Serialize;

/// The number of headers in a typical response, including those that the middleware adds.
const HEADERS: usize = 3;

/// The response envelope, with the columns and rows already encoded by the executor.
#[derive(Serialize)]
pub struct EncodedResponse {
    pub status: Status,
    pub results: Vec<StatementResult>,
    pub took: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<ServerError>,
}

/// An error that rejects a request outside of statement execution. It can be rendered in the format of any route.
#[derive(Debug)]
pub struct RequestError {
    pub error: ServerError,
    /// The `error` field of `/v1/api/auth/*` responses. If unset, it is derived from the error code.
    pub auth_code: Option<&'static str>,
    pub retry_after_s: Option<u64>,
}

/// The error response of the topic routes.
#[derive(Serialize, utoipa::ToSchema)]
pub struct TopicError {
    /// A human-readable message.
    error: String,
    /// `FORBIDDEN`, or an error code of `/v1/api/sql` such as `NOT_FOUND` or `INTERNAL_ERROR`.
    code: String,
}

impl From<ServerError> for RequestError {
    fn from(error: ServerError) -> Self {
        Self {
            retry_after_s: default_retry_after_s(error.code),
            error,
            auth_code: None,
        }
    }
}

impl From<kalam_executor::Error> for RequestError {
    fn from(error: kalam_executor::Error) -> Self {
        error.to_server_error().into()
    }
}

impl RequestError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self::from(ServerError::new(code, message))
    }

    pub fn with_auth_code(mut self, word: &'static str) -> Self {
        self.auth_code = Some(word);
        self
    }

    pub(crate) fn with_retry_after(mut self, seconds: u64) -> Self {
        self.retry_after_s = Some(seconds);
        self
    }

    /// Renders the error in the format of the route at `path`.
    pub fn into_response_for(self, path: &str) -> Response {
        if path.starts_with("/v1/api/auth/") {
            self.into_auth_response()
        } else if path.starts_with("/v1/api/topics/") {
            self.into_topics_response()
        } else {
            self.into_sql_response(0.0)
        }
    }

    /// Renders the error in the format of `/v1/api/sql`.
    pub fn into_sql_response(self, took_ms: f64) -> Response {
        let (status, retry_after_s) = (self.status(), self.retry_after_s);
        let envelope = EncodedResponse {
            status: Status::Error,
            results: Vec::new(),
            took: took_ms,
            error: Some(self.error),
        };
        with_headers(json(status, &envelope), retry_after_s)
    }

    /// Renders the error in the format of `/v1/api/auth/*`.
    pub fn into_auth_response(self) -> Response {
        let body = AuthError {
            error: self.auth_code().to_owned(),
            message: self.error.message.clone(),
        };
        with_headers(json(self.status(), &body), self.retry_after_s)
    }

    /// Renders the error in the format of `/v1/api/topics/*`.
    pub fn into_topics_response(self) -> Response {
        let code = match self.error.code {
            ErrorCode::PermissionDenied => "FORBIDDEN",
            code => code.as_str(),
        };
        let body = TopicError {
            error: self.error.message.clone(),
            code: code.to_owned(),
        };
        with_headers(json(self.status(), &body), self.retry_after_s)
    }

    fn status(&self) -> StatusCode {
        status_of(self.error.code)
    }

    fn auth_code(&self) -> &'static str {
        if let Some(word) = self.auth_code {
            return word;
        }
        match self.error.code {
            ErrorCode::MissingAuthorization
            | ErrorCode::InvalidCredentials
            | ErrorCode::TokenExpired
            | ErrorCode::InvalidSignature => "unauthorized",
            ErrorCode::PermissionDenied => "forbidden",
            ErrorCode::RateLimitExceeded => "rate_limited",
            ErrorCode::InvalidInput => "invalid_input",
            ErrorCode::BodyTooLarge => "body_too_large",
            ErrorCode::NotFound => "not_found",
            ErrorCode::Unsupported => "unsupported",
            ErrorCode::ShuttingDown => "shutting_down",
            ErrorCode::StorageUnavailable | ErrorCode::DiskFull => "storage_unavailable",
            ErrorCode::LeaderNotAvailable | ErrorCode::ClusterUnavailable => "cluster_unavailable",
            _ => "internal_error",
        }
    }
}

/// Returns the HTTP status for an error code.
pub fn status_of(code: ErrorCode) -> StatusCode {
    StatusCode::from_u16(code.http_status()).expect("every code has a status from 400 to 503")
}

/// Returns the value of `Retry-After` for the errors that end with an election, or when other work finishes.
pub fn default_retry_after_s(code: ErrorCode) -> Option<u64> {
    matches!(
        code,
        ErrorCode::LeaderNotAvailable
            | ErrorCode::ClusterUnavailable
            | ErrorCode::RateLimitExceeded
    )
    .then_some(1)
}

pub fn with_headers(mut response: Response, retry_after_s: Option<u64>) -> Response {
    if let Some(seconds) = retry_after_s {
        response
            .headers_mut()
            .insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    if response.status() == StatusCode::UNAUTHORIZED {
        response
            .headers_mut()
            .insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

/// Builds a JSON response with `Cache-Control: no-store`.
pub fn json(status: StatusCode, body: &impl Serialize) -> Response {
    json_response(status, json_text(body, 256).into())
}

/// Serializes a body whose size is expected to be about `bytes`.
pub fn json_text(body: &impl Serialize, bytes: usize) -> Vec<u8> {
    let mut text = Vec::with_capacity(bytes);
    serde_json::to_writer(&mut text, body)
        .expect("response types have string keys, and writing to memory cannot fail");
    text
}

/// Builds a response as [`json`] does, from a body that is already serialized.
pub fn json_response(status: StatusCode, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.reserve(HEADERS);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn every_auth_error_code_is_documented() {
        let package = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap());
        let page = std::fs::read_to_string(package.join("../../../../docs/api/http.md")).unwrap();
        for code in ErrorCode::ALL {
            let row = format!("| `{}` | ", RequestError::new(*code, "").auth_code());
            assert!(page.contains(&row), "docs/api/http.md lacks {row}");
        }
    }
}
