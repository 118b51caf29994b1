//! Limits concurrent work per key, moves blocking work off the async threads, and restarts tasks after a panic.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt as _;
use kalam_store::worker::Workers;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;

use crate::cluster::BoxFuture;
use crate::error::Error;

/// A separate semaphore for each key that is in use.
pub struct KeyedSemaphore<K> {
    permits: usize,
    semaphores: Mutex<BTreeMap<K, Arc<Semaphore>>>,
}

impl<K: Ord> KeyedSemaphore<K> {
    pub const fn new(permits: usize) -> Self {
        Self {
            permits,
            semaphores: Mutex::new(BTreeMap::new()),
        }
    }

    pub async fn acquire(&self, key: K) -> OwnedSemaphorePermit {
        let semaphore = {
            let mut all = self.semaphores.lock();
            all.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
            Arc::clone(
                all.entry(key)
                    .or_insert_with(|| Arc::new(Semaphore::new(self.permits))),
            )
        };
        semaphore
            .acquire_owned()
            .await
            .expect("the semaphore is never closed")
    }
}

/// Runs `work` on a blocking thread, or on this thread if it belongs to no async runtime.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let Ok(runtime) = Handle::try_current() else {
        return work();
    };
    join(runtime.spawn_blocking(work)).await
}

/// Returns the result of a task, and passes its panic on.
pub async fn join<T>(task: JoinHandle<Result<T, Error>>) -> Result<T, Error> {
    match task.await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(Error::ShuttingDown),
    }
}

/// Returns a future that runs the future of `start`, and starts a new one after each panic, as [`Workers::spawn`]
/// does for a thread.
pub fn supervise<F: Future<Output = ()> + Send + 'static>(
    workers: &Workers,
    name: &'static str,
    mut start: impl FnMut() -> F + Send + 'static,
) -> BoxFuture<'static, ()> {
    workers.register(name);
    let workers = workers.clone();
    Box::pin(async move {
        while AssertUnwindSafe(start()).catch_unwind().await.is_err() {
            tokio::time::sleep(workers.record_panic(name)).await;
        }
    })
}
