//! Errors in statements, expressions and parameters.

use kalam_link_core::diagnostics::{ErrorFields, ErrorKind, Position};
use kalam_link_core::{DataType, DecimalError, ErrorCode};
use kalam_model::{NameError, ServerError};

use crate::coerce::time::has_field_out_of_range;

/// The advice for a number in the place of a timestamp.
pub(crate) const EPOCH_HINT: &str = "convert milliseconds since 1970 with to_timestamp_millis(n) and seconds with to_timestamp(n), or write '2026-01-31 18:30:00'";

/// An error from parsing, compiling or evaluating SQL. No variant ever contains a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    // Statements.
    #[error("the request contains no statement")]
    Empty,
    /// A syntax error. Line and column are 1-based positions in the request's SQL text.
    #[error("{message} at line {line}, column {column}")]
    Syntax {
        message: String,
        line: u64,
        column: u64,
    },
    /// Valid SQL that KalamDB does not support.
    #[error("{clause} is not supported")]
    UnsupportedClause {
        clause: String,
        hint: Option<&'static str>,
    },
    /// A statement that parses, but contradicts itself or violates a rule of the language.
    #[error("{message}")]
    Invalid {
        message: String,
        hint: Option<&'static str>,
    },
    #[error("column '{column}' is specified more than once")]
    DuplicateColumn { column: String },
    /// An unknown option in WITH or TBLPROPERTIES.
    #[error("unknown option `{option}` for {of}")]
    UnknownOption { option: String, of: &'static str },
    /// An option with a malformed value.
    #[error("invalid value for option `{option}`: {reason}")]
    OptionValue { option: String, reason: String },
    #[error(transparent)]
    Name(#[from] NameError),
    #[error("the statement is nested too deeply: at most {max} levels")]
    TooDeep { max: usize },
    #[error("too many {what}: at most {max}")]
    TooMany { what: &'static str, max: usize },
    #[error("the statement is longer than {max} bytes")]
    TooLong { max: usize },
    /// An error in one statement of a batch. `index` is 1-based.
    #[error("Statement {index} failed: {source}")]
    Batch { index: usize, source: Box<Error> },

    // Expressions.
    /// The expression needs the planner, so the caller should fall back to DataFusion. Users see this error only where
    /// there is no fallback, such as where a constant is required.
    #[error("{0} cannot be evaluated here")]
    NeedsPlanner(String),
    /// A live query cannot be evaluated one changed row at a time, so the caller should re-execute it instead.
    #[error("{0}")]
    NotRowByRow(String),
    #[error("column not found: `{column}`")]
    UnknownColumn { column: String },
    #[error("column reference `{column}` is ambiguous: qualify it with a table name")]
    AmbiguousColumn { column: String },
    #[error("function not found: `{function}`")]
    UnknownFunction { function: String },
    #[error("{function} does not take {given} argument(s)")]
    ArgumentCount { function: String, given: usize },
    /// Incompatible operand or argument types.
    #[error("{message}")]
    Type { message: String },
    #[error("{value} cannot be assigned to {target}")]
    NotAssignable {
        value: String,
        target: DataType,
        hint: Option<&'static str>,
    },
    /// A date or time whose month, hour or other field is out of range.
    #[error("{shown} is not a valid {data_type}")]
    DateTimeField { shown: String, data_type: DataType },
    #[error("value out of range for {data_type}")]
    OutOfRange { data_type: DataType },
    /// A value that a function does not accept, although it has the right type.
    #[error("{message}")]
    Argument { message: String },
    /// A failure of `assert_true`, with the caller's message.
    #[error("{message}")]
    Assertion { message: String },
    /// A value that PostgreSQL accepts and KalamDB does not. The same statement can succeed with other rows.
    #[error("{what} is not supported")]
    UnsupportedValue {
        what: String,
        hint: Option<&'static str>,
    },
    #[error("malformed array literal")]
    MalformedArray,
    #[error("the result of {function}() exceeds {} bytes", crate::TEXT_BYTES_MAX)]
    ResultTooLarge { function: &'static str },
    #[error("arithmetic overflow")]
    Overflow,
    /// An overflow of an interval, or of the arithmetic on a date or time.
    #[error("arithmetic overflow")]
    TimeOverflow,
    #[error("division by zero")]
    DivisionByZero,
    #[error("more than one row returned by a subquery used as an expression")]
    SeveralRows,
    #[error("the result of {operation} exceeds {bytes_max} bytes")]
    TextBytes {
        operation: &'static str,
        bytes_max: usize,
    },
    /// The evaluation exhausted its [`ScanBudget`](crate::scan_budget::ScanBudget).
    #[error(
        "the expression scans too much text: it compares long values many times, or matches them against long patterns that contain `_`"
    )]
    TooMuchText,
    /// A value that cannot be converted to the type.
    #[error("'{shown}' is not a valid {data_type}")]
    InvalidValue { shown: String, data_type: DataType },
    #[error("invalid input value for enum {type_name}: \"{shown}\"")]
    InvalidLabel { type_name: String, shown: String },
    #[error("value of column '{column}' is longer than {max} characters")]
    TextTooLong { column: String, max: u32 },
    #[error("column '{column}': {source}")]
    Column { column: String, source: Box<Error> },
    #[error(transparent)]
    Decimal(#[from] DecimalError),

    // Parameters.
    #[error("parameter ${index} is missing")]
    MissingParameter { index: usize },
    #[error("{given} parameters were given, but the statement uses {used}")]
    SuperfluousParameters { given: usize, used: usize },
    #[error("{shown} looks like {likely}, but a numeric {data_type} is in {unit}")]
    TimeUnit {
        shown: String,
        likely: &'static str,
        data_type: DataType,
        unit: &'static str,
    },
    #[error("parameter ${index}: {source}")]
    Parameter { index: usize, source: Box<Error> },
}

impl Error {
    /// Creates the error for a stored definition that only an earlier release could compile.
    #[must_use]
    pub fn outdated(subject: &str, cause: &Self) -> Self {
        Self::Invalid {
            message: format!("{subject} no longer compiles: {cause}"),
            hint: Some("an administrator must replace or drop it"),
        }
    }

    /// Returns whether the caller should retry the evaluation with the planner.
    #[must_use]
    pub const fn needs_planner(&self) -> bool {
        matches!(self, Self::NeedsPlanner(_) | Self::TooMuchText)
    }

    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Empty => ErrorCode::EmptySql,
            Self::UnsupportedClause { .. } | Self::UnsupportedValue { .. } => {
                ErrorCode::Unsupported
            }
            Self::Syntax { .. }
            | Self::Invalid { .. }
            | Self::TooDeep { .. }
            | Self::TooMany { .. }
            | Self::NeedsPlanner(_)
            | Self::NotRowByRow(_)
            | Self::UnknownColumn { .. }
            | Self::AmbiguousColumn { .. }
            | Self::DuplicateColumn { .. }
            | Self::NotAssignable { .. }
            | Self::UnknownFunction { .. }
            | Self::ArgumentCount { .. }
            | Self::Type { .. } => ErrorCode::InvalidSql,
            Self::UnknownOption { .. } | Self::OptionValue { .. } | Self::Name(_) => {
                ErrorCode::InvalidInput
            }
            Self::TooLong { .. } => ErrorCode::StatementTooLarge,
            Self::Batch { source, .. } => match source.code() {
                ErrorCode::InvalidSql => ErrorCode::BatchParseError,
                other => other,
            },
            Self::OutOfRange { .. }
            | Self::Argument { .. }
            | Self::Assertion { .. }
            | Self::MalformedArray
            | Self::DateTimeField { .. }
            | Self::ResultTooLarge { .. }
            | Self::Overflow
            | Self::TimeOverflow
            | Self::DivisionByZero
            | Self::SeveralRows
            | Self::TextBytes { .. }
            | Self::TooMuchText
            | Self::InvalidValue { .. }
            | Self::InvalidLabel { .. }
            | Self::Decimal(_) => ErrorCode::SqlExecutionError,
            Self::TextTooLong { .. } => ErrorCode::ConstraintViolation,
            Self::Column { source, .. } => source.code(),
            Self::MissingParameter { .. }
            | Self::SuperfluousParameters { .. }
            | Self::TimeUnit { .. }
            | Self::Parameter { .. } => ErrorCode::InvalidParameter,
        }
    }

    /// Sets the fields that programs read instead of the message.
    pub fn fill(&self, fields: &mut ErrorFields) {
        use ErrorKind as K;
        let (kind, subject) = match self {
            Self::Batch { index, source } => {
                (fields.statement, fields.reason) = (Some(*index), Some(source.to_string()));
                return source.fill(fields);
            }
            Self::Column { source, .. } | Self::Parameter { source, .. } => {
                return source.fill(fields);
            }
            Self::Syntax {
                message,
                line,
                column,
            } => {
                let (line, column) = (*line, *column);
                fields.position = Some(Position { line, column });
                fields.reason = Some(message.clone());
                (K::SyntaxError, None)
            }
            Self::UnknownColumn { column } => (K::UndefinedColumn, Some(column)),
            Self::DuplicateColumn { column } => (K::DuplicateColumn, Some(column)),
            Self::AmbiguousColumn { column } => (K::AmbiguousColumn, Some(column)),
            Self::UnknownFunction { function } | Self::ArgumentCount { function, .. } => {
                (K::UndefinedFunction, Some(function))
            }
            Self::NotAssignable { .. } => (K::DatatypeMismatch, None),
            Self::UnsupportedValue { .. } => (K::FeatureNotSupported, None),
            Self::DateTimeField { .. }
            | Self::TimeOverflow
            | Self::OutOfRange {
                data_type:
                    DataType::Date | DataType::Time | DataType::Timestamp | DataType::DateTime,
            } => (K::DatetimeFieldOverflow, None),
            Self::OutOfRange { .. } | Self::Overflow => (K::NumericValueOutOfRange, None),
            Self::Assertion { .. } => (K::AssertFailure, None),
            Self::DivisionByZero => (K::DivisionByZero, None),
            Self::SeveralRows => (K::CardinalityViolation, None),
            Self::InvalidValue { shown, data_type } => {
                (input_error_kind(shown, *data_type), Some(shown))
            }
            Self::InvalidLabel { shown, .. } => (K::InvalidTextRepresentation, Some(shown)),
            Self::MalformedArray => (K::InvalidTextRepresentation, None),
            Self::TextTooLong { column, .. } => (K::StringDataRightTruncation, Some(column)),
            _ => return,
        };
        (fields.kind, fields.subject) = (Some(kind), subject.cloned());
    }

    /// Returns advice on how to fix the error, if there is any.
    #[must_use]
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::UnsupportedClause { hint, .. }
            | Self::UnsupportedValue { hint, .. }
            | Self::Invalid { hint, .. }
            | Self::NotAssignable { hint, .. } => *hint,
            Self::MalformedArray => {
                Some("write an array with one dimension as '{1,2}' or ARRAY[1, 2]")
            }
            Self::UnknownColumn { column } => local_time_hint(column),
            Self::Batch { source, .. }
            | Self::Column { source, .. }
            | Self::Parameter { source, .. } => source.hint(),
            Self::Decimal(DecimalError::Rounded) => {
                Some("pass the number as a string: '12345678901234567.89'")
            }
            Self::Decimal(DecimalError::ScaleTooSmall { .. }) => {
                Some("numbers are not rounded implicitly: use round(value, digits)")
            }
            Self::InvalidValue {
                shown,
                data_type: DataType::Timestamp | DataType::DateTime,
            } if shown.parse::<u64>().is_ok() => Some(EPOCH_HINT),
            Self::InvalidValue {
                data_type: DataType::Date,
                ..
            } => Some("write a date as '2026-01-31'"),
            Self::InvalidValue {
                data_type: DataType::Timestamp,
                ..
            } => Some(
                "write a TIMESTAMP as '2026-01-31 18:30:00'; a value with a UTC offset needs the type TIMESTAMPTZ",
            ),
            Self::InvalidValue {
                data_type: DataType::BigInt,
                shown,
                ..
            } if shown.contains("e+") => Some(
                "a number above 2^53 may have been rounded: pass a `bigint` or a string of digits",
            ),
            Self::TimeUnit { .. } => Some(
                "send an ISO 8601 string ('2026-01-31T18:30:00', '2026-01-31', '18:30'), or convert the number; a JavaScript Date is a DATE only at midnight in UTC, so cast it in a comparison, as in `day >= $1::timestamptz`",
            ),
            _ => None,
        }
    }

    pub fn unsupported(clause: impl Into<String>) -> Self {
        Self::UnsupportedClause {
            clause: clause.into(),
            hint: None,
        }
    }

    pub fn unsupported_with_hint(clause: impl Into<String>, hint: &'static str) -> Self {
        Self::UnsupportedClause {
            clause: clause.into(),
            hint: Some(hint),
        }
    }

    pub fn invalid_with_hint(message: impl Into<String>, hint: &'static str) -> Self {
        Self::Invalid {
            message: message.into(),
            hint: Some(hint),
        }
    }

    /// Fails with [`Self::TooMany`] if `count` exceeds `max`.
    #[inline]
    pub fn check_count(count: usize, max: usize, what: &'static str) -> Result<(), Self> {
        if count > max {
            return Err(Self::TooMany { what, max });
        }
        Ok(())
    }

    /// Blames a limit or a missing feature on a value instead of the statement, so that a schedule can skip that value.
    #[must_use]
    pub fn caused_by_value(self) -> Self {
        match self {
            Self::TooMany { .. } => Self::argument(self.to_string()),
            Self::UnsupportedClause { clause, hint } => {
                Self::UnsupportedValue { what: clause, hint }
            }
            other => other,
        }
    }

    #[inline]
    #[must_use]
    pub const fn out_of_range(data_type: DataType) -> Self {
        Self::OutOfRange { data_type }
    }

    pub fn argument(message: impl Into<String>) -> Self {
        Self::Argument {
            message: message.into(),
        }
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::Invalid {
            message: message.into(),
            hint: None,
        }
    }
}

