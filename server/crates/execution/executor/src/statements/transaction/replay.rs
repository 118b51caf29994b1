//! Runs the statements of an interactive transaction, and runs its replay list again on a newer snapshot.
//!
//! A replay succeeds only if every statement has the outcome that the client saw, including every SELECT. Otherwise
//! `UPDATE … SET n = n + 1; SELECT n` could hand out one number twice.

use kalam_engine::{InjectedBug, ReadView};
use kalam_link_core::SeqId;
use kalam_model::ErrorCode;
use kalam_query::prepared::statement_cache::StatementCache;
use kalam_query::request::replay_list::{ReplayList, StatementOutcome};
use kalam_query::request::statement_env::{RequestMeta, StatementEnv};
use kalam_query::write_set::SealedWrites;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::PublicSchema;
use kalam_sql::statement::Statement;
use kalam_store::Slice;
use kalam_store::read_log::validation::has_changes_after;

use super::{StepResult, Transaction};
use crate::statements::dml::Step;

/// Runs a statement whose result the client receives before the commit.
pub(crate) async fn run_interactive(
    transaction: &mut Transaction,
    step: Step<'_>,
) -> Result<StatementResult, Error> {
    let user = &step.env.caller.user;
    match transaction.run(step).await? {
        StepResult::Finished(result) => Ok(result),
        StepResult::Pending(result) if result.has_placeholders() => Err(Error::pending_seq()),
        StepResult::Pending(result) => {
            let result = result.into_write_result(user, &SealedWrites::default())?;
            Ok(result.finish(SeqId::ZERO))
        }
    }
}

/// Runs the replay list in a new transaction, within the deadline of `env`.
pub(crate) async fn replay(
    env: &StatementEnv<'_>,
    replay_list: &ReplayList,
    cache: &StatementCache,
) -> Result<Transaction, Error> {
    let entries = replay_list.entries().ok_or(Error::Conflict)?;
    let mut transaction = Transaction::interactive(replay_list.modes);
    for entry in entries {
        env.check_time()?;
        // Key lookups never wait, so a long replay list would occupy the thread.
        tokio::task::coop::consume_budget().await;
        let script = cache.script(
            &entry.namespace,
            PublicSchema::Literal,
            &env.catalog(),
            &entry.sql,
            &entry.params,
        )?;
        let [prepared] = script.statements.as_slice() else {
            return Err(Error::internal("a replay entry is not one statement"));
        };
        let ids = env.state.ids.recording(entry.ids.clone());
        let entry_env = StatementEnv {
            caller: &entry.caller,
            namespace: entry.namespace.clone(),
            sql: &entry.sql,
            params: &entry.params,
            now: entry.now,
            ids: &ids,
            result_budget: entry.result_budget,
            meta: RequestMeta {
                rounded: entry.rounded.as_ref(),
                input_rows: entry.input_rows.as_ref(),
                settings: entry.settings,
                ..env.meta
            },
            ..env.clone()
        };
        let step = Step::new(entry_env, prepared);
        let bugs = env.state.engine.injected_bugs();
        let is_ignored = bugs.has(InjectedBug::QueriesNotCompared)
            && matches!(step.statement, Statement::Select(_));
        let result = run_interactive(&mut transaction, step).await;
        if StatementOutcome::of(&result) != Some(entry.outcome) && !is_ignored {
            // An error that a concurrent write has caused, such as a duplicate key, is a conflict: the client may choose
            // other statements when it sees the new rows.
            let own_error = result.err().filter(|error| !is_caused_by_rows(error));
            return Err(own_error.unwrap_or(Error::ResultChanged));
        }
    }
    let ReadView { snapshot, catalog } = ReadView::now(&env.state.engine);
    for truncated in &replay_list.truncations {
        let slice = Slice::new(truncated.table, &truncated.scope);
        if catalog.table_by_number(truncated.table).is_none()
            || has_changes_after(&snapshot, &slice, truncated.as_of)?
        {
            return Err(Error::ResultChanged);
        }
    }
    Ok(transaction)
}

fn is_caused_by_rows(error: &Error) -> bool {
    matches!(
        error.code(),
        ErrorCode::ConstraintViolation | ErrorCode::SqlExecutionError
    ) && !matches!(error, Error::Killed)
}
