//! Drains the unread part of a request body before the response is sent.
//!
//! Closing a TCP connection with unread data resets it, and the reset can reach the client before the response does.
//! The rest of the body is therefore read and discarded first, within size and time limits.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::header::EXPECT;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;

use super::read_body::BodyLimits;

/// At most this multiple of the body size limit is drained.
const DISCARD_FACTOR: usize = 4;

/// A client that sends nothing for this long is assumed to be waiting for the response.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A request body shared between its handler and the middleware, which drains whatever the handler leaves unread.
#[derive(Clone)]
pub(super) struct SharedBody(Arc<Mutex<TrackedBody>>);

/// A body and how far it has been read.
struct TrackedBody {
    body: Body,
    state: State,
}

/// The read state of a body.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The client sent `Expect: 100-continue` and sends nothing until the first read.
    AwaitingContinue,
    Open,
    Ended,
}

impl SharedBody {
    /// Replaces the request's body with a shared one and returns a handle to it. Returns `None` if the body is empty.
    pub(super) fn wrap(request: &mut Request) -> Option<Self> {
        if request.body().is_end_stream() {
            return None;
        }
        let expect = request.headers().get(EXPECT);
        let is_withheld =
            expect.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"));
        let reading = TrackedBody {
            body: std::mem::take(request.body_mut()),
            state: if is_withheld {
                State::AwaitingContinue
            } else {
                State::Open
            },
        };
        let unread = Self(Arc::new(Mutex::new(reading)));
        *request.body_mut() = Body::new(unread.clone());
        Some(unread)
    }

    /// Drains the rest of the body, unless the client is still waiting for `100 Continue`.
    pub(super) async fn discard(mut self, limits: BodyLimits) {
        let state = self.0.lock().state;
        if state == State::Open {
            discard(&mut self, limits).await;
        }
    }
}

/// Reads and discards the rest of a body, if any.
pub(super) async fn discard(body: &mut (impl HttpBody<Data = Bytes> + Unpin), limits: BodyLimits) {
    let bytes_max = limits.bytes_max.saturating_mul(DISCARD_FACTOR);
    let discarding = async {
        let mut bytes = 0;
        while bytes < bytes_max
            && let Ok(Some(Ok(frame))) = tokio::time::timeout(SILENCE_MAX, body.frame()).await
        {
            bytes += frame.data_ref().map_or(0, Bytes::len);
        }
    };
    // On a timeout, the response is sent anyway.
    let _ = tokio::time::timeout(limits.timeout, discarding).await;
}

impl HttpBody for SharedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let mut reading = self.0.lock();
        if reading.state == State::Ended {
            return Poll::Ready(None);
        }
        reading.state = State::Open;
        let frame = ready!(Pin::new(&mut reading.body).poll_frame(cx));
        if !matches!(frame, Some(Ok(_))) {
            reading.state = State::Ended;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.lock().body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.lock().body.size_hint()
    }
}
