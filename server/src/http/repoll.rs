//! Polls a future again if it has woken itself, instead of returning to the scheduler.
//!
//! hyper passes a request's body to its handler through a channel, so a connection wakes itself during every request.
//! tokio treats that as a yield and wakes an idle worker, which costs two context switches and finds nothing to do.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::FutureExt as _;
use futures::task::AtomicWaker;

/// The maximum number of consecutive polls. A future that yields on purpose reaches the scheduler after them.
const POLLS_MAX: usize = 3;

const POLLING: u8 = 1;
const WOKEN: u8 = 2;

/// A waker that only sets a flag while its future is being polled.
#[derive(Default)]
struct DeferringWaker {
    flags: AtomicU8,
    task: AtomicWaker,
}

impl Wake for DeferringWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.flags.fetch_or(WOKEN, Ordering::AcqRel) & POLLING == 0 {
            self.task.wake();
        }
    }
}

/// Runs `future` to completion.
pub(super) fn repoll<F: Future + Unpin>(mut future: F) -> impl Future<Output = F::Output> {
    let state = Arc::new(DeferringWaker::default());
    let waker = Waker::from(Arc::clone(&state));
    poll_fn(move |context| {
        state.task.register(context.waker());
        for _ in 0..POLLS_MAX {
            state.flags.swap(POLLING, Ordering::AcqRel);
            let poll = future.poll_unpin(&mut Context::from_waker(&waker));
            if state.flags.swap(0, Ordering::AcqRel) & WOKEN == 0 || poll.is_ready() {
                return poll;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn yielding(times: usize) -> impl Future<Output = ()> {
        repoll(Box::pin(async move {
            for _ in 0..times {
                kalam_segment::yield_now().await;
            }
        }))
    }

    #[tokio::test]
    async fn only_a_future_that_keeps_yielding_reaches_the_scheduler() {
        assert!(yielding(POLLS_MAX - 1).now_or_never().is_some());
        assert!(yielding(POLLS_MAX).now_or_never().is_none());
        yielding(100).await;
    }
}
