//! Streams the result of a single SELECT, as Arrow IPC or as newline-delimited JSON.
//!
//! After the first byte, an error closes the connection without the final chunk and without Arrow's end-of-stream
//! marker. A client therefore cannot mistake a truncated result for a complete one (I13).

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use arrow::ipc::writer::StreamWriter;
use arrow::record_batch::RecordBatch;
use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderValue};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use kalam_executor::{RowStream, ndjson_rows};
use kalam_link_core::{BytesEncoding, ErrorCode};
use kalam_model::ServerError;
use kalam_serving::metrics::{Metrics, RunningSql};

use super::accept_header::media_ranges;

/// The encoding of a streamed result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Arrow,
    Ndjson,
}

impl Format {
    const fn content_type(self) -> &'static str {
        match self {
            Self::Arrow => "application/vnd.apache.arrow.stream",
            Self::Ndjson => "application/x-ndjson",
        }
    }
}

/// Returns the first streaming format in the `Accept` header, or `None` if there is none or `application/json` comes
/// first.
pub(crate) fn requested_format(headers: &HeaderMap) -> Option<Format> {
    for range in media_ranges(headers) {
        let essence = range.split(';').next().unwrap_or_default().trim();
        if essence.eq_ignore_ascii_case("application/json") {
            return None;
        }
        for format in [Format::Arrow, Format::Ndjson] {
            if essence.eq_ignore_ascii_case(format.content_type()) {
                return Some(format);
            }
        }
    }
    None
}

/// A stream whose first batch is ready. Errors up to this point are returned in the normal JSON envelope.
pub(crate) struct StartedStream {
    format: Format,
    first: Bytes,
    rest: Option<RemainingRows>,
}

/// The part of a result that follows the first batch.
struct RemainingRows {
    encoder: Encoder,
    rows: RowStream,
}

/// Waits for the first batch and encodes it.
pub(crate) async fn begin(
    mut rows: RowStream,
    format: Format,
    bytes: BytesEncoding,
) -> Result<StartedStream, ServerError> {
    let mut encoder = Encoder::new(format, bytes, &rows.schema)?;
    match rows.batches.next().await {
        Some(batch) => {
            encoder.write(&batch?)?;
            let first = encoder.take();
            Ok(StartedStream {
                format,
                first,
                rest: Some(RemainingRows { encoder, rows }),
            })
        }
        None => Ok(StartedStream {
            format,
            first: encoder.finish()?,
            rest: None,
        }),
    }
}

impl StartedStream {
    pub(crate) fn into_response(self, metrics: Arc<Metrics>, running: RunningSql) -> Response {
        let headers = [
            (
                CONTENT_TYPE,
                HeaderValue::from_static(self.format.content_type()),
            ),
            (CACHE_CONTROL, HeaderValue::from_static("no-store")),
        ];
        (headers, Body::from_stream(self.chunks(metrics, running))).into_response()
    }

    fn chunks(
        self,
        metrics: Arc<Metrics>,
        running: RunningSql,
    ) -> impl Stream<Item = Result<Bytes, ServerError>> + Send + 'static {
        let first = stream::iter((!self.first.is_empty()).then_some(Ok(self.first)));
        let state = StreamMetrics { metrics, running };
        let rest = stream::unfold((self.rest, state), |(rest, mut outcome)| async move {
            let Some(mut rest) = rest else {
                outcome.done();
                return None;
            };
            match rest.next().await {
                Ok(Some(chunk)) => Some((Ok(chunk), (Some(rest), outcome))),
                Ok(None) => match rest.encoder.finish() {
                    Ok(end) if end.is_empty() => {
                        outcome.done();
                        None
                    }
                    Ok(end) => Some((Ok(end), (None, outcome))),
                    Err(error) => Some(outcome.fail(error)),
                },
                Err(error) => Some(outcome.fail(error)),
            }
        });
        first.chain(rest)
    }
}

impl RemainingRows {
    async fn next(&mut self) -> Result<Option<Bytes>, ServerError> {
        while let Some(batch) = self.rows.batches.next().await {
            self.encoder.write(&batch?)?;
            let chunk = self.encoder.take();
            if !chunk.is_empty() {
                return Ok(Some(chunk));
            }
        }
        Ok(None)
    }
}

/// The recorder of a stream's outcome in the metrics.
struct StreamMetrics {
    metrics: Arc<Metrics>,
    running: RunningSql,
}

/// The next chunk and the next state of the body stream.
type Step = (
    Result<Bytes, ServerError>,
    (Option<RemainingRows>, StreamMetrics),
);

impl StreamMetrics {
    fn done(&mut self) {
        self.running.finish();
        self.metrics.statements_done(1);
    }

    /// Records an error and yields it, which makes hyper close the connection without the final chunk.
    fn fail(mut self, error: ServerError) -> Step {
        self.running.finish();
        self.metrics.stream_failed(error.code);
        tracing::warn!(
            code = error.code.as_str(),
            "a streamed result ended with an error"
        );
        (Err(error), (None, self))
    }
}

/// An encoder of record batches in one of the streaming formats.
enum Encoder {
    Arrow(Box<StreamWriter<Vec<u8>>>),
    Ndjson(Vec<u8>, BytesEncoding),
}

impl Encoder {
    fn new(format: Format, bytes: BytesEncoding, schema: &SchemaRef) -> Result<Self, ServerError> {
        Ok(match format {
            Format::Arrow => Self::Arrow(Box::new(
                StreamWriter::try_new(Vec::new(), schema).map_err(internal)?,
            )),
            Format::Ndjson => Self::Ndjson(Vec::new(), bytes),
        })
    }

    fn write(&mut self, batch: &RecordBatch) -> Result<(), ServerError> {
        match self {
            Self::Arrow(writer) => writer.write(batch).map_err(internal),
            Self::Ndjson(text, bytes) => {
                ndjson_rows(batch, *bytes, text).map_err(|error| error.to_server_error())
            }
        }
    }

    /// Returns the bytes written since the last call.
    fn take(&mut self) -> Bytes {
        Bytes::from(std::mem::take(match self {
            Self::Arrow(writer) => writer.get_mut(),
            Self::Ndjson(text, _) => text,
        }))
    }

    fn finish(&mut self) -> Result<Bytes, ServerError> {
        if let Self::Arrow(writer) = self {
            writer.finish().map_err(internal)?;
        }
        Ok(self.take())
    }
}

fn internal(error: arrow::error::ArrowError) -> ServerError {
    tracing::error!(%error, "failed to encode a batch as Arrow IPC");
    ServerError::new(
        ErrorCode::InternalError,
        "internal error: the result could not be encoded",
    )
}

#[cfg(test)]
mod tests;
