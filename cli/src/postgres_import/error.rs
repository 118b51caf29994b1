//! The errors of an import from PostgreSQL.

use std::path::PathBuf;

use tokio_postgres::error::SqlState;

use crate::error::SubcommandError;

#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error("PostgreSQL: {}", describe(.0))]
    Source(#[from] tokio_postgres::Error),
    #[error("cannot set up TLS: {0}")]
    Tls(#[from] rustls::Error),
    #[error("cannot read the PEM file {}: {source}", path.display())]
    Pem {
        path: PathBuf,
        source: rustls::pki_types::pem::Error,
    },
    #[error("the catalog of the source has an unexpected form: {0}")]
    Catalog(#[from] serde_json::Error),
    #[error("cannot convert the rows: {0}")]
    Arrow(#[from] arrow::error::ArrowError),
    #[error("the source has no {kind} `{name}`")]
    Missing { kind: &'static str, name: String },
    #[error("table {table} already exists")]
    TableExists { table: String },
    #[error("an import from {origin} is unfinished")]
    OtherImport { origin: String },
    #[error(
        "column `{column}` has an infinite date or time; replace it with NULL or a finite value"
    )]
    Infinite { column: String },
    #[error("the source has {expected} rows, but {found} arrived")]
    RowCount { expected: u64, found: u64 },
    #[error("the checksums differ in the columns [{columns}]")]
    Checksum { columns: String },
    #[error("the import has stopped, because a table was not copied")]
    IncompleteRows,
    #[error("the tables of the source have changed while they were being locked")]
    TablesChanged,
    #[error("{what} has changed since the interrupted import copied it")]
    SourceChanged { what: String },
}

impl SubcommandError for ImportError {
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Source(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {
                "connect as a role that can read all tables and has BYPASSRLS"
            }
            Self::TableExists { .. } => "drop it, or skip it with --exclude",
            Self::OtherImport { .. } => {
                "repeat that command, or give it up with DROP NAMESPACE kalam_import CASCADE"
            }
            Self::IncompleteRows => {
                "correct the source or pass --exclude, and repeat the command to resume"
            }
            Self::TablesChanged => "repeat the command",
            Self::SourceChanged { .. } => {
                "stop the application's writes, and import into an empty database"
            }
            _ => return None,
        };
        Some(hint.to_owned())
    }
}

/// The driver's own message names only the kind of failure.
fn describe(error: &tokio_postgres::Error) -> String {
    std::error::Error::source(error)
        .map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}
