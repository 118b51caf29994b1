//! Runs the jobs of EXECUTE FOR ALL USERS on a single node or a cluster's leader, one job at a time and oldest first.
//!
//! The runner keeps no state of its own, so it can be stopped at any moment. `apply` ignores a write for a user that the
//! job has already changed, so a page of accounts can be repeated after any error, even while a former leader still runs.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kalam_engine::cluster::UserRows;
use kalam_engine::{ReadView, Table};
use kalam_model::{
    AllUsersCommand, AllUsersJob, Caller, ErrorCode, JobError, Timestamp, UserId, UserRecord,
};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::long_polls;
use kalam_query::request::statement_env::{ExecutorState, RequestMeta, StatementEnv};
use kalam_query_runtime::Error;
use kalam_sql::statement::Statement;
use kalam_store::all_users_jobs::{self, JOBS, STATEMENTS};

use super::stored_statement::StoredStatement;
use super::{own_rows, propose};
use crate::statements::commit::{self, CommitUnit};
use crate::statements::dml::Step;
use crate::statements::routines::describe::plain_write;

/// The number of accounts between two updates of a job's position.
const PAGE_ACCOUNTS: usize = 256;

/// The number of users whose statements run concurrently, so that they share fsyncs.
const CONCURRENT_USERS: usize = 32;

