//! The defaults of new columns that differ per row or per user. A rewrite evaluates such a default for each existing row.
//!
//! Other defaults need no rewrite: existing rows read the column's `initial` value.

use kalam_engine::Table;
use kalam_model::{ColumnDef, TableKind};
use kalam_query_runtime::Error;
use kalam_sql::Expr;

/// Returns whether the column's default differs per row or per user.
pub(super) fn is_needed(column: &ColumnDef) -> Result<bool, Error> {
    Ok(column.is_serial()
        || !kalam_sql::default_calls(column).is_empty()
        || expression(column)?.is_some())
}

/// Returns the column's compiled default if it differs per row or per user.
pub(super) fn expression(column: &ColumnDef) -> Result<Option<Expr>, Error> {
    let default = kalam_sql::compile_default(column)?;
    Ok(default.filter(|default| default.is_volatile() || default.reads_user()))
}

/// Fails if a rewrite cannot evaluate the default for the existing rows.
pub(super) fn check_possible(table: &Table, column: &ColumnDef) -> Result<(), Error> {
    let reason = if table.def.kind == TableKind::Stream {
        "the rows of a STREAM table cannot be updated"
    } else if column.is_serial() {
        "only new rows get serial numbers"
    } else if !kalam_sql::default_calls(column).is_empty() {
        "only new rows get the result of a stored function"
    } else if table.def.kind == TableKind::Shared
        && expression(column)?.is_some_and(|default| default.reads_user())
    {
        "the rows of a SHARED table do not record who wrote them"
    } else {
        return Ok(());
    };
    Err(rejection(table, column, reason.to_owned()))
}

fn rejection(table: &Table, column: &ColumnDef, reason: String) -> Error {
    let (id, name) = (&table.def.id, &column.name);
    let default = column.default.as_deref().unwrap_or("NULL");
    let mut steps = format!(
        "add the column without DEFAULT and NOT NULL, then run ALTER TABLE {id} ALTER COLUMN {name} SET DEFAULT {default}"
    );
    steps += match table.def.kind {
        TableKind::Stream => "; existing rows have NULL until they expire",
        TableKind::Shared => "; fill existing rows with UPDATE",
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
