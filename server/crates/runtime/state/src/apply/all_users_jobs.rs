//! Applies the commands of EXECUTE FOR ALL USERS, and decides whether a write of such a job is still wanted.

use kalam_model::{
    AllUsersCommand, AllUsersJob, ApplyResult, JobProgress, JobStep, OutboxRecord, Rejection,
    Timestamp,
};
use kalam_store::Batch;
use kalam_store::all_users_jobs::{self, JOBS, STATEMENTS, STEPS, user_group};
use kalam_store::system_records::USERS;

use super::{Applier, ApplyError};

/// How much longer than a request id a finished job is kept, so that an administrator can still read its failures.
const KEPT_LONGER_MS: u64 = 7 * 24 * 60 * 60 * 1_000;

impl Applier {
    pub(super) fn apply_all_users(
        &mut self,
        batch: &mut Batch,
        id: &str,
        command: AllUsersCommand,
    ) -> Result<ApplyResult, ApplyError> {
        match command {
            AllUsersCommand::Start { job, statement } => start(batch, *job, statement)?,
            AllUsersCommand::Run { at, error } => {
                let mut job = unfinished(batch, id)?;
                job.progress.started_at = job.progress.started_at.or(Some(at));
                job.progress.error = error;
                JOBS.put(batch, id, &job);
            }
            AllUsersCommand::Advance {
                after,
                until,
                accounts,
                failures,
            } => {
                let mut job = unfinished(batch, id)?;
                // A position that moved back would let the job change users again.
                if job.progress.last_user != after || after.as_ref() >= Some(&until) {
                    return Err(Rejection::Stale.into());
                }
                job.progress.accounts_done = job.progress.accounts_done.saturating_add(accounts);
                all_users_jobs::advance(batch, job, until, failures)?;
            }
            AllUsersCommand::Finish { at, error } => {
                let mut job = unfinished(batch, id)?;
                job.progress.error = error;
                all_users_jobs::finish(batch, job, at)?;
            }
            AllUsersCommand::Cancel { at } => {
                let job = unfinished(batch, id)?;
                all_users_jobs::cancel(batch, job, at)?;
            }
        }
        if self.layout.is_split()
            && let Some(AllUsersJob {
                id: job, progress, ..
            }) = JOBS.get(batch, id)?
        {
            self.outgoing.push(match progress.finished_at {
                Some(_) => OutboxRecord::JobFinished { job },
                None => OutboxRecord::JobPosition {
                    job,
                    last_user: progress.last_user,
                },
            });
        }
        self.effects.has_changed_all_users_jobs = true;
        self.durable = true;
        Ok(ApplyResult::Done)
    }

    /// Records a step, and returns false if its write must not be applied. A job also writes for dropped users, so their
    /// purge can overtake the write. The write would then leave rows that nothing erases.
    pub(super) fn begin_step(
        &mut self,
        batch: &mut Batch,
        step: &JobStep,
    ) -> Result<bool, ApplyError> {
        if !self.group.is_main() {
            let is_wanted = user_group::claim(batch, self.group, &step.job, &step.user)?;
            self.outgoing
                .extend(is_wanted.then(|| OutboxRecord::JobStep(step.clone())));
            return Ok(is_wanted);
        }
        let account = USERS.get(batch, &step.user)?;
        let is_wanted = account.is_some_and(|account| account.purged_at.is_none())
            && all_users_jobs::is_pending(batch, &step.job, &step.user)?;
        if is_wanted {
            STEPS.put(batch, &(step.job.clone(), step.user.clone()), step);
        }
        Ok(is_wanted)
    }
}

/// Deletes the jobs that have expired, given that the request ids from before `requests_before` have.
pub(super) fn purge(
    batch: &mut Batch,
    requests_before: Timestamp,
) -> Result<(), kalam_store::Error> {
    for job in all_users_jobs::all(&*batch)? {
        let finished_at = job.progress.finished_at;
        if finished_at.is_some_and(|at| at.plus_ms(KEPT_LONGER_MS) < requests_before) {
            all_users_jobs::delete(batch, &job.id)?;
        }
    }
    Ok(())
}

fn start(batch: &mut Batch, mut job: AllUsersJob, statement: Vec<u8>) -> Result<(), ApplyError> {
    let jobs = all_users_jobs::all(&*batch)?;
    if let Some(earlier) = jobs.iter().find(|earlier| earlier.id == job.id) {
        if earlier.request_hash != job.request_hash {
            return Err(Rejection::RequestMismatch.into());
        }
        return Ok(());
    }
    let finished = Vec::from_iter(jobs.iter().filter(|job| job.progress.finished_at.is_some()));
    if jobs.len() - finished.len() >= AllUsersJob::UNFINISHED_MAX {
        return Err(Rejection::ListFull.into());
    }
    if let Some(oldest) = finished
        .first()
        .filter(|_| jobs.len() >= AllUsersJob::COUNT_MAX)
    {
        all_users_jobs::delete(batch, &oldest.id)?;
    }
    job.number = jobs.last().map_or(0, |newest| newest.number + 1);
    job.progress = JobProgress::default();
    JOBS.put(batch, &job.id, &job);
    STATEMENTS.put(batch, &job.id, &statement);
    Ok(())
}

fn unfinished(batch: &Batch, id: &str) -> Result<AllUsersJob, ApplyError> {
    let Some(job) = JOBS.get(batch, id)? else {
        let name = id.to_owned();
        return Err(Rejection::Missing { name }.into());
    };
    if job.progress.finished_at.is_some() {
        return Err(Rejection::Stale.into());
    }
    Ok(job)
}
