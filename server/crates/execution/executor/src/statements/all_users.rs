//! EXECUTE FOR ALL USERS: checks the statement, queues it as a job, and waits for the job. In a transaction, it is atomic instead.
//!
//! The job is part of the replicated state, so any node can start, await and cancel it. [`runner`] runs it.

pub(crate) mod mixed_owners;
pub(crate) mod notice;
pub(crate) mod own_rows;
pub(crate) mod owners;
pub(crate) mod runner;
mod stored_statement;

use std::ops::ControlFlow;
use std::sync::Arc;

use kalam_engine::{Engine, JobStatus, Table};
use kalam_model::{
    AllUsersCommand, AllUsersJob, ApplyResult, Command, ErrorCode, GroupId, JobProgress, Rejection,
    Role, Timestamp, UserId,
};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::idempotency::RequestKey;
use kalam_query::request::routine_context::RoutineContext;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::{WriteBudget, WriteSet};
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::ast;
use kalam_sql::statement::{Cell, InsertSource, Statement, Write};
use kalam_store::all_users_jobs::{self, JOBS};
use kalam_store::system_records::{EmptyKey, USERS};
use twox_hash::XxHash64;

use super::dml::{self, Step};
use super::routines::describe::plain_write;
use super::transaction::Transaction;
use super::users;
use owners::Owners;
use stored_statement::StoredStatement;

/// The number of tokens of a statement that `system.jobs` shows.
const SUMMARY_TOKENS: usize = 64;

/// Runs `write`, the statement inside EXECUTE FOR ALL USERS. A repeated request waits for the job of the first.
pub(crate) async fn execute(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    write: &Statement,
    key: Option<&RequestKey>,
) -> Result<StatementResult, Error> {
    users::require_admin(env, "execute for all users")?;
    prepared.check_params(env.params)?;
    let engine = &env.state.engine;
    let step = Step {
        env: env.clone(),
        prepared,
        statement: write,
    };
    let plain = plain_write(&step)?
        .ok_or_else(|| Error::unsupported("a write inside WITH in EXECUTE FOR ALL USERS"))?;
    if engine.is_private() {
        check(env, &plain)?;
        return Box::pin(dml::run_for(&step, Owners::AllAsThemselves, key)).await;
    }
    let key = match key {
        Some(key) => key.clone(),
        None => RequestKey::random(env.caller)?,
    };
    let number = XxHash64::oneshot(0, format!("{}\0{}", key.user, key.id).as_bytes());
    let id = format!("{}{number:016x}", AllUsersJob::ID_PREFIX);
    let earlier = JOBS.get(&engine.snapshot(), &id)?;
    match earlier {
        Some(earlier) if earlier.request_hash != key.hash => return Err(key.reused()),
        Some(_) => {}
        None => start(&step, &plain, &id, &key).await?,
    }
    let job = wait(env, &id).await?;
    outcome(env, &plain, job)
}

/// Cancels a job. Once this returns, the job changes no more rows.
pub(crate) async fn kill(env: &StatementEnv<'_>, id: &str) -> Result<(), Error> {
    let engine = &env.state.engine;
    if JOBS.get(&engine.snapshot(), id)?.is_none() {
        return Err(kalam_engine::Error::JobNotFound(id.to_owned()).into());
    }
    let at = Timestamp::now();
    match propose(engine, id, AllUsersCommand::Cancel { at }).await? {
        ApplyResult::Done => Ok(()),
        _ => Err(kalam_engine::Error::JobFinished(id.to_owned()).into()),
    }
}

/// Returns the table of a write that can run for all users.
fn check(env: &StatementEnv<'_>, write: &Statement) -> Result<Arc<Table>, Error> {
    let (catalog, namespace) = (env.catalog(), &env.namespace);
    let reference = write
        .written_table()
        .ok_or(Error::internal("expected a write statement"))?;
    let table = table_lookup::per_user_table(&catalog, env.caller, namespace, reference)?;
    if !write.returning().is_empty() {
        return Err(kalam_sql::parse::all_users::returning_error().into());
    }
    if let Statement::Update(update) = write
        && let Some(id) = own_rows::protected_lookup(&catalog, namespace, update)
    {
        return Err(Error::Unsupported {
            what: format!(
                "a subquery on `{id}` in the SET list of EXECUTE FOR ALL USERS, which would store NULL where a policy hides the row from the user,"
            ),
            hint: Some(
                "to read all rows, run the plain UPDATE in a migration or with kalam.user_rows = 'all'; to apply each user's policies, join the table with UPDATE … FROM"
                    .to_owned(),
            ),
        });
    }
    Ok(table)
}

