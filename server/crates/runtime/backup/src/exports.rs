//! Runs the jobs of EXPORT USER DATA. Each job writes one zip file on the node that received the statement.
//!
//! `archive` writes the file, `inventory` limits and expires the files of this node, and `access` lists and reads the
//! exports of all nodes.

mod access;
mod archive;
mod inventory;
mod portable_name;

use std::path::PathBuf;
use std::sync::Arc;

use kalam_engine::{Engine, Job, JobStatus};
use kalam_model::{Caller, Timestamp, UserId, UserRecord};
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

pub use self::access::Download;
pub use self::inventory::{ExportFilter, ExportRecord};

use self::inventory::Inventory;
use crate::user_data_error::UserDataError;

/// The number of exports that are written concurrently. A user has at most one unfinished export, so no user can take
/// all turns.
const RUNNING_MAX: usize = 2;

/// The location and limits of a node's exports.
#[derive(Clone, Debug)]
pub struct ExportOptions {
    /// The directory, which is created with the first export.
    pub dir: PathBuf,
    /// How long an export is kept after it has finished.
    pub keep_seconds: u64,
    /// The maximum total size of one user's exports.
    pub user_bytes_max: u64,
    /// The maximum total size of all exports.
    pub bytes_max: u64,
}

/// The exports of a node.
pub struct Exports {
    engine: Arc<Engine>,
    inventory: Inventory,
    turns: Semaphore,
}

impl Exports {
    /// Loads the completed exports, and starts to serve them to the other nodes.
    pub fn open(engine: Arc<Engine>, options: ExportOptions) -> Arc<Self> {
        let exports = Arc::new(Self {
            inventory: Inventory::load(Arc::clone(&engine), options),
            engine,
            turns: Semaphore::new(RUNNING_MAX),
        });
        access::serve(&exports);
        exports
    }

    /// Deletes the exports that have expired, and those of purged users. Returns the size of the others. Blocks.
    pub fn remove_obsolete(&self) -> u64 {
        self.inventory.remove_obsolete()
    }

    /// Queues an export of the account's rows. Of the owned rows, it includes those that `caller` may read (I16).
    pub fn start(
        self: &Arc<Self>,
        account: &UserRecord,
        caller: &Caller,
        tasks: &TaskTracker,
    ) -> Result<Job, UserDataError> {
        let job = self.inventory.add(account, &caller.user)?;
        tasks.spawn(Arc::clone(self).run(job.clone(), account.id.clone(), caller.clone()));
        Ok(job)
    }

    /// Returns an export of this node.
    pub fn get(&self, id: &str) -> Option<ExportRecord> {
        self.inventory.get(id)
    }

    async fn run(self: Arc<Self>, job: Job, user: UserId, caller: Caller) {
        // A job that is cancelled in the queue needs no turn, because `write` returns immediately.
        let _turn = tokio::select! {
            turn = self.turns.acquire() => turn.ok(),
            _ = job.settled() => None,
        };
        let id = job.info().id;
        let (exports, running) = (Arc::clone(&self), job.clone());
        let writing = tokio::task::spawn_blocking(move || exports.write(&running, &user, &caller));
        let written = writing
            .await
            .unwrap_or_else(|_| Err(kalam_engine::Error::JobPanicked.into()));
        let Err(error) = written else {
            return;
        };
        // The record changes first, so that the user can start another export as soon as the statement returns.
        if job.is_finished() {
            let message = UserDataError::Cancelled.to_string();
            self.inventory.abandon(&id, JobStatus::Cancelled, message);
        } else {
            self.inventory
                .abandon(&id, JobStatus::Failed, error.to_string());
            job.finish(JobStatus::Failed, Some(error.for_job()));
        }
    }

    /// Writes the file and completes the job. Blocks.
    fn write(&self, job: &Job, user: &UserId, caller: &Caller) -> Result<(), UserDataError> {
        let id = job.info().id;
        let is_started = job.update(|info| {
            (info.status, info.started_at) = (JobStatus::Running, Some(Timestamp::now()));
        });
        if !is_started {
            return Err(UserDataError::Cancelled);
        }
        let file = self.inventory.create_file(&id)?;
        let reserve = |bytes: u64| self.inventory.reserve(&id, bytes);
        let totals = archive::write(&self.engine, user, caller, file, job, &reserve)?;
        let message = format!("{} row(s) in {} table(s)", totals.rows, totals.tables);
        self.inventory.complete(&id, totals.bytes, message)?;
        job.update(|info| info.bytes = totals.bytes);
        if !job.finish(JobStatus::Completed, None) {
            return Err(UserDataError::Cancelled);
        }
        Ok(())
    }
}
