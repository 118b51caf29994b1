//! Streams the body of a request into a storage.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{Body, HttpBody as _};
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use futures::{Stream, TryStreamExt as _, stream};
use kalam_engine::{Engine, NewUpload, UploadGuard};
use kalam_executor::{Error, UploadTarget};
use kalam_link_core::ErrorCode;
use kalam_link_core::file::{FileInfo, UploadLimits};
use kalam_serving::response::{RequestError, json};

use super::{Failure, RequestHead};
use crate::http::read_body::{BodyLimits, next_data};
use crate::http::{openapi, sql_multipart};

const DURATION_MAX: Duration = Duration::from_secs(3_600);

/// Stores the body as a file. The uploader can write the response to one FILE column of the table within a day.
#[utoipa::path(post, path = "/v1/files/{namespace}/{table}", operation_id = "upload_file", tag = "files",
    security(("bearer" = []), ("basic" = [])),
    params(
        ("namespace" = String, Path),
        ("table" = String, Path),
        ("name" = Option<String>, Query, description = "the file's name, whose extension determines its content type"),
        ("user_id" = Option<String>, Query, description = "the user to impersonate"),
    ),
    request_body(content = String, content_type = "application/octet-stream"),
    responses(
        (status = 200, description = "`id`, `sub`, `name`, `size`, `mime` and `sha256`", content_type = "application/json"),
        (status = "4XX", body = openapi::SqlResponse),
        (status = "5XX", body = openapi::SqlResponse),
    ),
)]
pub(super) async fn upload(head: RequestHead, body: Body) -> Result<Response, Failure> {
    let (state, target) = (&head.state, target(&head).await?);
    if sql_multipart::is_multipart(&head.headers) {
        let message = "send the file itself as the body, or send the form to /v1/api/sql";
        return Err(RequestError::new(ErrorCode::InvalidInput, message).into());
    }
    let new = target.upload(head.query.name.as_deref().unwrap_or_default());
    let (info, guard) = store(
        &state.engine,
        new,
        body.size_hint().lower(),
        chunks_of(body, state.body_limits),
    )
    .await?;
    guard.keep();
    Ok(json(StatusCode::OK, &info))
}

/// Returns the size limit if the caller may upload to the table.
#[utoipa::path(get, path = "/v1/files/{namespace}/{table}", operation_id = "upload_limits", tag = "files",
    security(("bearer" = []), ("basic" = [])),
    params(
        ("namespace" = String, Path),
        ("table" = String, Path),
        ("user_id" = Option<String>, Query, description = "the user to impersonate"),
    ),
    responses(
        (status = 200, description = "`bytes_max`", content_type = "application/json"),
        (status = "4XX", body = openapi::SqlResponse),
        (status = "5XX", body = openapi::SqlResponse),
    ),
)]
pub(super) async fn limits(head: RequestHead) -> Result<Response, Failure> {
    target(&head).await?;
    let bytes_max = head.state.engine.upload_bytes_max();
    Ok(json(StatusCode::OK, &UploadLimits { bytes_max }))
}

/// Stores one file. An error or a cancellation leaves nothing behind.
pub(in crate::http) async fn store(
    engine: &Arc<Engine>,
    new: NewUpload<'_>,
    announced_bytes: u64,
    chunks: impl Stream<Item = Result<Bytes, RequestError>>,
) -> Result<(FileInfo, UploadGuard), RequestError> {
    let mut writer = engine
        .begin_upload(new, announced_bytes)
        .await
        .map_err(Error::from)?;
    let mut chunks = pin!(chunks);
    while let Some(chunk) = chunks.try_next().await? {
        writer.write(&chunk).await.map_err(Error::from)?;
    }
    Ok(writer.finish().await.map_err(Error::from)?)
}

/// Returns the chunks of a body. The usual time limit of a body applies to each pause, and its size limit does not apply.
pub(in crate::http) fn chunks_of(
    body: Body,
    limits: BodyLimits,
) -> impl Stream<Item = Result<Bytes, RequestError>> {
    let started = Instant::now();
    stream::try_unfold(body, move |mut body| async move {
        let message = match tokio::time::timeout(limits.timeout, next_data(&mut body)).await {
            Ok(chunk) if started.elapsed() < DURATION_MAX => {
                return Ok(chunk?.map(|chunk| (chunk, body)));
            }
            Ok(_) => "the upload took more than an hour".to_owned(),
            Err(_) => format!(
                "the upload paused for more than {} ms",
                limits.timeout.as_millis()
            ),
        };
        Err(RequestError::new(ErrorCode::InvalidInput, message))
    })
}

async fn target(head: &RequestHead) -> Result<UploadTarget, RequestError> {
    let caller = head.authenticate().await?.caller();
    Ok(head
        .state
        .statements
        .executor
        .upload_target(head.admit(&caller)?)
        .await?)
}
