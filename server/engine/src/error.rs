//! The engine's error type, and its mapping to the error codes that clients see.

use kalam_model::topic::TopicRejection;
use kalam_model::{
    ApiKey, Applied, ErrorCode, Namespace, ProviderLink, QueryList, Role, TableId, UserId,
};

/// An error from an engine operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] kalam_store::Error),
    /// A commit or fsync failed. No writes are accepted until the server is restarted (I12).
    #[error("the storage does not accept writes: {reason}")]
    StorageUnavailable { reason: String },
    #[error(
        "the disk is full: nothing is written until there is room and the server is started again"
    )]
    DiskFull,
    #[error("the server is stopping")]
    ShuttingDown,
    #[error("a thread of the engine could not be started")]
    Thread(#[source] std::io::Error),
    #[error("a command for {0:?} was sent to another group")]
    WrongGroup(kalam_model::GroupId),
    #[error("the statement writes {bytes} bytes, one statement may write {bytes_max}")]
    StatementTooLarge { bytes: usize, bytes_max: usize },
    /// A concurrent write committed first. Read again and retry.
    #[error("changed by another request meanwhile")]
    Conflict,
    /// A bug: this command cannot have this result.
    #[error("unexpected answer of a command: {0:?}")]
    UnexpectedAnswer(Box<Applied>),

    #[error("{kind} '{name}' already exists")]
    Exists { kind: &'static str, name: String },
    #[error("{kind} not found: `{name}`")]
    NotFound { kind: &'static str, name: String },
    #[error(
        "an account keeps at most {} queries, with {} bytes together",
        QueryList::ENTRIES_MAX,
        QueryList::BYTES_MAX
    )]
    QueryListFull,
    #[error("namespace not found: `{0}`")]
    NamespaceNotFound(Namespace),
    #[error("table not found: `{0}`")]
    TableNotFound(TableId),
    #[error("view not found: `{0}`")]
    ViewNotFound(TableId),
    #[error("index not found: `{0}`")]
    IndexNotFound(String),
    #[error("index '{index}' cannot be unique: several rows have the same values")]
    NotUnique { index: String },
    #[error(
        "a row has more than {} bytes in the columns of index '{index}'",
        kalam_store::index::VALUES_BYTES_MAX
    )]
    ValuesTooLong { index: String },
    #[error("policy '{policy}' on `{table}` needs what this would change or drop")]
    NeededByPolicy { policy: String, table: TableId },
    #[error(
        "a policy finds more than {} memberships of this user in one table",
        kalam_store::LISTED_ROWS_MAX
    )]
    TooManyMemberships,
    #[error("namespace '{0}' is not empty")]
    NamespaceNotEmpty(Namespace),
    #[error("namespace '{0}' cannot be dropped")]
    NamespaceRequired(Namespace),

    #[error(transparent)]
    Topic(#[from] TopicRejection),
    #[error("permission denied: consume topics")]
    MayNotConsume,
    #[error(
        "ALLOW IMPERSONATION and DENY IMPERSONATION apply only to role service, not to role {0}"
    )]
    ImpersonationNeedsService(Role),
    #[error("a socket has at most {max} CONSUMEs that wait")]
    TooManyWaits { max: usize },

    #[error("storage '{id}' is in use: {by}")]
    StorageInUse { id: String, by: String },
    #[error("no segment has the file {0}")]
    SegmentNotFound(String),
    #[error("the file {0} is not damaged")]
    NotDamaged(String),
    #[error("job not found: `{0}`")]
    JobNotFound(String),
    #[error("job '{0}' has ended")]
    JobEnded(String),
    #[error("too many jobs are waiting")]
    TooManyJobs,
    #[error("internal error: the job panicked")]
    JobPanicked,

    #[error("user not found: `{0}`")]
    UserNotFound(UserId),
    #[error(
        "user '{0}' already exists; its name stays taken after a drop, RESTORE USER brings it back"
    )]
    UserDeleted(UserId),
    #[error("user '{0}' is not deleted")]
    UserNotDeleted(UserId),
    #[error("user '{0}' cannot be restored: the grace period has ended and the rows are gone")]
    UserPurged(UserId),
    #[error("user 'root' keeps the role system and cannot be dropped")]
    RootRequired,
    #[error("user 'root' keeps a password: it must be able to sign in without a provider")]
    RootKeepsPassword,
    #[error(
        "the identity needs \"issuer\" and \"subject\", each a text of 1 to {} bytes",
        ProviderLink::TEXT_BYTES_MAX
    )]
    InvalidIdentity,
    #[error("an account with this issuer and subject already exists: '{user}'")]
    SubjectTaken { user: String },
    #[error("a server keeps at most {} API keys: drop one", ApiKey::COUNT_MAX)]
    TooManyApiKeys,
    #[error("the time after EXPIRES has passed")]
    ExpiryPassed,
    /// The key does not exist, was dropped or has the wrong secret. The error deliberately does not say which.
    #[error("invalid API key")]
    InvalidApiKey,
    #[error("the API key has expired")]
    ApiKeyExpired,
    #[error("the API key has ended, because its account has changed: make a new one")]
    ApiKeyEnded,
    #[error("weak password: {reason}")]
    WeakPassword { reason: &'static str },
    /// The user is unknown, the password is wrong or the account cannot sign in. The error deliberately does not say
    /// which.
    #[error("invalid user name or password")]
    InvalidCredentials,
    #[error("too many failed logins: try again in {retry_after_s} s")]
    AccountLocked { retry_after_s: u64 },
    #[error("too many logins at a time: try again in {retry_after_s} s")]
    TooManyLogins { retry_after_s: u64 },
    #[error("the refresh token has ended, was used before or was revoked")]
    InvalidRefreshToken,
    #[error("no random numbers from the system")]
    Random,
    #[error("hashing a password failed: {reason}")]
    PasswordHash { reason: String },
}

