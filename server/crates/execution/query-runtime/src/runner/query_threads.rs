//! The dedicated threads on which queries are planned and run, so that an expensive query does not block the server.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};

use crate::error::Error;
use crate::resources::thread_shares::{PLANNING_THREADS_MAX, QUERY_THREADS};

/// The stack size of each thread. It is large because plans are traversed recursively. Only the used part of a stack
/// takes memory.
const STACK_BYTES: usize = 32 << 20;

/// The time that shutdown waits for a thread that is still running a query.
const STOP_TIME_MAX: Duration = Duration::from_secs(1);

/// A thread pool that the first query starts.
#[derive(Default)]
pub(super) struct QueryThreads(Mutex<Option<Runtime>>);

impl QueryThreads {
    /// Returns the pool. If it has to be started, each of its threads first calls `prepare`.
    pub fn handle(&self, prepare: impl Fn() + Send + Sync + 'static) -> Result<Handle, Error> {
        let mut runtime = self.0.lock();
        if let Some(runtime) = &*runtime {
            return Ok(runtime.handle().clone());
        }
        let started = Builder::new_multi_thread()
            .worker_threads(QUERY_THREADS)
            .max_blocking_threads(PLANNING_THREADS_MAX)
            .thread_stack_size(STACK_BYTES)
            .thread_name("query")
            .on_thread_start(prepare)
            .enable_time()
            .build();
        Ok(runtime
            .insert(started.map_err(Error::library)?)
            .handle()
            .clone())
    }
}

impl Drop for QueryThreads {
    /// Joins the threads. Detaching a thread while it exits can crash: glibc's `pthread_detach` reads from a stack that
    /// the thread may already have released, and stacks this large are unmapped immediately.
    fn drop(&mut self) {
        let Some(runtime) = self.0.get_mut().take() else {
            return;
        };
        // Tokio does not allow blocking on a runtime from inside another runtime.
        let stopping = std::thread::spawn(move || runtime.shutdown_timeout(STOP_TIME_MAX));
        if stopping.join().is_err() {
            tracing::error!("stopping the query threads panicked");
        }
    }
}
