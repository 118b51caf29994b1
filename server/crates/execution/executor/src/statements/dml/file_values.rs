//! Checks the new values of FILE columns against the records of uploads, and completes them.
//!
//! The records are read from the current state, because a transaction may write a file that was uploaded after its
//! snapshot. `apply` then makes sure that each file belongs to only one value (I20).

use std::time::Duration;

use kalam_engine::cluster::UserRows;
use kalam_model::{ColumnDef, DataType, Row, TableDef, UploadId, UploadState, Value, upload};
use kalam_query::prepared::dml_plan::ValueSource;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::error::file::FileError;
use kalam_store::{Slice, uploads};

/// Resolves the files of the rows of an INSERT.
pub(super) async fn resolve_rows(
    env: &StatementEnv<'_>,
    table: &TableDef,
    rows: &mut [Row],
) -> Result<(), Error> {
    let has_file = |row: &Row| {
        table
            .file_columns()
            .any(|(position, _)| !row.0[position].is_null())
    };
    if rows.iter().any(has_file) {
        catch_up(env).await?;
    }
    for (position, _) in table.file_columns() {
        for row in &mut *rows {
            row.0[position] = resolve(env, table, &table.columns[position], &row.0[position])?;
        }
    }
    Ok(())
}

/// Returns whether a SET list writes a FILE column, and so needs [`catch_up`].
pub(super) fn is_assigned(table: &TableDef, assignments: &[(usize, ValueSource)]) -> bool {
    assignments
        .iter()
        .any(|(position, _)| table.columns[*position].data_type == DataType::File)
}

/// Waits for the records of the uploads that other nodes have acknowledged.
pub(super) async fn catch_up(env: &StatementEnv<'_>) -> Result<(), Error> {
    env.state
        .engine
        .catch_up_with(UserRows::of(&env.caller.user), Duration::ZERO)
        .await?;
    Ok(())
}

/// Returns the value to store for a written value, of which a new upload needs only the id.
pub(super) fn resolve(
    env: &StatementEnv<'_>,
    table: &TableDef,
    column: &ColumnDef,
    value: &Value,
) -> Result<Value, Error> {
    if value.is_null() {
        return Ok(Value::Null);
    }
    let (caller, unusable) = (env.caller, || FileError::Unusable {
        column: column.name.clone(),
    });
    let (scope, id) = caller
        .may_write(table)
        .ok()
        .zip(UploadId::of_value(value))
        .ok_or_else(unusable)?;
    let record = uploads::get(
        &env.state.engine.snapshot(),
        &Slice::new(table.number, &scope),
        id,
    )?;
    let record = record.filter(|record| match &record.state {
        UploadState::Unattached { uploader } => {
            *uploader == caller.user || Some(uploader) == caller.actor.as_ref()
        }
        // A row may be written back with its own file. Completing the value could reveal a hidden row's file (I16).
        UploadState::Attached { .. } => upload::info_of(value) == record.info,
    });
    Ok(upload::value_of(
        &record.and_then(|record| record.info).ok_or_else(unusable)?,
    ))
}
