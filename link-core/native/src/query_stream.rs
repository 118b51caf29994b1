//! Streams the result of one SELECT. The application decodes the bytes, and this module detects a truncated response.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use reqwest::Response;

use crate::error::Error;
use crate::http::millis;

/// The format of a streamed result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamFormat {
    /// An Arrow IPC stream. Each field's `kalam:type` metadata names its SQL type.
    Arrow,
    /// One JSON array per line, with values encoded as in JSON results.
    Ndjson,
}

impl StreamFormat {
    /// Returns the format's media type.
    #[must_use]
    pub const fn content_type(self) -> &'static str {
        match self {
            Self::Arrow => "application/vnd.apache.arrow.stream",
            Self::Ndjson => "application/x-ndjson",
        }
    }
}

/// The bytes of a streamed result, from [`Client::query_stream`](crate::Client::query_stream).
///
/// An error is the last item. A stream that ends without an error is complete. Dropping it cancels the statement.
pub struct QueryStream {
    chunks: BoxStream<'static, Result<Bytes, Error>>,
}

impl QueryStream {
    /// Wraps a response. `idle_timeout` is the maximum wait for each chunk.
    pub(crate) fn new(address: String, response: Response, idle_timeout: Duration) -> Self {
        let chunks = stream::unfold(Some(response), move |response| {
            let address = address.clone();
            async move {
                let mut response = response?;
                match tokio::time::timeout(idle_timeout, response.chunk()).await {
                    Ok(Ok(Some(chunk))) => Some((Ok(chunk), Some(response))),
                    Ok(Ok(None)) => None,
                    Ok(Err(error)) => {
                        let source = Arc::new(error.without_url());
                        Some((Err(Error::BrokenOff { address, source }), None))
                    }
                    Err(_) => {
                        let timeout_ms = millis(idle_timeout);
                        Some((Err(Error::Timeout { timeout_ms }), None))
                    }
                }
            }
        });
        Self {
            chunks: chunks.fuse().boxed(),
        }
    }
}

impl Stream for QueryStream {
    type Item = Result<Bytes, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.chunks.poll_next_unpin(context)
    }
}

impl std::fmt::Debug for QueryStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("QueryStream")
    }
}
