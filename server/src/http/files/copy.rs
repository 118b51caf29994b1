//! Copies a file within the server, so that it can be attached to another row.

use axum::http::StatusCode;
use axum::response::Response;
use futures::TryStreamExt as _;
use kalam_executor::FileRequest;
use kalam_serving::response::json;

use super::{Failure, RequestHead, download, upload};
use crate::http::openapi;

/// Copies a file whose row the caller may read. The copy is an upload of the caller to the target table.
#[utoipa::path(post, path = "/v1/files/{namespace}/{table}/{sub}/{file}/copy", operation_id = "copy_file", tag = "files",
    security(("bearer" = []), ("basic" = [])),
    params(
        ("namespace" = String, Path),
        ("table" = String, Path),
        ("sub" = String, Path, description = "always `f0001`"),
        ("file" = String, Path, description = "the file's id"),
        ("to_namespace" = Option<String>, Query, description = "the target's namespace; that of the file by default"),
        ("to_table" = Option<String>, Query, description = "the target table; that of the file by default"),
        ("name" = Option<String>, Query, description = "the copy's name; that of the file by default"),
        ("user_id" = Option<String>, Query, description = "the user to impersonate"),
    ),
    responses(
        (status = 200, description = "`id`, `sub`, `name`, `size`, `mime` and `sha256`", content_type = "application/json"),
        (status = "4XX", body = openapi::SqlResponse),
        (status = "5XX", body = openapi::SqlResponse),
    ),
)]
pub(super) async fn copy(head: RequestHead) -> Result<Response, Failure> {
    let (caller, query) = (head.authenticate().await?.caller(), &head.query);
    let file = download::find(&head, &caller).await?;
    let source = head.admit(&caller)?;
    let request = FileRequest {
        namespace: query.to_namespace.as_deref().unwrap_or(source.namespace),
        table: query.to_table.as_deref().unwrap_or(source.table),
        ..source
    };
    let target = head
        .state
        .statements
        .executor
        .upload_target(request)
        .await?;
    let original = file.info.clone();
    let new = target.upload(query.name.as_deref().unwrap_or(&original.name));
    let parts = download::parts_of(file, 0..original.size).err_into();
    let (info, guard) = upload::store(&head.state.engine, new, original.size, parts).await?;
    guard.keep();
    Ok(json(StatusCode::OK, &info))
}
