//! `POST /v1/api/sql` as `multipart/form-data`, which uploads files and writes their row in one request.
//!
//! The text parts come first, so that the permissions are checked before a byte is stored. Files that the statement does
//! not write to a row are released.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::body::Body;
use axum::http::HeaderMap;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::Response;
use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use kalam_engine::UploadGuard;
use kalam_executor::{
    MultipartStatement, RequestMemory, RequestMeta, RequestReservation, RequestSettings,
    RoundedParams, rounded_params,
};
use kalam_link_core::ErrorCode;
use kalam_link_core::http::SqlRequest;
use kalam_model::{ServerError, UserId};
use kalam_serving::auth::credentials::authorization;
use kalam_serving::metrics::RunningSql;
use kalam_serving::response::{EncodedResponse, RequestError};
use multer::{Field, Multipart};
use percent_encoding::percent_decode_str;
use serde_json::json;

use super::accept_header::bytes_encoding;
use super::files::upload::{chunks_of, store};
use super::middleware::RequestId;
use super::read_body::{BodyLimits, parse};
use super::serve::Peer;
use super::sql::{self, SqlState};

const FILES_MAX: usize = 20;

/// The bytes that the parser may take without returning any. It has no limit of its own on the headers of a part.
const UNPARSED_BYTES_MAX: usize = 256 << 10;

const FILE_PREFIX: &str = "file:";

pub(super) fn is_multipart(headers: &HeaderMap) -> bool {
    const MEDIA_TYPE: &[u8] = b"multipart/form-data";
    let start = headers
        .get(CONTENT_TYPE)
        .and_then(|value| value.as_bytes().get(..MEDIA_TYPE.len()));
    start.is_some_and(|start| start.eq_ignore_ascii_case(MEDIA_TYPE))
}

pub(super) async fn handle(
    state: &SqlState,
    id: &RequestId,
    peer: Peer,
    headers: &HeaderMap,
    body: Body,
) -> Response {
    match run(state, id, peer, headers, body).await {
        Ok(response) => sql::encode(response, None),
        Err(failure) => {
            state
                .statements
                .metrics
                .statement_failed(failure.error.code);
            failure.into_sql_response(0.0)
        }
    }
}

async fn run(
    state: &SqlState,
    id: &RequestId,
    Peer(peer): Peer,
    headers: &HeaderMap,
    body: Body,
) -> Result<EncodedResponse, RequestError> {
    let (statements, authenticated) = (
        &state.statements,
        state
            .auth
            .authenticate(authorization(headers), peer.ip())
            .await?,
    );
    let (caller, mut form) = (
        authenticated.caller(),
        Form::new(headers, body, state.body_limits)?,
    );
    let (request, rounded) = form.read_request(state, &caller.user).await?;
    statements.check_rate(&caller, &request)?;
    let meta = RequestMeta {
        x_request_id: Some(id.as_str()),
        client_ip: Some(peer.ip()),
        rounded: rounded.as_deref(),
        settings: RequestSettings::with_bytes(bytes_encoding(headers)?),
        ..RequestMeta::default()
    };
    let mut statement = statements
        .executor
        .prepare_multipart(&caller, request, meta)
        .await?;
    let _guards = form.store_files(state, &mut statement).await?;
    // The credentials may have been revoked during a long upload.
    let caller = state
        .auth
        .confirm(authenticated, authorization(headers).as_ref(), peer.ip())
        .await?
        .caller();
    let running = RunningSql::begin(&statements.metrics);
    Ok(statements
        .run(&caller, &statement.request, meta, running)
        .await)
}

/// The parts of a request, in order.
struct Form {
    parts: Multipart<'static>,
    /// The part that ended the text parts.
    first_file: Option<Field<'static>>,
    unparsed_bytes: Arc<AtomicUsize>,
    /// The memory of large text parts.
    memory: RequestReservation,
}

