//! Runs the statement of an agent token in a serializable transaction, together with its journal rows (I25).
//!
//! The caller's [`AgentGrant`] already hides the unlisted tables. [`record_changes`] checks the writes, and [`undo`] reverts them.

mod constraint_conflicts;
mod dropped_values;
pub(crate) mod grant;
mod journal;
mod record_changes;
mod reversal;
mod row_writes;
mod table_version;
pub(crate) mod undo;

use kalam_engine::ConstraintChecks;
use kalam_link_core::http::SqlRequest;
use kalam_model::{AgentGrant, TableDef, Verb};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::error::agent::AgentError;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::parse::call::CallForm;
use kalam_sql::statement::{Statement, Write};

use super::commit::{self, Attempt, CommitUnit};
use super::dml::{PendingResult, Step};
use super::read_barrier;
use super::transaction::{StepResult, Transaction};

/// The limits of a result, which becomes part of a model's context.
const RESULT_ROWS_MAX: u64 = 200;
const RESULT_BYTES_MAX: u64 = 32_000;

/// Runs the request of an agent.
pub(crate) async fn run(
    env: &StatementEnv<'_>,
    grant: &AgentGrant,
    statements: &[Prepared],
    request: &SqlRequest,
) -> Result<StatementResult, Error> {
    let prepared = match statements {
        [only] if is_allowed(&only.parsed.statement) => only,
        _ => return Err(AgentError::Statement.into()),
    };
    prepared.check_params(env.params)?;
    let env = StatementEnv {
        result_budget: env.result_budget.at_most(RESULT_ROWS_MAX, RESULT_BYTES_MAX),
        ..env.clone()
    };
    let writes = match &prepared.parsed.statement {
        Statement::Call(call) => call.form == CallForm::Write,
        other => other.as_write().is_some(),
    };
    // With the user's own key, an agent could receive one of the user's stored responses.
    let key = env.request_key(request, None, env.sql)?.filter(|_| writes);
    let key = key.map(|key| key.for_run(&grant.run));
    read_barrier::before_snapshot(&env).await?;
    let step = Step::new(env.clone(), prepared);
    let mut results = commit::run(&env, CommitUnit::Run(&step), key.as_ref(), None).await?;
    (results.pop()).ok_or(Error::internal("an agent's statement returned no result"))
}

fn is_allowed(statement: &Statement) -> bool {
    match statement {
        Statement::Select(_)
        | Statement::Insert(_)
        | Statement::Update(_)
        | Statement::Delete(_)
        | Statement::CteWrites(_) => true,
        Statement::Call(call) => matches!(call.form, CallForm::Select | CallForm::Write),
        _ => false,
    }
}

/// Rejects a write before it has any effect, such as drawing numbers from a sequence. A trigger's write in an undo could
/// destroy the user's later rows.
#[inline]
pub(crate) fn check_write(step: &Step<'_>, table: &TableDef) -> Result<(), Error> {
    let env = &step.env;
    if env.routines.is_undo && env.caller.routine.is_some() {
        return Err(AgentError::RoutineWrite.into());
    }
    let Some(grant) = &env.caller.agent else {
        let is_journal = (table.id.namespace.as_str(), &*table.id.name) == AgentGrant::JOURNAL;
        return if is_journal {
            check_journal_write(step)
        } else {
            Ok(())
        };
    };
    let verb = match step.statement.as_write() {
        Some(Write::Insert(_)) => Verb::Insert,
        Some(Write::Update(_)) => Verb::Update,
        Some(Write::Delete(_)) => Verb::Delete,
        _ => return Err(AgentError::Statement.into()),
    };
    if grant.allows(table.number, verb) {
        return Ok(());
    }
    let table = table.id.clone();
    Err(AgentError::Verb { verb, table }.into())
}

/// Lets a user delete journal rows and set their status, but nothing else. An undo restores the recorded values in spite of
/// triggers, so a forged row would bypass them.
fn check_journal_write(step: &Step<'_>) -> Result<(), Error> {
    let (caller, routines) = (step.env.caller, step.env.routines);
    let is_trusted = caller.role.is_admin()
        || caller.actor.is_some()
        || caller.is_definer()
        || (routines.is_journal_write && caller.routine.is_none());
    let sets_values = match step.statement.as_write() {
        Some(Write::Update(update)) => update.assignments.iter().any(|one| one.column != "status"),
        other => matches!(other, Some(Write::Insert(_))),
    };
    if sets_values && !is_trusted {
        return Err(AgentError::JournalWrite.into());
    }
    Ok(())
}

/// Evaluates one attempt of an agent's statement, or of UNDO RUN.
pub(crate) async fn evaluate(step: &Step<'_>) -> Result<Attempt, Error> {
    let env = &step.env;
    if let Statement::UndoRun(run, mode) = step.statement {
        return undo::evaluate(env, run, *mode).await;
    }
    let grant = (env.caller.agent.as_deref()).ok_or(Error::internal("a run has no grant"))?;
    let mut transaction = Transaction::serializable(env, ConstraintChecks::AsDeclared);
    let before = transaction.read_view(env);
    let own = Step {
        env: env.clone(),
        ..*step
    };
    let result = match transaction.run(own).await? {
        StepResult::Finished(result) => PendingResult::from_result(result),
        StepResult::Pending(result) => result,
    };
    if transaction.has_writes() {
        record_changes::record(env, grant, &before, &mut transaction).await?;
    }
    transaction.into_attempt(env, vec![result])
}
