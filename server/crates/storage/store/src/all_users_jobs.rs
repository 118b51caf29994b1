//! The records of EXECUTE FOR ALL USERS. [`kalam_model::all_users_job`] describes how they keep a job from changing a
//! user twice.

pub mod user_group;

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use kalam_model::{AllUsersJob, JobError, JobFailure, JobStep, Timestamp, UserId};

use crate::db::{Family, Reader};
use crate::error::Error;
use crate::key_encoding;
use crate::system_records::{self, PrefixOf, Space};
use crate::write_batch::Batch;

/// The jobs by id, including finished ones.
pub const JOBS: Space<str, AllUsersJob> = Space::new(122, "job");
/// The users after a job's position whose rows the job has changed.
pub const STEPS: Space<(String, UserId), JobStep> = Space::new(123, "job step");
/// The statements of the unfinished jobs, in the executor's own encoding.
pub const STATEMENTS: Space<str, Vec<u8>> = Space::new(124, "job statement");
/// The users for whom a job's statement has failed.
pub const FAILURES: Space<(String, UserId), JobFailure> = Space::new(125, "job failure");

impl PrefixOf<(String, UserId)> for String {}

/// Returns all jobs, oldest first.
pub fn all(reader: &impl Reader) -> Result<Vec<AllUsersJob>, Error> {
    let mut jobs = JOBS.all(reader)?;
    jobs.sort_by_key(|job| job.number);
    Ok(jobs)
}

/// Returns the failure of the first user, by name, for whom the job has failed.
pub fn first_failure(reader: &impl Reader, job: &AllUsersJob) -> Result<Option<JobFailure>, Error> {
    let mut first = None;
    FAILURES.visit(reader, &job.id, |failure| {
        first = Some(failure);
        ControlFlow::Break(())
    })?;
    Ok(first)
}

/// Returns whether the job may still change the rows of `user`.
pub fn is_pending(reader: &impl Reader, job: &str, user: &UserId) -> Result<bool, Error> {
    let is_ahead = JOBS.get(reader, job)?.is_some_and(|job| {
        let last_user = job.progress.last_user.as_ref().map(UserId::as_str);
        job.progress.finished_at.is_none() && last_user < Some(user.as_str())
    });
    Ok(is_ahead
        && STEPS
            .get(reader, &(job.to_owned(), user.clone()))?
            .is_none())
}

/// Moves the job's position to `until`. A failure is ignored if another attempt for its user has succeeded.
pub fn advance(
    batch: &mut Batch,
    mut job: AllUsersJob,
    until: UserId,
    failures: Vec<(UserId, JobError)>,
) -> Result<(), Error> {
    let changed = BTreeSet::from_iter(count_steps(batch, &mut job, Some(&until))?);
    for (user, error) in failures {
        if !changed.contains(&user) {
            let key = (job.id.clone(), user.clone());
            let failure = JobFailure {
                job: job.id.clone(),
                user,
                error,
            };
            FAILURES.put(batch, &key, &failure);
            job.progress.failed_users += 1;
        }
    }
    job.progress.last_user = Some(until);
    job.progress.error = None;
    JOBS.put(batch, &job.id, &job);
    Ok(())
}

/// Records a step that a user group has applied. It can arrive after the job has passed its user, or has finished.
pub fn add_relayed_step(batch: &mut Batch, step: &JobStep) -> Result<(), Error> {
    let key = (step.job.clone(), step.user.clone());
    if is_pending(batch, &step.job, &step.user)? {
        STEPS.put(batch, &key, step);
    } else if let Some(mut job) = JOBS.get(batch, &step.job)? {
        job.progress.changed_users += 1;
        job.progress.rows = job.progress.rows.saturating_add(step.rows);
        if job.progress.last_user.as_ref() < Some(&step.user) {
            job.progress.later_users.push(step.user.clone());
            job.progress.later_users.sort();
        } else if FAILURES.get(batch, &key)?.is_some() {
            FAILURES.delete(batch, &key);
            job.progress.failed_users -= 1;
        }
        JOBS.put(batch, &job.id, &job);
    }
    Ok(())
}

/// Finishes a job, after which it changes no more rows.
pub fn finish(batch: &mut Batch, mut job: AllUsersJob, at: Timestamp) -> Result<(), Error> {
    job.progress.later_users = count_steps(batch, &mut job, None)?;
    job.progress.finished_at = Some(at);
    JOBS.put(batch, &job.id, &job);
    STATEMENTS.delete(batch, &job.id);
    Ok(())
}

/// Finishes a job as cancelled.
pub fn cancel(batch: &mut Batch, mut job: AllUsersJob, at: Timestamp) -> Result<(), Error> {
    job.progress.is_cancelled = true;
    job.progress.error = None;
    finish(batch, job, at)
}

/// Deletes a finished job and its failures.
pub fn delete(batch: &mut Batch, id: &str) -> Result<(), Error> {
    JOBS.delete(batch, id);
    batch.clear(Family::Meta, key_encoding::prefix_range(&FAILURES.key(id)))
}

/// Adds the steps up to `until` to the job's counters, deletes them, and returns their users. The search starts at the
/// position, so that it does not have to skip the deletion markers of earlier pages.
fn count_steps(
    batch: &mut Batch,
    job: &mut AllUsersJob,
    until: Option<&UserId>,
) -> Result<Vec<UserId>, Error> {
    let all = key_encoding::prefix_range(&STEPS.key(&job.id));
    let past = |user: &UserId| key_encoding::prefix_end(&STEPS.key(&(&job.id, user)));
    let from = job.progress.last_user.as_ref().map_or(all.start, past);
    let to = until.map_or(all.end, past);
    let mut steps = Vec::<JobStep>::new();
    batch.scan(Family::Meta, &from..&to, &mut |_, bytes| {
        steps.push(system_records::decode("job step", bytes)?);
        Ok(ControlFlow::Continue(()))
    })?;
    let mut users = Vec::with_capacity(steps.len());
    for step in steps {
        job.progress.changed_users += 1;
        job.progress.rows = job.progress.rows.saturating_add(step.rows);
        STEPS.delete(batch, &(step.job, step.user.clone()));
        users.push(step.user);
    }
    Ok(users)
}
