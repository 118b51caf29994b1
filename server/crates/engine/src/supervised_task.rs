//! Supervises an async background task, as [`Workers::spawn`] does a thread.

use std::panic::AssertUnwindSafe;

use futures::FutureExt as _;
use kalam_store::worker::Workers;

use crate::cluster::BoxFuture;

/// Returns a future that runs the future of `start`, and starts a new one after each panic.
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
