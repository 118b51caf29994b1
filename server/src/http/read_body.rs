//! Reads request bodies, enforcing size and time limits.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use axum::body::HttpBody;
use axum::http::HeaderMap;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use kalam_link_core::ErrorCode;
use serde::de::DeserializeOwned;

use super::error::RequestError;

/// The size and time limits of a request body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BodyLimits {
    pub bytes_max: usize,
    pub timeout: Duration,
}

impl BodyLimits {
    /// Reads and parses a JSON body.
    pub(crate) async fn json<T: DeserializeOwned>(
        self,
        headers: &HeaderMap,
        body: &mut (impl HttpBody<Data = Bytes> + Unpin),
    ) -> Result<T, RequestError> {
        parse(&self.text(headers, body).await?)
    }

    /// Reads a JSON body without [parsing](parse) it.
    pub(crate) async fn text(
        self,
        headers: &HeaderMap,
        body: &mut (impl HttpBody<Data = Bytes> + Unpin),
    ) -> Result<Bytes, RequestError> {
        check_content_type(headers)?;
        self.read(headers, body).await
    }

    /// Reads the whole body. Stops as soon as the body is known to be too large.
    async fn read(
        self,
        headers: &HeaderMap,
        body: &mut (impl HttpBody<Data = Bytes> + Unpin),
    ) -> Result<Bytes, RequestError> {
        let mut reading = pin!(self.collect(headers, body));
        if let Some(result) = poll_twice(reading.as_mut()).await {
            return result;
        }
        // Boxed, so that the timer does not enlarge the future of requests whose body has already arrived.
        match Box::pin(tokio::time::timeout(self.timeout, reading)).await {
            Ok(result) => result,
            Err(_) => Err(RequestError::new(
                ErrorCode::InvalidInput,
                format!(
                    "the request body did not arrive within {} ms",
                    self.timeout.as_millis()
                ),
            )),
        }
    }

    async fn collect(
        self,
        headers: &HeaderMap,
        body: &mut (impl HttpBody<Data = Bytes> + Unpin),
    ) -> Result<Bytes, RequestError> {
        let announced = headers
            .get(CONTENT_LENGTH)
            .and_then(|value| value.to_str().ok()?.parse::<usize>().ok());
        if announced.is_some_and(|bytes| bytes > self.bytes_max) {
            return Err(self.too_large());
        }
        let Some(first) = next_data(body).await? else {
            return Ok(Bytes::new());
        };
        if first.len() > self.bytes_max {
            return Err(self.too_large());
        }
        let Some(second) = next_data(body).await? else {
            return Ok(first);
        };
        let mut whole = BytesMut::with_capacity(announced.unwrap_or(first.len() + second.len()));
        whole.extend_from_slice(&first);
        let mut next = Some(second);
        while let Some(data) = next {
            if whole.len() + data.len() > self.bytes_max {
                return Err(self.too_large());
            }
            whole.extend_from_slice(&data);
            next = next_data(body).await?;
        }
        Ok(whole.freeze())
    }

    pub(super) fn too_large(self) -> RequestError {
        let message = format!("the request body is larger than {} bytes", self.bytes_max);
        RequestError::new(ErrorCode::BodyTooLarge, message)
    }
}

/// Parses a JSON body. Unknown fields are ignored, unless `T` rejects them.
pub(super) fn parse<T: DeserializeOwned>(text: &[u8]) -> Result<T, RequestError> {
    serde_json::from_slice(text).map_err(|error| {
        RequestError::new(
            ErrorCode::InvalidInput,
            format!("invalid request body: {error}"),
        )
    })
}

/// Polls `future` at most twice, yielding in between. Most bodies arrive together with their headers and are ready on
/// the second poll, so they need no timer.
async fn poll_twice<F: Future>(mut future: Pin<&mut F>) -> Option<F::Output> {
    let mut polled = false;
    poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending if polled => Poll::Ready(None),
        Poll::Pending => {
            polled = true;
            context.waker().wake_by_ref();
            Poll::Pending
        }
    })
    .await
}

pub(super) async fn next_data(
    body: &mut (impl HttpBody<Data = Bytes> + Unpin),
) -> Result<Option<Bytes>, RequestError> {
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| {
            RequestError::new(ErrorCode::InvalidInput, "the request body is incomplete")
        })?;
        if let Ok(data) = frame.into_data() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

/// Accepts the content types that simple clients use for JSON (`curl -d` sends `application/x-www-form-urlencoded`).
/// Rejects other types with a specific message.
fn check_content_type(headers: &HeaderMap) -> Result<(), RequestError> {
    const LENIENT: [&str; 4] = [
        "application/json",
        "text/json",
        "text/plain",
        "application/x-www-form-urlencoded",
    ];
    let Some(header) = headers.get(CONTENT_TYPE) else {
        return Ok(());
    };
    if header == LENIENT[0] {
        return Ok(());
    }
    let whole = header.to_str().unwrap_or("not text");
    let essence = whole
        .split(';')
        .next()
        .unwrap_or(whole)
        .trim()
        .to_ascii_lowercase();
    if essence.is_empty() || LENIENT.contains(&essence.as_str()) || essence.ends_with("+json") {
        return Ok(());
    }
    if essence.starts_with("multipart/") {
        return Err(RequestError::new(
            ErrorCode::Unsupported,
            format!("`{essence}` is not supported: send application/json"),
        ));
    }
    Err(RequestError::new(
        ErrorCode::InvalidInput,
        format!("unsupported content type `{essence}`: send application/json"),
    ))
}
