//! Runs BEGIN … COMMIT within one request. The client receives no result before the commit, so the transaction is
//! simply evaluated again after a conflict.

use kalam_engine::{ConstraintChecks, ReadView};
use kalam_link_core::SeqId;
use kalam_link_core::http::SqlRequest;
use kalam_model::Caller;
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::SealedWrites;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::parse::transaction::TransactionModes;
use kalam_sql::statement::Statement;

use super::{StepResult, Transaction, check_kind};
use crate::statements::commit::{self, CommitUnit};
use crate::statements::dml::{PendingResult, Step};
use crate::statements::routines::Reach;
use crate::statements::{ddl, users};

/// The maximum number of statements between BEGIN and COMMIT.
const STATEMENTS_MAX: usize = 1_000;

/// The messages of BEGIN and COMMIT.
pub(crate) const STARTED: &str = "Transaction started";
pub(crate) const COMMITTED: &str = "Transaction committed";

/// The statement that ends a transaction.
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
    request: &SqlRequest,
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
            namespace = ddl::namespaces::switch(&step.env, name).map_err(at)?.0;
        }
        check_kind(step.statement).map_err(at)?;
        steps.push(step);
    }
    let ran = match kind {
        _ if steps.is_empty() => Ok(Vec::new()),
        TransactionEnd::Commit => {
            let unit = CommitUnit::Request {
                steps: &steps,
                modes,
            };
            let committed = commit::run(env, unit, key.as_ref(), None).await;
            env.state.transactions.count_commit(committed)
        }
        TransactionEnd::Rollback => dry_run(env, &steps, modes).await,
    };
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
