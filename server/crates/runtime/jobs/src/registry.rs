//! The list of jobs since startup, for `system.jobs` and KILL JOB. It is kept in memory only: after a restart, the
//! remaining work is derived from the data.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use kalam_model::{
    AllUsersJob, ErrorCode, JobProgress, MemberId, SeqId, TableId, Timestamp, UserId,
};
use kalam_state::Error;
use parking_lot::Mutex;
use tokio::sync::watch;

/// The number of jobs that are kept in the list. It also limits the unfinished jobs that statements may queue.
const JOBS_MAX: usize = 1_000;

/// The number of random hexadecimal digits in a job id from a cluster. The digits before them are the id of the node.
const RANDOM_DIGITS: usize = 9;

/// The type of a background job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobKind {
    Flush,
    Compact,
    Check,
    /// Builds an index, or removes its stale entries.
    Index,
    Backup,
    /// Stages a restore of the database, or restores one user's rows.
    Restore,
    UserExport,
    /// Removes the rows that purged users own in SHARED tables.
    UserPurge,
    /// Removes the data of purged users from this node's files.
    UserErasure,
}

impl JobKind {
    pub const ALL: [Self; 9] = [
        Self::Flush,
        Self::Compact,
        Self::Check,
        Self::Index,
        Self::Backup,
        Self::Restore,
        Self::UserExport,
        Self::UserPurge,
        Self::UserErasure,
    ];

    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Flush => "flush",
            Self::Compact => "compact",
            Self::Check => "check",
            Self::Index => "index",
            Self::Backup => "backup",
            Self::Restore => "restore",
            Self::UserExport => "user_export",
            Self::UserPurge => "user_purge",
            Self::UserErasure => "user_erasure",
        }
    }

    const fn prefix(self) -> &'static str {
        match self {
            Self::Flush => "FL",
            Self::Compact => "CO",
            Self::Check => "CK",
            Self::Index => "IX",
            Self::Backup => "BK",
            Self::Restore => "RS",
            Self::UserExport => "UE",
            Self::UserPurge => "UP",
            Self::UserErasure => "ER",
        }
    }
}

/// The state of a job, as shown in `system.jobs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum JobStatus {
    Queued,
    Running,
    /// All remaining work is waiting for an unavailable storage.
    Retrying,
    Completed,
    Failed,
    Cancelled,
}

impl JobStatus {
    /// Returns the status of an EXECUTE FOR ALL USERS, which is stored in the database instead of this list.
    #[must_use]
    pub fn of_progress(progress: &JobProgress) -> Self {
        match (progress.finished_at, &progress.error) {
            (None, _) if progress.started_at.is_none() => Self::Queued,
            (None, None) => Self::Running,
            (None, Some(_)) => Self::Retrying,
            (Some(_), _) if progress.is_cancelled => Self::Cancelled,
            (Some(_), None) if progress.failed_users == 0 => Self::Completed,
            (Some(_), _) => Self::Failed,
        }
    }

    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Queued => "queued",
            Self::Running => "running",
            Self::Retrying => "retrying",
            Self::Completed => "completed",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }
}

/// Adds the names of a table to the parameters of a job. Clients read either `table`, or `table_id` and `table_name`.
#[must_use]
pub fn table_job_parameters(table: &TableId, mut others: serde_json::Value) -> serde_json::Value {
    others["table"] = table.to_string().into();
    others["table_id"] = table.to_string().into();
    others["table_name"] = table.name.to_string().into();
    others
}

/// A snapshot of a job's status and progress.
#[derive(Clone, Debug)]
pub struct JobInfo {
    pub id: String,
    pub kind: JobKind,
    pub status: JobStatus,
    /// A JSON object.
    pub parameters: serde_json::Value,
    /// The completed fraction of the work, from 0 to 1.
    pub progress: f64,
    /// The number of rows moved out of RocksDB.
    pub flushed_rows: u64,
    /// The number of index entries added or removed.
    pub entries: u64,
    /// The number of files written or checked. `bytes` is their total size.
    pub files: u64,
    pub bytes: u64,
    /// The outcome so far, for a job that the counters above do not describe.
    pub summary: Option<JobSummary>,
    /// The path and error of each unreadable segment, by segment name.
    pub damaged: BTreeMap<SeqId, (String, String)>,
    /// The reason why the job failed or is waiting, worded for administrators.
    pub error: Option<(ErrorCode, String)>,
    /// The parts that the other members of a cluster do after the leader has done its own.
    pub nodes: BTreeMap<MemberId, NodeProgress>,
    pub created_at: Timestamp,
    pub started_at: Option<Timestamp>,
    pub finished_at: Option<Timestamp>,
}

