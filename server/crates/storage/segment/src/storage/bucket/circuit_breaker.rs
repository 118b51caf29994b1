//! A circuit breaker for buckets. It distinguishes an outage from the failure of a single request, and rejects requests
//! for a while after an outage.

use std::error::Error;
use std::io;
use std::time::{Duration, Instant};

use object_store::client::HttpError;
use parking_lot::Mutex;

/// The breaker first opens for a quarter of the request timeout. That period doubles at most this many times.
const DOUBLINGS_MAX: u32 = 3;

/// object_store does not expose the HTTP status, so it has to be read from the error text.
const STATUS_PREFIX: &str = "Server returned non-2xx status code: ";

/// S3 may report `InternalError` or `SlowDown` in the body of a response with status 200.
const ERROR_BODY_PREFIX: &str = "Server returned error response: ";

/// Returns whether the error is a transport error, a 5xx or a 429. Any other error may concern a single object, such as
/// the 403 for an archived one.
pub(super) fn is_outage(error: &object_store::Error) -> bool {
    causes(error).any(|cause| {
        let text = cause.to_string();
        let status = text.strip_prefix(STATUS_PREFIX);
        cause.is::<HttpError>()
            || text.starts_with(ERROR_BODY_PREFIX)
            || status.is_some_and(|status| status.starts_with('5') || status.starts_with("429"))
    })
}

/// Formats an error with its root cause, which says what happened: connection refused, unknown host or untrusted
/// certificate.
pub(super) fn with_causes(error: &object_store::Error) -> String {
    // The text can include the bucket's response body.
    const CHARS_MAX: usize = 600;
    let mut text = error.to_string();
    if let Some(cause) = causes(error)
        .last()
        .map(ToString::to_string)
        .filter(|cause| !text.contains(cause))
    {
        text = format!("{text}: {cause}");
    }
    text.chars().take(CHARS_MAX).collect()
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(error.source(), |&cause| cause.source())
}

/// A circuit breaker. It holds the last outage until a request succeeds.
#[derive(Default)]
pub(super) struct CircuitBreaker(Mutex<Option<OutageState>>);

/// The state of a circuit breaker after an outage.
struct OutageState {
    until: Instant,
    doublings: u32,
    cause: String,
}

impl CircuitBreaker {
    pub fn check(&self) -> io::Result<()> {
        match &*self.0.lock() {
            Some(failed) if Instant::now() < failed.until => {
                Err(io::Error::other(failed.cause.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Opens the breaker. Failures while it is already open are ignored, so concurrent failures count once.
    pub fn trip(&self, first: Duration, cause: &str) {
        let (mut state, now) = (self.0.lock(), Instant::now());
        let doublings = match &*state {
            Some(failed) if now < failed.until => return,
            Some(failed) => (failed.doublings + 1).min(DOUBLINGS_MAX),
            None => 0,
        };
        tracing::warn!(cause, "a request to a bucket failed");
        *state = Some(OutageState {
            until: now + first * (1 << doublings),
            doublings,
            cause: cause.to_owned(),
        });
    }

    pub fn reset(&self) {
        *self.0.lock() = None;
    }
}
