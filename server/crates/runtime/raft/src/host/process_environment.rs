//! The [`Environment`] of a real process: Tokio, TCP with TLS, operating system threads and the system clock.

use std::collections::BTreeMap;
use std::io;
use std::thread::JoinHandle;

use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use kalam_model::{GroupLayout, Timestamp};
use kalam_store::{Batch, Sync};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::tls::{Tls, TlsStream};
use crate::environment::Environment;
use crate::proposal::Proposal;

/// The stack size of the threads. Applying an entry parses and evaluates topic conditions recursively. Only the used
/// part of a stack takes memory.
const STACK_BYTES: usize = 8 << 20;

/// At most two tasks per Raft group wait for a worker thread: its state machine, and the deletion of its replica.
const TASKS_PER_WORKER_MAX: usize = 2 * GroupLayout::USER_GROUPS_MAX as usize + 1;

openraft::declare_raft_types!(
    /// The openraft types of a real process.
    pub TokioTypes: D = Proposal, R = ()
);

/// A single-threaded Tokio runtime, and the threads of its workers. Dropping it shuts them down.
pub struct ProcessEnvironment {
    runtime: Handle,
    tls: Tls,
    stop: CancellationToken,
    threads: Mutex<Vec<JoinHandle<()>>>,
    /// The channel through which each worker thread receives its tasks.
    workers: Mutex<BTreeMap<&'static str, mpsc::Sender<BoxFuture<'static, ()>>>>,
}

impl ProcessEnvironment {
    pub(crate) fn start(tls: Tls) -> io::Result<Self> {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .thread_name("kalam-raft-io")
            .build()?;
        let environment = Self {
            runtime: runtime.handle().clone(),
            tls,
            stop: CancellationToken::new(),
            threads: Mutex::default(),
            workers: Mutex::default(),
        };
        let stopped = environment.stop.clone().cancelled_owned();
        environment.spawn_thread("kalam-raft", move || runtime.block_on(stopped))?;
        Ok(environment)
    }

    pub(crate) fn bind(&self, address: &str) -> io::Result<TcpListener> {
        let listener = std::net::TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let _entered = self.runtime.enter();
        TcpListener::from_std(listener)
    }

    fn spawn_thread(&self, name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let thread = std::thread::Builder::new()
            .name(name.to_owned())
            .stack_size(STACK_BYTES)
            .spawn(work)?;
        self.threads.lock().push(thread);
        Ok(())
    }
}

impl Drop for ProcessEnvironment {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Environment for ProcessEnvironment {
    type Types = TokioTypes;
    type Stream = TlsStream;

    async fn connect(&self, address: &str) -> io::Result<TlsStream> {
        self.tls.connect(address).await
    }

    fn now(&self) -> Timestamp {
        Timestamp::now()
    }

    fn system_time(&self) -> Timestamp {
        kalam_model::clock::system_time()
    }

    fn set_time(&self, time: Timestamp) {
        kalam_model::clock::set(time);
    }

    fn random(&self) -> io::Result<u64> {
        getrandom::u64().map_err(|error| io::Error::other(error.to_string()))
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    fn spawn_worker(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<()> {
        let mut workers = self.workers.lock();
        if !workers.contains_key(name) {
            let (sender, mut receiver) = mpsc::channel(TASKS_PER_WORKER_MAX);
            let tasks = stream::poll_fn(move |context| receiver.poll_recv(context))
                .for_each_concurrent(None, |task| task);
            let (runtime, tasks) = (
                self.runtime.clone(),
                self.stop.clone().run_until_cancelled_owned(tasks),
            );
            self.spawn_thread(name, move || runtime.block_on(tasks).unwrap_or_default())?;
            workers.insert(name, sender);
        }
        workers[name]
            .try_send(Box::pin(task))
            .map_err(|error| io::Error::other(format!("{name}: {error}")))
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.runtime.spawn_blocking(work).await?
    }

    fn commit(&self, batch: Batch) -> io::Result<()> {
        batch.commit(Sync::No).map_err(io::Error::other)
    }

    async fn commit_synced(&self, batch: Batch) -> io::Result<()> {
        batch.commit(Sync::Yes).map_err(io::Error::other)
    }

    fn shut_down(&self) {
        self.stop.cancel();
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
            if thread.thread().id() != std::thread::current().id() && thread.join().is_err() {
                tracing::error!("a replication thread panicked");
            }
        }
    }
}
