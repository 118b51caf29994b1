//! The stored state of EXECUTE FOR ALL USERS, and the commands that change it.
//!
//! A job visits the accounts in name order, one page at a time. Each user's write carries a [`JobStep`], which is stored
//! atomically with the rows. [`AllUsersCommand::Advance`] then replaces the steps of the page with a new position. A write
//! is ignored if its user has a step or is not after the position, so no user is changed twice.

use kalam_link_core::{ErrorCode, UserId};
use serde::{Deserialize, Serialize};

use crate::object_name::TableId;
use crate::timestamp::Timestamp;

/// The description and progress of one EXECUTE FOR ALL USERS.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllUsersJob {
    pub id: String,
    /// The position in the queue of jobs. `apply` assigns it.
    pub number: u64,
    /// The hash of the request, if the id was derived from a request id.
    pub request_hash: u64,
    /// The administrator who started the job.
    pub started_by: UserId,
    pub table: TableId,
    /// The start of the statement, without its literals.
    pub summary: String,
    pub created_at: Timestamp,
    /// The number of accounts when the job was created.
    pub accounts: u64,
    pub progress: JobProgress,
}

impl AllUsersJob {
    /// The start of every job id.
    pub const ID_PREFIX: &str = "AU-";

    /// The `job_type` in `system.jobs`, and the label `type` in metrics.
    pub const TYPE: &str = "all_users";

    /// The maximum number of unfinished jobs.
    pub const UNFINISHED_MAX: usize = 100;

    /// The maximum number of stored jobs. A new job replaces the oldest finished one.
    pub const COUNT_MAX: usize = 1_000;
}

/// The part of an [`AllUsersJob`] that changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobProgress {
    pub started_at: Option<Timestamp>,
    pub finished_at: Option<Timestamp>,
    pub is_cancelled: bool,
    /// The reason why an unfinished job waits, or why a finished job has stopped early.
    pub error: Option<JobError>,
    /// The position: the job is done with every account up to this name.
    pub last_user: Option<UserId>,
    /// The users after `last_user` that the job had changed when it stopped early.
    pub later_users: Vec<UserId>,
    pub accounts_done: u64,
    pub changed_users: u64,
    pub failed_users: u64,
    pub rows: u64,
}

/// An error of a job, or of its statement for one user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobError {
    pub code: ErrorCode,
    pub message: String,
}

/// The record that a job has changed the rows of a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobStep {
    pub job: String,
    pub user: UserId,
    /// The row count of the statement.
    pub rows: u64,
}

/// The record that a job's statement has failed for a user, whose rows are therefore unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobFailure {
    pub job: String,
    pub user: UserId,
    pub error: JobError,
}

/// A change to a job. All but `Start` are stale if the job has finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AllUsersCommand {
    /// Queues a job. `statement` is what the executor needs to run it, in the executor's own encoding. Idempotent.
    Start {
        job: Box<AllUsersJob>,
        statement: Vec<u8>,
    },
    /// Records that the job has started, and the error that it waits to be resolved, if any.
    Run {
        at: Timestamp,
        error: Option<JobError>,
    },
    /// Moves the position past a page of `accounts` accounts. Stale unless the position is `after`, and `until` is greater.
    Advance {
        after: Option<UserId>,
        until: UserId,
        accounts: u64,
        failures: Vec<(UserId, JobError)>,
    },
    /// Finishes the job. It has an error if it stops before the last account.
    Finish {
        at: Timestamp,
        error: Option<JobError>,
    },
    Cancel {
        at: Timestamp,
    },
}
