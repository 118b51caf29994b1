//! Runs a query as a task, and hands its batches to a reader.
//!
//! The task is cancelled when the reader drops its stream. The reader's side enforces the statement timeout.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use arrow::array::RecordBatch;

use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Sleep;
use tokio_util::sync::DropGuard;

use crate::error::Error;
use crate::resources::QueryResources;
use crate::resources::memory_shares::QueryMemory;

/// The number of batches that are buffered for a slow reader.
const BATCHES_QUEUED: usize = 2;

/// The maximum lifetime of a query, including the time that its reader takes. Until the query finishes, it holds memory
/// from the shared pool, and a snapshot that prevents the database from discarding old rows.
const STREAM_TIME_MAX: Duration = Duration::from_hours(1);

/// The memory that the queued batches of a finished query may hold without a task that can discard them.
const UNEVICTABLE_BYTES_MAX: usize = 64 << 10;

/// The batches of a running query. Dropping the stream cancels the query.
pub type BatchStream = Pin<Box<dyn Stream<Item = Result<RecordBatch, Error>> + Send>>;

/// Polls `query` on the threads of `handle`. `limit_ms` is the statement timeout, which ends at `deadline`.
pub(super) fn start(
    query: BatchStream,
    resources: QueryResources,
    handle: &Handle,
    deadline: Instant,
    limit_ms: u64,
) -> BatchStream {
    let (sender, receiver) = mpsc::channel(BATCHES_QUEUED);
    let batches = Arc::new(Mutex::new(receiver));
    let queued = Arc::clone(&batches);
    let time_max = STREAM_TIME_MAX.max(Duration::from_millis(limit_ms));
    let cancel = resources.token.clone().drop_guard();
    let running = handle.spawn(async move {
        // Some operators spawn their own tasks, which must not outlive this task.
        let _cancel = resources.token.clone().drop_guard();
        let running = run_to_end(query, &resources.memory, sender, limit_ms);
        let running = with_time_limit(time_max, running);
        let end = resources.token.run_until_cancelled(running).await;
        let end = end.unwrap_or(Err(Error::Killed));
        let end = end.map_err(|error| resources.cause_of(error));
        if matches!(end, Err(Error::Evicted | Error::NotRead { .. })) {
            // The results of functions count as query memory for as long as they are queued.
            let mut queued = queued.lock();
            while queued.try_recv().is_ok() {}
        }
        end
    });
    Box::pin(BatchReceiver {
        batches,
        running: AbortOnDrop(running),
        cancel: Some(cancel),
        deadline: Box::pin(tokio::time::sleep_until(deadline.into())),
        delivered_at: None,
        limit_ms,
        is_finished: false,
    })
}

/// Sends a query's batches, then waits until the reader has taken any large ones, so that they can still be evicted. Fails
/// if the reader accepts no batch for the length of the statement timeout.
async fn run_to_end(
    mut query: BatchStream,
    memory: &QueryMemory,
    sender: mpsc::Sender<RecordBatch>,
    limit_ms: u64,
) -> Result<(), Error> {
    while let Some(batch) = query.next().await {
        let sending = tokio::time::timeout(Duration::from_millis(limit_ms), sender.send(batch?));
        match memory.wait_for_reader(sending).await? {
            Ok(Ok(())) => {}
            Ok(Err(_reader_is_gone)) => break,
            Err(_) => return Err(Error::NotRead { limit_ms }),
        }
    }
    drop(query);
    if memory.reserved() > UNEVICTABLE_BYTES_MAX {
        // Reserving fails only if the reader is gone, and then there is nothing to wait for.
        let emptied = sender.reserve_many(BATCHES_QUEUED);
        let _ = memory.wait_for_reader(emptied).await?;
    }
    Ok(())
}

/// Fails a query after `time_max`, including any time spent waiting for its reader.
async fn with_time_limit(
    time_max: Duration,
    running: impl Future<Output = Result<(), Error>>,
) -> Result<(), Error> {
    let limit_ms = u64::try_from(time_max.as_millis()).unwrap_or(u64::MAX);
    let outcome = tokio::time::timeout(time_max, running).await;
    outcome.unwrap_or(Err(Error::Timeout { limit_ms }))
}

/// A task handle that aborts the task when it is dropped.
pub(super) struct AbortOnDrop<T>(pub JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The receiving side of a running query, which enforces the statement timeout.
struct BatchReceiver {
    /// The queued batches. The task shares the receiver, so that it can discard them.
    batches: Arc<Mutex<mpsc::Receiver<RecordBatch>>>,
    running: AbortOnDrop<Result<(), Error>>,
    /// A guard that cancels the operators when it is dropped.
    cancel: Option<DropGuard>,
    deadline: Pin<Box<Sleep>>,
    /// The time when the reader received the last batch, until it polls for the next one. That interval does not count
    /// towards the timeout.
    delivered_at: Option<Instant>,
    limit_ms: u64,
    is_finished: bool,
}

impl BatchReceiver {
    /// Polls for the outcome of the task after its last batch: it completed, failed or panicked.
    fn poll_end(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<RecordBatch, Error>>> {
        match Pin::new(&mut self.running.0).poll(context) {
            Poll::Ready(Ok(end)) => Poll::Ready(end.err().map(Err)),
            Poll::Ready(Err(_)) => {
                Poll::Ready(Some(Err(Error::internal("the query task panicked"))))
            }
            Poll::Pending => Poll::Pending,
        }
    }
}

impl Stream for BatchReceiver {
    type Item = Result<RecordBatch, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_finished {
            return Poll::Ready(None);
        }
        if let Some(delivered_at) = self.delivered_at.take() {
            let deadline = self.deadline.deadline() + delivered_at.elapsed();
            self.deadline.as_mut().reset(deadline);
        }
        // Check the deadline first, so that a query that always has a batch ready still times out.
        let next = if self.deadline.as_mut().poll(context).is_ready() {
            let limit_ms = self.limit_ms;
            Poll::Ready(Some(Err(Error::Timeout { limit_ms })))
        } else {
            let received = self.batches.lock().poll_recv(context);
            match received {
                Poll::Ready(None) => self.poll_end(context),
                other => other.map(|batch| batch.map(Ok)),
            }
        };
        if let Poll::Ready(None | Some(Err(_))) = &next {
            self.is_finished = true;
            drop(self.cancel.take());
            self.running.0.abort();
        }
        if next.is_ready() {
            self.delivered_at = Some(Instant::now());
        }
        next
    }
}

#[cfg(test)]
mod tests;
