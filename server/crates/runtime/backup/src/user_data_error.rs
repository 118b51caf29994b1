//! The errors of the jobs that work on all rows of one user. Users see them, so unlike the errors of backups they omit
//! the responses of storages.

use kalam_model::{ErrorCode, MemberId, ServerError, TableId, UserId};
use kalam_store::index::COMMAND_POSTINGS_MAX;

/// The reason why a user's rows could not be exported or restored.
#[derive(Debug, thiserror::Error)]
pub enum UserDataError {
    #[error(transparent)]
    Engine(#[from] kalam_engine::Error),
    #[error(transparent)]
    Sql(#[from] kalam_sql::Error),
    /// Only a restore reads a backup, and only an administrator starts a restore.
    #[error(transparent)]
    Backup(#[from] crate::error::Error),
    /// The error of the node that stores an export.
    #[error("{0}")]
    Forwarded(Box<ServerError>),
    #[error("permission denied: download the exports of another user")]
    ForeignExport,
    #[error("export not found: `{id}`")]
    ExportNotFound { id: String },
    #[error("user '{user}' already has the unfinished job '{id}': wait until it has finished")]
    Unfinished { user: UserId, id: String },
    #[error("this node has too many exports: try again later")]
    TooManyExports,
    #[error("the export is larger than {bytes_max} bytes, the limit of `exports.user_bytes_max`")]
    ExportTooLarge { bytes_max: u64 },
    #[error(
        "the exports on this node have reached {bytes_max} bytes, the limit of `exports.bytes_max`: try again when older exports have expired"
    )]
    ExportsFull { bytes_max: u64 },
    #[error("cannot access the export's file: {0}")]
    ExportFile(#[source] std::io::Error),
    #[error("node {node}, which stores the export, does not respond")]
    ExportUnreachable { node: MemberId },
    #[error("the backup has no user '{user}'")]
    NotInBackup { user: UserId },
    #[error("user '{user}' is dropped: restore the account with RESTORE USER before its rows")]
    UserDropped { user: UserId },
    #[error("cannot restore the rows of `{table}`: {reason}")]
    Violation { table: TableId, reason: String },
    #[error("cannot restore the rows of `{table}`: {reason}")]
    NotRestorable { table: TableId, reason: String },
    #[error(
        "cannot restore {tables}: to restore only the other tables, name them in TABLES (…); DRY RUN lists them"
    )]
    Incomplete { tables: String },
    #[error("`{table}` was altered or dropped during the restore: repeat the statement")]
    TableChanged { table: TableId },
    #[error("the job was cancelled")]
    Cancelled,
    #[error("the rows were changed by a concurrent write")]
    Conflict,
    #[error("the statement adds more than {COMMAND_POSTINGS_MAX} entries to full-text indexes")]
    TooManyPostings,
    #[error("internal error: {0}")]
    Internal(&'static str),
}

impl From<kalam_store::Error> for UserDataError {
    fn from(error: kalam_store::Error) -> Self {
        Self::Engine(error.into())
    }
}

impl From<kalam_segment::Error> for UserDataError {
    fn from(error: kalam_segment::Error) -> Self {
        Self::Engine(error.into())
    }
}

impl UserDataError {
    /// Returns the error code that clients receive.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Engine(error) => error.code(),
            Self::Sql(error) => error.code(),
            Self::Backup(error) => error.code(),
            Self::Forwarded(error) => error.code,
            Self::ForeignExport => ErrorCode::PermissionDenied,
            Self::ExportNotFound { .. } => ErrorCode::ExportNotFound,
            Self::Unfinished { .. } | Self::TooManyExports => ErrorCode::RateLimitExceeded,
            Self::ExportTooLarge { .. } => ErrorCode::ResultTooLarge,
            Self::ExportsFull { .. } => ErrorCode::DiskFull,
            Self::ExportFile(error) if error.kind() == std::io::ErrorKind::StorageFull => {
                ErrorCode::DiskFull
            }
            Self::ExportFile(_) => ErrorCode::StorageUnavailable,
            Self::ExportUnreachable { .. } => ErrorCode::ClusterUnavailable,
            Self::NotInBackup { .. } => ErrorCode::NotFound,
            Self::UserDropped { .. } | Self::NotRestorable { .. } | Self::Incomplete { .. } => {
                ErrorCode::InvalidInput
            }
            Self::Violation { .. } => ErrorCode::ConstraintViolation,
            Self::TableChanged { .. } | Self::Conflict => ErrorCode::Conflict,
            Self::Cancelled => ErrorCode::SqlExecutionError,
            Self::TooManyPostings => ErrorCode::StatementTooLarge,
            Self::Internal(_) => ErrorCode::InternalError,
        }
    }

    /// Converts the error to its form in a response, and logs it if it is the server's fault.
    pub(crate) fn to_server_error(&self) -> ServerError {
        let code = self.code();
        if matches!(code, ErrorCode::InternalError | ErrorCode::DataCorrupt) {
            tracing::error!(error = ?self, "an export or a restore failed inside the server");
        }
        ServerError::new(code, self.to_string())
    }

    /// Returns the code and message for a job that fails with this error. The message is worded for administrators.
    pub(crate) fn for_job(&self) -> (ErrorCode, String) {
        let ServerError { code, message, .. } = self.to_server_error();
        match self {
            Self::Engine(error) => (code, error.for_administrators()),
            _ => (code, message),
        }
    }
}
