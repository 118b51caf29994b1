//! Recovers the fields from a message that comes without them: from a stored record or a library.
//!
//! Do not add phrases for new errors. Set their fields where they arise.

use super::{ErrorFields, ErrorKind, Notice, Position, Severity};
use crate::ErrorCode;

impl ErrorFields {
    /// Fills in the fields of an error that has none.
    #[doc(hidden)]
    pub fn recover(&mut self, code: ErrorCode, message: &str) {
        if *self != Self::default() {
            return;
        }
        let mut reason = message;
        if let Some(rest) = message.strip_prefix("Statement ")
            && let Some((number, rest)) = rest.split_once(" failed: ")
        {
            (self.statement, reason) = (number.parse().ok(), rest);
        }
        if matches!(code, ErrorCode::InvalidSql | ErrorCode::BatchParseError)
            && let Some((rest, position)) = Position::split_off(reason)
        {
            (self.position, reason) = (Some(position), rest);
        }
        self.kind = ErrorKind::from_message(code, message);
        self.reason = (reason != message).then(|| reason.to_owned());
    }
}

impl ErrorKind {
    #[doc(hidden)]
    #[must_use]
    pub fn from_message(code: ErrorCode, message: &str) -> Option<Self> {
        let phrases: &[(&str, Self)] = match code {
            ErrorCode::InvalidSql | ErrorCode::BatchParseError => &[
                (" at line ", Self::SyntaxError),
                ("column not found", Self::UndefinedColumn),
                ("function not found", Self::UndefinedFunction),
                ("does not exist: ", Self::UndefinedFunction),
                ("cannot be assigned to", Self::DatatypeMismatch),
                ("savepoint not found", Self::InvalidSavepointSpecification),
            ],
            ErrorCode::SqlExecutionError | ErrorCode::InvalidParameter => &[
                ("is not a valid", Self::InvalidTextRepresentation),
                ("division by zero", Self::DivisionByZero),
                ("overflow", Self::NumericValueOutOfRange),
                ("out of range", Self::NumericValueOutOfRange),
                ("KILL QUERY", Self::QueryCanceled),
            ],
            ErrorCode::ConstraintViolation => &[
                ("is longer than", Self::StringDataRightTruncation),
                ("a second time", Self::CardinalityViolation),
            ],
            ErrorCode::AlreadyExists => &[
                ("namespace '", Self::DuplicateSchema),
                ("table '", Self::DuplicateTable),
                ("view '", Self::DuplicateTable),
                ("index '", Self::DuplicateTable),
            ],
            _ => &[],
        };
        let (_, kind) = phrases.iter().find(|(text, _)| message.contains(text))?;
        Some(*kind)
    }
}

impl Position {
    /// Splits the position off the end of a message.
    #[doc(hidden)]
    #[must_use]
    pub fn split_off(message: &str) -> Option<(&str, Self)> {
        let (reason, position) = message.rsplit_once(" at line ")?;
        let (line, column) = position.split_once(", column ")?;
        let (line, column) = (line.parse().ok()?, column.parse().ok()?);
        Some((reason, Self { line, column }))
    }
}

impl Notice {
    /// Fills in the notices of a result that has none.
    #[doc(hidden)]
    pub fn recover(notices: &mut Vec<Self>, message: Option<&str>) {
        for (label, severity) in [
            ("Notice: ", Severity::Notice),
            ("Warning: ", Severity::Warning),
        ] {
            if notices.is_empty()
                && let Some((_, text)) = message.and_then(|message| message.split_once(label))
            {
                let message = text.to_owned();
                notices.push(Self { severity, message });
            }
        }
    }
}