/// The pause after an error that concerns the whole server.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The interval at which a job checks whether the lock of its table has been released.
const REWRITE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs jobs until the future is dropped. It uses no CPU while there are none.
pub(crate) async fn run(state: Arc<ExecutorState>) {
    let mut changes = state.engine.watch_all_users_jobs();
    loop {
        changes.mark_unchanged();
        match Box::pin(run_queued(&state)).await {
            Ok(()) => changes
                .changed()
                .await
                .expect("the engine has the sender, and `state` has the engine"),
            Err(error) => {
                let code = error.code();
                tracing::warn!(%code, "EXECUTE FOR ALL USERS was interrupted and will continue");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Runs the unfinished jobs for as long as this node is the one that runs jobs.
async fn run_queued(state: &ExecutorState) -> Result<(), Error> {
    let engine = &state.engine;
    let jobs = all_users_jobs::all(&engine.snapshot())?;
    for queued in jobs {
        if queued.progress.finished_at.is_some() {
            continue;
        }
        let Some(bytes) = STATEMENTS.get(&engine.snapshot(), &queued.id)? else {
            continue;
        };
        let stored = StoredStatement::decode(&bytes)?;
        let prepared = Prepared::of(&stored.sql);
        loop {
            if !engine.runs_jobs() {
                return Ok(());
            }
            engine.catch_up_with(UserRows::All, Duration::ZERO).await?;
            let job = JOBS.get(&engine.snapshot(), &queued.id)?;
            let Some(job) = job.filter(|job| job.progress.finished_at.is_none()) else {
                break;
            };
            let page = Box::pin(run_page(state, &job, &stored, &prepared));
            let Some(command) = long_polls::write(stored.sql.len(), page).await? else {
                tokio::time::sleep(REWRITE_POLL_INTERVAL).await;
                continue;
            };
            // If the command is stale, the next round reads the newer state.
            propose(engine, &job.id, command).await?;
        }
    }
    Ok(())
}

/// Runs the job's statement for the next page of accounts, and returns the command that records the outcome.
/// Returns `None` if the page must be repeated, because a schema transaction has interfered with it.
async fn run_page(
    state: &ExecutorState,
    job: &AllUsersJob,
    stored: &StoredStatement,
    prepared: &Result<Prepared, Error>,
) -> Result<Option<AllUsersCommand>, Error> {
    let (at, progress) = (Timestamp::now(), &job.progress);
    if progress.started_at.is_none() {
        return Ok(Some(AllUsersCommand::Run { at, error: None }));
    }
    let after = progress.last_user.clone();
    let accounts = state.engine.users().page(after.as_ref(), PAGE_ACCOUNTS)?;
    let Some(until) = accounts.last().map(|account| account.id.clone()) else {
        return Ok(Some(AllUsersCommand::Finish { at, error: None }));
    };
    let admin = state.engine.users().active(&job.started_by)?;
    let page = match Page::new(state, job, stored, prepared, admin) {
        Ok(page) => page,
        Err(error) => {
            let error = Some(error);
            return Ok(Some(AllUsersCommand::Finish { at, error }));
        }
    };
    if state.engine.catalog().is_locked(page.table.def.number) {
        return Ok(None);
    }
    let outcome = page.run(&accounts).await;
    if page.may_have_met_rewrite().await? {
        return Ok(None);
    }
    match outcome {
        Ok(failures) => Ok(Some(AllUsersCommand::Advance {
            after,
            until,
            accounts: accounts.len() as u64,
            failures,
        })),
        // A full disk needs an administrator, so `system.jobs` shows it.
        Err(error) if error.code() == ErrorCode::DiskFull && progress.error.is_none() => {
            let error = Some(job_error(&error));
            Ok(Some(AllUsersCommand::Run { at, error }))
        }
        Err(error) => Err(error),
    }
}

/// The inputs for running a job's statement on one page of accounts.
struct Page<'a> {
    state: &'a ExecutorState,
    job: &'a str,
    stored: &'a StoredStatement,
    prepared: &'a Prepared,
    write: &'a Statement,
    /// `write` without its calls of stored functions.
    plain: Statement,
    table: Arc<Table>,
    admin: Caller,
}

impl<'a> Page<'a> {
    /// Fails if the job cannot continue. `admin` is the account that started it, unless that has been dropped.
    fn new(
        state: &'a ExecutorState,
        job: &'a AllUsersJob,
        stored: &'a StoredStatement,
        prepared: &'a Result<Prepared, Error>,
        admin: Option<Arc<UserRecord>>,
    ) -> Result<Self, JobError> {
        let prepared = prepared.as_ref().map_err(job_error)?;
        let Statement::ExecuteForAllUsers(write) = &prepared.parsed.statement else {
            return Err(job_error(&Error::internal("a job has another statement")));
        };
        let Some(admin) = admin.filter(|admin| admin.role.is_admin()) else {
            return Err(JobError {
                code: ErrorCode::PermissionDenied,
                message: format!("'{}' is no longer an administrator", job.started_by),
            });
        };
        let table = state.engine.catalog().table(&job.table).cloned();
        let table = table.filter(|table| stored.writes(&table.def) && !table.def.has_one_scope());
        let Some(table) = table else {
            return Err(JobError {
                code: ErrorCode::TableNotFound,
                message: format!("`{}` was dropped or renamed", job.table),
            });
        };
        let admin = Caller::new(admin.id.clone(), admin.role.min(stored.role));
        let step = Step {
            env: StatementEnv::new(
                state,
                &admin,
                stored.namespace.clone(),
                RequestMeta::default(),
            ),
            prepared,
            statement: write,
        };
        let plain = plain_write(&step).map_err(|error| job_error(&error))?;
        let plain = plain.map_or_else(|| Statement::clone(write), Cow::into_owned);
        drop(step);
        Ok(Self {
            state,
            job: &job.id,
            stored,
            prepared,
            write,
            plain,
            table,
            admin,
        })
    }

    /// Returns the users for whom the statement has failed. An error concerns the server, and the page must be repeated.
    async fn run(&self, accounts: &[UserRecord]) -> Result<Vec<(UserId, JobError)>, Error> {
        let mut failures = Vec::new();
        let owners = self.owners(accounts, &mut failures).await?;
        for chunk in owners.chunks(CONCURRENT_USERS) {
            // Build a list, because a chain of closures would prevent the future from being `Send`.
            let mut writes = Vec::new();
            for owner in chunk {
                writes.push(self.write_for(owner));
            }
            let outcomes = join_all(writes).await;
            for (owner, mut outcome) in chunk.iter().zip(outcomes) {
                if outcome.as_ref().is_err_and(may_succeed_alone) {
                    outcome = self.write_for(owner).await;
                }
                match outcome {
                    Ok(()) => {}
                    Err(error) if concerns_server(&error) => return Err(error),
                    Err(error) => failures.push((owner.user.clone(), user_error(&error))),
                }
            }
        }
        Ok(failures)
    }

    /// Returns whether the table may have been locked since the page was created. That rejects the page's writes, and a
    /// rewritten table has no rows, so the page can have skipped users without an error.
    async fn may_have_met_rewrite(&self) -> Result<bool, Error> {
        let (engine, def) = (&self.state.engine, &self.table.def);
        engine.catch_up_with(UserRows::None, Duration::ZERO).await?;
        let catalog = engine.catalog();
        Ok(catalog.is_locked(def.number)
            || (catalog.table_by_number(def.number))
                .is_none_or(|now| now.def.schema_version != def.schema_version))
    }

    /// Returns a caller for each account that the statement may affect. Dropped accounts are included until they are
    /// purged. An account that has rows, and that the administrator may not impersonate, is added to `failures`.
    async fn owners(
        &self,
        accounts: &[UserRecord],
        failures: &mut Vec<(UserId, JobError)>,
    ) -> Result<Vec<Caller>, Error> {
        let (view, mut owners) = (ReadView::now(&self.state.engine), Vec::new());
        for account in accounts {
            if account.purged_at.is_some() {
                continue;
            }
            let owner = self.admin.acting_as(account.id.clone(), account.role);
            if !self.admin.may_impersonate(account) {
                if self.would_use_rows(&view, &owner).await? {
                    let action = "this account has rows, so only the role `system` can run the statement for all users";
                    let error = job_error(&Error::permission_denied(action));
                    failures.push((owner.user, error));
                }
            } else if matches!(self.plain, Statement::Insert(_))
                || self.has_rows(&view, &owner, &self.table).await?
            {
                owners.push(owner);
            }
        }
        Ok(owners)
    }

    /// Returns whether an account has rows in a table that the statement reads or writes.
    async fn would_use_rows(&self, view: &ReadView, owner: &Caller) -> Result<bool, Error> {
        let mut ids = own_rows::per_user_tables(&view.catalog, &self.stored.namespace, &self.plain);
        ids.insert(self.table.def.id.clone());
        for id in &ids {
            if let Some(table) = view.catalog.table(id)
                && self.has_rows(view, owner, table).await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn has_rows(
        &self,
        view: &ReadView,
        owner: &Caller,
        table: &Arc<Table>,
    ) -> Result<bool, Error> {
        let permissions = view.permissions(self.state.engine.policy_cache(), owner);
        let reader = permissions.reader(table, self.stored.now).await?;
        Ok(reader.count_rows_up_to(0)? != Some(0))
    }

    /// Runs the statement for one user, as EXECUTE AS USER would, unless the job no longer needs that.
    async fn write_for(&self, owner: &Caller) -> Result<(), Error> {
        let (state, stored) = (self.state, self.stored);
        if !all_users_jobs::is_pending(&state.engine.snapshot(), self.job, &owner.user)? {
            return Ok(());
        }
        let meta = RequestMeta {
            rounded: stored.rounded.as_ref(),
            settings: stored.settings,
            ..RequestMeta::default()
        };
        let env = StatementEnv {
            sql: &stored.sql,
            params: &stored.params,
            now: stored.now,
            // A node that loses the leadership leaves the rest to the next leader's runner.
            is_forwarded: true,
            ..StatementEnv::new(state, owner, stored.namespace.clone(), meta)
        };
        let step = Step {
            env,
            prepared: self.prepared,
            statement: self.write,
        };
        let unit = CommitUnit::ForAllUsers {
            step: &step,
            job: self.job,
            table: &self.table.def,
        };
        Box::pin(commit::run(&step.env, unit, None, None)).await?;
        Ok(())
    }
}

/// Returns whether the statements of other users may have taken the memory or the time that a statement lacked.
fn may_succeed_alone(error: &Error) -> bool {
    matches!(
        error.code(),
        ErrorCode::ResultTooLarge | ErrorCode::StatementTimeout
    )
}

fn concerns_server(error: &Error) -> bool {
    matches!(error, Error::Engine(kalam_engine::Error::Locked { .. }))
        || matches!(
            error.code(),
            ErrorCode::DiskFull
                | ErrorCode::ShuttingDown
                | ErrorCode::LeaderNotAvailable
                | ErrorCode::ClusterUnavailable
        )
}

fn job_error(error: &Error) -> JobError {
    let (code, message) = error.for_job();
    JobError { code, message }
}

/// Returns the error to store for a user. The record outlasts the user's erasure, so a message that can quote a value loses
/// everything from its first to its last quote or digit.
fn user_error(error: &Error) -> JobError {
    let mut stored = job_error(error);
    let is_value = |c: char| matches!(c, '\'' | '"' | '`') || c.is_ascii_digit();
    let may_quote = matches!(
        stored.code,
        ErrorCode::SqlExecutionError | ErrorCode::InvalidSql | ErrorCode::InvalidInput
    );
    if may_quote && let Some(start) = stored.message.find(is_value) {
        let last = stored.message.rfind(is_value).filter(|last| *last > start);
        let end = last.map_or(stored.message.len(), |last| last + 1);
        stored.message.replace_range(start..end, "…");
    }
    stored
}
