//! Keeps the CPU-bound parts of a large statement from delaying other requests.
//!
//! A runtime worker that is busy with one task serves no sockets, and tokio does not wake an idle worker to take
//! over. `block_in_place` hands the worker's duties to another thread, at a cost of several microseconds.

use std::future::poll_fn;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use kalam_engine::live::outside_workers;

/// The size from which SQL text or input rows take milliseconds to parse and evaluate.
const LONG_INPUT_BYTES: usize = 64 << 10;

/// The duration of one poll from which a statement counts as large.
const LONG_POLL: Duration = Duration::from_millis(1);

/// Parses an input of `bytes` bytes, outside the runtime's workers if it is long.
pub fn parse<T>(bytes: usize, parse: impl FnOnce() -> T) -> T {
    if bytes >= LONG_INPUT_BYTES {
        outside_workers(parse)
    } else {
        parse()
    }
}

/// Runs a write. It continues outside the runtime's workers after its first long poll, or from the start if its input
/// is long.
pub async fn write<T>(input_bytes: usize, mut write: BoxFuture<'_, T>) -> T {
    let mut is_large = input_bytes >= LONG_INPUT_BYTES;
    poll_fn(move |context| {
        if is_large {
            return outside_workers(|| write.as_mut().poll(context));
        }
        let started = Instant::now();
        let poll = write.as_mut().poll(context);
        is_large = poll.is_pending() && started.elapsed() >= LONG_POLL;
        poll
    })
    .await
}

/// Lets other requests run if a loop over keys has reached the end of a batch at `index`.
#[inline]
pub async fn yield_between_keys(index: usize) {
    const BATCH_KEYS: usize = 1_024;
    if (index + 1).is_multiple_of(BATCH_KEYS) {
        tokio::task::yield_now().await;
    }
}
