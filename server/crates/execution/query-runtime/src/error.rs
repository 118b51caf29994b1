//! The errors of a statement, with the code, message and hint that the client receives.

pub mod agent;
pub mod constraint;
mod fields;
pub mod file;
mod missing_functions;
pub mod transaction;

use kalam_backup::UserDataError;
use kalam_link_core::diagnostics::ErrorKind;
use kalam_link_core::{ErrorCode, Role, quote};
use kalam_model::topic::TopicRejection;
use kalam_model::{
    AllUsersJob, ConstraintKind, MemberId, NameError, ServerError, TableDef, TableId,
};

/// The reason why a statement failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Sql(#[from] kalam_sql::Error),
    #[error(transparent)]
    Engine(#[from] kalam_engine::Error),
    #[error(transparent)]
    Store(#[from] kalam_store::Error),
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(transparent)]
    File(#[from] file::FileError),
    #[error(transparent)]
    UserData(UserDataError),
    #[error(transparent)]
    Constraint(#[from] constraint::ConstraintError),
    #[error(transparent)]
    Agent(#[from] agent::AgentError),

    // The request.
    #[error(
        "parameters require a single statement or transaction, but the request has {statements} statements"
    )]
    ParamsWithBatch { statements: usize },
    /// The failure of one statement in a batch. It has the error code of its source.
    #[error("Statement {statement} failed: {source}")]
    Statement {
        statement: usize,
        source: Box<Error>,
    },
    #[error("the SQL text has {bytes} bytes, but the limit is {bytes_max}")]
    SqlTooLarge { bytes: usize, bytes_max: usize },
    #[error("request id `{id}` was used for another statement")]
    RequestReused { id: String },
    #[error(
        "the writer has already used this write number, for another write or in an earlier batch"
    )]
    WriterConflict,
    #[error("more than {writers_max} new durable writers per hour")]
    TooManyWriters { writers_max: u32 },
    #[error(
        "a user can generate at most {numbers_max} serial values per hour in one table: retry later, or use BIGSERIAL"
    )]
    TooManySerials { numbers_max: u32 },
    #[error("invalid request id: it must be 1 to {bytes_max} bytes long")]
    RequestId { bytes_max: usize },
    #[error("invalid Arrow input: {reason}")]
    ArrowInput { reason: String, row: Option<u64> },
    #[error("only a single SELECT can be streamed")]
    NotStreamable,
    #[error("a request with `max_staleness_ms` can only contain SELECT, EXPLAIN and USE")]
    StaleWrite,

    // Names.
    #[error("table not found: `{name}`")]
    TableNotFound { name: String, hint: Option<String> },
    #[error("namespace not found: `{name}`")]
    NamespaceNotFound {
        name: String,
        suggestion: Option<String>,
    },
    #[error("user not found: `{name}`")]
    UserNotFound { name: String },
    #[error("view not found: `{name}`")]
    ViewNotFound { name: String },
    #[error("index not found: `{name}`")]
    IndexNotFound {
        name: String,
        suggestion: Option<String>,
    },
    #[error("live query not found: `{id}`")]
    LiveQueryNotFound { id: String },
    #[error("column not found: `{column}` in `{table}`")]
    ColumnNotFound {
        column: String,
        table: String,
        suggestion: Option<String>,
    },
    #[error("function not found: `{name}`")]
    FunctionNotFound {
        name: String,
        suggestion: Option<String>,
    },
    #[error("{kind} '{name}' already exists")]
    AlreadyExists { kind: &'static str, name: String },
    #[error("permission denied: {action}")]
    PermissionDenied { action: String },
    /// A write that the table's policies reject.
    #[error("permission denied: {reason}")]
    PolicyViolation {
        reason: String,
        hint: Option<&'static str>,
        /// The 1-based number of a rejected row of an INSERT.
        row: Option<u64>,
        /// The description of a policy that has raised an error. It is only for the log, because users may not read policies.
        failed_policy: Option<Box<str>>,
    },

    // Definitions.
    #[error("invalid definition of `{name}`: {reason}")]
    Definition { name: String, reason: String },
    #[error("policy '{policy}' needs an index: run CREATE INDEX ON {table} ({column}) first")]
    PolicyIndex {
        policy: String,
        table: TableId,
        column: String,
    },
    #[error("`{name}` is {article} {actual} table, not {expected}", article = article(actual))]
    WrongTableType {
        name: String,
        actual: &'static str,
        expected: &'static str,
    },
    #[error("invalid definition of `{column}`: {from} cannot be changed to {to} automatically")]
    TypeChange {
        column: String,
        from: String,
        to: String,
    },
    #[error("view `{view}` depends on an object that this statement would drop")]
    NeededByView { view: String },
    #[error("`{name}` is a view")]
    IsView { name: String },
    #[error("view `{view}` is broken: {cause}")]
    BrokenView {
        view: String,
        cause: String,
        code: ErrorCode,
        kind: Option<ErrorKind>,
    },
    #[error("cannot backfill column '{column}', whose default differs per row or user: {reason}")]
    Backfill {
        column: String,
        reason: String,
        steps: String,
    },

    #[error("Column '{column}' cannot be null: the table contains null values")]
    NullsPresent { column: String },
    #[error("Column '{column}' cannot be null: the table has rows and the column has no default")]
    NoValueForRows { column: String },

    // Rows.
    /// A duplicate primary key. `row` is the 1-based position among the statement's rows.
    #[error("Primary key violation: a row with the same key already exists in `{table}`{}", row_suffix(*row))]
    PrimaryKey {
        table: String,
        constraint: String,
        row: Option<u64>,
    },
    #[error(
        "the primary key is longer than {} bytes (row {row})",
        kalam_store::key_encoding::KEY_BYTES_MAX
    )]
    KeyTooLong { row: u64 },
    #[error(
        "Unique violation: a row with the same values already exists in index '{index}' (row {row})"
    )]
    Unique { index: String, row: u64 },
    #[error(
        "the values are too long for index '{index}': the limit is {} bytes, or {} bytes for a full-text index (row {row})",
        kalam_store::index::VALUES_BYTES_MAX,
        kalam_store::index::TEXT_BYTES_MAX
    )]
    IndexedTooLong { index: String, row: u64 },
    #[error("Column '{column}' cannot be null")]
    NullColumn { column: String, row: Option<u64> },
    /// An invalid value. `source` names the column, and `row` is the 1-based position among the statement's rows.
    #[error("row {row}: {source}")]
    InvalidValue {
        row: usize,
        source: Box<kalam_sql::Error>,
    },
    #[error("row {row} has {found} values for {expected} columns")]
    ColumnCount {
        row: usize,
        found: usize,
        expected: usize,
    },
    #[error("column '{column}' is specified more than once")]
    DuplicateColumn { column: String },
    #[error("column '{column}' of the primary key cannot be changed")]
    KeyColumn { column: String },
    #[error(
        "ON CONFLICT target does not match the primary key of `{table}` or one of its unique indexes"
    )]
    ConflictTarget { table: String },
    #[error(
        "ON CONFLICT DO UPDATE cannot affect a row a second time: row {row} has the same key as an earlier row"
    )]
    ConflictTwice { row: usize },
    #[error("the rows were changed by a concurrent write")]
    Conflict,

    // The cold tier.
    /// A storage error that includes the backend's full response. Only statements for administrators return it.
    #[error("{}", .0.for_administrators())]
    Storage(kalam_engine::Error),
    #[error(transparent)]
    Backup(#[from] kalam_backup::Error),
    #[error(transparent)]
    Connector(#[from] kalam_connectors::Error),
    #[error("job '{id}' {state}")]
    Job {
        id: String,
        code: ErrorCode,
        state: String,
    },

    // The cluster.
    #[error("this server is a single node, not a member of a cluster")]
    SingleNode,
    #[error("node id {id} is taken: ids are never reused")]
    NodeIdTaken { id: MemberId },
    #[error("{address} is already the address of node {owner}")]
    NodeAddressTaken { address: String, owner: String },
    #[error("node {id} cannot leave, because it is the last member of the cluster")]
    LastNode { id: MemberId },
    #[error("group {group} cannot be recovered, because {reason}")]
    CannotRecover { group: u16, reason: String },

    // Transactions.
    #[error("BEGIN without COMMIT or ROLLBACK: nothing was written")]
    UnfinishedTransaction,
    #[error("{word} without BEGIN")]
    NoTransaction { word: &'static str },
    #[error("BEGIN inside a transaction")]
    NestedTransaction,
    #[error(transparent)]
    Transaction(#[from] transaction::TransactionError),
    /// A replay has given another result than the client received.
    #[error("a concurrent write has changed the result of a statement of the transaction")]
    ResultChanged,
    #[error("a concurrent write has changed `{table}`, all of whose rows the transaction has read")]
    ScanConflict { table: String },
    #[error(
        "other accounts have rows in the per-user table `{table}`, and this statement would use only yours"
    )]
    OtherUsersRows { table: String, role: Role },

    // Planning and limits.
    #[error("{what} is not supported")]
    Unsupported { what: String, hint: Option<String> },
    /// The planner rejected the query.
    #[error("{message}")]
    Plan {
        message: String,
        kind: Option<ErrorKind>,
    },
    /// Evaluation failed, for example because of an overflow, a division by zero or an invalid cast.
    #[error("{message}")]
    Execution {
        message: String,
        kind: Option<ErrorKind>,
    },
    /// A copy of an error that several partitions of a query share.
    #[error("{message}")]
    Shared {
        code: ErrorCode,
        message: String,
        kind: Option<ErrorKind>,
    },
    /// The error of a statement that ran on another node of the cluster.
    #[error("{0}")]
    Forwarded(Box<ServerError>),
    /// An error in a routine. It has a SQLSTATE, and a context once it has left a body.
    #[error("{error}")]
    Routine {
        error: Box<ServerError>,
        /// Whether the message can show values that the routine's author has not chosen to show.
        may_reveal_values: bool,
    },
    #[error(
        "the account has used up its share of the CPU time (`limits.cpu_percent_per_user` or `accounts.guest_cpu_percent`): \
         retry later"
    )]
    CpuShareUsed,
    #[error("the statement took longer than {limit_ms} ms")]
    Timeout { limit_ms: u64 },
    /// The query was cancelled. Operators also fail with this error after a timeout or a disconnect, but it never
    /// reaches the client in those cases.
    #[error("the query was cancelled by KILL QUERY")]
    Killed,
    #[error("the result has more than {rows_max} rows")]
    TooManyRows { rows_max: u64 },
    #[error("the results of the request are larger than {bytes_max} bytes")]
    ResultTooLarge { bytes_max: u64 },
    #[error("a result row is larger than {bytes_max} bytes")]
    RowTooLarge { bytes_max: usize },
    #[error("the query needs more than {bytes_max} bytes of memory")]
    QueryMemory { bytes_max: u64 },
    #[error("the query was cancelled to free memory for other queries")]
    Evicted,
    #[error("the query needs more temporary disk space than its user's share of {bytes_max} bytes")]
    SpillSpace { bytes_max: u64 },
    #[error("cannot use a temporary file in the spill directory: {source}")]
    SpillFile { source: std::io::Error },
    #[error("more than {bytes_max} bytes of responses are waiting to be read by clients")]
    UnsentResponses { bytes_max: u64 },
    /// Its code is retryable, so that a client's queue keeps the write.
    #[error(
        "the rows of RETURNING do not fit in `limits.unsent_answers_bytes` beside other responses"
    )]
    ReturningMemory,
    #[error("the request needs about {bytes} bytes of memory, but the limit is {bytes_max}")]
    RequestTooLarge { bytes: usize, bytes_max: usize },
    #[error("timed out waiting for request memory, which other large requests are using")]
    RequestMemory,
    #[error("the request memory for prepared statements, portals and live queries is full")]
    RetainedMemory,
    #[error("the statement writes more than {bytes_max} bytes")]
    StatementTooLarge { bytes_max: usize },
    #[error(
        "the statement writes more than one command can hold, and a rewrite of its table cannot {obstacle}"
    )]
    NotRewritable {
        obstacle: &'static str,
        hint: &'static str,
    },
    #[error(
        "the statement adds more than {} entries to full-text indexes",
        kalam_store::index::COMMAND_POSTINGS_MAX
    )]
    TooManyPostings,
    #[error("the client did not read the response for {limit_ms} ms")]
    NotRead { limit_ms: u64 },
    /// A bug in the server. The text is a constant, so that it cannot contain data from a statement.
    #[error("internal error: {what}")]
    Internal { what: &'static str },
    /// An unexpected error from a library. Only the log shows its type.
    #[error("internal error: see the server log")]
    Library { type_name: &'static str },
}

impl From<kalam_segment::Error> for Error {
    fn from(error: kalam_segment::Error) -> Self {
        Self::Store(error.into())
    }
}

impl From<UserDataError> for Error {
    fn from(error: UserDataError) -> Self {
        match error {
            UserDataError::Engine(error) => Self::Engine(error),
            other => Self::UserData(other),
        }
    }
}

fn row_suffix(row: Option<u64>) -> String {
    row.map_or_else(String::new, |row| format!(" (row {row})"))
}

fn article(kind: &str) -> &'static str {
    if kind.starts_with(['A', 'E', 'I', 'O']) {
        "an"
    } else {
        "a"
    }
}

