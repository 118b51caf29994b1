//! `apply` lets a job of EXECUTE FOR ALL USERS change each user at most once.

use std::sync::Arc;

use kalam_engine::Table;
use kalam_model::{
    AllUsersCommand, AllUsersJob, ApplyResult, Authentication, Command, ErrorCode, JobError,
    JobProgress, JobStep, MetaCommand, Rejection, Role, Scope, TableKind, UserRecord, WriteCommand,
};
use kalam_store::all_users_jobs::{FAILURES, JOBS, STATEMENTS, STEPS};
use kalam_store::restored_database;

use crate::support::{Fixture, at, insert, table_write, user, write};

const ID: &str = "AU-1";
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// A database with an unfinished job, and the dropped accounts `a` to `d`.
struct Running {
    fixture: Fixture,
    table: Arc<Table>,
}

impl Running {
    fn new() -> Self {
        let (mut fixture, table) = Fixture::with_table(TableKind::User);
        fixture.commit(["a", "b", "c", "d"].map(|name| {
            let user = account(name);
            Command::Meta(MetaCommand::CreateUser { user })
        }));
        let job = Box::new(AllUsersJob {
            id: ID.to_owned(),
            number: 0,
            request_hash: 0,
            started_by: user("root"),
            table: table.def.id.clone(),
            summary: String::new(),
            created_at: at(0),
            accounts: 4,
            progress: JobProgress::default(),
        });
        let (mut running, statement) = (Self { fixture, table }, vec![1, 2]);
        let started = running.change(AllUsersCommand::Start { job, statement });
        assert_eq!(started, ApplyResult::Done);
        running
    }

    fn change(&mut self, command: AllUsersCommand) -> ApplyResult {
        let job = ID.to_owned();
        let command = Command::AllUsers { job, command };
        self.fixture.commit([command]).remove(0)
    }

    /// Inserts the rows with these ids as a step of the job, and returns whether they were written.
    fn step(&mut self, name: &str, ids: &[i64]) -> bool {
        let rows = ids.iter().map(|id| insert(*id, "")).collect();
        let part = table_write(self.table.def.number, &Scope::User(user(name)), rows);
        let applied = self.fixture.write(WriteCommand {
            job_step: Some(Box::new(JobStep {
                job: ID.to_owned(),
                user: user(name),
                rows: 1,
            })),
            ..write(at(0), vec![part])
        });
        matches!(applied, ApplyResult::Written(_))
    }

    fn progress(&self) -> Option<JobProgress> {
        let job = JOBS.get(&self.fixture.store.snapshot(), ID).unwrap();
        job.map(|job| job.progress)
    }
}

pub fn account(name: &str) -> UserRecord {
    UserRecord {
        id: user(name),
        role: Role::User,
        email: None,
        authentication: Authentication::Internal,
        storage_id: None,
        version: 1,
        revision: 1,
        created_at: at(0),
        updated_at: at(0),
        deleted_at: Some(at(0)),
        purged_at: None,
        last_seen: None,
        impersonation: None,
        is_isolated: false,
        quota: None,
        is_email_verified: false,
        is_self_registered: false,
        default_table_type: None,
        uses_own_rows: false,
        uses_all_rows: false,
    }
}

#[test]
fn a_user_is_changed_once_and_counted_once() {
    let mut running = Running::new();
    assert!(!running.step("a", &[1, 1]), "a duplicate key");
    assert!(running.step("a", &[1]));
    assert!(!running.step("a", &[2]));
    assert!(running.step("c", &[1]));
    let error = JobError {
        code: ErrorCode::Conflict,
        message: String::new(),
    };
    let advance = AllUsersCommand::Advance {
        after: None,
        until: user("b"),
        accounts: 2,
        failures: vec![(user("a"), error.clone()), (user("b"), error)],
    };
    assert_eq!(running.change(advance.clone()), ApplyResult::Done);
    let stale = ApplyResult::Rejected(Rejection::Stale);
    assert_eq!(running.change(advance), stale);
    let backwards = AllUsersCommand::Advance {
        after: Some(user("b")),
        until: user("a"),
        accounts: 0,
        failures: Vec::new(),
    };
    assert_eq!(running.change(backwards), stale);
    for name in ["a", "b", "c"] {
        assert!(!running.step(name, &[3]), "{name}");
    }

    running.change(AllUsersCommand::Cancel { at: at(0) });
    assert!(!running.step("d", &[1]));
    let done = running.progress().unwrap();
    assert_eq!(
        (done.rows, done.changed_users, done.failed_users),
        (2, 2, 1)
    );
    assert_eq!(done.later_users, [user("c")]);
    let snapshot = running.fixture.store.snapshot();
    assert!(STEPS.all(&snapshot).unwrap().is_empty());
    assert!(STATEMENTS.all(&snapshot).unwrap().is_empty());
    assert_eq!(FAILURES.all(&snapshot).unwrap().len(), 1);

    for (days, is_kept) in [(1, true), (8, false)] {
        let before = at(days * DAY_MS);
        running.fixture.commit([Command::PurgeRequests { before }]);
        assert_eq!(running.progress().is_some(), is_kept);
        let failures = FAILURES.all(&running.fixture.store.snapshot()).unwrap();
        assert_eq!(failures.len(), usize::from(is_kept));
    }
}

#[test]
fn a_purged_user_gets_no_rows() {
    let mut running = Running::new();
    running
        .fixture
        .commit([Command::Meta(MetaCommand::PurgeUser {
            id: user("a"),
            revision: 1,
            at: at(1),
        })]);
    assert!(!running.step("a", &[1]));
    assert!(running.step("b", &[1]));
}

#[test]
fn a_restored_database_does_not_continue_a_job() {
    let directory = tempfile::tempdir().unwrap();
    let store = kalam_store::Store::open(directory.path(), &Default::default()).unwrap();
    let job = JOBS.get(&Running::new().fixture.store.snapshot(), ID);
    let mut batch = store.batch();
    JOBS.put(&mut batch, ID, &job.unwrap().unwrap());
    batch.commit(kalam_store::Sync::No).unwrap();
    restored_database::detach(&store).unwrap();
    let job = JOBS.get(&store.snapshot(), ID).unwrap().unwrap();
    assert!(job.progress.is_cancelled && job.progress.finished_at.is_some());
}
