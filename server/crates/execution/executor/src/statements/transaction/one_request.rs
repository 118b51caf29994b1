//! Runs BEGIN … COMMIT within one request. The client receives no result before the commit, so the transaction is
//! simply evaluated again after a conflict.

use kalam_engine::{ConstraintChecks, ReadView};
use kalam_link_core::SeqId;
use kalam_link_core::http::SqlRequest;
use kalam_model::{Caller, Namespace};
use kalam_query::prepared::statement_cache::{Prepared, StatementCache};
use kalam_query::request::idempotency::{RequestKey, RequestSlots, WriteResult};
use kalam_query::request::replay_list::ReplayList;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::SealedWrites;
use kalam_query_runtime::Error;
use kalam_query_runtime::error::transaction::TransactionError;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::parse::transaction::TransactionModes;
use kalam_sql::statement::{Statement, StatementKind};

use super::schema_block::{self, SchemaBlock};
use super::{StepResult, Transaction, check_kind};
use crate::statements::commit::{self, CommitUnit, stored_response};
use crate::statements::dml::{PendingResult, Step};
use crate::statements::routines::Reach;
use crate::statements::{ddl, schema_transaction, users};

/// The maximum number of statements between BEGIN and COMMIT.
const STATEMENTS_MAX: usize = 1_000;

/// The messages of BEGIN and COMMIT.
pub(crate) const STARTED: &str = "Transaction started";
pub(crate) const COMMITTED: &str = "Transaction committed";

/// The statement that ends a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TransactionEnd {
    Commit,
    Rollback,
}

/// Runs the transaction that starts at index `begin`, and returns the index after its last statement. A failed
/// transaction adds no results, because none of its statements took effect.
pub(crate) async fn run(
    env: &mut StatementEnv<'_>,
    script: &[Prepared],
    begin: usize,
    modes: TransactionModes,
    (request, cache): (&SqlRequest, &StatementCache),
    results: &mut Vec<StatementResult>,
) -> Result<usize, Error> {
    let (end, kind) = find_end(script, begin)?;
    let inside = &script[begin + 1..end];
    let mut callers: Vec<Option<Caller>> = Vec::with_capacity(inside.len());
    for (offset, prepared) in inside.iter().enumerate() {
        let at = |error| numbered(error, begin + 1 + offset);
        callers.push(
            users::unwrap_execute_as(env, &prepared.parsed.statement)
                .await
                .map_err(at)?
                .0,
        );
    }
    let text = &request.sql[script[begin].parsed.range.start..script[end].parsed.range.end];
    let key = env.request_key(request, Some(begin), text)?;
    let is_definition =
        |one: &Prepared| matches!(one.parsed.statement.kind(), StatementKind::Definition);
    let changes_schema =
        env.routines.is_top_level && (modes.is_migration || inside.iter().any(is_definition));
    let mut namespace = env.namespace.clone();
    let mut steps = Vec::with_capacity(inside.len());
    for (offset, (prepared, impersonated)) in inside.iter().zip(&callers).enumerate() {
        let at = |error| numbered(error, begin + 1 + offset);
        let step_env = StatementEnv {
            caller: impersonated.as_ref().unwrap_or(env.caller),
            namespace: namespace.clone(),
            sql: prepared.parsed.text(&request.sql),
            ..env.clone()
        };
        let step = Step::new(step_env, prepared);
        if let Statement::UseNamespace { name } = step.statement {
            namespace = if changes_schema {
                // An earlier step may create the namespace, so only the step itself checks that it exists.
                Namespace::new(name).map_err(|error| at(error.into()))?
            } else {
                ddl::namespaces::switch(&step.env, name).map_err(at)?.0
            };
        }
        if changes_schema {
            schema_block::check_kind(step.statement, step.env.sql).map_err(at)?;
        } else {
            check_kind(step.statement).map_err(at)?;
        }
        steps.push(step);
    }
    let key = key.as_ref().filter(|_| kind == TransactionEnd::Commit);
    // A retry finds the tables changed, so the record of DDL has a slot that depends on no table. `commit::run` finds any other.
    let record = key.filter(|_| changes_schema);
    let stored = stored_results(env, record.map(|key| (key, RequestSlots::new(None))))?;
    let mut ran = match (stored, kind) {
        (Some(results), _) => Ok(results),
        _ if changes_schema => Err(TransactionError::NeedsSchemaTransaction.into()),
        _ if steps.is_empty() => Ok(Vec::new()),
        (None, TransactionEnd::Commit) => {
            let steps = &steps;
            commit::run(env, CommitUnit::Request { steps, modes }, key, None).await
        }
        (None, TransactionEnd::Rollback) => dry_run(env, &steps, modes).await,
    };
    if ran.as_ref().is_err_and(schema_transaction::is_requested_by) {
        let key = (key, changes_schema);
        ran = Box::pin(run_in_schema_block(env, &steps, modes, kind, key, cache)).await;
    }
    if kind == TransactionEnd::Commit && !steps.is_empty() {
        ran = env.state.transactions.count_commit(ran);
    }
    let step_results = ran.map_err(|error| shifted(error, begin + 1))?;
    results.push(env.message(STARTED));
    results.extend(step_results);
    results.push(env.message(match kind {
        TransactionEnd::Commit => COMMITTED,
        TransactionEnd::Rollback => "Transaction rolled back",
    }));
    env.namespace = namespace;
    Ok(end + 1)
}

