//! Converts the rejection of a write to the error that the client receives.

use kalam_model::{ApplyResult, Rejection};
use kalam_query::request::idempotency::RequestKey;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::constraint_checks::foreign_key_rejection;
use kalam_query_runtime::Error;
use kalam_query_runtime::error::file::FileError;

/// Returns `Ok` if a retry may succeed because the schema or a cascade's rows have changed, and the client's error otherwise.
pub(crate) fn check_retryable(
    rejection: Rejection,
    env: &StatementEnv<'_>,
    key: Option<&RequestKey>,
) -> Result<(), Error> {
    match rejection {
        Rejection::SchemaChanged { .. } | Rejection::NoSuchTable { .. } => Ok(()),
        Rejection::DuplicateKey { table, mutation } => {
            let catalog = env.state.engine.catalog();
            // The next attempt reports that the table was dropped.
            catalog.table_by_number(table).map_or(Ok(()), |table| {
                Err(Error::duplicate_key(&table.def, Some(mutation + 1)))
            })
        }
        Rejection::ForeignKey {
            table,
            constraint,
            violation,
        } => foreign_key_rejection(env, table, &constraint, violation),
        Rejection::KeyTooLong { mutation, .. } => Err(Error::KeyTooLong { row: mutation + 1 }),
        Rejection::DuplicateValues { index, mutation } => Err(Error::Unique {
            index,
            row: mutation + 1,
        }),
        Rejection::ValuesTooLong { index, mutation } => Err(Error::IndexedTooLong {
            index,
            row: mutation + 1,
        }),
        Rejection::TooManyPostings => Err(Error::TooManyPostings),
        Rejection::UnusableUpload { column } => Err(FileError::Unusable { column }.into()),
        Rejection::Topic(rejection) => Err(kalam_engine::Error::from(rejection).into()),
        Rejection::UserPurged { user } => Err(kalam_engine::Error::WriteForPurgedUser(user).into()),
        Rejection::WriteNumberUsed => Err(Error::WriterConflict),
        Rejection::RequestMismatch => Err(key.map_or(Error::Conflict, RequestKey::reused)),
        other => Err(
            kalam_engine::Error::UnexpectedResult(Box::new(ApplyResult::Rejected(other))).into(),
        ),
    }
}
