//! The stable error codes that clients may match on, and the error object that the server sends.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! error_codes {
    ($($(#[doc = $doc:literal])+ $variant:ident = $text:literal,)+) => {
        /// The reason why a request failed. The wire strings never change, and `docs/reference/errors.md` describes
        /// each.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        pub enum ErrorCode {
            $($(#[doc = $doc])+ #[serde(rename = $text)] $variant,)+
            /// An unknown code from a newer server. See the error's message for details.
            #[serde(rename = "UNKNOWN", other)]
            Unknown,
        }

        impl ErrorCode {
            /// All codes that this version sends, in the order of the error reference.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            /// Returns the code's wire string.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)+
                    Self::Unknown => "UNKNOWN",
                }
            }
        }
    };
}

error_codes! {
    /// The SQL is invalid, or references a column that does not exist.
    InvalidSql = "INVALID_SQL",
    /// A name, option or value is malformed.
    InvalidInput = "INVALID_INPUT",
    /// A parameter is missing, superfluous or of the wrong type.
    InvalidParameter = "INVALID_PARAMETER",
    /// The request contains no statement.
    EmptySql = "EMPTY_SQL",
    /// Parameters were sent with more than one statement.
    ParamsWithBatch = "PARAMS_WITH_BATCH",
    /// A statement in a batch has a syntax error, so none was executed.
    BatchParseError = "BATCH_PARSE_ERROR",
    /// A primary key is duplicated, or a value violates a constraint of its column.
    ConstraintViolation = "CONSTRAINT_VIOLATION",
    /// The statement failed during evaluation, for example by dividing by zero, overflowing or failing a cast.
    SqlExecutionError = "SQL_EXECUTION_ERROR",
    /// The request has no token.
    MissingAuthorization = "MISSING_AUTHORIZATION",
    /// The user name, password or token is invalid.
    InvalidCredentials = "INVALID_CREDENTIALS",
    /// The token has expired and must be refreshed.
    TokenExpired = "TOKEN_EXPIRED",
    /// The token was not signed by this server.
    InvalidSignature = "INVALID_SIGNATURE",
    /// The caller's role does not allow the operation.
    PermissionDenied = "PERMISSION_DENIED",
    /// The table does not exist, or the caller may not see it.
    TableNotFound = "TABLE_NOT_FOUND",
    /// The namespace does not exist.
    NamespaceNotFound = "NAMESPACE_NOT_FOUND",
    /// A user, view or other named object does not exist.
    NotFound = "NOT_FOUND",
    /// The statement exceeded its time limit and was cancelled.
    StatementTimeout = "STATEMENT_TIMEOUT",
    /// An object with that name already exists.
    AlreadyExists = "ALREADY_EXISTS",
    /// A concurrent write changed the same rows. Retry the statement.
    Conflict = "CONFLICT",
    /// The request body exceeds the size limit.
    BodyTooLarge = "BODY_TOO_LARGE",
    /// The statement's text, or the data that it writes, exceeds the size limit.
    StatementTooLarge = "STATEMENT_TOO_LARGE",
    /// The result exceeds the row or byte limit. Results are never truncated.
    ResultTooLarge = "RESULT_TOO_LARGE",
    /// The client sent too many requests. Wait for the time in `Retry-After`.
    RateLimitExceeded = "RATE_LIMIT_EXCEEDED",
    /// The server hit a bug. Search its log for the request id.
    InternalError = "INTERNAL_ERROR",
    /// Stored data is corrupt.
    DataCorrupt = "DATA_CORRUPT",
    /// The statement or clause is valid SQL, but this server does not support it.
    Unsupported = "UNSUPPORTED",
    /// The storage does not accept writes.
    StorageUnavailable = "STORAGE_UNAVAILABLE",
    /// This node is not the leader of the Raft group.
    NotLeader = "NOT_LEADER",
    /// The cluster has no quorum.
    ClusterUnavailable = "CLUSTER_UNAVAILABLE",
    /// The leader did not respond.
    LeaderNotAvailable = "LEADER_NOT_AVAILABLE",
    /// The server is shutting down.
    ShuttingDown = "SHUTTING_DOWN",
    /// The disk is full. Reads still work, and so do deletes while the disk reserve lasts.
    DiskFull = "DISK_FULL",
    /// The export does not exist, has not completed or has expired.
    ExportNotFound = "EXPORT_NOT_FOUND",
    /// The write would exceed the storage quota of the user who owns the rows.
    QuotaExceeded = "QUOTA_EXCEEDED",
    /// An uploaded file exceeds the size limit.
    FileTooLarge = "FILE_TOO_LARGE",
    /// A request has too many files, or the user has too many uploads that no row refers to.
    TooManyFiles = "TOO_MANY_FILES",
    /// The statement refers to a file that the request does not contain.
    MissingFile = "MISSING_FILE",
    /// The request contains a file that the statement does not refer to.
    ExtraFile = "EXTRA_FILE",
    /// The file does not exist, or the caller may not read its row.
    FileNotFound = "FILE_NOT_FOUND",
}

impl ErrorCode {
    /// Returns the HTTP status of a response with this code.
    #[must_use]
    pub const fn http_status(self) -> u16 {
        match self {
            Self::InvalidSql
            | Self::InvalidInput
            | Self::InvalidParameter
            | Self::EmptySql
            | Self::ParamsWithBatch
            | Self::BatchParseError
            | Self::ConstraintViolation
            | Self::TooManyFiles
            | Self::MissingFile
            | Self::ExtraFile
            | Self::SqlExecutionError => 400,
            Self::MissingAuthorization
            | Self::InvalidCredentials
            | Self::TokenExpired
            | Self::InvalidSignature => 401,
            Self::PermissionDenied | Self::QuotaExceeded => 403,
            Self::TableNotFound
            | Self::NamespaceNotFound
            | Self::NotFound
            | Self::FileNotFound
            | Self::ExportNotFound => 404,
            // Browsers retry after 408 and gateways after 504, which would run the request's earlier statements twice.
            Self::StatementTimeout => 422,
            Self::AlreadyExists | Self::Conflict => 409,
            Self::BodyTooLarge
            | Self::StatementTooLarge
            | Self::ResultTooLarge
            | Self::FileTooLarge => 413,
            Self::RateLimitExceeded => 429,
            Self::InternalError | Self::DataCorrupt | Self::Unknown => 500,
            Self::Unsupported => 501,
            Self::StorageUnavailable
            | Self::NotLeader
            | Self::ClusterUnavailable
            | Self::LeaderNotAvailable
            | Self::ShuttingDown
            | Self::DiskFull => 503,
        }
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The error object in a server response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct ServerError {
    pub code: ErrorCode,
    /// A description that names the affected object, in lower case and without a full stop.
    pub message: String,
    /// Additional human-readable information.
    pub details: Option<String>,
    /// Advice on how to fix the error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

impl ServerError {
    /// Creates an error without details or a hint.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            details: None,
            hint: None,
        }
    }

    /// Sets the hint.
    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}
