//! The errors of FILE columns and of access to their files.

use kalam_link_core::ErrorCode;
use kalam_model::TableId;

/// The reason why a file could not be uploaded, written to a row or found.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The error does not say whether the table or the file is missing or hidden (I16).
    #[error("file not found")]
    NotFound,
    #[error("`{table}` has no FILE column")]
    NoFileColumn { table: TableId },
    #[error("column '{column}' requires a new upload by this user to this table")]
    Unusable { column: String },
    #[error("a multipart request must contain exactly one INSERT or UPDATE")]
    NotOneWrite,
}

impl FileError {
    pub(super) const fn code(&self) -> ErrorCode {
        match self {
            Self::NotFound => ErrorCode::FileNotFound,
            Self::NoFileColumn { .. } | Self::NotOneWrite => ErrorCode::InvalidInput,
            Self::Unusable { .. } => ErrorCode::ConstraintViolation,
        }
    }

    pub(super) const fn hint(&self) -> Option<&'static str> {
        match self {
            Self::NotFound | Self::NoFileColumn { .. } => None,
            Self::Unusable { .. } => Some(
                "a file belongs to one value: upload it again, or refer to its row with a foreign key",
            ),
            Self::NotOneWrite => {
                Some("upload to /v1/files first, and pass the result as a parameter")
            }
        }
    }
}
