//! Errors from segment files and storages.

use kalam_model::ErrorCode;

/// A failed operation on a segment file or a storage.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The message is safe to show to any user. The cause can contain host and account names, so only
    /// [`Error::for_administrators`] includes it.
    #[error("storage `{storage}` is unavailable for {path}")]
    Unavailable {
        storage: String,
        path: String,
        cause: String,
    },
    #[error("storage `{storage}` has no space left for {path}")]
    Full { storage: String, path: String },
    #[error("file {path} of storage `{storage}` is missing")]
    Missing { storage: String, path: String },
    #[error("file {path} of storage `{storage}` is corrupt: {detail}")]
    Damaged {
        storage: String,
        path: String,
        detail: String,
    },
    #[error(
        "storage `{storage}` is read-only on this server: {reason}; if no other server uses it, run \
         ALTER STORAGE {storage} TAKE LEASE"
    )]
    NoLease {
        storage: String,
        reason: &'static str,
    },
    #[error(
        "the credentials of storage `{storage}` were encrypted with a different key; restore the file storage-key, or run \
         ALTER STORAGE {storage} SET CREDENTIALS"
    )]
    WrongKey { storage: String },
    #[error("storage not found: `{storage}`")]
    NoStorage { storage: String },
    #[error("invalid storage: {reason}")]
    Definition { reason: String },
    #[error("cannot encode rows as Parquet")]
    Encode(#[from] parquet::errors::ParquetError),
    #[error("the system's random number generator failed")]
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