impl Error {
    /// Returns the error for an invalid query that has no specific kind.
    pub const fn plan(message: String) -> Self {
        Self::Plan {
            message,
            kind: None,
        }
    }

    pub fn unsupported(what: impl Into<String>) -> Self {
        Self::Unsupported {
            what: what.into(),
            hint: None,
        }
    }

    pub fn definition(name: impl ToString, reason: impl Into<String>) -> Self {
        Self::Definition {
            name: name.to_string(),
            reason: reason.into(),
        }
    }

    pub fn already_exists(kind: &'static str, name: impl ToString) -> Self {
        let name = name.to_string();
        Self::AlreadyExists { kind, name }
    }

    pub fn not_found(kind: &'static str, name: impl ToString) -> Self {
        let name = name.to_string();
        Self::Engine(kalam_engine::Error::NotFound { kind, name })
    }

    pub fn permission_denied(action: impl Into<String>) -> Self {
        Self::PermissionDenied {
            action: action.into(),
        }
    }

    pub fn duplicate_column(name: &str) -> Self {
        Self::DuplicateColumn {
            column: name.to_owned(),
        }
    }

    pub fn wrong_table_type(table: &TableDef, expected: &'static str) -> Self {
        Self::WrongTableType {
            name: table.id.to_string(),
            actual: table.kind.as_str(),
            expected,
        }
    }

