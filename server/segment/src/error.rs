//! Errors from segment files and storages.

use kalam_model::ErrorCode;

/// A failed operation on a segment file or a storage.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Any user may see the message. The cause can name hosts and accounts: see [`Error::for_administrators`].
    #[error("storage `{storage}` is not available for {path}")]
    Unavailable {
        storage: String,
        path: String,
        cause: String,
    },
    #[error("storage `{storage}` has no room for {path}")]
    Full { storage: String, path: String },
    #[error("file {path} of storage `{storage}` is missing")]
    Missing { storage: String, path: String },
    #[error("file {path} of storage `{storage}` is damaged: {detail}")]
    Damaged {
        storage: String,
        path: String,
        detail: String,
    },
    #[error(
        "this server only reads storage `{storage}`: {reason}; if no other server uses it, run \
         ALTER STORAGE {storage} TAKE LEASE"
    )]
    NoLease {
        storage: String,
        reason: &'static str,
    },
    #[error(
        "the credentials of storage `{storage}` are sealed with another key; bring back the file storage-key, or run \
         ALTER STORAGE {storage} SET CREDENTIALS"
    )]
    WrongKey { storage: String },
    #[error("storage not found: `{storage}`")]
    NoStorage { storage: String },
    #[error("invalid storage: {reason}")]
    Definition { reason: String },
    #[error("rows cannot be written as Parquet")]
    Encode(#[from] parquet::errors::ParquetError),
    #[error("no random numbers from the system")]
    Random,
}

impl Error {
    /// Returns the error code that clients receive.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Unavailable { .. } | Self::NoLease { .. } | Self::WrongKey { .. } => {
                ErrorCode::StorageUnavailable
            }
            Self::Full { .. } => ErrorCode::DiskFull,
            Self::Missing { .. } | Self::Damaged { .. } => ErrorCode::DataCorrupt,
            Self::NoStorage { .. } => ErrorCode::NotFound,
            Self::Definition { .. } => ErrorCode::InvalidInput,
            Self::Encode(_) | Self::Random => ErrorCode::InternalError,
        }
    }

    /// Returns the message including its cause.
    #[must_use]
    pub fn for_administrators(&self) -> String {
        match self {
            Self::Unavailable { cause, .. } => format!("{self}: {cause}"),
            _ => self.to_string(),
        }
    }

    /// Returns the path of the file if it is missing or corrupt, so that a retry cannot succeed.
    #[must_use]
    pub fn lost_file(&self) -> Option<&str> {
        match self {
            Self::Missing { path, .. } | Self::Damaged { path, .. } => Some(path),
            _ => None,
        }
    }

    /// Creates the error for an invalid storage definition.
    pub fn definition(reason: impl Into<String>) -> Self {
        Self::Definition {
            reason: reason.into(),
        }
    }
}
