//! Generates the commands of EXECUTE FOR ALL USERS, and the steps that its writes carry.

use kalam_model::{
    AllUsersCommand, AllUsersJob, Command, ErrorCode, JobError, JobProgress, JobStep,
};
use kalam_store::all_users_jobs;

use super::LogGenerator;
use crate::support::user;

impl LogGenerator {
    pub(super) fn all_users_job(&mut self) -> Option<Command> {
        let Some(job) = self.recent_job() else {
            return self.start_job();
        };
        let at = self.time();
        let failure = JobError {
            code: ErrorCode::Conflict,
            message: "conflict".to_owned(),
        };
        let error = self.one_in(2).then_some(failure);
        let command = match self.random.below(9) {
            0 => return self.start_job(),
            1 | 2 => AllUsersCommand::Run { at, error },
            3 => AllUsersCommand::Finish { at, error },
            4 => AllUsersCommand::Cancel { at },
            _ => AllUsersCommand::Advance {
                after: job.progress.last_user,
                until: self.account(),
                accounts: 2,
                failures: Vec::from_iter(error.map(|error| (self.account(), error))),
            },
        };
        let job = job.id;
        Some(Command::AllUsers { job, command })
    }

    pub(super) fn job_step(&mut self) -> Option<Box<JobStep>> {
        Some(Box::new(JobStep {
            job: self.recent_job()?.id,
            user: self.account(),
            rows: 1 + self.random.below(3),
        }))
    }

    fn start_job(&mut self) -> Option<Command> {
        let id = format!("{}{}", AllUsersJob::ID_PREFIX, self.random.below(20));
        let job = Box::new(AllUsersJob {
            id: id.clone(),
            number: 0,
            request_hash: self.random.below(2),
            started_by: user("root"),
            table: self.table(|_| true)?.id,
            summary: "EXECUTE FOR ALL USERS".to_owned(),
            created_at: self.time(),
            accounts: 4,
            progress: JobProgress::default(),
        });
        let statement = vec![7];
        let command = AllUsersCommand::Start { job, statement };
        Some(Command::AllUsers { job: id, command })
    }

    /// Returns the newest job. It usually returns `None` if that job has finished.
    fn recent_job(&mut self) -> Option<AllUsersJob> {
        let mut jobs = all_users_jobs::all(&self.fixture.store.snapshot()).unwrap();
        jobs.pop()
            .filter(|job| job.progress.finished_at.is_none() || self.one_in(6))
    }
}