/// Starts the job. `write` is the step's statement without its calls of stored functions.
async fn start(
    step: &Step<'_>,
    write: &Statement,
    id: &str,
    key: &RequestKey,
) -> Result<(), Error> {
    let env = &step.env;
    let table = check(env, write)?;
    owners::require_impersonation(env, write, &table)?;
    let statement = StoredStatement::of(env, &table.def).encode()?;
    Box::pin(dry_run(step, write, id)).await?;
    let job = AllUsersJob {
        id: id.to_owned(),
        number: 0,
        request_hash: key.hash,
        started_by: env.caller.user.clone(),
        table: table.def.id.clone(),
        summary: kalam_sql::redact_literals(env.sql, SUMMARY_TOKENS, kalam_sql::QuotedNames::Shown)
            .unwrap_or_default(),
        created_at: env.now,
        accounts: count_accounts(env).await?,
        progress: JobProgress::default(),
    };
    let mut record = env.audit_record("EXECUTE_FOR_ALL_USERS", &job.table.to_string(), "allowed");
    // The audit record outlasts the job, which would otherwise be the only record of the statement.
    record.details = Some(format!("{id}: {}", job.summary));
    env.state.engine.audit(record).await?;
    let job = Box::new(job);
    let command = AllUsersCommand::Start { job, statement };
    match propose(&env.state.engine, id, command).await? {
        ApplyResult::Done => Ok(()),
        ApplyResult::Rejected(Rejection::RequestMismatch) => Err(key.reused()),
        ApplyResult::Rejected(Rejection::ListFull) => Err(kalam_engine::Error::TooManyJobs.into()),
        other => Err(kalam_engine::Error::UnexpectedResult(Box::new(other)).into()),
    }
}

/// Evaluates the write for a user without rows, and discards the result. A statement that would fail for every user
/// then fails once, before there is a job.
async fn dry_run(step: &Step<'_>, write: &Statement, job_id: &str) -> Result<(), Error> {
    let env = &step.env;
    let nobody = UserId::new(job_id).ok_or(Error::internal("a job id is not a valid name"))?;
    let caller = env.caller.acting_as(nobody, Role::User);
    let read_view = env.read_view();
    let budget = WriteBudget::new(env.state.limits.command_bytes_max);
    let mut write_set = WriteSet::new(Some(read_view.clone()), budget);
    let step = Step {
        env: StatementEnv {
            caller: &caller,
            read_view: Some(read_view),
            routines: RoutineContext::WITHOUT_TRIGGERS,
            ..env.clone()
        },
        ..*step
    };
    let evaluated = if let Statement::Call(_) = step.statement {
        let (mut transaction, env) = (Transaction::autocommit(), step.env.clone());
        Box::pin(transaction.run(Step { env, ..step }))
            .await
            .map(drop)
    } else {
        dml::evaluate_step(&step, &mut write_set).await.map(drop)
    };
    let Err(error) = evaluated else {
        return Ok(());
    };
    let denied = |action: String| {
        Error::permission_denied(format!(
            "{action} (the statement runs with each user's own permissions)"
        ))
    };
    let exists = |name: &str| {
        let catalog = env.catalog();
        let mut tables = catalog.tables();
        tables.any(|table| table.def.id.to_string() == name)
    };
    // A trigger may supply the value that a constraint needs.
    let has_triggers = write.written_table().is_some_and(|name| {
        dml::target(&step, name).is_ok_and(|(table, _)| !table.def.triggers.is_empty())
    });
    let depends_on_data = matches!(
        error.code(),
        ErrorCode::ConstraintViolation | ErrorCode::SqlExecutionError
    );
    match error {
        _ if depends_on_data && (computes_rows(write) || has_triggers) => Ok(()),
        Error::PermissionDenied { action } => Err(denied(action)),
        Error::TableNotFound { name, .. } if exists(&name) => Err(denied(format!("read `{name}`"))),
        error => Err(error),
    }
}

