//! The errors that concern the state or the limits of a transaction.

use kalam_link_core::ErrorCode;

/// The reason why a transaction rejects a statement.
#[derive(Debug, thiserror::Error)]
pub enum TransactionError {
    #[error("the transaction has failed, and accepts only a rollback")]
    Aborted,
    #[error("the transaction was rolled back, because one of its statements had failed")]
    CommitAborted,
    #[error("no transaction is open")]
    NotOpen,
    #[error("the transaction was rolled back, because it was open for longer than {limit_ms} ms")]
    Timeout { limit_ms: u64 },
    #[error(
        "the transaction was rolled back, because the open transactions of this {owner} need more than {bytes_max} bytes of memory"
    )]
    Memory {
        owner: &'static str,
        bytes_max: u64,
        setting: &'static str,
    },
    #[error("the account or role of `{user}` has changed during the transaction")]
    AccountChanged { user: String },
    #[error("a READ ONLY transaction cannot write, or use FOR UPDATE or FOR SHARE")]
    ReadOnly,
    #[error("the isolation level and READ WRITE must be set before the first query and savepoint")]
    ModesAreFixed,
    #[error("savepoint not found: `{name}`")]
    NoSavepoint { name: String },
    #[error("canceling statement due to lock timeout")]
    LockTimeout,
    #[error("this statement cannot run inside a transaction")]
    NotTransactional,
    /// The statement has had no effect, and the executor runs it again.
    #[error("this statement needs a schema transaction")]
    NeedsSchemaTransaction,
    #[error("a service's transaction with DDL can only use the tables that it has created")]
    ExistingTable,
    #[error("{statement} is only supported in a transaction that changes the schema")]
    NoSchemaTransaction { statement: &'static str },
}

impl TransactionError {
    pub(super) const fn code(&self) -> ErrorCode {
        match self {
            Self::Aborted | Self::CommitAborted => ErrorCode::SqlExecutionError,
            Self::Timeout { .. } | Self::LockTimeout => ErrorCode::StatementTimeout,
            Self::Memory { .. } => ErrorCode::RateLimitExceeded,
            Self::AccountChanged { .. } | Self::ExistingTable => ErrorCode::PermissionDenied,
            Self::NotTransactional
            | Self::NeedsSchemaTransaction
            | Self::NoSchemaTransaction { .. } => ErrorCode::Unsupported,
            Self::NotOpen | Self::ReadOnly | Self::ModesAreFixed | Self::NoSavepoint { .. } => {
                ErrorCode::InvalidSql
            }
        }
    }

    pub(super) fn hint(&self) -> Option<String> {
        Some(match self {
            Self::Aborted => "send ROLLBACK, or ROLLBACK TO SAVEPOINT".to_owned(),
            Self::NotOpen => "send BEGIN first".to_owned(),
            Self::Timeout { .. } => {
                "use shorter transactions, or raise `limits.transaction_timeout_ms`".to_owned()
            }
            Self::Memory { setting, .. } => {
                format!("use fewer or smaller transactions, or raise `limits.{setting}`")
            }
            Self::ModesAreFixed => "name the modes in BEGIN".to_owned(),
            Self::NotTransactional => {
                "run it by itself, outside BEGIN … COMMIT and DO blocks".to_owned()
            }
            Self::ExistingTable => "run the DDL in a separate transaction".to_owned(),
            Self::NoSchemaTransaction { .. } => {
                "start a migration with BEGIN MIGRATION; any other transaction can use BEGIN ISOLATION LEVEL SERIALIZABLE instead of locks".to_owned()
            }
            Self::CommitAborted
            | Self::LockTimeout
            | Self::NeedsSchemaTransaction
            | Self::AccountChanged { .. }
            | Self::ReadOnly
            | Self::NoSavepoint { .. } => return None,
        })
    }

    /// Returns the marker by which a client tells this error from others with the same code.
    pub(super) const fn details(&self) -> Option<&'static str> {
        match self {
            Self::Aborted | Self::CommitAborted => Some("TRANSACTION_ABORTED"),
            Self::NotOpen => Some("NO_TRANSACTION"),
            Self::Timeout { .. } => Some("TRANSACTION_TIMEOUT"),
            Self::LockTimeout => Some("LOCK_TIMEOUT"),
            Self::ReadOnly => Some("READ_ONLY_TRANSACTION"),
            Self::Memory { .. }
            | Self::AccountChanged { .. }
            | Self::ModesAreFixed
            | Self::NotTransactional
            | Self::NeedsSchemaTransaction
            | Self::ExistingTable
            | Self::NoSchemaTransaction { .. }
            | Self::NoSavepoint { .. } => None,
        }
    }
}