    /// Returns the error for naming the sequence number of a row that gets one only when its transaction commits.
    pub fn pending_seq() -> Self {
        Self::Unsupported {
            what: "`_seq` of a row that the same transaction wrote".to_owned(),
            hint: Some(
                "sequence numbers are assigned at COMMIT: read `_seq` afterwards".to_owned(),
            ),
        }
    }

    pub fn duplicate_key(table: &TableDef, row: Option<u64>) -> Self {
        Self::PrimaryKey {
            table: table.id.to_string(),
            constraint: table.primary_key_name(),
            row,
        }
    }

    pub const fn internal(what: &'static str) -> Self {
        Self::Internal { what }
    }

    /// Wraps an unexpected error from a library. Only its type is kept, because its message may contain data from a
    /// statement.
    pub fn library<E>(_: E) -> Self {
        Self::Library {
            type_name: std::any::type_name::<E>(),
        }
    }

    /// Returns the error code that clients match on.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Sql(error) => error.code(),
            Self::Engine(error) | Self::Storage(error) => error.code(),
            Self::BrokenView { code, .. } | Self::Job { code, .. } | Self::Shared { code, .. } => {
                *code
            }
            Self::Store(error) => error.code(),
            Self::Backup(error) => error.code(),
            Self::Connector(error) => error.code(),
            Self::Forwarded(error) | Self::Routine { error, .. } => error.code,
            Self::File(error) => error.code(),
            Self::Agent(error) => error.code(),
            Self::UserData(error) => error.code(),
            Self::Transaction(error) => error.code(),
            Self::InvalidValue { source, .. } => source.code(),
            Self::Statement { source, .. } => source.code(),
            Self::ParamsWithBatch { .. } => ErrorCode::ParamsWithBatch,
            Self::Name(_)
            | Self::RequestId { .. }
            | Self::ArrowInput { .. }
            | Self::StaleWrite
            | Self::Definition { .. }
            | Self::PolicyIndex { .. }
            | Self::TypeChange { .. }
            | Self::NeededByView { .. }
            | Self::Backfill { .. }
            | Self::WrongTableType { .. } => ErrorCode::InvalidInput,
            Self::SingleNode | Self::LastNode { .. } | Self::CannotRecover { .. } => {
                ErrorCode::InvalidInput
            }
            Self::NodeIdTaken { .. } | Self::NodeAddressTaken { .. } => ErrorCode::AlreadyExists,
            Self::TableNotFound { .. } => ErrorCode::TableNotFound,
            Self::NamespaceNotFound { .. } => ErrorCode::NamespaceNotFound,
            Self::UserNotFound { .. }
            | Self::ViewNotFound { .. }
            | Self::IndexNotFound { .. }
            | Self::LiveQueryNotFound { .. } => ErrorCode::NotFound,
            Self::AlreadyExists { .. } => ErrorCode::AlreadyExists,
            Self::PermissionDenied { .. } | Self::PolicyViolation { .. } => {
                ErrorCode::PermissionDenied
            }
            Self::ColumnNotFound { .. }
            | Self::FunctionNotFound { .. }
            | Self::IsView { .. }
            | Self::ColumnCount { .. }
            | Self::DuplicateColumn { .. }
            | Self::KeyColumn { .. }
            | Self::ConflictTarget { .. }
            | Self::UnfinishedTransaction
            | Self::NoTransaction { .. }
            | Self::NestedTransaction
            | Self::OtherUsersRows { .. }
            | Self::Plan { .. } => ErrorCode::InvalidSql,
            Self::PrimaryKey { .. }
            | Self::Constraint(_)
            | Self::KeyTooLong { .. }
            | Self::Unique { .. }
            | Self::IndexedTooLong { .. }
            | Self::NullColumn { .. }
            | Self::NullsPresent { .. }
            | Self::NoValueForRows { .. }
            | Self::ConflictTwice { .. } => ErrorCode::ConstraintViolation,
            Self::TooManyWriters { .. } | Self::TooManySerials { .. } | Self::CpuShareUsed => {
                ErrorCode::RateLimitExceeded
            }
            Self::RequestReused { .. }
            | Self::WriterConflict
            | Self::Conflict
            | Self::ResultChanged
            | Self::ScanConflict { .. } => ErrorCode::Conflict,
            Self::Unsupported { .. } | Self::NotStreamable => ErrorCode::Unsupported,
            Self::Execution { .. } | Self::Killed => ErrorCode::SqlExecutionError,
            Self::Timeout { .. } | Self::NotRead { .. } => ErrorCode::StatementTimeout,
            Self::TooManyRows { .. }
            | Self::ResultTooLarge { .. }
            | Self::RowTooLarge { .. }
            | Self::QueryMemory { .. }
            | Self::Evicted
            | Self::SpillSpace { .. }
            | Self::UnsentResponses { .. } => ErrorCode::ResultTooLarge,
            Self::RequestTooLarge { .. } | Self::NotRewritable { .. } => {
                ErrorCode::StatementTooLarge
            }
            Self::RequestMemory | Self::RetainedMemory | Self::ReturningMemory => {
                ErrorCode::RateLimitExceeded
            }
            Self::SqlTooLarge { .. } | Self::TooManyPostings | Self::StatementTooLarge { .. } => {
                ErrorCode::StatementTooLarge
            }
            Self::SpillFile { source } => match source.kind() {
                std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => {
                    ErrorCode::DiskFull
                }
                _ => ErrorCode::InternalError,
            },
            Self::Internal { .. } | Self::Library { .. } => ErrorCode::InternalError,
        }
    }

    /// Returns advice on how to fix the error. The hint only names objects that the caller may see.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Sql(error) => error.hint().map(str::to_owned),
            Self::InvalidValue { source, .. } => source.hint().map(str::to_owned),
            Self::Statement { source, .. } => source.hint(),
            Self::Forwarded(error) | Self::Routine { error, .. } => error.hint.clone(),
            Self::File(error) => error.hint().map(str::to_owned),
            Self::Constraint(error) => error.hint(),
            Self::Agent(error) => error.hint().map(str::to_owned),
            Self::Engine(kalam_engine::Error::NeededByConstraint { constraint, .. })
                if constraint == kalam_model::TableOptions::OWNER_CONSTRAINT =>
            {
                Some("create another index that starts with the owner column first".to_owned())
            }
            Self::Engine(kalam_engine::Error::NeededByConstraint { constraint, table }) => Some(
                format!("ALTER TABLE {table} DROP CONSTRAINT {} first", quote::identifier(constraint)),
            ),
            Self::Engine(kalam_engine::Error::NeededByTrigger { trigger, table }) => {
                Some(format!("DROP TRIGGER {} ON {table} first", quote::identifier(trigger)))
            }
            Self::Engine(kalam_engine::Error::NeededByFunction { function }) => {
                Some(format!("DROP FUNCTION {function} first, or use CASCADE"))
            }
            Self::ColumnNotFound {
                column,
                suggestion: None,
                ..
            } => kalam_sql::local_time_hint(column).map(str::to_owned),
            Self::NamespaceNotFound { suggestion: None, .. } => {
                Some("SHOW NAMESPACES lists the namespaces, and CREATE NAMESPACE creates one".to_owned())
            }
            Self::ColumnNotFound { suggestion: Some(name), .. } => {
                Some(format!("did you mean `{}`?", quote::if_needed(name)))
            }
            Self::NamespaceNotFound { suggestion, .. }
            | Self::IndexNotFound { suggestion, .. } => suggestion
                .as_ref()
                .map(|name| format!("did you mean `{name}`?")),
            Self::FunctionNotFound { name, suggestion } => {
                missing_functions::hint(name, suggestion.as_deref())
            }
            Self::BrokenView { view, .. } => Some(format!(
                "redefine it with CREATE OR REPLACE VIEW {view}, or drop it"
            )),
            Self::NeededByView { .. } => Some("use CASCADE to drop the view too".to_owned()),
            Self::TypeChange { column, to, .. } => Some(format!("use ALTER COLUMN {column} TYPE {to} USING CAST({column} AS {to})")),
            Self::Backfill { steps, .. } => Some(steps.clone()),
            Self::TableNotFound { hint, .. } | Self::Unsupported { hint, .. } => hint.clone(),
            Self::PolicyViolation { hint, .. } => hint.map(str::to_owned),
            Self::Engine(kalam_engine::Error::NamespaceNotEmpty(_)) => {
                Some("DROP NAMESPACE … CASCADE also drops the objects in it".to_owned())
            }
            Self::Engine(kalam_engine::Error::NeededByPolicy { policy, table }) => {
                let policy = quote::identifier(policy);
                Some(format!("first change the condition with ALTER POLICY {policy} ON {table}; dropping the policy can expose rows"))
            }
            Self::Engine(kalam_engine::Error::NoLeader | kalam_engine::Error::Lagging) => {
                Some("try again, or send the request to another node".to_owned())
            }
            Self::Engine(kalam_engine::Error::NoGroupLeader { .. }) => {
                Some("try again; CLUSTER STATUS shows whether the group has lost its nodes".to_owned())
            }
            Self::Engine(kalam_engine::Error::OutcomeUnknown) => {
                Some("a write is safe to repeat with the same `request_id`, on any node".to_owned())
            }
            Self::Job { id, .. } if id.starts_with("UE-") => Some("see SHOW EXPORT".to_owned()),
            Self::Job { id, .. } if id.starts_with(AllUsersJob::ID_PREFIX) => Some(format!(
                "see the rows with job_id = '{id}' in system.jobs and system.job_failures; repeating the statement runs it again for every user"
            )),
            Self::Job { id, .. } => Some(format!(
                "see SELECT * FROM system.jobs WHERE job_id = '{id}'"
            )),
            Self::SingleNode => Some("to form a cluster, restart the server with the `cluster` settings".to_owned()),
            Self::KeyColumn { .. } => {
                Some("insert a row with the new key and update the rows that reference the old one before you delete it, because the delete cascades to them (ON DELETE CASCADE or SET NULL); or copy the rows into a new table (in a USER table, inside EXECUTE FOR ALL USERS)".to_owned())
            }
            Self::Conflict => Some("try again".to_owned()),
            Self::ResultChanged => Some("run the whole transaction again".to_owned()),
            Self::OtherUsersRows { role: Role::Service, .. } => Some(
                "run it for each user with EXECUTE AS USER 'name' (…); for the service's own rows, give the service's name".to_owned(),
            ),
            Self::OtherUsersRows { table, .. } => Some(format!(
                "read all rows from all_users('{table}'); to change a per-user table for everyone, use EXECUTE FOR ALL USERS (…), or a statement of its own with kalam.user_rows = 'all'; for your own rows, \
                 use EXECUTE AS USER, or ALTER USER … SET kalam.user_rows = 'own'"
            )),
            Self::ScanConflict { table } => Some(format!(
                "run the whole transaction again; an index on the filtered columns of `{table}` avoids conflicts with writes to other rows"
            )),
            Self::Transaction(error) => error.hint(),
            Self::Evicted => {
                Some("try again, run fewer queries concurrently, and read results promptly".to_owned())
            }
            Self::SpillSpace { .. } => Some(
                "sort or group fewer rows or columns, or raise `limits.spill_bytes_max`".to_owned(),
            ),
            Self::RequestTooLarge { .. } | Self::RequestMemory | Self::RetainedMemory => Some(
                "use smaller or fewer statements, or raise `limits.request_memory_bytes`".to_owned(),
            ),
            Self::UnsentResponses { .. } | Self::ReturningMemory => {
                Some("read the pending responses, then try again".to_owned())
            }
            Self::TooManyRows { .. } | Self::ResultTooLarge { .. } => {
                Some("add a LIMIT or a narrower filter".to_owned())
            }
            Self::StatementTooLarge { .. } | Self::TooManyPostings
            | Self::Engine(
                kalam_engine::Error::StatementTooLarge { .. }
                | kalam_engine::Error::Topic(TopicRejection::MessagesTooLarge),
            ) => Some(
                "write fewer rows per statement: repeat DELETE … LIMIT or UPDATE … LIMIT, or delete all rows with TRUNCATE; an administrator's write can have any size as a statement of its own, outside routines, DO and WITH"
                    .to_owned(),
            ),
            Self::NotRewritable { hint, .. } => Some((*hint).to_owned()),
            Self::ParamsWithBatch { .. } => Some(
                "send one statement with its parameters, or put all statements between BEGIN and COMMIT"
                    .to_owned(),
            ),
            Self::UnfinishedTransaction => Some("end the request with COMMIT".to_owned()),
            _ => None,
        }
    }

    /// Converts the error to its form in a response. The details of an internal error are logged, and not sent to the
    /// client.
    #[must_use]
    pub fn to_server_error(&self) -> ServerError {
        let code = self.code();
        if matches!(code, ErrorCode::InternalError | ErrorCode::DataCorrupt) {
            tracing::error!(error = ?self, "a statement failed inside the server");
        }
        ServerError {
            code,
            message: self.to_string(),
            details: self.details(),
            hint: self.hint(),
            fields: Box::new(self.fields()),
        }
        .abridged()
    }

    /// Returns the code and message for a job that fails with this error. The message is worded for administrators.
    pub fn for_job(&self) -> (ErrorCode, String) {
        let ServerError { code, message, .. } = self.to_server_error();
        match self {
            Self::Engine(error) => (code, error.for_administrators()),
            Self::Store(kalam_store::Error::Files(error)) => (code, error.for_administrators()),
            _ => (code, message),
        }
    }

    /// Returns the part of an error that programs can match on: the violated constraint, the marker of a job that may have
    /// changed some users, or the marker of a reused request id, which is the only `CONFLICT` that a retry cannot resolve.
    fn details(&self) -> Option<String> {
        match self {
            Self::Statement { source, .. } => source.details(),
            Self::Forwarded(error) | Self::Routine { error, .. } => error.details.clone(),
            Self::Transaction(error) => error.details().map(str::to_owned),
            Self::Constraint(error) => Some(error.details()),
            Self::Agent(error) => error.details(),
            Self::PrimaryKey {
                constraint: name, ..
            } => Some(constraint::details(ConstraintKind::PrimaryKey, name)),
            Self::Unique { index, .. } => Some(constraint::details(ConstraintKind::Unique, index)),
            Self::NullColumn { column, .. } | Self::NullsPresent { column } => {
                Some(format!("NOT_NULL {column}"))
            }
            Self::RequestReused { .. } => Some("REQUEST_ID_REUSED".to_owned()),
            Self::Engine(kalam_engine::Error::WriteForPurgedUser(_)) => {
                Some(kalam_connectors::USER_PURGED.to_owned())
            }
            Self::WriterConflict => Some("WRITER_CONFLICT".to_owned()),
            Self::Job { id, .. } if id.starts_with(AllUsersJob::ID_PREFIX) => {
                Some("JOB_STARTED".to_owned())
            }
            _ => None,
        }
    }

    /// Maps the parameter number in an error back to the number in the request, after array parameters were expanded
    /// into lists. An error in an array element then names the array.
    pub fn with_original_param_numbers(self, expanded: Option<&kalam_sql::ExpandedSql>) -> Self {
        use kalam_sql::Error::Parameter;
        match (self, expanded) {
            (Self::Statement { statement, source }, _) => Self::Statement {
                statement,
                source: Box::new(source.with_original_param_numbers(expanded)),
            },
            (Self::Sql(Parameter { index, source }), Some(expanded)) => Self::Sql(Parameter {
                index: expanded.original_number(index),
                source,
            }),
            (other, _) => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn library_messages_never_reach_the_client() {
        let error = Error::library(std::io::Error::other("'a secret'"));
        assert_eq!(error.code(), ErrorCode::InternalError);
        assert!(!format!("{error} {error:?}").contains("secret"));
        assert!(!error.to_string().contains("::"));
    }
}