impl From<kalam_segment::Error> for Error {
    fn from(error: kalam_segment::Error) -> Self {
        Self::Store(error.into())
    }
}

impl Error {
    /// Returns the message together with the storage's response, which only administrators may see.
    #[must_use]
    pub fn for_administrators(&self) -> String {
        self.of_files().map_or_else(
            || self.to_string(),
            kalam_segment::Error::for_administrators,
        )
    }

    /// Returns the underlying file or storage error, if there is one.
    #[must_use]
    pub fn of_files(&self) -> Option<&kalam_segment::Error> {
        match self {
            Self::Store(kalam_store::Error::Files(error)) => Some(error),
            _ => None,
        }
    }

    /// Returns the error code that clients see.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Store(error) => error.code(),
            Self::StorageUnavailable { .. } => ErrorCode::StorageUnavailable,
            Self::DiskFull => ErrorCode::DiskFull,
            Self::ShuttingDown => ErrorCode::ShuttingDown,
            Self::StatementTooLarge { .. } => ErrorCode::StatementTooLarge,
            Self::Topic(TopicRejection::MessagesTooLarge) => ErrorCode::StatementTooLarge,
            Self::Topic(_) | Self::ImpersonationNeedsService(_) => ErrorCode::InvalidInput,
            Self::MayNotConsume => ErrorCode::PermissionDenied,
            Self::TooManyWaits { .. } => ErrorCode::RateLimitExceeded,
            Self::Conflict => ErrorCode::Conflict,
            Self::Exists { .. } | Self::UserDeleted(_) => ErrorCode::AlreadyExists,
            Self::NamespaceNotFound(_) => ErrorCode::NamespaceNotFound,
            Self::TableNotFound(_) => ErrorCode::TableNotFound,
            Self::NotUnique { .. } | Self::ValuesTooLong { .. } => ErrorCode::ConstraintViolation,
            Self::NotFound { .. }
            | Self::IndexNotFound(_)
            | Self::SegmentNotFound(_)
            | Self::JobNotFound(_)
            | Self::ViewNotFound(_)
            | Self::UserNotFound(_) => ErrorCode::NotFound,
            Self::TooManyMemberships => ErrorCode::ResultTooLarge,
            Self::NamespaceNotEmpty(_)
            | Self::NeededByPolicy { .. }
            | Self::NamespaceRequired(_)
            | Self::UserNotDeleted(_)
            | Self::UserPurged(_)
            | Self::QueryListFull
            | Self::RootRequired
            | Self::RootKeepsPassword
            | Self::InvalidIdentity
            | Self::TooManyApiKeys
            | Self::ExpiryPassed
            | Self::StorageInUse { .. }
            | Self::NotDamaged(_)
            | Self::JobEnded(_)
            | Self::WeakPassword { .. } => ErrorCode::InvalidInput,
            Self::SubjectTaken { .. } => ErrorCode::AlreadyExists,
            Self::InvalidApiKey | Self::ApiKeyEnded => ErrorCode::InvalidCredentials,
            Self::ApiKeyExpired => ErrorCode::TokenExpired,
            Self::InvalidCredentials | Self::InvalidRefreshToken => ErrorCode::InvalidCredentials,
            Self::TooManyJobs | Self::AccountLocked { .. } | Self::TooManyLogins { .. } => {
                ErrorCode::RateLimitExceeded
            }
            Self::Thread(_)
            | Self::WrongGroup(_)
            | Self::UnexpectedAnswer(_)
            | Self::Random
            | Self::JobPanicked
            | Self::PasswordHash { .. } => ErrorCode::InternalError,
        }
    }

    /// Returns the number of seconds to wait before retrying, for the `Retry-After` header.
    #[must_use]
    pub fn retry_after_s(&self) -> Option<u64> {
        match self {
            Self::AccountLocked { retry_after_s } | Self::TooManyLogins { retry_after_s } => {
                Some(*retry_after_s)
            }
            _ => None,
        }
    }
}