/// The `result` and `message` of a job in `system.jobs`.
#[derive(Clone, Debug)]
pub struct JobSummary {
    pub result: serde_json::Value,
    pub message: String,
}

/// The state of one member's part of a job, as shown in `system.job_nodes`.
#[derive(Clone, Debug)]
pub struct NodeProgress {
    pub status: JobStatus,
    /// The reason why the part failed, worded for administrators.
    pub error: Option<String>,
    pub started_at: Timestamp,
    pub finished_at: Option<Timestamp>,
}

/// The number of jobs that have finished since startup, by the names of their type and status.
type FinishedCounts = Arc<Mutex<BTreeMap<(&'static str, &'static str), u64>>>;

/// A handle to a job. Clones refer to the same job.
#[derive(Clone)]
pub struct Job(watch::Sender<JobInfo>, FinishedCounts);

impl Job {
    #[must_use]
    pub fn info(&self) -> JobInfo {
        self.read(JobInfo::clone)
    }

    /// Waits until the job has finished, or is blocked by an unavailable storage.
    pub async fn settled(&self) -> JobInfo {
        let is_settled =
            |info: &JobInfo| !matches!(info.status, JobStatus::Queued | JobStatus::Running);
        self.0
            .subscribe()
            .wait_for(is_settled)
            .await
            .expect("the job itself is a sender")
            .clone()
    }

    /// Waits until the job has completed, has failed or is cancelled.
    pub(crate) async fn finished(&self) {
        let _ = self
            .0
            .subscribe()
            .wait_for(|info| info.finished_at.is_some())
            .await;
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&JobInfo) -> T) -> T {
        read(&self.0.borrow())
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.0.same_channel(&other.0)
    }

    pub fn is_finished(&self) -> bool {
        self.read(|info| info.finished_at.is_some())
    }

    /// Returns whether the job failed because this node lost the leadership.
    pub(crate) fn was_interrupted(&self) -> bool {
        self.read(|info| {
            info.status == JobStatus::Failed
                && matches!(info.error, Some((ErrorCode::ClusterUnavailable, _)))
        })
    }

    /// Modifies the job's info. If the job has finished, changes nothing and returns false.
    pub fn update(&self, change: impl FnOnce(&mut JobInfo)) -> bool {
        self.0
            .send_if_modified(|info| info.finished_at.is_none().then(|| change(info)).is_some())
    }

    /// Shows a purge or an erasure as running for these users.
    pub fn run_for_users(&self, users: &[UserId]) {
        self.update(|info| {
            (info.status, info.parameters) =
                (JobStatus::Running, serde_json::json!({"users": users}));
            info.started_at.get_or_insert_with(Timestamp::now);
            info.summary = Some(JobSummary {
                result: serde_json::json!({"users": users.len()}),
                message: format!("{} user(s)", users.len()),
            });
        });
    }

    pub fn finish(&self, status: JobStatus, error: Option<(ErrorCode, String)>) -> bool {
        self.update(|info| {
            (info.status, info.error, info.finished_at) = (status, error, Some(Timestamp::now()));
            if status == JobStatus::Completed {
                info.progress = 1.0;
            }
            let key = (info.kind.as_str(), status.as_str());
            *self.1.lock().entry(key).or_default() += 1;
        })
    }

    pub fn fail(&self, error: &Error) {
        self.finish(
            JobStatus::Failed,
            Some((error.code(), error.for_administrators())),
        );
    }
}

/// The most recent jobs, oldest first.
pub struct Jobs {
    list: Mutex<VecDeque<Job>>,
    finished: FinishedCounts,
    /// The id of this node, if it is a cluster member.
    member: Option<MemberId>,
}

impl Jobs {
    pub(crate) fn new(member: Option<MemberId>) -> Self {
        Self {
            list: Mutex::default(),
            finished: Arc::default(),
            member,
        }
    }

    /// Returns the number of jobs with this type and status. For a final status, it counts all jobs since startup,
    /// including those that have left the list.
    #[must_use]
    pub fn count(&self, kind: JobKind, status: JobStatus) -> u64 {
        let key = (kind.as_str(), status.as_str());
        if let Some(finished) = self.finished.lock().get(&key) {
            return *finished;
        }
        let matches = |info: &JobInfo| info.kind == kind && info.status == status;
        let jobs = self.list.lock();
        jobs.iter().filter(|job| job.read(matches)).count() as u64
    }

    /// Counts an EXECUTE FOR ALL USERS that this node has finished or cancelled.
    pub fn record_all_users_outcome(&self, status: JobStatus) {
        let key = (AllUsersJob::TYPE, status.as_str());
        *self.finished.lock().entry(key).or_default() += 1;
    }

