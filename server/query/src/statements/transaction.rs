//! Runs BEGIN … COMMIT within one request. The transaction becomes one command, so it is atomic (I3).
//!
//! The statements are evaluated in order against one snapshot plus the transaction's earlier writes. The planner cannot
//! see those writes, so a query that would need the planner to read them is rejected.

use kalam_link_core::http::SqlRequest;
use kalam_model::{Caller, Purpose};
use kalam_sql::statement::{Cell, InsertSource, Statement};

use super::dml::{self, Draft, Step};
use super::{ddl, users};
use crate::error::Error;
use crate::names::visibility;
use crate::output::result::Answer;
use crate::prepared::statement_cache::Prepared;
use crate::read;
use crate::read::point_lookup::{PointRead, Source};
use crate::request::statement_env::Call;
use crate::write_set::policy_checks::Required;
use crate::write_set::{Extent, Work};

/// The maximum number of statements between BEGIN and COMMIT.
const STATEMENTS_MAX: usize = 1_000;

/// The statement that ends a transaction.
enum End {
    Commit,
    Rollback,
}

/// Runs the transaction that starts at index `begin`, and returns the index after its last statement. A failed
/// transaction adds no results, because none of its statements took effect.
pub(crate) async fn run(
    call: &mut Call<'_>,
    script: &[Prepared],
    begin: usize,
    request: &SqlRequest,
    results: &mut Vec<Answer>,
) -> Result<usize, Error> {
    let (end, kind) = find_end(script, begin)?;
    let inside = &script[begin + 1..end];
    let mut callers: Vec<Option<Caller>> = Vec::with_capacity(inside.len());
    for (offset, prepared) in inside.iter().enumerate() {
        let at = |error| numbered(error, begin + 1 + offset);
        callers.push(
            users::acting(call, &prepared.parsed.statement)
                .await
                .map_err(at)?
                .0,
        );
    }
    let text = &request.sql[script[begin].parsed.range.start..script[end].parsed.range.end];
    let key = call.request_key(request, Some(begin), text)?;
    let mut namespace = call.namespace.clone();
    let mut steps = Vec::with_capacity(inside.len());
    for (offset, (prepared, acting)) in inside.iter().zip(&callers).enumerate() {
        let statement = match &prepared.parsed.statement {
            Statement::ExecuteAs { statement, .. } => statement.as_ref(),
            plain => plain,
        };
        let mut step = Call {
            caller: acting.as_ref().unwrap_or(call.caller),
            sql: &request.sql[prepared.parsed.range.clone()],
            ..call.clone()
        };
        step.namespace = namespace.clone();
        if let Statement::UseNamespace { name } = statement {
            let switched = ddl::namespaces::switch(&step, name)
                .map_err(|error| numbered(error, begin + 1 + offset));
            namespace = switched?.0;
        }
        check_kind(statement).map_err(|error| numbered(error, begin + 1 + offset))?;
        steps.push(Step {
            call: step,
            prepared,
            statement,
        });
    }
    let first = results.len();
    let ran = match kind {
        End::Commit => dml::run(&steps, Extent::Transaction, key.as_ref()).await,
        End::Rollback => dml::rehearse(&steps).await,
    };
    let answers = ran.map_err(|error| shifted(error, begin + 1))?;
    results.truncate(first);
    results.push(call.message("Transaction started"));
    results.extend(answers);
    results.push(call.message(match kind {
        End::Commit => "Transaction committed",
        End::Rollback => "Transaction rolled back",
    }));
    call.namespace = namespace;
    Ok(end + 1)
}

