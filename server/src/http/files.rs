//! The routes under `/v1/files`, and the parts of a request that they share.

mod byte_range;
mod copy;
mod download;
pub(super) mod upload;

use axum::Extension;
use axum::extract::{FromRequestParts, Path, Query};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use kalam_executor::{FileRequest, RequestMeta};
use kalam_link_core::ErrorCode;
use kalam_model::Caller;
use kalam_serving::auth::Authenticated;
use kalam_serving::auth::credentials::authorization;
use kalam_serving::response::RequestError;
use serde::Deserialize;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::middleware::RequestId;
use super::serve::Peer;
use super::sql::SqlState;

pub(super) fn routes(state: &SqlState) -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(upload::upload, upload::limits))
        .routes(routes!(download::download))
        .routes(routes!(download::link))
        .routes(routes!(copy::copy))
        // Some existing clients use this prefix.
        .route(
            "/api/v1/files/{namespace}/{table}/{sub}/{file}",
            get(download::download),
        )
        .with_state(state.clone())
}

/// The error of a file route, which is sent in the format of `/v1/api/sql`.
struct Failure(RequestError);

impl<E: Into<RequestError>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        self.0.into_sql_response(0.0)
    }
}

/// The parameters in the path. Only the routes of one file have the last two.
#[derive(Deserialize)]
struct FilePath {
    namespace: String,
    table: String,
    #[serde(default)]
    sub: String,
    #[serde(default)]
    file: String,
}

/// The parameters in the query string.
#[derive(Deserialize)]
struct FileQuery {
    user_id: Option<String>,
    name: Option<String>,
    token: Option<String>,
    expires_in: Option<u64>,
    to_namespace: Option<String>,
    to_table: Option<String>,
}

/// A request to a file route, without its body.
struct RequestHead {
    state: SqlState,
    id: RequestId,
    peer: Peer,
    path: FilePath,
    query: FileQuery,
    headers: HeaderMap,
}

impl FromRequestParts<SqlState> for RequestHead {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &SqlState) -> Result<Self, Failure> {
        fn invalid(rejection: impl ToString) -> RequestError {
            RequestError::new(ErrorCode::InvalidInput, rejection.to_string())
        }
        Ok(Self {
            id: Extension::from_request_parts(parts, state)
                .await
                .map_err(invalid)?
                .0,
            peer: Extension::from_request_parts(parts, state)
                .await
                .map_err(invalid)?
                .0,
            path: Path::from_request_parts(parts, state)
                .await
                .map_err(invalid)?
                .0,
            query: Query::try_from_uri(&parts.uri).map_err(invalid)?.0,
            headers: std::mem::take(&mut parts.headers),
            state: state.clone(),
        })
    }
}

impl RequestHead {
    async fn authenticate(&self) -> Result<Authenticated, RequestError> {
        self.state
            .auth
            .authenticate(authorization(&self.headers), self.peer.0.ip())
            .await
    }

    /// Charges the request to the caller's rate limit, and returns it in the executor's form.
    fn admit<'a>(&'a self, caller: &'a Caller) -> Result<FileRequest<'a>, RequestError> {
        if let Some(rate) = &self.state.statements.rate {
            rate.check(&caller.user, 1)?;
        }
        Ok(FileRequest {
            caller,
            as_user: self.query.user_id.as_deref(),
            namespace: &self.path.namespace,
            table: &self.path.table,
            meta: RequestMeta {
                x_request_id: Some(self.id.as_str()),
                client_ip: Some(self.peer.0.ip()),
                ..RequestMeta::default()
            },
        })
    }
}
