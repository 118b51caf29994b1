//! Runs futures on threads that have no async runtime.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use tokio::runtime::{Handle, RuntimeFlavor};

/// A waker that unparks the blocked thread.
struct Unpark {
    thread: Thread,
    /// A future that blocks on a channel, as a remote read does, can consume the thread's park token.
    is_woken: AtomicBool,
}

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.thread.unpark();
    }
}

/// Blocks the current thread until the future completes.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let unpark = Arc::new(Unpark {
        thread: thread::current(),
        is_woken: AtomicBool::new(false),
    });
    let waker = Waker::from(Arc::clone(&unpark));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => {
                while !unpark.is_woken.swap(false, Ordering::Acquire) {
                    thread::park();
                }
            }
        }
    }
}

/// Works like [`block_on`], but an async worker thread first passes its other tasks to another thread.
pub fn block_in_place_on<T>(future: impl Future<Output = T>) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(|| block_on(future)),
        _ => block_on(future),
    }
}

/// Blocks until all futures complete. They run concurrently, so their waits for storage overlap.
pub fn block_on_all<T>(futures: impl IntoIterator<Item = impl Future<Output = T>>) -> Vec<T> {
    block_on(futures::future::join_all(futures))
}

/// Yields once, so that other tasks on this thread can run.
pub async fn yield_now() {
    let mut has_waited = false;
    let once = std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    });
    once.await;
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_wake_up_is_kept_when_another_future_parks_the_thread() {
        let parking = async {
            thread::park_timeout(Duration::ZERO);
            1
        };
        assert_eq!(
            block_on(futures::future::join(yield_now(), parking)),
            ((), 1)
        );
    }
}