impl Form {
    fn new(headers: &HeaderMap, body: Body, limits: BodyLimits) -> Result<Self, RequestError> {
        let content_type = headers
            .get(CONTENT_TYPE)
            .and_then(|value| value.to_str().ok());
        let boundary =
            multer::parse_boundary(content_type.unwrap_or_default()).map_err(malformed)?;
        let unparsed_bytes = Arc::<AtomicUsize>::default();
        let counter = Arc::clone(&unparsed_bytes);
        let chunks = chunks_of(body, limits).map(move |chunk| {
            let chunk = chunk.map_err(|failure| failure.error)?;
            if counter.fetch_add(chunk.len(), Ordering::Relaxed) > UNPARSED_BYTES_MAX {
                return Err(invalid(
                    "the boundary is missing, or the headers of a part are too long",
                )
                .error);
            }
            Ok(chunk)
        });
        Ok(Self {
            parts: Multipart::new(chunks, boundary),
            first_file: None,
            memory: RequestReservation::default(),
            unparsed_bytes,
        })
    }

    /// Reads the parts before the first file.
    async fn read_request(
        &mut self,
        state: &SqlState,
        user: &UserId,
    ) -> Result<(SqlRequest, Option<Box<RoundedParams>>), RequestError> {
        let (limits, budget) = (
            state.body_limits,
            state.statements.executor.request_memory(),
        );
        let mut input = None;
        let (mut texts, mut bytes) = (BTreeMap::new(), 0);
        while let Some(part) = self.next_part().await? {
            let name = part.name().unwrap_or_default().to_owned();
            if name.starts_with(FILE_PREFIX) {
                self.first_file = Some(part);
                break;
            }
            if !["sql", "params", "namespace_id"].contains(&&*name) || texts.contains_key(&name) {
                return Err(unexpected_part(&name));
            }
            let (mut chunks, mut text) = (self.chunks(part), Vec::new());
            while let Some(chunk) = chunks.try_next().await? {
                bytes += chunk.len();
                if bytes > limits.bytes_max {
                    return Err(limits.too_large());
                }
                if bytes > RequestMemory::UNCOUNTED_BYTES_MAX && input.is_none() {
                    input = Some(budget.reserve_input(user, limits.bytes_max).await?);
                }
                text.extend_from_slice(&chunk);
            }
            texts.insert(
                name,
                String::from_utf8(text).map_err(|_| invalid("a text part is not UTF-8"))?,
            );
        }
        if let Some(input) = input {
            // The parts are charged like the same values in a JSON body.
            let message = json!([texts.get("sql"), texts.get("namespace_id")]).to_string()
                + texts.get("params").map_or("", String::as_str);
            self.memory = budget
                .reserve_decoding(user, input, message.as_bytes())
                .await?;
        }
        request_of(texts)
    }

    /// Stores the files, and sets their parameters. The guards must be kept until the statement has run.
    async fn store_files(
        &mut self,
        state: &SqlState,
        statement: &mut MultipartStatement,
    ) -> Result<Vec<UploadGuard>, RequestError> {
        let MultipartStatement {
            request,
            keys,
            target,
        } = statement;
        let (mut expected, mut guards) = (
            BTreeSet::from_iter(keys.iter().map(String::as_str)),
            Vec::new(),
        );
        if expected.len() > FILES_MAX {
            return Err(RequestError::new(
                ErrorCode::TooManyFiles,
                format!("a request can have at most {FILES_MAX} files"),
            ));
        }
        while let Some(part) = self.next_part().await? {
            let part_name = part.name().unwrap_or_default();
            let key = part_name
                .strip_prefix(FILE_PREFIX)
                .ok_or_else(|| unexpected_part(part_name))?;
            let name = file_name(&part)?;
            // A browser sends this part for an input in which no file was chosen.
            if name.as_deref() == Some("") {
                continue;
            }
            let Some(key) = expected.take(key) else {
                let message = format!(
                    "the part `{part_name}` is repeated, or the statement has no FILE('{key}')"
                );
                return Err(RequestError::new(ErrorCode::ExtraFile, message));
            };
            let name = name.unwrap_or_else(|| key.to_owned());
            let (info, guard) =
                store(&state.engine, target.upload(&name), 0, self.chunks(part)).await?;
            guards.push(guard);
            let params = request
                .params
                .iter_mut()
                .flatten()
                .rev()
                .zip(keys.iter().rev());
            params
                .filter(|(_, other)| *other == key)
                .for_each(|(param, _)| *param = json!(info));
        }
        match expected.first() {
            Some(key) => Err(RequestError::new(
                ErrorCode::MissingFile,
                format!("the request has no file in a part named `{FILE_PREFIX}{key}`"),
            )),
            None => Ok(guards),
        }
    }