/// Returns whether the write is an INSERT whose rows can differ between users.
fn computes_rows(write: &Statement) -> bool {
    let Statement::Insert(insert) = write else {
        return false;
    };
    let is_literal = |cell: &Cell| matches!(cell, Cell::Default | Cell::Expr(ast::Expr::Value(_)));
    match &insert.source {
        InsertSource::Values(rows) => !rows.iter().flatten().all(is_literal),
        InsertSource::Query(_) => true,
    }
}

async fn count_accounts(env: &StatementEnv<'_>) -> Result<u64, Error> {
    let snapshot = env.state.engine.snapshot();
    let count = move || {
        let mut accounts = 0_u64;
        let visited = USERS.visit(&snapshot, &EmptyKey, |_| {
            accounts += 1;
            ControlFlow::Continue(())
        });
        visited.map(|()| accounts)
    };
    env.blocking(count).await
}

/// Returns the job once it has finished or waits for an error to be resolved, or at the statement's deadline.
async fn wait(env: &StatementEnv<'_>, id: &str) -> Result<AllUsersJob, Error> {
    let engine = &env.state.engine;
    let mut changes = engine.watch_all_users_jobs();
    loop {
        let job = JOBS.get(&engine.snapshot(), id)?;
        let job = job.ok_or_else(|| kalam_engine::Error::JobNotFound(id.to_owned()))?;
        let is_settled = job.progress.finished_at.is_some() || job.progress.error.is_some();
        if is_settled || env.with_deadline(changes.changed()).await.is_err() {
            return Ok(job);
        }
    }
}

/// Returns the result of a job that has succeeded for every user, and an error for any other job.
fn outcome(
    env: &StatementEnv<'_>,
    write: &Statement,
    job: AllUsersJob,
) -> Result<StatementResult, Error> {
    let verb = match write.as_write() {
        Some(Write::Insert(_)) => "Inserted",
        Some(Write::Update(_)) => "Updated",
        Some(Write::Delete(_) | Write::Truncate(_)) => "Deleted",
        Some(Write::Ctes(_) | Write::Call(_)) | None => {
            return Err(Error::internal("expected a single write"));
        }
    };
    let (id, progress) = (job.id.clone(), &job.progress);
    let changes = format!(
        "{} row(s) of {} user(s)",
        progress.rows, progress.changed_users
    );
    let failure = all_users_jobs::first_failure(&env.state.engine.snapshot(), &job)?;
    let (code, state) = match (progress.finished_at, &progress.error, failure) {
        (None, None, _) => (
            ErrorCode::StatementTimeout,
            format!("continues in the background, but {}", env.timeout()),
        ),
        (None, Some(error), _) => (
            error.code,
            format!("is waiting and will retry: {}", error.message),
        ),
        (Some(_), Some(error), _) => (
            error.code,
            format!("failed after it had changed {changes}: {}", error.message),
        ),
        (Some(_), None, _) if progress.is_cancelled => (
            ErrorCode::SqlExecutionError,
            format!("was cancelled after it had changed {changes}"),
        ),
        (Some(_), None, Some(first)) => (
            first.error.code,
            format!(
                "changed {changes}, and failed for {} user(s), first for '{}': {}",
                progress.failed_users, first.user, first.error.message
            ),
        ),
        (Some(_), None, None) => {
            return Ok(StatementResult {
                row_count: progress.rows,
                ..env.message(format!("{verb} {changes}. Job ID: {id}"))
            });
        }
    };
    Err(Error::Job { id, code, state })
}

/// Proposes a change to a job. Only one command can finish a job, so only one node counts the outcome in its metrics.
async fn propose(
    engine: &Engine,
    id: &str,
    command: AllUsersCommand,
) -> Result<ApplyResult, Error> {
    let is_last = matches!(
        command,
        AllUsersCommand::Finish { .. } | AllUsersCommand::Cancel { .. }
    );
    let job = id.to_owned();
    let command = Command::AllUsers { job, command };
    let applied = engine.propose(GroupId::LOCAL, command).await?;
    if is_last
        && applied == ApplyResult::Done
        && let Some(job) = JOBS.get(&engine.snapshot(), id)?
    {
        let status = JobStatus::of_progress(&job.progress);
        engine.cold().jobs().record_all_users_outcome(status);
    }
    Ok(applied)
}
