//! The cold tier of a node: the `kalam-cold` thread, which changes all files in storages, and the handle through which
//! statements request work from it.
//!
//! ```text
//! commits ─> inbox ─> flush_policy ─┐
//!                                   ├─> running_job ─> segment_plan ─> write_segments
//! STORAGE FLUSH, COMPACT, CHECK ────┘                                        │
//! DROP, ALTER, UPDATE, DELETE ────────> file_maintenance <───────────────────┘
//! ```
//!
//! There is only one thread, so that no file is written while its directory is being reconciled. The thread sleeps
//! while nothing is due.

mod file_maintenance;
mod flush_policy;
mod handles;
mod job_progress;
mod purged_user_files;
mod segment_plan;
mod storage_admin;
mod worker;
mod write_segments;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;

use kalam_model::TableNumber;
use kalam_segment::Probe;
use kalam_store::Store;
use kalam_store::cold_tier::storage_owner;
use parking_lot::Mutex;
use tokio::sync::oneshot;

pub use job_progress::JobRequest;

use self::handles::ColdTierHandles;
use self::worker::{ColdTierWorker, Request};
use super::registry::{Job, Jobs};
use crate::error::Error;
use crate::node_state::NodeState;
use crate::options::EngineOptions;
use crate::propose::JobProposer;

/// The capacity of the thread's request queue.
const REQUESTS_MAX: usize = 256;

/// The handle of a node's cold tier thread.
pub struct ColdTier {
    store: Store,
    jobs: Arc<Jobs>,
    requests: SyncSender<Request>,
    closing: Arc<AtomicBool>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl ColdTier {
    pub(crate) fn start(
        store: Store,
        proposer: JobProposer,
        state: Arc<NodeState>,
        options: &EngineOptions,
    ) -> Result<Self, Error> {
        let (requests, received) = sync_channel(REQUESTS_MAX);
        let member = proposer.cluster().map(|cluster| cluster.member());
        let (jobs, closing) = (Arc::new(Jobs::new(member)), Arc::<AtomicBool>::default());
        let waker = requests.clone();
        state.cold_tier_inbox.listen(move || wake(&waker));
        let handles = ColdTierHandles::new(store.clone(), proposer, state, Arc::clone(&closing))?;
        let worker = ColdTierWorker::new(handles, Arc::clone(&jobs), options);
        let thread = std::thread::Builder::new()
            .name("kalam-cold".to_owned())
            .spawn(move || worker.run(&received))
            .map_err(Error::Thread)?;
        Ok(Self {
            store,
            jobs,
            requests,
            closing,
            thread: Mutex::new(Some(thread)),
        })
    }

    #[must_use]
    pub fn jobs(&self) -> &Arc<Jobs> {
        &self.jobs
    }

    /// Starts a job over all slices of `tables`. `parameters` is shown in `system.jobs`.
    pub fn start_job(
        &self,
        request: JobRequest,
        tables: Vec<TableNumber>,
        parameters: serde_json::Value,
    ) -> Result<Job, Error> {
        self.jobs.check_capacity()?;
        let job = self.jobs.add(request.kind(), parameters)?;
        let thread_job = job.clone();
        self.send(Box::new(move |worker| {
            worker.begin(thread_job, request, &tables)
        }))
        .inspect_err(|error| job.fail(error))?;
        Ok(job)
    }

    /// Tests whether this server can write, read, list and delete files in a storage.
    pub async fn probe(&self, storage: String) -> Result<Probe, Error> {
        self.run_on_thread(move |worker| {
            let probe = storage_admin::probe(&mut worker.handles, &storage)?;
            if probe.error.is_none() {
                worker.retry_now();
            }
            Ok(probe)
        })
        .await
    }

    /// Records that this data directory owns a new storage, so that a copy of the directory cannot take the lease
    /// before the first flush.
    pub(crate) async fn own_storage(&self, storage: String) -> Result<(), Error> {
        let store = self.store.clone();
        let owned = tokio::task::spawn_blocking(move || storage_owner::take(&store, &storage));
        Ok(owned.await.map_err(|_| Error::ShuttingDown)??)
    }

    /// Takes over the write lease of a storage, regardless of its current holder.
    pub async fn take_lease(&self, storage: String) -> Result<(), Error> {
        self.run_on_thread(move |worker| {
            worker
                .handles
                .take_lease(&storage)
                .map(|()| worker.retry_now())
        })
        .await
    }

    /// Drops a storage that nothing refers to. If files had to be left in it, returns the reason.
    pub async fn drop_storage(&self, storage: String) -> Result<Option<Error>, Error> {
        self.run_on_thread(move |worker| storage_admin::remove(&mut worker.handles, &storage))
            .await
    }

    /// Deletes the rows of a damaged or missing segment file, and returns their number.
    pub async fn discard(&self, storage: String, path: String) -> Result<u64, Error> {
        self.run_on_thread(move |worker| {
            storage_admin::discard(&mut worker.handles, storage, &path)
        })
        .await
    }

    /// Fails the unfinished jobs and joins the thread.
    pub(crate) fn close(&self) {
        let Some(thread) = self.thread.lock().take() else {
            return;
        };
        self.closing.store(true, Ordering::Release);
        if let Ok(files) = self.store.files() {
            files.close();
        }
        wake(&self.requests);
        if thread.join().is_err() {
            tracing::error!("the cold tier thread panicked");
        }
        self.jobs.fail_unfinished(&Error::ShuttingDown);
    }

    async fn run_on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut ColdTierWorker) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (sender, receiver) = oneshot::channel();
        self.send(Box::new(move |worker| {
            drop(sender.send(worker::catch_panic(|| work(worker))))
        }))?;
        receiver.await.map_err(|_| Error::ShuttingDown)?
    }

    fn send(&self, request: Request) -> Result<(), Error> {
        self.requests
            .try_send(request)
            .map_err(|error| match error {
                TrySendError::Full(_) => Error::TooManyJobs,
                TrySendError::Disconnected(_) => Error::ShuttingDown,
            })
    }
}

/// Wakes the thread. A full queue means that it is already awake.
fn wake(requests: &SyncSender<Request>) {
    let _ = requests.try_send(Box::new(|_| ()));
}
