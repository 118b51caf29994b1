//! What every request passes: its id, the metrics, the log line, the stop of the server, the net under panics and the
//! rest of its body.

use std::fmt::Write as _;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use axum::extract::{MatchedPath, Request, State};
use axum::http::header::CONNECTION;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::middleware::Next;
use axum::response::Response;
use futures::FutureExt as _;
use kalam_link_core::ErrorCode;

use super::body::BodyLimits;
use super::drain_body::Unread;
use super::error::Failure;
use crate::metrics::Metrics;
use crate::shutdown::Lifecycle;

/// `X-Request-ID`.
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Longest request id that is taken over from a client.
const REQUEST_ID_BYTES_MAX: usize = 128;

/// Paths that answer while the server stops.
const WHILE_STOPPING: [&str; 3] = ["/livez", "/readyz", "/metrics"];

/// Finds a request in the log: the client's own, or made here.
#[derive(Clone, Debug)]
pub(crate) struct RequestId(HeaderValue);

impl RequestId {
    pub(crate) fn as_str(&self) -> &str {
        self.0.to_str().unwrap_or_default()
    }
}

/// Whether a client's id of a request can stand in a log.
pub(crate) fn is_sound_id(id: &[u8]) -> bool {
    (1..=REQUEST_ID_BYTES_MAX).contains(&id.len()) && id.iter().all(u8::is_ascii_graphic)
}

/// State of [`pass`].
pub(crate) struct Edge {
    metrics: Arc<Metrics>,
    lifecycle: Lifecycle,
    pub(super) bodies: BodyLimits,
    /// Different in each process, so that ids of different runs do not meet in a log.
    run: String,
    next: AtomicU64,
}

/// A request on its way.
pub(super) struct Passage {
    pub id: RequestId,
    started: Instant,
}

impl Edge {
    pub(crate) fn new(metrics: Arc<Metrics>, lifecycle: Lifecycle, bodies: BodyLimits) -> Self {
        let run = getrandom::u64().unwrap_or_else(|_| u64::from(std::process::id()));
        Self {
            metrics,
            lifecycle,
            bodies,
            run: format!("{run:016x}-"),
            next: AtomicU64::new(0),
        }
    }

    fn request_id(&self, headers: &HeaderMap) -> RequestId {
        let given = headers.get(REQUEST_ID);
        if let Some(value) = given.filter(|value| is_sound_id(value.as_bytes())) {
            return RequestId(value.clone());
        }
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let mut made = String::with_capacity(2 * self.run.len());
        made.push_str(&self.run);
        let _ = write!(made, "{number:x}");
        RequestId(HeaderValue::try_from(made).expect("hexadecimal digits can stand in a header"))
    }

    /// A request with these headers has come.
    pub(super) fn enter(&self, headers: &HeaderMap) -> Passage {
        Passage {
            started: Instant::now(),
            id: self.request_id(headers),
        }
    }

    /// What `answering` gives for the request at `path`, unless the server stops or a panic ends it.
    pub(super) async fn guard(
        &self,
        path: &str,
        id: &RequestId,
        answering: impl Future<Output = Response>,
    ) -> Response {
        if self.lifecycle.is_stopping() && !WHILE_STOPPING.contains(&path) {
            return Failure::new(ErrorCode::ShuttingDown, "the server is stopping").answer_at(path);
        }
        // A panic leaves nothing behind that a later request shares: state that is shared is changed by commands only.
        match AssertUnwindSafe(answering).catch_unwind().await {
            Ok(response) => response,
            Err(_) => {
                self.metrics.panicked();
                tracing::error!(request_id = id.as_str(), "a request panicked");
                Failure::new(
                    ErrorCode::InternalError,
                    "internal error: the request id finds it in the log",
                )
                .answer_at(path)
            }
        }
    }

    /// The request is answered: it is counted under its route, and the answer carries its id.
    pub(super) fn leave(&self, passage: Passage, route: &str, mut response: Response) -> Response {
        let status = response.status().as_u16();
        let took = passage.started.elapsed();
        self.metrics.request(route, status, took);
        tracing::debug!(
            request_id = passage.id.as_str(),
            route,
            status,
            took_us = took.as_micros(),
            "request"
        );
        let headers = response.headers_mut();
        if self.lifecycle.is_stopping() {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        headers.insert(REQUEST_ID, passage.id.0);
        response
    }
}

/// Takes a request of the router through.
pub(crate) async fn pass(
    State(edge): State<Arc<Edge>>,
    mut request: Request,
    next: Next,
) -> Response {
    let passage = edge.enter(request.headers());
    let route = request.extensions().get::<MatchedPath>().cloned();
    let path = request.uri().path().to_owned();
    request.extensions_mut().insert(passage.id.clone());
    let unread = Unread::of(&mut request);
    let response = edge.guard(&path, &passage.id, next.run(request)).await;
    if let Some(unread) = unread {
        unread.discard(edge.bodies).await;
    }
    let route = route.as_ref().map_or("none", MatchedPath::as_str);
    edge.leave(passage, route, response)
}
