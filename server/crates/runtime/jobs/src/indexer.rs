//! The `kalam-index` thread, which builds indexes, adds their deferred entries and sweeps stale ones, one job at a time.
//!
//! The pending work is recorded in the database, so a job that a shutdown or crash interrupts starts over at the next
//! start. In a cluster the main group's leader builds, and a new leader starts over in the same way. Each group's leader
//! sweeps that group.

mod build;
mod deferred_entries;
mod marked_rows;
mod outdated_predicates;
mod stale_entries;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kalam_model::{
    AnalyzerVersion, ApplyResult, Command, ErrorCode, IndexDef, IndexEntry, IndexNumber,
    IndexState, MetaCommand, RaftGroup, Rejection, Scope, TableId, Timestamp,
};
use kalam_state::{Error, InjectedBug, NodeState, Proposer, unexpected};
use kalam_store::Store;
use kalam_store::worker::Worker;
use serde_json::json;

use self::build::Build;
use crate::job_proposer::JobProposer;
use crate::registry::{Job, JobKind, JobStatus, Jobs, table_job_parameters};

/// The number of index entries per command. Other writers wait for such a command, which takes a millisecond or two.
const COMMAND_ENTRIES: usize = 512;

/// The pause after a sweep, as a multiple of its duration. A sweep reads all entries of a slice, however few it
/// removes.
const PAUSE_PER_SWEEP: u32 = 10;

/// The delay before failed work is retried.
const RETRY_AFTER: Duration = Duration::from_mins(1);

/// The delay before a build that waits for its storage or for the cluster is resumed. Resuming sends no request to a
/// paused bucket.
const RESUME_AFTER: Duration = Duration::from_secs(2);

/// The builds that wait for a storage, for the schema lock, or for their next attempt.
type Suspended = BTreeMap<IndexNumber, Build>;

/// The handle of the index thread.
pub struct Indexer {
    worker: Arc<IndexWorker>,
    thread: Worker,
}

/// The state that the index thread shares with its handle.
struct IndexWorker {
    store: Store,
    proposer: JobProposer,
    state: Arc<NodeState>,
    jobs: Arc<Jobs>,
}

impl Indexer {
    pub fn start(
        store: Store,
        proposer: &Arc<dyn Proposer>,
        state: Arc<NodeState>,
        jobs: Arc<Jobs>,
    ) -> Result<Self, Error> {
        let worker = Arc::new(IndexWorker {
            store,
            proposer: JobProposer::new(Arc::clone(proposer)),
            state,
            jobs,
        });
        let thread_worker = Arc::clone(&worker);
        let (workers, signal) = (worker.store.workers(), worker.state.indexer.clone());
        let thread = workers
            .spawn("index", signal, move |_| thread_worker.run())
            .map_err(Error::Thread)?;
        Ok(Self { worker, thread })
    }

    /// Returns the job that builds an index, and wakes the thread.
    pub fn job_of(&self, table: &TableId, index: &IndexDef) -> Result<Job, Error> {
        self.worker
            .job_of(table, index)
            .inspect(|_| self.thread.signal().wake())
    }

    /// Stops the thread. `close_files` is called before joining it, because it may be waiting for a bucket.
    pub fn close(&self, close_files: impl FnOnce()) {
        self.thread.signal().stop();
        close_files();
        self.thread.close();
    }
}

impl IndexWorker {
    fn run(&self) {
        let (mut next_sweep_at, mut suspended) = (Instant::now(), Suspended::new());
        let (mut term, mut next_markers_at) = (None, Instant::now());
        let mut checked = BTreeSet::new();
        while self.check_open().is_ok() {
            self.state.indexer.take_wake_up();
            let adopted = self.proposer.adopt_terms().remove(&RaftGroup::MAIN);
            if std::mem::replace(&mut term, adopted) != adopted {
                suspended.clear();
            }
            if term.is_none() {
                for job in self.jobs.unfinished(JobKind::Index) {
                    job.fail(&Error::NotLeader);
                }
            }
            let built = term.map_or(Ok(()), |_| {
                self.create_replacements(&mut checked)?;
                self.build_all(&mut suspended)?;
                self.finish_replacements()
            });
            let worked = built.and_then(|()| {
                let added = self.add_deferred_entries();
                added.and(self.sweep_if_due(&mut next_sweep_at))
            });
            let marked = self.index_idle_rows_if_due(&mut next_markers_at);
            let retry_delay = |error: Error| {
                if is_interruption(&error) || is_locked(&error) {
                    return RESUME_AFTER;
                }
                if self.check_open().is_ok() {
                    tracing::warn!(%error, "index maintenance failed and will be retried");
                }
                RETRY_AFTER
            };
            let mut sleep = worked
                .unwrap_or_else(retry_delay)
                .min(marked.unwrap_or_else(retry_delay));
            if !suspended.is_empty() {
                sleep = sleep.min(RESUME_AFTER);
            }
            self.state.indexer.wait(sleep);
        }
    }

