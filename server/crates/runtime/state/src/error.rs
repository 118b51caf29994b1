//! The engine's error type, and its mapping to the error codes that clients see.

use kalam_model::connector::{ConnectorDef, Schedule};
use kalam_model::topic::TopicRejection;
use kalam_model::upload::{UNATTACHED_HOURS, UNATTACHED_MAX};
use kalam_model::{
    ApiKey, ApplyResult, DataType, ErrorCode, LockHolder, MemberId, Namespace, ProviderLink,
    QueryList, RaftGroup, Role, TableId, UserId,
};

/// An error from an engine operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] kalam_store::Error),
    /// A commit or fsync failed. No writes are accepted until the server is restarted (I12).
    #[error("the storage is not accepting writes: {reason}")]
    StorageUnavailable { reason: String },
    /// A commit ran out of space, and RocksDB has not been able to recover from that.
    #[error(
        "the disk is full: writes are rejected until space is freed and the server is restarted"
    )]
    DiskFull,
    #[error("the disk is full: all writes are rejected until disk space is freed")]
    OutOfSpace,
    #[error(
        "the disk is full except for its reserve: writes that add data are rejected until rows are deleted or disk \
         space is freed"
    )]
    ReserveReached,
    #[error(
        "the disk of node {0} is full except for its reserve: writes that add data are rejected until rows are deleted \
         or disk space is freed"
    )]
    ReserveReachedOn(MemberId),
    #[error(
        "storage quota exceeded: user '{user}' uses {used_bytes} of {quota_bytes} bytes, and the write adds {bytes}; \
         {}delete rows, or have an administrator raise the quota",
        describe_unused_uploads(*.unused_upload_bytes)
    )]
    QuotaExceeded {
        user: UserId,
        /// The part of `used_bytes` that is uploads without a row.
        unused_upload_bytes: u64,
        bytes: u64,
        used_bytes: u64,
        quota_bytes: u64,
    },
    #[error(
        "storage quota exceeded: user '{user}' has {used_bytes} of {bytes_max} bytes of retained data, and the write does \
         not fit; most of it is {cause}, or have an administrator raise the quota"
    )]
    RetainedLimitExceeded {
        user: UserId,
        cause: Box<str>,
        used_bytes: u64,
        bytes_max: u64,
    },
    #[error(
        "storage quota exceeded: user '{user}' has added {bytes_max} bytes of public STREAM rows and of SHARED rows without \
         an owner; wait for the STREAM rows to expire, delete the SHARED rows, or have an administrator raise the quota"
    )]
    UnownedLimitExceeded { user: UserId, bytes_max: u64 },
    /// The writer need not be the owner, so the message shows neither the owner nor the usage (I16).
    #[error(
        "storage quota exceeded: the write does not fit in the quota of a row's owner; \
         delete rows, or have an administrator raise the quota"
    )]
    OwnerQuotaExceeded,
    #[error("user '{0}' was purged, so no rows or files can be stored for them")]
    WriteForPurgedUser(UserId),
    #[error("the server is shutting down")]
    ShuttingDown,
    #[error("could not start an engine thread")]
    Thread(#[source] std::io::Error),
    #[error("a command was sent to the wrong group: {0:?}")]
    WrongGroup(kalam_model::GroupId),
    #[error("the statement writes {bytes} bytes, which exceeds the limit of {bytes_max}")]
    StatementTooLarge { bytes: usize, bytes_max: usize },
    /// A concurrent write committed first. Read again and retry.
    #[error("conflict with a concurrent change by another request")]
    Conflict,
    /// The statement had no effect.
    #[error(
        "a schema change{} holds a lock that this statement needs",
        describe_holder(.holder.as_ref())
    )]
    Locked { holder: Option<LockHolder> },
    #[error(
        "the transaction has lost the schema lock, to an administrator or because its node was unavailable, and was rolled back"
    )]
    SchemaLockLost,
    /// A bug: this command cannot have this result.
    #[error("unexpected command result: {0:?}")]
    UnexpectedResult(Box<ApplyResult>),

    /// Nothing was sent, so the operation had no effect. Clients match the words "unknown leader".
    #[error("unknown leader: this node cannot reach a majority of the cluster")]
    NoLeader,
    /// Like `NoLeader`, for a user group.
    #[error(
        "unknown leader: this node cannot reach a majority of user group {group}, so the rows of its users are unavailable"
    )]
    NoGroupLeader { group: u16 },
    /// A command or call was sent, and may or may not take effect.
    #[error("the cluster did not respond, so the outcome is unknown")]
    OutcomeUnknown,
    #[error("this node is still catching up with the cluster")]
    Lagging,
    /// Work that only the leader may do was started on another node, or outlasted the leader's term.
    #[error("the leader of the cluster has changed: repeat the statement")]
    NotLeader,
    /// Nothing was sent, so the call had no effect.
    #[error("node {member} cannot be reached: {reason}")]
    MemberUnreachable { member: MemberId, reason: String },
    #[error("a request to another node failed: {reason}")]
    CallFailed { reason: String },
    /// The error of a topic operation that was forwarded to the leader.
    #[error("{message}")]
    OnLeader { code: ErrorCode, message: String },
    #[error("the leadership was not transferred: {reason}")]
    TransferFailed { reason: String },
    #[error(
        "the data directory belongs to node {0} of a cluster: start it with its `cluster` settings, or use \
         --recover-single if the majority of the cluster is lost"
    )]
    MemberDirectory(MemberId),

    #[error(
        "the templates of storage '{storage}' could give two users, or a user and a shared table, the same directory, which \
         a split cluster does not support: start the templates with different fixed names, and make {{userId}} the only \
         placeholder in a directory name"
    )]
    AmbiguousTemplates { storage: String },

    #[error("{kind} '{name}' already exists")]
    Exists { kind: &'static str, name: String },
    #[error("{kind} not found: `{name}`")]
    NotFound { kind: &'static str, name: String },
    #[error(
        "an account can store at most {} queries, with a total size of {} bytes",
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
        "a row's values are too long for index '{index}': the limit is {} bytes, or {} bytes for a full-text index",
        kalam_store::index::VALUES_BYTES_MAX,
        kalam_store::index::TEXT_BYTES_MAX
    )]
    ValuesTooLong { index: String },
    #[error(
        "policy '{policy}' on `{table}` depends on an object that this statement would change or drop"
    )]
    NeededByPolicy { policy: String, table: TableId },
    #[error(
        "constraint '{constraint}' on `{table}` depends on an object that this statement would change or drop"
    )]
    NeededByConstraint { constraint: String, table: TableId },
    #[error(
        "policy '{policy}' on `{table}` allows nothing: an administrator must read the warning of SHOW POLICIES, and run ALTER POLICY"
    )]
    ClosedPolicy { policy: String, table: TableId },
    #[error(
        "the WHERE clause of a source of topic `{0}` has another meaning since an upgrade: an administrator must check it and replace it with ALTER TOPIC … ADD SOURCE"
    )]
    BrokenSource(TableId),
    #[error("trigger '{trigger}' on `{table}` depends on an object that this statement would drop")]
    NeededByTrigger { trigger: String, table: TableId },
    #[error("function `{function}` returns the rows of a table that this statement would drop")]
    NeededByFunction { function: TableId },
    #[error("serial column '{column}' has reached the largest value of {data_type}")]
    SerialExhausted { column: String, data_type: DataType },
    #[error("namespace '{0}' is not empty")]
    NamespaceNotEmpty(Namespace),
    #[error("namespace '{0}' cannot be dropped")]
    NamespaceRequired(Namespace),

    #[error(transparent)]
    Topic(#[from] TopicRejection),
    #[error("permission denied: consume topics")]
    MayNotConsume,
    #[error("permission denied: to {0}, a service needs GRANT IMPERSONATION")]
    NeedsImpersonationGrant(&'static str),
    #[error("the settings for IMPERSONATION apply only to role service, not to role {0}")]
    ImpersonationNeedsService(Role),
    #[error("a connection can have at most {max} waiting CONSUME statements")]
    TooManyWaits { max: usize },

    #[error("storage '{id}' is in use: {by}")]
    StorageInUse { id: String, by: String },
    #[error("no segment has the file {0}")]
    SegmentNotFound(String),
    #[error("the file {0} is not damaged")]
    NotDamaged(String),
    #[error("the file is larger than {bytes_max} bytes, the limit of `files.bytes_max`")]
    UploadTooLarge { bytes_max: u64 },
    #[error(
        "a user can have at most {UNATTACHED_MAX} uploads to a table that no row refers to: write them to rows, or wait until \
         they expire after {UNATTACHED_HOURS} hours"
    )]
    TooManyUploads,
    #[error("the file name is longer than {bytes_max} bytes")]
    FileNameTooLong { bytes_max: usize },
    #[error("job not found: `{0}`")]
    JobNotFound(String),
    #[error("job '{0}' has already finished")]
    JobFinished(String),
    #[error("too many jobs are queued")]
    TooManyJobs,
    #[error("internal error: the job panicked")]
    JobPanicked,

    #[error("user not found: `{0}`")]
    UserNotFound(UserId),
    #[error("user '{0}' already exists as a dropped user, which RESTORE USER can restore")]
    UserDeleted(UserId),
    #[error("user '{0}' is not deleted")]
    UserNotDeleted(UserId),
    #[error("user '{0}' cannot be restored: the account and its rows were purged")]
    UserPurged(UserId),
    #[error("user 'root' must keep the role system and cannot be dropped")]
    RootRequired,
    #[error("user 'root' must keep a password, so that it can sign in without an OIDC provider")]
    RootKeepsPassword,
    #[error(
        "the identity needs \"issuer\" and \"subject\", each a string of 1 to {} bytes",
        ProviderLink::TEXT_BYTES_MAX
    )]
    InvalidIdentity,
    #[error("an account with this issuer and subject already exists: '{user}'")]
    SubjectTaken { user: String },
    #[error("a server can have at most {} API keys", ApiKey::COUNT_MAX)]
    TooManyApiKeys,
    #[error(
        "a server can have at most {} sinks and sources, and {} schedules",
        ConnectorDef::COUNT_MAX,
        Schedule::COUNT_MAX
    )]
    TooManyConnectors,
    #[error("the EXPIRES time is in the past")]
    ExpiryPassed,
    /// The key does not exist, was dropped or has the wrong secret. The error deliberately does not say which.
    #[error("invalid API key")]
    InvalidApiKey,
    #[error("the API key has expired")]
    ApiKeyExpired,
    #[error("the API key was revoked because its account has changed: create a new one")]
    ApiKeyRevoked,
    #[error("weak password: {reason}")]
    WeakPassword { reason: &'static str },
    /// The user is unknown, the password is wrong or the account cannot sign in. The error deliberately does not say
    /// which.
    #[error("invalid user name or password")]
    InvalidCredentials,
    #[error("too many failed logins: try again in {retry_after_s} s")]
    AccountLocked { retry_after_s: u64 },
    #[error("too many concurrent logins: try again in {retry_after_s} s")]
    TooManyLogins { retry_after_s: u64 },
    #[error("the refresh token has expired, was already used or was revoked")]
    InvalidRefreshToken,
    #[error("could not get random numbers from the operating system")]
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
        self.file_error().map_or_else(
            || self.to_string(),
            kalam_segment::Error::for_administrators,
        )
    }

    /// Names the user group if this is the `NoLeader` of its replica.
    #[must_use]
    pub fn in_user_group(self, group: RaftGroup) -> Self {
        match self {
            Self::NoLeader => Self::NoGroupLeader { group: group.0 },
            other => other,
        }
    }

    /// Returns the underlying file or storage error, if there is one.
    #[must_use]
    pub fn file_error(&self) -> Option<&kalam_segment::Error> {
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
            Self::DiskFull
            | Self::OutOfSpace
            | Self::ReserveReached
            | Self::ReserveReachedOn(_) => ErrorCode::DiskFull,
            Self::QuotaExceeded { .. }
            | Self::OwnerQuotaExceeded
            | Self::UnownedLimitExceeded { .. }
            | Self::RetainedLimitExceeded { .. } => ErrorCode::QuotaExceeded,
            Self::WriteForPurgedUser(_) => ErrorCode::ConstraintViolation,
            Self::UploadTooLarge { .. } => ErrorCode::FileTooLarge,
            Self::TooManyUploads => ErrorCode::TooManyFiles,
            Self::OnLeader { code, .. } => *code,
            Self::NoLeader | Self::NoGroupLeader { .. } => ErrorCode::LeaderNotAvailable,
            Self::OutcomeUnknown
            | Self::Lagging
            | Self::NotLeader
            | Self::MemberUnreachable { .. }
            | Self::CallFailed { .. }
            | Self::TransferFailed { .. } => ErrorCode::ClusterUnavailable,
            Self::AmbiguousTemplates { .. } => ErrorCode::Unsupported,
            Self::ShuttingDown => ErrorCode::ShuttingDown,
            Self::StatementTooLarge { .. } => ErrorCode::StatementTooLarge,
            Self::Topic(TopicRejection::MessagesTooLarge) => ErrorCode::StatementTooLarge,
            Self::Topic(_) | Self::ImpersonationNeedsService(_) => ErrorCode::InvalidInput,
            Self::SerialExhausted { .. } => ErrorCode::SqlExecutionError,
            Self::MayNotConsume | Self::NeedsImpersonationGrant(_) => ErrorCode::PermissionDenied,
            Self::ClosedPolicy { .. } => ErrorCode::PermissionDenied,
            Self::BrokenSource(_) => ErrorCode::InvalidInput,
            Self::TooManyWaits { .. } => ErrorCode::RateLimitExceeded,
            Self::Conflict | Self::Locked { .. } | Self::SchemaLockLost => ErrorCode::Conflict,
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
            Self::NamespaceNotEmpty(_)
            | Self::NeededByPolicy { .. }
            | Self::NeededByConstraint { .. }
            | Self::NeededByTrigger { .. }
            | Self::NeededByFunction { .. }
            | Self::NamespaceRequired(_)
            | Self::UserNotDeleted(_)
            | Self::UserPurged(_)
            | Self::QueryListFull
            | Self::RootRequired
            | Self::RootKeepsPassword
            | Self::InvalidIdentity
            | Self::TooManyApiKeys
            | Self::TooManyConnectors
            | Self::ExpiryPassed
            | Self::StorageInUse { .. }
            | Self::NotDamaged(_)
            | Self::FileNameTooLong { .. }
            | Self::JobFinished(_)
            | Self::WeakPassword { .. } => ErrorCode::InvalidInput,
            Self::SubjectTaken { .. } => ErrorCode::AlreadyExists,
            Self::InvalidApiKey | Self::ApiKeyRevoked => ErrorCode::InvalidCredentials,
            Self::ApiKeyExpired => ErrorCode::TokenExpired,
            Self::InvalidCredentials | Self::InvalidRefreshToken => ErrorCode::InvalidCredentials,
            Self::TooManyJobs | Self::AccountLocked { .. } | Self::TooManyLogins { .. } => {
                ErrorCode::RateLimitExceeded
            }
            Self::Thread(_)
            | Self::WrongGroup(_)
            | Self::MemberDirectory(_)
            | Self::UnexpectedResult(_)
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

fn describe_holder(holder: Option<&LockHolder>) -> String {
    holder.map_or_else(String::new, |holder| match &holder.session {
        Some(session) => format!(" by user '{}' in session '{session}'", holder.user),
        None => format!(" by user '{}'", holder.user),
    })
}

fn describe_unused_uploads(bytes: u64) -> String {
    match bytes {
        0 => String::new(),
        _ => format!(
            "{bytes} bytes are uploads that no row refers to, which expire after a day: wait, "
        ),
    }
}