/// Returns the index and kind of the statement that ends the transaction.
fn find_end(script: &[Prepared], begin: usize) -> Result<(usize, End), Error> {
    for (index, prepared) in script.iter().enumerate().skip(begin + 1) {
        match prepared.parsed.statement {
            Statement::Commit => return Ok((index, End::Commit)),
            Statement::Rollback => return Ok((index, End::Rollback)),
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
pub(crate) fn of_step(error: Error, extent: Extent, index: usize) -> Error {
    match extent {
        Extent::OneStatement => error,
        Extent::Transaction => numbered(error, index),
    }
}

fn check_kind(statement: &Statement) -> Result<(), Error> {
    match statement {
        Statement::Select(_)
        | Statement::Explain { .. }
        | Statement::Insert(_)
        | Statement::Update(_)
        | Statement::Delete(_)
        | Statement::UseNamespace { .. } => Ok(()),
        Statement::Unsupported { what } => Err(Error::unsupported(what.clone())),
        _ => Err(Error::Unsupported {
            what: "this statement inside a transaction".to_owned(),
            hint: Some(
                "BEGIN … COMMIT can only contain SELECT, INSERT, UPDATE and DELETE".to_owned(),
            ),
        }),
    }
}

/// Evaluates a step that only reads.
pub(crate) async fn read(step: &Step<'_>, work: &mut Work) -> Result<Draft, Error> {
    let call = &step.call;
    let query = match step.statement {
        Statement::UseNamespace { name } => {
            return Ok(Draft::of_answer(ddl::namespaces::switch(call, name)?.1));
        }
        Statement::Select(query) | Statement::Explain { query, .. } => query,
        _ => {
            return Err(Error::internal(
                "a statement that cannot be part of a transaction",
            ));
        }
    };
    if let Statement::Select(_) = step.statement
        && let Some(read) = PointRead::open(call, &call.catalog(), step.prepared, query)?
        && work.has_changed(call.caller, &read.table)
    {
        let id = work.slice(&read.table, &read.scope);
        let required = Required::of(call, work, &read.table.def, &[Purpose::Read]).await?;
        if let Some(answer) = read
            .answer(call, Source::Pending(work, id, &required))
            .await?
        {
            return Ok(Draft::of_answer(answer));
        }
    }
    require_unwritten(call, query, work)?;
    read::answer(call, step.prepared, step.statement)
        .await
        .map(Draft::of_answer)
}

/// Applies [`require_unwritten`] to everything that a write statement reads: the source of an INSERT, and any
/// subqueries.
pub(crate) fn require_unwritten_sources(step: &Step<'_>, work: &Work) -> Result<(), Error> {
    let call = &step.call;
    let cell = |cell: &Cell| match cell {
        Cell::Expr(expr) => require_unwritten(call, expr, work),
        Cell::Default => Ok(()),
    };
    if work.is_empty() {
        return Ok(());
    }
    match step.statement {
        Statement::Insert(insert) => match &insert.source {
            InsertSource::Query(query) => require_unwritten(call, query.as_ref(), work),
            InsertSource::Values(rows) => rows.iter().flatten().try_for_each(cell),
        },
        Statement::Update(update) => {
            let mut values = update.assignments.iter().map(|one| &one.value);
            values.try_for_each(cell)?;
            require_unwritten(call, &update.filter, work)
        }
        Statement::Delete(delete) => require_unwritten(call, &delete.filter, work),
        _ => Ok(()),
    }
}

/// Rejects a query on a table that the transaction has written, because the query would not see those writes. Queries
/// on views are rejected too, unless the view is hidden from the caller (I8).
fn require_unwritten(
    call: &Call<'_>,
    query: &impl kalam_sql::ast::Visit,
    work: &Work,
) -> Result<(), Error> {
    if work.is_empty() {
        return Ok(());
    }
    let catalog = call.catalog();
    for name in visibility::relations(query) {
        let Some(id) = visibility::relation_id(&name, &call.namespace) else {
            continue;
        };
        let written = catalog
            .table(&id)
            .is_some_and(|table| work.has_changed(call.caller, table));
        let is_view = catalog
            .view(&id)
            .is_some_and(|view| visibility::sees_view(&catalog, call.caller, view));
        if written || is_view {
            return Err(Error::unsupported(format!(
                "reading `{id}` other than by primary key after writing in the same transaction"
            )));
        }
    }
    Ok(())
}
