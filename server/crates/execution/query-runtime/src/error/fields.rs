//! Derives the fields that programs read instead of an error's message.

use kalam_engine::Error as EngineError;
use kalam_link_core::diagnostics::{ErrorFields, ErrorKind};
use kalam_model::sqlstate;

use super::Error;
use super::constraint::ConstraintError;
use super::transaction::TransactionError;

const DEPENDENT_OBJECTS_STILL_EXIST: &str = "2BP01";

impl Error {
    #[must_use]
    pub fn fields(&self) -> ErrorFields {
        let mut fields = ErrorFields::default();
        (fields.kind, fields.row) = (self.own_kind(), self.row());
        match self {
            Self::Sql(source) => source.fill(&mut fields),
            Self::InvalidValue { source, .. } => source.fill(&mut fields),
            Self::Statement { statement, source } => {
                fields = source.fields();
                fields.statement = Some(*statement);
                fields.reason.get_or_insert_with(|| source.to_string());
            }
            Self::Routine { error, .. } => fields = (*error.fields).clone(),
            Self::NeededByView { .. }
            | Self::Engine(
                EngineError::NeededByTrigger { .. }
                | EngineError::NeededByFunction { .. }
                | EngineError::NeededByPolicy { .. }
                | EngineError::NeededByConstraint { .. },
            ) => {
                fields.sqlstate = Some(DEPENDENT_OBJECTS_STILL_EXIST.to_owned());
            }
            Self::Transaction(TransactionError::NotTransactional) => {
                fields.sqlstate = Some(sqlstate::ACTIVE_SQL_TRANSACTION.to_owned());
            }
            Self::Engine(EngineError::Locked { .. }) => {
                fields.sqlstate = Some(sqlstate::LOCK_NOT_AVAILABLE.to_owned());
            }
            Self::Forwarded(error) => {
                fields = (*error.fields).clone();
                fields.recover(error.code, &error.message);
            }
            Self::TableNotFound { name, .. }
            | Self::NamespaceNotFound { name, .. }
            | Self::UserNotFound { name }
            | Self::ViewNotFound { name }
            | Self::IndexNotFound { name, .. }
            | Self::FunctionNotFound { name, .. }
            | Self::AlreadyExists { name, .. }
            | Self::Engine(EngineError::Exists { name, .. } | EngineError::NotFound { name, .. })
            | Self::Definition { name, .. }
            | Self::PolicyIndex { policy: name, .. }
            | Self::ColumnNotFound { column: name, .. }
            | Self::NullColumn { column: name, .. }
            | Self::DuplicateColumn { column: name }
            | Self::KeyColumn { column: name } => fields.subject = Some(name.clone()),
            _ => {}
        }
        fields
    }

    /// Returns the description of the policy whose error has caused a rejection. It is for administrators only.
    #[must_use]
    pub fn failed_policy(&self) -> Option<&str> {
        match self {
            Self::PolicyViolation { failed_policy, .. } => failed_policy.as_deref(),
            Self::Statement { source, .. } => source.failed_policy(),
            _ => None,
        }
    }

    fn own_kind(&self) -> Option<ErrorKind> {
        use ErrorKind as K;
        Some(match self {
            Self::Plan { kind, .. }
            | Self::Execution { kind, .. }
            | Self::Shared { kind, .. }
            | Self::BrokenView { kind, .. } => (*kind)?,
            // A job's record stores only the code and the message.
            Self::Job { code, state, .. } => K::from_message(*code, state)?,
            Self::AlreadyExists { kind, .. } | Self::Engine(EngineError::Exists { kind, .. }) => {
                match *kind {
                    "namespace" => K::DuplicateSchema,
                    "table" | "view" | "index" => K::DuplicateTable,
                    "routine" => K::DuplicateFunction,
                    "column" => K::DuplicateColumn,
                    _ => return None,
                }
            }
            Self::ColumnNotFound { .. } => K::UndefinedColumn,
            Self::FunctionNotFound { .. } => K::UndefinedFunction,
            Self::DuplicateColumn { .. } => K::DuplicateColumn,
            Self::KeyTooLong { .. } => K::StringDataRightTruncation,
            Self::ConflictTwice { .. } => K::CardinalityViolation,
            Self::Transaction(TransactionError::NoSavepoint { .. }) => {
                K::InvalidSavepointSpecification
            }
            Self::Killed => K::QueryCanceled,
            _ => return None,
        })
    }

    fn row(&self) -> Option<u64> {
        match self {
            Self::PrimaryKey { row, .. }
            | Self::NullColumn { row, .. }
            | Self::PolicyViolation { row, .. }
            | Self::ArrowInput { row, .. }
            | Self::Constraint(ConstraintError::Check { row, .. }) => *row,
            Self::KeyTooLong { row }
            | Self::Unique { row, .. }
            | Self::IndexedTooLong { row, .. }
            | Self::Constraint(ConstraintError::MissingParent { row, .. }) => Some(*row),
            Self::InvalidValue { row, .. }
            | Self::ColumnCount { row, .. }
            | Self::ConflictTwice { row } => Some(*row as u64),
            _ => None,
        }
    }
}
