//! Sends an idempotent write again if its response is late, and keeps an unknown outcome from being hidden.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use kalam_link_core::retry::resend_delay_ms;

use crate::error::Error;
use crate::transport::Reply;

/// Returns the first result of any copy of a write. The earlier copies continue, so that a slow write is not restarted.
pub(crate) async fn send_write<F: Future<Output = Result<Reply, Error>>>(
    bytes: usize,
    send: impl Fn() -> F,
) -> Result<Reply, Error> {
    let mut copies = FuturesUnordered::new();
    let (mut earlier, mut resends) = (None, 0);
    let mut reply = loop {
        copies.push(send());
        let timeout_ms = resend_delay_ms(bytes, resends);
        let first = tokio::time::timeout(Duration::from_millis(timeout_ms), copies.next());
        if let Ok(Some(result)) = first.await {
            break after_attempt(earlier, result)?;
        }
        (earlier, resends) = (Some(Error::Timeout { timeout_ms }), resends + 1);
    };
    match reply.earlier.take() {
        Some(earlier) if reply.status != 200 && !is_decisive(&reply) => Err(earlier),
        _ => Ok(reply),
    }
}

fn is_decisive(reply: &Reply) -> bool {
    let outcome = reply.failure("the write has failed").outcome();
    outcome.decides_earlier_attempt(reply.status)
}

/// Adds the error of an earlier attempt that may have been executed to the result of a later one.
pub(crate) fn after_attempt(
    earlier: Option<Error>,
    result: Result<Reply, Error>,
) -> Result<Reply, Error> {
    match result {
        Ok(mut reply) => {
            reply.earlier = reply.earlier.or(earlier);
            Ok(reply)
        }
        Err(error) => Err(earlier.unwrap_or(error)),
    }
}
