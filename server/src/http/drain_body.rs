//! What a client still sends when its request is already answered. A connection that ends with unread bytes is reset,
//! and the reset may overtake the answer: so the rest of the body is read and thrown away first, within bounds.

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

use super::body::BodyLimits;

/// A body that is refused for its size is read on up to this many times the limit.
const DISCARD_FACTOR: usize = 4;

/// A client that is silent for so long waits for its answer.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A request body that its route reads and of which the edge keeps hold.
#[derive(Clone)]
pub(super) struct Unread(Arc<Mutex<Reading>>);

struct Reading {
    body: Body,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The client sends nothing until the first read asks for it: `Expect: 100-continue`.
    Withheld,
    Open,
    Ended,
}

impl Unread {
    /// Keeps hold of the body; none if there is none.
    pub(super) fn of(request: &mut Request) -> Option<Self> {
        if request.body().is_end_stream() {
            return None;
        }
        let expect = request.headers().get(EXPECT);
        let is_withheld =
            expect.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"));
        let reading = Reading {
            body: std::mem::take(request.body_mut()),
            state: if is_withheld {
                State::Withheld
            } else {
                State::Open
            },
        };
        let unread = Self(Arc::new(Mutex::new(reading)));
        *request.body_mut() = Body::new(unread.clone());
        Some(unread)
    }

    /// Reads what is left, unless the client waits to be asked for it.
    pub(super) async fn discard(mut self, limits: BodyLimits) {
        let state = self.0.lock().state;
        if state == State::Open {
            discard(&mut self, limits).await;
        }
    }
}

/// Reads what is left of a body, which for one that was read whole is nothing.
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
    // Whoever has not sent it by then is answered all the same.
    let _ = tokio::time::timeout(limits.timeout, discarding).await;
}

impl HttpBody for Unread {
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
