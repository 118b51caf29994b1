//! Stops the work of a query that has timed out, lost its client or been killed.
//!
//! Dropping a future stops only code that yields, and a join or window function can compute for minutes without
//! yielding. A thread-local variable therefore holds the cancellation token of the current query, and long loops call
//! [`check`].

use std::any::Any;
use std::cell::RefCell;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use datafusion::common::{DataFusionError, Result};
use tokio_util::sync::CancellationToken;

use crate::error::Error;

/// How long a query keeps a thread before its operators yield to other queries.
const TIME_SLICE: Duration = Duration::from_millis(50);

thread_local! {
    /// The token of the query that this thread is running, and the start of the current time slice.
    static CURRENT: RefCell<Option<(CancellationToken, Instant)>> = const { RefCell::new(None) };
}

/// A function that waits for a thread, and returns a guard that occupies it.
pub type PollThread = Box<dyn FnMut(&mut Context<'_>) -> Poll<Box<dyn Any>> + Send>;

/// The session extension that gives a query's cancellation token and its share of the threads to its operators.
pub struct CancellationHandle {
    pub token: CancellationToken,
    /// The threads that all queries of one user share. A task occupies one while it polls an operator.
    pub threads: Box<dyn Fn() -> PollThread + Send + Sync>,
    /// A value that the stream of every operator keeps alive, so it is dropped only after the last operator has stopped.
    pub guard: Arc<dyn Any + Send + Sync>,
}

/// Runs `work` with `token` as the current token. In nested calls, the outermost token applies.
pub fn scope<T>(token: &CancellationToken, work: impl FnOnce() -> T) -> T {
    /// A guard that clears the current token, even after a panic, which the thread survives.
    struct ScopeGuard;
    impl Drop for ScopeGuard {
        fn drop(&mut self) {
            CURRENT.set(None);
        }
    }
    if is_in_scope() {
        return work();
    }
    CURRENT.set(Some((token.clone(), Instant::now())));
    let _leave = ScopeGuard;
    work()
}

/// Returns whether this thread is running a query.
pub(crate) fn is_in_scope() -> bool {
    CURRENT.with_borrow(Option::is_some)
}

/// Fails if this thread is running a query that was cancelled.
pub fn check() -> Result<()> {
    CURRENT.with_borrow(|current| match current {
        Some((token, _)) if token.is_cancelled() => {
            Err(DataFusionError::External(Box::new(Error::Killed)))
        }
        _ => Ok(()),
    })
}

/// Returns whether the current query has used up its time slice.
pub(crate) fn should_yield() -> bool {
    CURRENT.with_borrow(|current| {
        let since = current.as_ref().map(|(_, since)| since);
        since.is_some_and(|since| since.elapsed() > TIME_SLICE)
    })
}
