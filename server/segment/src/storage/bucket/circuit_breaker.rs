//! Tells an outage of a bucket from an error of one request, and pauses the bucket after an outage (a circuit breaker).

use std::error::Error;
use std::io;
use std::time::{Duration, Instant};

use object_store::client::HttpError;
use parking_lot::Mutex;

/// The first pause is a quarter of the time limit; it doubles so many times.
const DOUBLINGS_MAX: u32 = 3;

/// object_store keeps the type that has the HTTP status private, so only its text tells the status.
const STATUS_PREFIX: &str = "Server returned non-2xx status code: ";

/// S3 may report `InternalError` or `SlowDown` in the body of a response with status 200.
const ERROR_BODY_PREFIX: &str = "Server returned error response: ";

/// Whether the error is a transport error, a 5xx or a 429. Any other error may concern a single object, such as the 403
/// for an archived one.
pub(super) fn is_outage(error: &object_store::Error) -> bool {
    causes(error).any(|cause| {
        let text = cause.to_string();
        let status = text.strip_prefix(STATUS_PREFIX);
        cause.is::<HttpError>()
            || text.starts_with(ERROR_BODY_PREFIX)
            || status.is_some_and(|status| status.starts_with('5') || status.starts_with("429"))
    })
}

/// The innermost cause says what happened: refused, unknown host, untrusted certificate.
pub(super) fn with_causes(error: &object_store::Error) -> String {
    // An answer of the bucket is part of the text.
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

#[derive(Default)]
pub(super) struct Pause(Mutex<Option<Failed>>);

struct Failed {
    until: Instant,
    doublings: u32,
    cause: String,
}

impl Pause {
    pub fn check(&self) -> io::Result<()> {
        match &*self.0.lock() {
            Some(failed) if Instant::now() < failed.until => {
                Err(io::Error::other(failed.cause.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Requests that fail together count once.
    pub fn begin(&self, first: Duration, cause: &str) {
        let (mut state, now) = (self.0.lock(), Instant::now());
        let doublings = match &*state {
            Some(failed) if now < failed.until => return,
            Some(failed) => (failed.doublings + 1).min(DOUBLINGS_MAX),
            None => 0,
        };
        tracing::warn!(cause, "a request to a bucket failed");
        *state = Some(Failed {
            until: now + first * (1 << doublings),
            doublings,
            cause: cause.to_owned(),
        });
    }

    pub fn end(&self) {
        *self.0.lock() = None;
    }
}
