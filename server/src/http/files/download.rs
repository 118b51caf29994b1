//! Downloads a file, with a token or through a signed link.

use std::ops::Range;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderName, Method, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse as _, Response};
use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use kalam_link_core::ErrorCode;
use kalam_link_core::file::{FileInfo, FileLink};
use kalam_model::{Caller, ServerError, UploadId};
use kalam_segment::uploaded_file::{ContentHash, UploadedFile};
use kalam_serving::response::{RequestError, json};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};

use super::{Failure, FilePath, RequestHead, byte_range};
use crate::http::auth::rfc3339;
use crate::http::openapi;

const LINK_SECONDS_DEFAULT: u64 = 3_600;
const LINK_SECONDS_MAX: u64 = 86_400;

/// The number of parts that are read ahead of the connection.
const PARTS_AHEAD: usize = 2;

/// The Admin UI has the same origin, so no file may run as a page. Caches must revalidate, which checks the row again.
const FIXED_HEADERS: [(HeaderName, &str); 5] = [
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::CONTENT_SECURITY_POLICY, "sandbox"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "private, no-cache"),
    (header::ACCEPT_RANGES, "bytes"),
];

/// Downloads a file whose row the caller may read. Supports `Range` and `If-None-Match`.
#[utoipa::path(get, path = "/v1/files/{namespace}/{table}/{sub}/{file}", operation_id = "download_file", tag = "files",
    security(("bearer" = []), ("basic" = [])),
    params(
        ("namespace" = String, Path),
        ("table" = String, Path),
        ("sub" = String, Path, description = "always `f0001`"),
        ("file" = String, Path, description = "the file's id, optionally followed by `-name.ext`"),
        ("token" = Option<String>, Query, description = "the token of a signed link, instead of an `Authorization` header"),
        ("user_id" = Option<String>, Query, description = "the user to impersonate"),
    ),
    responses(
        (status = 200, description = "the file", content_type = "application/octet-stream"),
        (status = 206, description = "the requested range", content_type = "application/octet-stream"),
        (status = "4XX", body = openapi::SqlResponse),
        (status = "5XX", body = openapi::SqlResponse),
    ),
)]
pub(super) async fn download(method: Method, mut head: RequestHead) -> Result<Response, Failure> {
    let caller = match &head.query.token {
        Some(token) => {
            let (caller, as_user) = head
                .state
                .auth
                .verify_link(token, id_of(&head.path)?)
                .await?;
            head.query.user_id = as_user;
            caller
        }
        None => head.authenticate().await?.caller(),
    };
    let file = find(&head, &caller).await?;
    let etag = format!("\"{}\"", file.info.sha256);
    let (status, range) = byte_range::select(&head.headers, &etag, file.info.size);
    let described = content_headers(&file.info, status, &range);
    let body = body_of(file, if method == Method::HEAD { 0..0 } else { range }).await?;
    Ok((
        status,
        FIXED_HEADERS,
        [(header::ETAG, etag)],
        AppendHeaders(described),
        body,
    )
        .into_response())
}

/// Returns a URL that downloads the file with the caller's permissions, and needs no `Authorization` header.
#[utoipa::path(post, path = "/v1/files/{namespace}/{table}/{sub}/{file}/link", operation_id = "link_file", tag = "files",
    security(("bearer" = []), ("basic" = [])),
    params(
        ("namespace" = String, Path),
        ("table" = String, Path),
        ("sub" = String, Path, description = "always `f0001`"),
        ("file" = String, Path, description = "the file's id, optionally followed by `-name.ext`"),
        ("expires_in" = Option<u64>, Query, description = "seconds, from 1 to 86400; 3600 by default"),
        ("user_id" = Option<String>, Query, description = "the user to impersonate"),
    ),
    responses(
        (status = 200, description = "`url` and `expires_at`", content_type = "application/json"),
        (status = "4XX", body = openapi::SqlResponse),
        (status = "5XX", body = openapi::SqlResponse),
    ),
)]
pub(super) async fn link(head: RequestHead) -> Result<Response, Failure> {
    let authenticated = head.authenticate().await?;
    let seconds = head.query.expires_in.unwrap_or(LINK_SECONDS_DEFAULT);
    if !(1..=LINK_SECONDS_MAX).contains(&seconds) {
        let message = format!("`expires_in` must be between 1 and {LINK_SECONDS_MAX} seconds");
        return Err(RequestError::new(ErrorCode::InvalidInput, message).into());
    }
    let id = find(&head, &authenticated.caller()).await?.place.id;
    let signed = head
        .state
        .auth
        .sign_link(&authenticated, head.query.user_id, id, seconds)?;
    let (namespace, table) = (escaped(&head.path.namespace), escaped(&head.path.table));
    let link = FileLink {
        url: format!(
            "/v1/files/{namespace}/{table}/{}/{}?token={}",
            FileInfo::SUB,
            id.0,
            signed.token
        ),
        expires_at: rfc3339(signed.expires_at),
    };
    Ok(json(StatusCode::OK, &link))
}