    /// Starts or resumes the build of every index that is not ready.
    fn build_all(&self, suspended: &mut Suspended) -> Result<(), Error> {
        if !self
            .state
            .injected_bugs
            .has(InjectedBug::AnalyzerNotUpgraded)
        {
            self.upgrade_analyzer(suspended)?;
        }
        let unfinished = self.jobs.unfinished(JobKind::Index);
        let (mut resumable, mut interrupted) = (std::mem::take(suspended), Ok(()));
        let catalog = self.state.catalog();
        for table in catalog.tables() {
            for index in table
                .indexes
                .iter()
                .filter(|index| index.state != IndexState::Ready)
            {
                let build = match resumable.remove(&index.number) {
                    Some(build) if catalog.schema_lock().is_some() => {
                        suspended.insert(index.number, build);
                        continue;
                    }
                    Some(build) if build.restart_at.is_none() => build,
                    Some(build) if build.restart_at > Some(Instant::now()) => {
                        suspended.insert(index.number, build);
                        continue;
                    }
                    _ => self.start_build(table, index)?,
                };
                match self.build(index, build) {
                    Ok(build) => suspended.extend(build.map(|build| (index.number, build))),
                    // A user group without a majority must not delay the indexes of shared tables.
                    Err(error) if is_interruption(&error) => interrupted = Err(error),
                    Err(error) => return Err(error),
                }
            }
        }
        interrupted?;
        // Any other job that is still unfinished belongs to an index that was dropped before its build started.
        for job in unfinished {
            if !suspended.values().any(|build| build.job.is_same(&job)) {
                job.finish(JobStatus::Cancelled, None);
            }
        }
        Ok(())
    }

    /// Marks the outdated full-text indexes for a rebuild.
    fn upgrade_analyzer(&self, suspended: &mut Suspended) -> Result<(), Error> {
        for table in self.state.catalog().tables() {
            for index in table.indexes.iter().filter(|index| index.is_outdated()) {
                tracing::info!(index = index.name, table = %table.def.id, "rebuilding a full-text index");
                let (table, index) = (index.table, index.number);
                suspended.remove(&index);
                let rebuild = MetaCommand::RebuildIndex {
                    table,
                    index,
                    version: AnalyzerVersion::CURRENT,
                };
                self.proposer.propose_blocking(Command::Meta(rebuild))?;
            }
        }
        Ok(())
    }

    /// Runs a sweep unless the pause after the last one is still in effect. Returns the time until the next sweep is
    /// due.
    fn sweep_if_due(&self, next_sweep_at: &mut Instant) -> Result<Duration, Error> {
        let started = Instant::now();
        if started >= *next_sweep_at {
            if !self.sweep_some()? {
                return Ok(Duration::MAX);
            }
            *next_sweep_at = Instant::now() + started.elapsed() * PAUSE_PER_SWEEP;
        }
        Ok(next_sweep_at.saturating_duration_since(Instant::now()))
    }

    fn job_of(&self, table: &TableId, index: &IndexDef) -> Result<Job, Error> {
        if index.state == IndexState::Rebuilding {
            // No statement waits for a rebuild, so each attempt has its own job.
            let parameters =
                json!({"work": "rebuild", "index": index.name, "index_id": index.number});
            return self
                .jobs
                .add(JobKind::Index, table_job_parameters(table, parameters));
        }
        let parameters = json!({"work": "build", "index": index.name, "index_id": index.number});
        self.jobs
            .find_or_add(JobKind::Index, table_job_parameters(table, parameters))
    }

    fn check_open(&self) -> Result<(), Error> {
        if self.state.indexer.is_stopped() {
            Err(Error::ShuttingDown)
        } else {
            Ok(())
        }
    }

    /// Proposes a command that adds or removes these entries. Fails if the job was killed or the engine is closing.
    fn propose_entries(
        &self,
        job: &Job,
        index: &IndexDef,
        slices: Vec<(Scope, Vec<IndexEntry>)>,
    ) -> Result<(), Error> {
        self.check_open()?;
        let count: u64 = slices.iter().map(|(_, entries)| entries.len() as u64).sum();
        if !job.update(|info| info.entries += count) {
            return Err(Error::JobFinished(job.info().id));
        }
        if count == 0 {
            return Ok(());
        }
        self.propose(
            index,
            Command::SettleEntries {
                table: index.table,
                index: index.number,
                slices,
            },
        )
    }

    fn propose(&self, index: &IndexDef, command: Command) -> Result<(), Error> {
        match self.proposer.propose_blocking(command)? {
            ApplyResult::Rejected(Rejection::DuplicateValues { index, .. }) => {
                Err(Error::NotUnique { index })
            }
            ApplyResult::Rejected(Rejection::ValuesTooLong { index, .. }) => {
                Err(Error::ValuesTooLong { index })
            }
            locked @ ApplyResult::Rejected(Rejection::Locked { .. }) => Err(unexpected(locked)),
            ApplyResult::Rejected(_) => Err(Error::IndexNotFound(index.name.clone())),
            _ => Ok(()),
        }
    }
}

/// Returns whether an error only means that this node cannot commit commands. It says nothing about the index.
fn is_interruption(error: &Error) -> bool {
    matches!(
        error.code(),
        ErrorCode::ClusterUnavailable | ErrorCode::LeaderNotAvailable | ErrorCode::ShuttingDown
    )
}

/// Returns whether the work must be repeated after a schema transaction, whose end wakes the thread.
const fn is_locked(error: &Error) -> bool {
    matches!(error, Error::Locked { .. })
}

fn mark_running(job: &Job) {
    job.update(|info| {
        (info.status, info.started_at) = (JobStatus::Running, Some(Timestamp::now()))
    });
}

fn record_outcome(job: &Job, outcome: &Result<(), Error>) {
    match outcome {
        Ok(()) => drop(job.finish(JobStatus::Completed, None)),
        Err(Error::IndexNotFound(_) | Error::Locked { .. }) => {
            job.finish(JobStatus::Cancelled, None);
        }
        Err(error) => job.fail(error),
    }
}