/// Returns PostgreSQL's condition for a string that cannot be converted to a type.
fn input_error_kind(text: &str, data_type: DataType) -> ErrorKind {
    use DataType as D;
    match data_type {
        D::Date | D::Time | D::Timestamp | D::DateTime if has_field_out_of_range(text) => {
            ErrorKind::DatetimeFieldOverflow
        }
        D::Date | D::Time | D::Timestamp | D::DateTime => ErrorKind::InvalidDatetimeFormat,
        D::SmallInt | D::Int | D::BigInt
            if text
                .trim_ascii()
                .parse::<i128>()
                .is_ok_and(|number| i16::try_from(number).is_err()) =>
        {
            ErrorKind::NumericValueOutOfRange
        }
        _ => ErrorKind::InvalidTextRepresentation,
    }
}

/// Returns the replacement for LOCALTIMESTAMP or LOCALTIME. Both are parsed as column names, which tables may use.
#[must_use]
pub fn local_time_hint(name: &str) -> Option<&'static str> {
    match name.to_ascii_lowercase().as_str() {
        "localtimestamp" => Some("use NOW() for the current date and time"),
        "localtime" => Some("use CAST(NOW() AS TIME) for the current time of day"),
        _ => None,
    }
}

impl From<Error> for ServerError {
    fn from(error: Error) -> Self {
        let mut converted = Self::new(error.code(), error.to_string());
        converted.hint = error.hint().map(str::to_owned);
        error.fill(&mut converted.fields);
        converted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rounded_number_for_a_bigint_has_a_hint() {
        let error = Error::InvalidValue {
            shown: "9.007199254740994e+15".to_owned(),
            data_type: DataType::BigInt,
        };
        assert!(error.hint().is_some_and(|hint| hint.contains("`bigint`")));
    }
}