pub(super) async fn find(
    head: &RequestHead,
    caller: &Caller,
) -> Result<UploadedFile, RequestError> {
    let (request, id) = (head.admit(caller)?, id_of(&head.path)?);
    Ok(head
        .state
        .statements
        .executor
        .find_file(request, id)
        .await?)
}

fn id_of(path: &FilePath) -> Result<UploadId, RequestError> {
    let digits = path
        .file
        .split(['-', '.'])
        .next()
        .filter(|_| path.sub == FileInfo::SUB);
    let id = digits.and_then(|digits| digits.parse().ok()).map(UploadId);
    id.ok_or_else(|| RequestError::new(ErrorCode::FileNotFound, "file not found"))
}

fn content_headers(
    info: &FileInfo,
    status: StatusCode,
    range: &Range<u64>,
) -> Vec<(HeaderName, String)> {
    let mut headers = match status {
        StatusCode::NOT_MODIFIED => return Vec::new(),
        StatusCode::RANGE_NOT_SATISFIABLE => {
            return vec![(header::CONTENT_RANGE, format!("bytes */{}", info.size))];
        }
        StatusCode::PARTIAL_CONTENT => vec![(
            header::CONTENT_RANGE,
            format!("bytes {}-{}/{}", range.start, range.end - 1, info.size),
        )],
        _ => Vec::new(),
    };
    let charset = if info.mime == "text/plain" {
        "; charset=utf-8"
    } else {
        ""
    };
    let plain_name = info.name.replace(
        |c: char| !c.is_ascii_alphanumeric() && !" ._-()".contains(c),
        "_",
    );
    headers.extend([
        (header::CONTENT_TYPE, format!("{}{charset}", info.mime)),
        (
            header::CONTENT_LENGTH,
            (range.end - range.start).to_string(),
        ),
        (
            header::CONTENT_DISPOSITION,
            format!(
                "inline; filename=\"{plain_name}\"; filename*=UTF-8''{}",
                escaped(&info.name)
            ),
        ),
    ]);
    headers
}

/// Reads the first part, so that a lost file gets an error response. A later error closes the connection, which the
/// client notices because the body is shorter than its stated length.
async fn body_of(file: UploadedFile, range: Range<u64>) -> Result<Body, ServerError> {
    let mut parts = parts_of(file, range);
    let first = parts.try_next().await?;
    Ok(Body::from_stream(stream::iter(first.map(Ok)).chain(parts)))
}

/// Streams a byte range. If the range is the whole file and does not match its hash, an error replaces the last part.
pub(super) fn parts_of(
    file: UploadedFile,
    range: Range<u64>,
) -> impl Stream<Item = Result<Bytes, ServerError>> + Unpin {
    let is_whole = range == (0..file.info.size);
    let (parts, file) = (file.parts(range), Arc::new(file));
    let (source, mut hash, mut hashed_bytes) = (Arc::clone(&file), ContentHash::default(), 0_u64);
    let verify = move |part: Result<Bytes, ServerError>| -> Result<Bytes, ServerError> {
        let part = part?;
        if is_whole {
            hash.update(&part);
            hashed_bytes += part.len() as u64;
            if hashed_bytes == file.info.size {
                file.check_hash(std::mem::take(&mut hash))
                    .map_err(server_error)?;
            }
        }
        Ok(part)
    };
    stream::iter(parts)
        .map(move |part| read(Arc::clone(&source), part))
        .buffered(PARTS_AHEAD)
        .map(verify)
}

async fn read(file: Arc<UploadedFile>, part: Range<u64>) -> Result<Bytes, ServerError> {
    match tokio::task::spawn_blocking(move || file.read(part)).await {
        Ok(read) => read.map_err(server_error),
        Err(_) => Err(ServerError::new(ErrorCode::InternalError, "internal error")),
    }
}

fn server_error(error: kalam_segment::Error) -> ServerError {
    kalam_executor::Error::from(error).to_server_error()
}

fn escaped(text: &str) -> PercentEncode<'_> {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'_').remove(b'-');
    utf8_percent_encode(text, RESERVED)
}