/// Runs the steps in a new transaction, and returns it with their results.
pub(crate) async fn evaluate(
    env: &StatementEnv<'_>,
    steps: &[Step<'_>],
    modes: TransactionModes,
    preview: Option<ReadView>,
) -> Result<(Transaction, Vec<PendingResult>), Error> {
    // A routine must not see rows that violate a constraint, and can handle its own violations.
    let has_routines = steps
        .iter()
        .any(|step| Reach::of(&step.env, step.prepared).uses_tables());
    let checks = if has_routines {
        ConstraintChecks::AsDeclared
    } else {
        ConstraintChecks::Deferred
    };
    let mut transaction = Transaction::new(modes, checks).on(preview);
    let (mut results, mut result_budget) = (Vec::with_capacity(steps.len()), env.result_budget);
    for (index, step) in steps.iter().enumerate() {
        let env = StatementEnv {
            result_budget,
            ..step.env.clone()
        };
        let ran = transaction.run(Step { env, ..*step }).await;
        let result = match ran.map_err(|error| numbered(error, index))? {
            StepResult::Finished(result) => PendingResult::from_result(result),
            StepResult::Pending(result) => result,
        };
        result.charge(&mut result_budget);
        results.push(result);
    }
    Ok((transaction, results))
}

/// Runs the steps as a schema transaction, which no concurrent write can conflict with.
async fn run_in_schema_block(
    env: &StatementEnv<'_>,
    steps: &[Step<'_>],
    modes: TransactionModes,
    end: TransactionEnd,
    (key, changes_schema): (Option<&RequestKey>, bool),
    cache: &StatementCache,
) -> Result<Vec<StatementResult>, Error> {
    let unit = CommitUnit::Request { steps, modes };
    let ordinary = match key {
        Some(key) if !changes_schema => Some((key, commit::request_slots(unit)?)),
        _ => None,
    };
    // The main group of a cluster commits the transaction, and cannot store a record in a user's slot.
    let request = if changes_schema || env.state.engine.cluster().is_some() {
        key.map(|key| (key, RequestSlots::new(None)))
    } else {
        ordinary
    };
    let mut block = SchemaBlock::begin(env, &ReplayList::new(modes), cache).await?;
    // An earlier attempt of the request has committed before it released the lock.
    if let Some(results) = stored_results(env, request)? {
        block.roll_back().await;
        return Ok(results);
    }
    let (mut results, mut result_budget) = (Vec::with_capacity(steps.len()), env.result_budget);
    for (index, step) in steps.iter().enumerate() {
        let step = Step {
            env: StatementEnv {
                result_budget,
                ..step.env.clone()
            },
            ..*step
        };
        let ran = block.run(&step, cache).await;
        let result = match ran {
            Ok(result) => result,
            Err(error) => {
                block.roll_back().await;
                return stored_results(env, ordinary)?.ok_or_else(|| numbered(error, index));
            }
        };
        let bytes = result.rows.as_ref().map_or(0, |rows| rows.len());
        result_budget.charge(&result.schema, bytes);
        results.push(result);
    }
    // A duplicate that was small can commit as an ordinary transaction until the steps have locked their tables.
    let duplicate = stored_results(env, ordinary)?;
    if end == TransactionEnd::Rollback || duplicate.is_some() {
        block.roll_back().await;
        return Ok(duplicate.unwrap_or(results));
    }
    let record = request.map(|request| {
        let stored = Vec::from_iter(results.iter().map(WriteResult::of_finished));
        stored_response::record(unit, request, &stored)
    });
    block.commit(env, record).await?;
    Ok(results)
}

/// Returns the results of an earlier attempt.
fn stored_results(
    env: &StatementEnv<'_>,
    request: Option<(&RequestKey, RequestSlots)>,
) -> Result<Option<Vec<StatementResult>>, Error> {
    let Some((key, slots)) = request else {
        return Ok(None);
    };
    let stored = key.stored(&env.state.engine, slots)?;
    Ok(stored.map(|(first_seq, results)| commit::finish(results, first_seq)))
}

/// Runs the steps and discards their writes, so that no row gets a sequence number.
async fn dry_run(
    env: &StatementEnv<'_>,
    steps: &[Step<'_>],
    modes: TransactionModes,
) -> Result<Vec<StatementResult>, Error> {
    let (_, results) = Box::pin(evaluate(env, steps, modes, None)).await?;
    let unit = CommitUnit::Request { steps, modes };
    let results = unit.write_results(results, &SealedWrites::default())?;
    Ok(commit::finish(results, SeqId::ZERO))
}

/// Returns the index and kind of the statement that ends the transaction.
fn find_end(script: &[Prepared], begin: usize) -> Result<(usize, TransactionEnd), Error> {
    for (index, prepared) in script.iter().enumerate().skip(begin + 1) {
        match prepared.parsed.statement {
            Statement::Commit => return Ok((index, TransactionEnd::Commit)),
            Statement::Rollback => return Ok((index, TransactionEnd::Rollback)),
            Statement::Begin(_) => return Err(numbered(Error::NestedTransaction, index)),
            _ if index - begin > STATEMENTS_MAX => {
                return Err(Error::unsupported(format!(
                    "a transaction of more than {STATEMENTS_MAX} statements"
                )));
            }
            _ => {}
        }
    }
    Err(Error::UnfinishedTransaction)
}

/// Adds the 1-based position of the statement at `index` to its error.
pub(crate) fn numbered(error: Error, index: usize) -> Error {
    Error::Statement {
        statement: index + 1,
        source: Box::new(error),
    }
}

/// Converts the statement number in an error from a position in the transaction to a position in the request.
fn shifted(error: Error, offset: usize) -> Error {
    match error {
        Error::Statement { statement, source } => Error::Statement {
            statement: statement + offset,
            source,
        },
        other => other,
    }
}
