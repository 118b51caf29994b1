//! The stable error codes that clients may match on, and the error object that the server sends.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::diagnostics::ErrorFields;

macro_rules! error_codes {
    ($($(#[doc = $doc:literal])+ $variant:ident = $text:literal,)+) => {
        /// The reason why a request failed. The wire strings never change.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        pub enum ErrorCode {
            $($(#[doc = $doc])+ #[serde(rename = $text)] $variant,)+
            /// An unknown code from a newer server. See the error's message for details.
            #[serde(rename = "UNKNOWN", other)]
            Unknown,
        }

        impl ErrorCode {
            /// All codes that this version sends.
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

// The error reference is generated from these comments.
error_codes! {
    /// The SQL has a syntax error at the reported position, or names an unknown column.
    InvalidSql = "INVALID_SQL",
    /// A name, option or value is malformed.
    InvalidInput = "INVALID_INPUT",
    /// A parameter is missing, is unused or has a value that is not valid for its column's type.
    InvalidParameter = "INVALID_PARAMETER",
    /// The request contains no statement.
    EmptySql = "EMPTY_SQL",
    /// Parameters were sent with several statements that are not a single transaction. Put them between BEGIN and
    /// COMMIT, or send one per request.
    ParamsWithBatch = "PARAMS_WITH_BATCH",
    /// One of several statements has a syntax error, and the message has its number. No statement was executed.
    BatchParseError = "BATCH_PARSE_ERROR",
    /// A row violates a constraint, or a key or string is too long. `details` [names the constraint], or is
    /// `USER_PURGED` for a purged user's row. It starts with `UNDO_CONFLICT` if rows [prevent an undo].
    ///
    /// [names the constraint]: https://github.invalid/owner/kalamdb/blob/main/docs/sql/constraints.md#errors
    /// [prevent an undo]: https://github.invalid/owner/kalamdb/blob/main/docs/sql/agent-runs.md#undo-a-run
    ConstraintViolation = "CONSTRAINT_VIOLATION",
    /// An expression failed: division by zero, overflow, a failed cast, a malformed or out-of-range value, or a scalar
    /// subquery that returned several rows. `KILL QUERY` also causes this error.
    SqlExecutionError = "SQL_EXECUTION_ERROR",
    /// The request has no token and no password.
    MissingAuthorization = "MISSING_AUTHORIZATION",
    /// The user name, password or token is wrong, or the token was revoked.
    InvalidCredentials = "INVALID_CREDENTIALS",
    /// The API key has expired, or the token needs a [refresh].
    ///
    /// [refresh]: https://github.invalid/owner/kalamdb/blob/main/docs/api/http.md#refresh-and-revocation
    TokenExpired = "TOKEN_EXPIRED",
    /// The token was signed neither by this server nor by a configured OIDC provider.
    InvalidSignature = "INVALID_SIGNATURE",
    /// The caller lacks a [permission].
    ///
    /// [permission]: https://github.invalid/owner/kalamdb/blob/main/docs/sql/users-and-permissions.md#permissions
    PermissionDenied = "PERMISSION_DENIED",
    /// The table does not exist, or the caller may not see it.
    TableNotFound = "TABLE_NOT_FOUND",
    /// The namespace does not exist.
    NamespaceNotFound = "NAMESPACE_NOT_FOUND",
    /// A user, view or other named object does not exist.
    NotFound = "NOT_FOUND",
    /// The statement exceeded its time limit and was cancelled, or the client stopped reading a streamed result. A
    /// [transaction] can time out too.
    ///
    /// [transaction]: https://github.invalid/owner/kalamdb/blob/main/docs/sql/transactions.md#errors-in-an-interactive-transaction
    StatementTimeout = "STATEMENT_TIMEOUT",
    /// An object with that name already exists.
    AlreadyExists = "ALREADY_EXISTS",
    /// Concurrent writes overtook every attempt, or changed a [transaction's result]. With the `details`
    /// `REQUEST_ID_REUSED`, an [idempotent write] reused an id. With `WRITER_CONFLICT`, a [batch] reused a number.
    /// Retry the statement or the whole transaction, in those two cases with a new request id or writer id.
    ///
    /// [transaction's result]: https://github.invalid/owner/kalamdb/blob/main/docs/sql/transactions.md#conflicts
    /// [idempotent write]: https://github.invalid/owner/kalamdb/blob/main/docs/api/http.md#idempotent-writes
    /// [batch]: https://github.invalid/owner/kalamdb/blob/main/docs/api/http.md#post-v1apiwrites
    Conflict = "CONFLICT",
    /// The request body exceeds the size limit.
    BodyTooLarge = "BODY_TOO_LARGE",
    /// The SQL text, the data that the statement writes, or the topic messages that it produces exceed a size limit.
    /// See [Large writes].
    ///
    /// [Large writes]: https://github.invalid/owner/kalamdb/blob/main/docs/reference/limits.md#large-writes
    StatementTooLarge = "STATEMENT_TOO_LARGE",
    /// The result, or the memory or temporary disk space needed to compute it, exceeds a limit. Or the query was
    /// [evicted] and can be retried. No partial result is returned. Add a `LIMIT`, or stream the result.
    ///
    /// [evicted]: https://github.invalid/owner/kalamdb/blob/main/docs/reference/limits.md#query-memory-and-threads
    ResultTooLarge = "RESULT_TOO_LARGE",
    /// The caller exceeded its statements per second, or another [limit] on concurrent work was reached. Retry, or
    /// split a request that alone has more statements than the limit.
    ///
    /// [limit]: https://github.invalid/owner/kalamdb/blob/main/docs/reference/limits.md
    RateLimitExceeded = "RATE_LIMIT_EXCEEDED",
    /// A bug in the server. Report it with the `X-Request-ID`, which also appears in the server log.
    InternalError = "INTERNAL_ERROR",
    /// Stored data is corrupt. Restore a [backup], or repair the [file that the message names].
    ///
    /// [backup]: https://github.invalid/owner/kalamdb/blob/main/docs/operations/backups.md
    /// [file that the message names]: https://github.invalid/owner/kalamdb/blob/main/docs/operations/hot-and-cold.md#repair-a-corrupt-segment
    DataCorrupt = "DATA_CORRUPT",
    /// The statement or clause is valid SQL, but this server does not implement it. The message names any alternative.
    Unsupported = "UNSUPPORTED",
    /// A [storage] or the token's OIDC provider is unreachable, so retry later. Or a RocksDB write failed, which stops
    /// all writes: check the disk and the log, and restart.
    ///
    /// [storage]: https://github.invalid/owner/kalamdb/blob/main/docs/sql/storages.md#storage-check
    StorageUnavailable = "STORAGE_UNAVAILABLE",
    /// Reserved. The server does not return this code, because every node of a cluster accepts every statement.
    NotLeader = "NOT_LEADER",
    /// The cluster, or a node that the statement needs, did not respond in time. **A write may or may not have taken
    /// effect.** Retry on any node, with the same [`request_id`].
    ///
    /// [`request_id`]: https://github.invalid/owner/kalamdb/blob/main/docs/api/http.md#idempotent-writes
    ClusterUnavailable = "CLUSTER_UNAVAILABLE",
    /// The node is starting, or could not reach a majority of its cluster for 5 seconds. The failed statement had no
    /// effect. Retry, preferably on another node.
    LeaderNotAvailable = "LEADER_NOT_AVAILABLE",
    /// The server is shutting down. Retry shortly.
    ShuttingDown = "SHUTTING_DOWN",
    /// The disk has only its [reserve] left. [Free space].
    ///
    /// [reserve]: https://github.invalid/owner/kalamdb/blob/main/docs/operations/server.md#disk-space
    /// [Free space]: https://github.invalid/owner/kalamdb/blob/main/docs/operations/runbooks/full-disk.md
    DiskFull = "DISK_FULL",
    /// The [export] does not exist, has not completed or has expired.
    ///
    /// [export]: https://github.invalid/owner/kalamdb/blob/main/docs/sql/user-data.md#export
    ExportNotFound = "EXPORT_NOT_FOUND",
    /// The rows' owner would exceed their [storage quota].
    ///
    /// [storage quota]: https://github.invalid/owner/kalamdb/blob/main/docs/sql/users-and-permissions.md#storage-quotas
    QuotaExceeded = "QUOTA_EXCEEDED",
    /// An upload is larger than `files.bytes_max`.
    FileTooLarge = "FILE_TOO_LARGE",
    /// A request has [too many files], or too many of your uploads have no row.
    ///
    /// [too many files]: https://github.invalid/owner/kalamdb/blob/main/docs/reference/limits.md#files-and-exports
    TooManyFiles = "TOO_MANY_FILES",
    /// A multipart request lacks the part `file:key` for a `FILE('key')`.
    MissingFile = "MISSING_FILE",
    /// A multipart request has a file twice, or one that its statement does not use.
    ExtraFile = "EXTRA_FILE",
    /// The [file] does not exist, has no row yet, or belongs to a row that you may not read.
    ///
    /// [file]: https://github.invalid/owner/kalamdb/blob/main/docs/sql/files.md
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
#[non_exhaustive]
pub struct ServerError {
    pub code: ErrorCode,
    /// A description that names the affected object, in lower case and without a full stop.
    pub message: String,
    /// Additional human-readable information.
    pub details: Option<String>,
    /// Advice on how to fix the error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    #[serde(flatten)]
    pub fields: Box<ErrorFields>,
}

impl ServerError {
    /// Creates an error without details or a hint.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            details: None,
            hint: None,
            fields: Box::default(),
        }
    }

    /// Sets the hint.
    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}
