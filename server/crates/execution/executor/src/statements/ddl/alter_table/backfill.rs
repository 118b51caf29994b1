//! Backfills a new column whose default differs per row or per user, with one UPDATE for each slice.
//!
//! Other defaults need no backfill: existing rows read the column's `initial` value.

use std::sync::Arc;

use futures::future::join_all;
use kalam_engine::Table;
use kalam_link_core::quote;
use kalam_model::{Caller, ColumnDef, Role, Scope, TableKind};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::routine_context::RoutineContext;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::statement::{AlterTable, IfExists, NewColumn, TableRef};
use kalam_store::RowSearch;
use kalam_store::list_slices::{SliceLister, SlicesWith};

use super::{Outcome, apply};
use crate::statements::ddl::tables;
use crate::statements::dml;

/// The size limits of a backfill, which has to finish within the statement's timeout.
const ROWS_MAX: u64 = 100_000;
const USERS_MAX: usize = 10_000;

/// The number of updates that run concurrently, so that they share fsyncs.
const CONCURRENT_UPDATES: usize = 32;

/// Returns whether the column's default differs per row or per user.
pub(super) fn is_needed(column: &ColumnDef) -> Result<bool, Error> {
    let default = kalam_sql::compile_default(column)?;
    Ok(column.is_serial()
        || !kalam_sql::default_calls(column).is_empty()
        || default.is_some_and(|default| default.is_volatile() || default.reads_user()))
}

/// Returns the column's default if it differs per row, and a rewrite can evaluate it instead of a backfill.
pub(super) fn default_per_row(column: &ColumnDef) -> Result<Option<kalam_sql::Expr>, Error> {
    let is_plain = !column.is_serial() && kalam_sql::default_calls(column).is_empty();
    Ok(kalam_sql::compile_default(column)?
        .filter(|default| is_plain && default.is_volatile() && !default.reads_user()))
}

/// Adds the column as nullable, backfills it, and then makes it NOT NULL if requested. A failure drops the column
/// again.
pub(super) async fn add_column(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    new: &NewColumn,
    column: &ColumnDef,
    if_exists: IfExists,
) -> Result<Outcome, Error> {
    let table = tables::target_table(env, reference)?;
    scopes(env, &table, column).await?;
    let nullable = NewColumn {
        nullable: true,
        ..new.clone()
    };
    let add = AlterTable::AddColumn {
        column: nullable,
        if_exists,
    };
    let table = match apply(env, reference, &add).await? {
        Outcome::Altered(table) => table,
        unchanged @ Outcome::Unchanged(_) => return Ok(unchanged),
    };
    let Err(error) = complete(env, reference, &table, column).await else {
        return Ok(Outcome::Altered(table));
    };
    let undo = AlterTable::DropColumn {
        name: column.name.clone(),
        if_exists: IfExists::Ignore,
        cascades: false,
    };
    apply(env, reference, &undo).await?;
    Err(match error {
        Error::Backfill { .. } => error,
        other => rejection(&table, column, other.to_string()),
    })
}

async fn complete(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    table: &Table,
    column: &ColumnDef,
) -> Result<(), Error> {
    // List the scopes again, because a user may have written their first row before the column was added.
    let scopes = scopes(env, table, column).await?;
    let sql = update_statement(table, column);
    let update = Prepared::of(&sql)?;
    for scopes in scopes.chunks(CONCURRENT_UPDATES) {
        let updates = Vec::from_iter(
            scopes
                .iter()
                .map(|scope| run_update(env, &sql, &update, scope)),
        );
        join_all(updates)
            .await
            .into_iter()
            .collect::<Result<(), _>>()?;
    }
    if !column.nullable {
        let not_null = AlterTable::SetNullable {
            name: column.name.clone(),
            nullable: false,
        };
        apply(env, reference, &not_null).await?;
    }
    Ok(())
}

