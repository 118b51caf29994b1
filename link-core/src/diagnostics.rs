//! The machine-readable fields of errors and results, so that programs need not parse messages.

mod from_message;

use std::fmt;

use serde::{Deserialize, Serialize};

/// The optional fields of an error object, beside its code and message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ErrorFields {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<ErrorKind>,
    /// The 1-based number of the failed statement, in a request that has several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub statement: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<Position>,
    /// The 1-based number of the rejected row among the statement's rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub row: Option<u64>,
    /// The name or value that the error is about, such as a missing column.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The message without its statement number and position, if it has either.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// PostgreSQL's code for an error in a routine, which `RAISE` can choose.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sqlstate: Option<String>,
    /// The routine and the line at which the error occurred, followed by one line for each of its callers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
    /// The id of the failure in `system.failed_statements`. It is not the key of an idempotent write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
}

/// A more specific cause than the error code, named after PostgreSQL's condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ErrorKind {
    CardinalityViolation,
    StringDataRightTruncation,
    NumericValueOutOfRange,
    DatetimeFieldOverflow,
    DivisionByZero,
    InvalidTextRepresentation,
    InvalidSavepointSpecification,
    SyntaxError,
    DuplicateColumn,
    AmbiguousColumn,
    UndefinedColumn,
    GroupingError,
    DatatypeMismatch,
    UndefinedFunction,
    DuplicateSchema,
    DuplicateTable,
    QueryCanceled,
    DuplicateFunction,
    InvalidDatetimeFormat,
    FeatureNotSupported,
    InvalidColumnReference,
    AssertFailure,
    /// An unknown kind from a newer server.
    #[serde(other)]
    Unknown,
}

impl ErrorKind {
    /// Returns PostgreSQL's code for the condition.
    #[must_use]
    pub const fn sqlstate(self) -> Option<&'static str> {
        Some(match self {
            Self::CardinalityViolation => "21000",
            Self::StringDataRightTruncation => "22001",
            Self::NumericValueOutOfRange => "22003",
            Self::DatetimeFieldOverflow => "22008",
            Self::DivisionByZero => "22012",
            Self::InvalidTextRepresentation => "22P02",
            Self::InvalidSavepointSpecification => "3B001",
            Self::SyntaxError => "42601",
            Self::DuplicateColumn => "42701",
            Self::AmbiguousColumn => "42702",
            Self::UndefinedColumn => "42703",
            Self::GroupingError => "42803",
            Self::DatatypeMismatch => "42804",
            Self::UndefinedFunction => "42883",
            Self::DuplicateSchema => "42P06",
            Self::DuplicateTable => "42P07",
            Self::QueryCanceled => "57014",
            Self::DuplicateFunction => "42723",
            Self::InvalidDatetimeFormat => "22007",
            Self::FeatureNotSupported => "0A000",
            Self::InvalidColumnReference => "42P10",
            Self::AssertFailure => "P0004",
            Self::Unknown => return None,
        })
    }
}

/// The 1-based position of a syntax error in the request's SQL. The column counts characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub line: u64,
    pub column: u64,
}

/// A remark about a statement that has succeeded. The result's message repeats it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    pub severity: Severity,
    pub message: String,
}

/// The importance of a [`Notice`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Warning,
    #[serde(other)]
    Notice,
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.severity, self.message)
    }
}