    async fn next_part(&mut self) -> Result<Option<Field<'static>>, RequestError> {
        self.unparsed_bytes.store(0, Ordering::Relaxed);
        match self.first_file.take() {
            None => self.parts.next_field().await.map_err(malformed),
            first => Ok(first),
        }
    }

    fn chunks(
        &self,
        part: Field<'static>,
    ) -> impl Stream<Item = Result<Bytes, RequestError>> + use<> {
        let counter = Arc::clone(&self.unparsed_bytes);
        part.map(move |chunk| {
            counter.store(0, Ordering::Relaxed);
            chunk.map_err(malformed)
        })
    }
}

fn request_of(
    mut texts: BTreeMap<String, String>,
) -> Result<(SqlRequest, Option<Box<RoundedParams>>), RequestError> {
    // A form also sends the fields that were left empty.
    texts.retain(|_, text| !text.is_empty());
    let params = texts.remove("params").unwrap_or_else(|| "[]".to_owned());
    let request: SqlRequest = SqlRequest {
        sql: texts
            .remove("sql")
            .ok_or_else(|| invalid("the part `sql` must come before the files"))?,
        params: parse(params.as_bytes())?,
        namespace_id: texts.remove("namespace_id"),
        request_id: None,
    };
    let as_json = format!("{{\"params\":{params}}}");
    let rounded = rounded_params(
        request.params.as_deref().unwrap_or_default(),
        as_json.as_bytes(),
    );
    Ok((request, rounded))
}

/// Returns the file name of a part. `filename*` takes precedence, because clients that send both replace or encode the
/// non-ASCII characters in `filename`.
fn file_name(part: &Field<'_>) -> Result<Option<String>, RequestError> {
    let header = part.headers().get(CONTENT_DISPOSITION);
    let header = String::from_utf8_lossy(header.map(|value| value.as_bytes()).unwrap_or_default());
    // Browsers and curl escape a quote in this way.
    let plain = part.file_name().map(|name| name.replace("%22", "\""));
    let Some(extended) = parameter(&header, "filename*") else {
        return Ok(plain);
    };
    let name = decode_extended(extended).or(plain);
    name.map(Some)
        .ok_or_else(|| invalid("`filename*` must be UTF-8'' and a percent-encoded name"))
}

/// Returns the value of a header's parameter. A semicolon inside quotes does not separate parameters.
fn parameter<'a>(header: &'a str, wanted: &str) -> Option<&'a str> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let parameters = header.split(|c: char| {
        is_quoted ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        c == ';' && !is_quoted
    });
    let mut pairs = parameters.filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted))?;
    Some(value.trim().trim_matches('"'))
}

/// Decodes a value such as `UTF-8'en'caf%C3%A9` (RFC 5987).
fn decode_extended(value: &str) -> Option<String> {
    let (charset, rest) = value.split_once('\'')?;
    let (_language, encoded) = rest.split_once('\'')?;
    let bytes = percent_decode_str(encoded);
    match charset.to_ascii_lowercase().as_str() {
        "utf-8" => String::from_utf8(bytes.collect()).ok(),
        "iso-8859-1" => Some(bytes.map(char::from).collect()),
        _ => None,
    }
}

fn unexpected_part(name: &str) -> RequestError {
    invalid(&format!(
        "unexpected part `{name}`: send `sql`, `params` and `namespace_id` at most once, and then `{FILE_PREFIX}key` for each file"
    ))
}

fn malformed(error: multer::Error) -> RequestError {
    if let multer::Error::StreamReadFailed(cause) = &error
        && let Some(own) = cause.downcast_ref::<ServerError>()
    {
        return own.clone().into();
    }
    invalid(&error.to_string())
}

fn invalid(reason: &str) -> RequestError {
    RequestError::new(
        ErrorCode::InvalidInput,
        format!("invalid multipart request: {reason}"),
    )
}
