//! Runs BEGIN … COMMIT within one request. The transaction becomes one command, so it is atomic (I3).
//!
//! The statements are evaluated in order against one snapshot plus the transaction's earlier writes. The planner cannot
//! see those writes, so a query that would need the planner to read them is rejected.

use kalam_link_core::http::SqlRequest;
use kalam_model::{Caller, PolicyPurpose};
use kalam_sql::statement::{Cell, InsertSource, Statement};

use super::dml::{self, PendingResult, Step};
use super::{ddl, users};
use crate::error::Error;
use crate::names::visibility;
use crate::output::result::StatementResult;
use crate::prepared::statement_cache::Prepared;
use crate::read;
use crate::read::point_lookup::{PointRead, RowSource};
use crate::request::statement_env::StatementEnv;
use crate::write_set::policy_checks::RequiredPolicies;
use crate::write_set::{WriteSet, WriteUnit};

/// The maximum number of statements between BEGIN and COMMIT.
const STATEMENTS_MAX: usize = 1_000;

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
        let statement = match &prepared.parsed.statement {
            Statement::ExecuteAs { statement, .. } => statement.as_ref(),
            plain => plain,
        };
        let mut step = StatementEnv {
            caller: impersonated.as_ref().unwrap_or(env.caller),
            sql: &request.sql[prepared.parsed.range.clone()],
            ..env.clone()
        };
        step.namespace = namespace.clone();
        if let Statement::UseNamespace { name } = statement {
            let switched = ddl::namespaces::switch(&step, name)
                .map_err(|error| numbered(error, begin + 1 + offset));
            namespace = switched?.0;
        }
        check_kind(statement).map_err(|error| numbered(error, begin + 1 + offset))?;
        steps.push(Step {
            env: step,
            prepared,
            statement,
        });
    }
    let first = results.len();
    let ran = match kind {
        TransactionEnd::Commit => dml::run(&steps, WriteUnit::Transaction, key.as_ref()).await,
        TransactionEnd::Rollback => dml::dry_run(&steps).await,
    };
    let step_results = ran.map_err(|error| shifted(error, begin + 1))?;
    results.truncate(first);
    results.push(env.message("Transaction started"));
    results.extend(step_results);
    results.push(env.message(match kind {
        TransactionEnd::Commit => "Transaction committed",
        TransactionEnd::Rollback => "Transaction rolled back",
    }));
    env.namespace = namespace;
    Ok(end + 1)
}

/// Returns the index and kind of the statement that ends the transaction.
fn find_end(script: &[Prepared], begin: usize) -> Result<(usize, TransactionEnd), Error> {
    for (index, prepared) in script.iter().enumerate().skip(begin + 1) {
        match prepared.parsed.statement {
            Statement::Commit => return Ok((index, TransactionEnd::Commit)),
            Statement::Rollback => return Ok((index, TransactionEnd::Rollback)),
            Statement::Begin => return Err(numbered(Error::NestedTransaction, index)),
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

fn numbered(error: Error, index: usize) -> Error {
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

/// Adds the step's number to an error that occurred inside a transaction.
pub(crate) fn with_step_number(error: Error, unit: WriteUnit, index: usize) -> Error {
    match unit {
        WriteUnit::OneStatement => error,
        WriteUnit::Transaction => numbered(error, index),
    }
}

fn check_kind(statement: &Statement) -> Result<(), Error> {
    match statement {
        Statement::Select(_)
        | Statement::Explain { .. }
        | Statement::Insert(_)
        | Statement::Update(_)
        | Statement::Delete(_)
        | Statement::Truncate { .. }
        | Statement::UseNamespace { .. } => Ok(()),
        _ => Err(Error::Unsupported {
            what: "this statement inside a transaction".to_owned(),
            hint: Some(
                "BEGIN … COMMIT can only contain SELECT, INSERT, UPDATE, DELETE and TRUNCATE"
                    .to_owned(),
            ),
        }),
    }
}

/// Evaluates a step that only reads.
pub(crate) async fn read(
    step: &Step<'_>,
    write_set: &mut WriteSet,
) -> Result<PendingResult, Error> {
    let env = &step.env;
    let query = match step.statement {
        Statement::UseNamespace { name } => {
            return Ok(PendingResult::from_result(
                ddl::namespaces::switch(env, name)?.1,
            ));
        }
        Statement::Select(query) | Statement::Explain { query, .. } => query,
        _ => {
            return Err(Error::internal(
                "a statement that cannot be part of a transaction",
            ));
        }
    };
    if let Statement::Select(_) = step.statement
        && let Some(read) = PointRead::open(env, &env.catalog(), step.prepared, query)?
        && write_set.has_changed(env.caller, &read.table)
    {
        let id = write_set.slice(&read.table, &read.scope);
        let required =
            RequiredPolicies::of(env, write_set, &read.table.def, &[PolicyPurpose::Read]).await?;
        if let Some(result) = read
            .run(env, RowSource::Pending(write_set, id, &required))
            .await?
        {
            return Ok(PendingResult::from_result(result));
        }
    }
    require_unwritten(env, query, write_set)?;
    read::run(env, step.prepared, step.statement)
        .await
        .map(PendingResult::from_result)
}

/// Applies [`require_unwritten`] to everything that a write statement reads: the source of an INSERT, and any
/// subqueries.
pub(crate) fn require_unwritten_sources(
    step: &Step<'_>,
    write_set: &WriteSet,
) -> Result<(), Error> {
    let env = &step.env;
    let cell = |cell: &Cell| match cell {
        Cell::Expr(expr) => require_unwritten(env, expr, write_set),
        Cell::Default => Ok(()),
    };
    if write_set.is_empty() {
        return Ok(());
    }
    if let Some(limit) = dml::limit_of(step.statement) {
        require_unwritten(env, &limit.order_by, write_set)?;
    }
    match step.statement {
        Statement::Insert(insert) => match &insert.source {
            InsertSource::Query(query) => require_unwritten(env, query.as_ref(), write_set),
            InsertSource::Values(rows) => rows.iter().flatten().try_for_each(cell),
        },
        Statement::Update(update) => {
            let mut values = update.assignments.iter().map(|one| &one.value);
            values.try_for_each(cell)?;
            require_unwritten(env, &update.filter, write_set)
        }
        Statement::Delete(delete) => require_unwritten(env, &delete.filter, write_set),
        _ => Ok(()),
    }
}

/// Rejects a query on a table that the transaction has written, because the query would not see those writes. Queries
/// on views are rejected too, unless the view is hidden from the caller (I8).
fn require_unwritten(
    env: &StatementEnv<'_>,
    query: &impl kalam_sql::ast::Visit,
    write_set: &WriteSet,
) -> Result<(), Error> {
    if write_set.is_empty() {
        return Ok(());
    }
    let catalog = env.catalog();
    for name in visibility::relations(query) {
        let Some(id) = visibility::relation_id(&name, &env.namespace) else {
            continue;
        };
        let written = catalog
            .table(&id)
            .is_some_and(|table| write_set.has_changed(env.caller, table));
        let is_view = catalog
            .view(&id)
            .is_some_and(|view| visibility::sees_view(&catalog, env.caller, view));
        if written || is_view {
            return Err(Error::unsupported(format!(
                "reading `{id}` other than by primary key after writing in the same transaction"
            )));
        }
    }
    Ok(())
}