    /// Returns the number of outcomes with this status that were recorded since startup.
    #[must_use]
    pub fn all_users_outcomes(&self, status: JobStatus) -> u64 {
        let key = (AllUsersJob::TYPE, status.as_str());
        self.finished.lock().get(&key).copied().unwrap_or(0)
    }

    /// Returns the node that a job id from a cluster names.
    #[must_use]
    pub fn node_of(id: &str) -> Option<MemberId> {
        let (_, digits) = id.split_once('-')?;
        let member = digits.get(..digits.len().checked_sub(RANDOM_DIGITS)?)?;
        u32::from_str_radix(member, 16).ok().map(MemberId)
    }

    #[must_use]
    pub fn all(&self) -> Vec<JobInfo> {
        self.list.lock().iter().map(Job::info).collect()
    }

    /// Cancels a job. It stops within a few thousand rows, and its completed work is not undone.
    pub fn kill(&self, id: &str) -> Result<(), Error> {
        match self
            .list
            .lock()
            .iter()
            .find(|job| job.read(|info| info.id == id))
        {
            Some(job) if job.finish(JobStatus::Cancelled, None) => Ok(()),
            Some(_) => Err(Error::JobFinished(id.to_owned())),
            None => Err(Error::JobNotFound(id.to_owned())),
        }
    }

    /// Fails if too many jobs are unfinished. Automatic jobs skip this check, because each table has at most two per Raft group.
    pub fn check_capacity(&self) -> Result<(), Error> {
        let unfinished = self
            .list
            .lock()
            .iter()
            .filter(|job| !job.is_finished())
            .count();
        if unfinished < JOBS_MAX {
            Ok(())
        } else {
            Err(Error::TooManyJobs)
        }
    }

    pub fn add(&self, kind: JobKind, parameters: serde_json::Value) -> Result<Job, Error> {
        self.push(&mut self.list.lock(), kind, parameters)
    }

    /// Returns the job with these parameters, and creates it if it does not exist or was interrupted.
    pub(crate) fn find_or_add(
        &self,
        kind: JobKind,
        parameters: serde_json::Value,
    ) -> Result<Job, Error> {
        let mut jobs = self.list.lock();
        match jobs
            .iter()
            .filter(|job| !job.was_interrupted())
            .find(|job| job.read(|info| info.kind == kind && info.parameters == parameters))
        {
            Some(job) => Ok(job.clone()),
            None => self.push(&mut jobs, kind, parameters),
        }
    }

    fn push(
        &self,
        jobs: &mut VecDeque<Job>,
        kind: JobKind,
        parameters: serde_json::Value,
    ) -> Result<Job, Error> {
        let random = getrandom::u64().map_err(|_| Error::Random)?;
        while jobs.len() >= JOBS_MAX
            && let Some(oldest_finished) = jobs.iter().position(Job::is_finished)
        {
            jobs.remove(oldest_finished);
        }
        let digits = match self.member {
            Some(member) => format!("{:03x}{:09x}", member.0, random >> (64 - 4 * RANDOM_DIGITS)),
            None => format!("{:012x}", random >> 16),
        };
        let info = watch::Sender::new(JobInfo {
            id: format!("{}-{digits}", kind.prefix()),
            kind,
            status: JobStatus::Queued,
            parameters,
            progress: 0.0,
            flushed_rows: 0,
            entries: 0,
            files: 0,
            bytes: 0,
            summary: None,
            damaged: BTreeMap::new(),
            error: None,
            nodes: BTreeMap::new(),
            created_at: Timestamp::now(),
            started_at: None,
            finished_at: None,
        });
        let job = Job(info, Arc::clone(&self.finished));
        jobs.push_back(job.clone());
        Ok(job)
    }

    /// Removes a job from the list, and cancels it if it is unfinished.
    pub fn remove(&self, id: &str) {
        let mut jobs = self.list.lock();
        let position = jobs.iter().position(|job| job.read(|info| info.id == id));
        if let Some(job) = position.and_then(|position| jobs.remove(position)) {
            job.finish(JobStatus::Cancelled, None);
        }
    }

    /// Returns the unfinished jobs of one type.
    pub(crate) fn unfinished(&self, kind: JobKind) -> Vec<Job> {
        self.list
            .lock()
            .iter()
            .filter(|job| job.read(|info| info.kind == kind && info.finished_at.is_none()))
            .cloned()
            .collect()
    }

    pub(crate) fn fail_unfinished(&self, error: &Error) {
        self.list.lock().iter().for_each(|job| job.fail(error));
    }
}