/// Runs the update as the owner of the rows, so that `CURRENT_USER()` returns the owner.
async fn run_update(
    env: &StatementEnv<'_>,
    sql: &str,
    update: &Prepared,
    scope: &Scope,
) -> Result<(), Error> {
    let caller = match scope {
        Scope::Shared => env.caller.clone(),
        Scope::User(owner) => Caller {
            actor: Some(env.caller.user.clone()),
            ..Caller::new(owner.clone(), Role::Dba)
        },
    };
    let env = StatementEnv {
        caller: &caller,
        sql,
        routines: RoutineContext::WITHOUT_TRIGGERS,
        ..env.clone()
    };
    Box::pin(dml::run_one(&env, update, &update.parsed.statement, None)).await?;
    Ok(())
}

/// Returns the scopes that have rows. Fails if they cannot be backfilled.
pub(super) async fn scopes(
    env: &StatementEnv<'_>,
    table: &Table,
    column: &ColumnDef,
) -> Result<Vec<Scope>, Error> {
    let reject = |reason: &str| Err(rejection(table, column, reason.to_owned()));
    let snapshot = env.state.engine.snapshot();
    if table.def.kind == TableKind::Stream {
        let search = RowSearch {
            snapshot,
            layouts: Arc::clone(&table.layouts),
            null_column: None,
            now: env.now,
        };
        if env.blocking(move || search.finds()).await? {
            return reject("the rows of a STREAM table cannot be updated");
        }
        return Ok(Vec::new());
    }
    let mut slices = SliceLister::new(table.def.number, SlicesWith::Keys);
    let count = move || {
        let (mut scopes, mut rows) = (Vec::new(), 0);
        while rows <= ROWS_MAX && scopes.len() <= USERS_MAX {
            let page = slices.count_page(&snapshot, ROWS_MAX + 1)?;
            if page.is_empty() {
                return Ok(Some(scopes));
            }
            rows += page.iter().map(|slice| slice.count).sum::<u64>();
            scopes.extend(page.into_iter().map(|slice| slice.scope));
        }
        Ok(None)
    };
    let Some(scopes) = env.blocking(count).await? else {
        return reject(&format!(
            "the table has more than {ROWS_MAX} rows or {USERS_MAX} users"
        ));
    };
    if column.is_serial() && !scopes.is_empty() {
        return reject("only new rows get serial numbers");
    }
    if !kalam_sql::default_calls(column).is_empty() && !scopes.is_empty() {
        return reject("only new rows get the result of a stored function");
    }
    let reads_user =
        kalam_sql::compile_default(column)?.is_some_and(|default| default.reads_user());
    if reads_user && scopes.contains(&Scope::Shared) {
        return reject("the rows of a SHARED table do not record who wrote them");
    }
    Ok(scopes)
}

fn update_statement(table: &Table, column: &ColumnDef) -> String {
    let (id, name) = (&table.def.id, quote::identifier(&column.name));
    format!(
        "UPDATE {} SET {name} = DEFAULT WHERE {name} IS NULL",
        quote::qualified(id.namespace.as_str(), &id.name)
    )
}

fn rejection(table: &Table, column: &ColumnDef, reason: String) -> Error {
    let (id, name) = (&table.def.id, &column.name);
    let default = column.default.as_deref().unwrap_or("NULL");
    let mut steps = format!(
        "add the column without DEFAULT and NOT NULL, then run ALTER TABLE {id} ALTER COLUMN {name} SET DEFAULT {default}"
    );
    steps += match table.def.kind {
        TableKind::Stream => "; existing rows have NULL until they expire",
        TableKind::Shared => "; fill existing rows with UPDATE in batches",
        TableKind::User => "; fill existing rows with EXECUTE FOR ALL USERS (UPDATE …)",
    };
    if column.is_serial() {
        steps += "; continue after those numbers with RESTART WITH n";
    }
    if !column.nullable {
        steps += "; finally SET NOT NULL";
    }
    Error::Backfill {
        column: name.clone(),
        reason,
        steps,
    }
}
