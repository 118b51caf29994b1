//! Reads request bodies, enforcing size, memory and time limits.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use axum::body::HttpBody;
use axum::http::HeaderMap;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use kalam_executor::{RequestMemory, RequestReservation};
use kalam_link_core::ErrorCode;
use kalam_model::UserId;
use kalam_serving::response::RequestError;
use serde::de::DeserializeOwned;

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
        self.check_headers(headers)?;
        self.in_time(self.read_start(body, self.bytes_max)).await
    }

    /// Works like [`text`](Self::text), but waits for the memory to receive and parse a large body.
    pub(crate) async fn counted_text(
        self,
        headers: &HeaderMap,
        body: &mut (impl HttpBody<Data = Bytes> + Unpin),
        memory: &RequestMemory,
        user: &UserId,
    ) -> Result<(Bytes, RequestReservation), RequestError> {
        let announced = self.check_headers(headers)?;
        let start = self
            .in_time(self.read_start(body, RequestMemory::UNCOUNTED_BYTES_MAX))
            .await?;
        if start.len() <= RequestMemory::UNCOUNTED_BYTES_MAX {
            return Ok((start, RequestReservation::default()));
        }
        // Boxed, so that the future of a small request stays small.
        Box::pin(async move {
            let (text, input) = self
                .read_rest(&start, announced, body, memory, user)
                .await?;
            let reservation = memory.reserve_decoding(user, input, &text).await?;
            Ok((text, reservation))
        })
        .await
    }

    /// Waits for the memory to receive a body of any type, and reads it.
    pub(super) async fn counted_bytes(
        self,
        headers: &HeaderMap,
        body: &mut (impl HttpBody<Data = Bytes> + Unpin),
        memory: &RequestMemory,
        user: &UserId,
    ) -> Result<(Bytes, RequestReservation), RequestError> {
        let announced = self.check_length(headers)?;
        self.read_rest(&[], announced, body, memory, user).await
    }

    async fn read_rest(
        self,
        start: &[u8],
        announced: Option<usize>,
        body: &mut (impl HttpBody<Data = Bytes> + Unpin),
        memory: &RequestMemory,
        user: &UserId,
    ) -> Result<(Bytes, RequestReservation), RequestError> {
        let input = memory
            .reserve_input(user, announced.unwrap_or(self.bytes_max))
            .await?;
        let mut bytes = BytesMut::with_capacity(announced.unwrap_or_default());
        bytes.extend_from_slice(start);
        let bytes = self.in_time(self.append(body, bytes, self.bytes_max));
        Ok((bytes.await?, input))
    }

    /// Checks the type and announced length of a JSON body, and returns that length.
    fn check_headers(self, headers: &HeaderMap) -> Result<Option<usize>, RequestError> {
        check_content_type(headers)?;
        self.check_length(headers)
    }

    fn check_length(self, headers: &HeaderMap) -> Result<Option<usize>, RequestError> {
        let announced = headers
            .get(CONTENT_LENGTH)
            .and_then(|value| value.to_str().ok()?.parse::<usize>().ok());
        self.check_size(announced.unwrap_or_default())?;
        Ok(announced)
    }

    async fn in_time(
        self,
        reading: impl Future<Output = Result<Bytes, RequestError>>,
    ) -> Result<Bytes, RequestError> {
        let mut reading = pin!(reading);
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

    /// Reads until the body ends or more than `enough` bytes have arrived. A body of one chunk is not copied.
    async fn read_start(
        self,
        body: &mut (impl HttpBody<Data = Bytes> + Unpin),
        enough: usize,
    ) -> Result<Bytes, RequestError> {
        let Some(first) = next_data(body).await? else {
            return Ok(Bytes::new());
        };
        self.check_size(first.len())?;
        if first.len() > enough || body.is_end_stream() {
            return Ok(first);
        }
        self.append(body, BytesMut::from(&first[..]), enough).await
    }

    /// Appends to `text` until the body ends or `text` has more than `enough` bytes.
    async fn append(
        self,
        body: &mut (impl HttpBody<Data = Bytes> + Unpin),
        mut text: BytesMut,
        enough: usize,
    ) -> Result<Bytes, RequestError> {
        while text.len() <= enough
            && let Some(data) = next_data(body).await?
        {
            self.check_size(text.len() + data.len())?;
            text.extend_from_slice(&data);
        }
        Ok(text.freeze())
    }

    fn check_size(self, bytes: usize) -> Result<(), RequestError> {
        if bytes > self.bytes_max {
            return Err(self.too_large());
        }
        Ok(())
    }

    pub(super) fn too_large(self) -> RequestError {
        let message = format!("the request body is larger than {} bytes", self.bytes_max);
        RequestError::new(ErrorCode::BodyTooLarge, message)
    }
}

/// Parses a JSON body. Unknown fields are ignored, unless `T` rejects them.
pub(super) fn parse<'a, T: serde::Deserialize<'a>>(text: &'a [u8]) -> Result<T, RequestError> {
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
