//! The route that downloads the result of EXPORT USER DATA.

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_TYPE};
use axum::response::{IntoResponse as _, Response};
use futures::stream;
use kalam_executor::{Download, Exports};
use kalam_link_core::ErrorCode;
use kalam_model::ServerError;
use kalam_serving::auth::Auth;
use kalam_serving::auth::credentials::authorization;
use kalam_serving::auth::rate_limit::RateLimit;
use kalam_serving::response::RequestError;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::RouteDependencies;
use super::serve::Peer;

/// The state of the download route.
#[derive(Clone)]
struct ExportState {
    auth: Arc<Auth>,
    rate: Option<Arc<RateLimit>>,
    exports: Arc<Exports>,
}

pub(super) fn routes(dependencies: &RouteDependencies) -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(download))
        .with_state(ExportState {
            auth: Arc::clone(&dependencies.auth),
            rate: dependencies.rate.clone(),
            exports: Arc::clone(&dependencies.exports),
        })
}

/// Downloads a completed export as a zip file of Parquet files. Requires the export's user or an administrator.
#[utoipa::path(get, path = "/v1/exports/{user_id}/{export_id}", operation_id = "download_export", tag = "sql",
    security(("bearer" = []), ("basic" = [])),
    params(
        ("user_id" = String, Path, description = "the user whose rows were exported"),
        ("export_id" = String, Path, description = "the `job_id` in SHOW EXPORT"),
    ),
    responses(
        (status = 200, description = "the zip file", content_type = "application/zip"),
        (status = 401, body = super::openapi::SqlResponse),
        (status = 403, body = super::openapi::SqlResponse),
        (status = 404, body = super::openapi::SqlResponse),
        (status = 503, body = super::openapi::SqlResponse),
    ),
)]
async fn download(
    State(state): State<ExportState>,
    Extension(peer): Extension<Peer>,
    path: Result<Path<(String, String)>, PathRejection>,
    headers: HeaderMap,
) -> Response {
    match respond(&state, &peer, path, &headers).await {
        Ok(response) => response,
        Err(error) => error.into_sql_response(0.0),
    }
}

async fn respond(
    state: &ExportState,
    peer: &Peer,
    path: Result<Path<(String, String)>, PathRejection>,
    headers: &HeaderMap,
) -> Result<Response, RequestError> {
    let from = peer.0.ip();
    let caller = state.auth.caller(authorization(headers), from).await?;
    if let Some(rate) = &state.rate {
        rate.check(&caller.user, 1)?;
    }
    let Ok(Path((user, id))) = path else {
        let message = "the path is not valid UTF-8";
        return Err(RequestError::new(ErrorCode::InvalidInput, message));
    };
    let download = state.exports.download(&caller, &user, &id, from).await;
    let download = download.map_err(kalam_executor::Error::from)?;
    // An error closes the connection, which the client notices because the body is shorter than its stated length.
    let headers = [
        (CONTENT_TYPE, "application/zip".to_owned()),
        (CONTENT_LENGTH, download.file_bytes().to_string()),
        (
            CONTENT_DISPOSITION,
            format!("attachment; filename=\"{id}.zip\""),
        ),
        (CACHE_CONTROL, "no-store".to_owned()),
    ];
    let chunks = stream::try_unfold(download, |mut download: Download| async move {
        let chunk = download.next_chunk().await?;
        Ok::<_, ServerError>(chunk.map(|chunk| (chunk, download)))
    });
    Ok((headers, Body::from_stream(chunks)).into_response())
}
