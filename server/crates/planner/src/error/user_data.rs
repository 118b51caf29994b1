//! The errors of the jobs that work on all rows of one user.

use kalam_link_core::{ErrorCode, UserId};
use kalam_model::{MemberId, TableId};

/// The reason why a user's rows could not be exported or restored.
#[derive(Debug, thiserror::Error)]
pub enum UserDataError {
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
    #[error("`{table}` was altered or dropped during the restore: repeat the statement")]
    TableChanged { table: TableId },
    #[error("the job was cancelled")]
    Cancelled,
}

impl UserDataError {
    pub(super) fn code(&self) -> ErrorCode {
        match self {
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
            Self::UserDropped { .. } => ErrorCode::InvalidInput,
            Self::Violation { .. } => ErrorCode::ConstraintViolation,
            Self::TableChanged { .. } => ErrorCode::Conflict,
            Self::Cancelled => ErrorCode::SqlExecutionError,
        }
    }
}
