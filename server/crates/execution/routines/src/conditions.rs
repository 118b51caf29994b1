//! The errors of routines: their PostgreSQL condition names, the handlers that catch them, and their redaction.

use kalam_link_core::diagnostics::ErrorKind;
use kalam_model::{ErrorCode, ServerError, sqlstate};
use kalam_query_runtime::Error;

/// The handler condition that matches every SQLSTATE except that of a failed ASSERT.
pub(crate) const OTHERS: &str = "others";

/// Returns each SQLSTATE with its name from appendix A of the PostgreSQL manual.
fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    include_str!("conditions.txt")
        .lines()
        .filter_map(|line| line.split_once(' '))
}

/// Returns the condition name of a SQLSTATE.
#[must_use]
pub fn name_of(sqlstate: &str) -> Option<&'static str> {
    all().find_map(|(code, name)| (code == sqlstate).then_some(name))
}

/// Returns the SQLSTATE for a condition name, or checks a SQLSTATE.
pub fn sqlstate_of(condition: &str) -> Result<&str, Error> {
    let is_code = |byte: u8| byte.is_ascii_digit() || byte.is_ascii_uppercase();
    if condition.len() == 5 && condition.bytes().all(is_code) {
        return Ok(condition);
    }
    let found = all().find(|(_, name)| *name == condition);
    let unknown = || {
        error(
            "undefined_object",
            format!("unrecognized exception condition `{condition}`"),
        )
    };
    found.map(|(code, _)| code).ok_or_else(unknown)
}

/// Returns an error with the SQLSTATE of a named condition. The message must not contain stored values.
pub fn error(condition: &'static str, message: impl Into<String>) -> Error {
    let (sqlstate, _) = all()
        .find(|(_, name)| *name == condition)
        .expect("the condition is listed");
    let code = match &sqlstate[..2] {
        "42" => ErrorCode::InvalidSql,
        "54" => ErrorCode::StatementTooLarge,
        _ => ErrorCode::SqlExecutionError,
    };
    raised(sqlstate, ServerError::new(code, message))
}

pub fn ambiguous(name: &str) -> Error {
    let message = format!(
        "`{name}` is both a variable and a column: qualify the column, or rename the variable"
    );
    error("ambiguous_column", message)
}

/// Returns an error that the caller sees as it is.
pub fn raised(sqlstate: &str, mut error: ServerError) -> Error {
    error.fields.sqlstate = Some(sqlstate.to_owned());
    Error::Routine {
        error: Box::new(error),
        may_reveal_values: false,
    }
}

/// An error inside a routine, in a form that a handler can read and raise again.
#[derive(Clone)]
pub struct Failure {
    pub error: Box<ServerError>,
    may_reveal_values: bool,
}

impl Failure {
    /// Adds the place at which an error occurred, or which it has passed.
    pub fn at(error: Error, routine: &str, line: u64) -> Self {
        let (mut error, may_reveal_values) = match error {
            Error::Routine {
                error,
                may_reveal_values,
            } => (error, may_reveal_values),
            other => {
                let mut error = Box::new(other.to_server_error());
                let derived = sqlstate::derive(&error);
                error
                    .fields
                    .sqlstate
                    .get_or_insert_with(|| derived.to_owned());
                (error, true)
            }
        };
        // These fields would be taken to describe the client's own statement.
        (error.fields.position, error.fields.row) = (None, None);
        let inner = error
            .fields
            .context
            .take()
            .map_or_else(String::new, |inner| inner + "\n");
        error.fields.context = Some(format!("{inner}{routine}, line {line}"));
        Self {
            error,
            may_reveal_values,
        }
    }

    pub fn sqlstate(&self) -> &str {
        self.error.fields.sqlstate.as_deref().unwrap_or_default()
    }

    /// Returns whether a handler for `condition` catches the error. No handler catches a conflict, a limit, unavailability or
    /// unsupported SQL, because the routine would then succeed without having done its work.
    pub fn matches(&self, condition: &str) -> bool {
        use ErrorCode as C;
        let is_catchable = matches!(
            self.error.code,
            C::SqlExecutionError
                | C::ConstraintViolation
                | C::InvalidSql
                | C::InvalidInput
                | C::InvalidParameter
                | C::PermissionDenied
                | C::TableNotFound
                | C::NamespaceNotFound
                | C::NotFound
                | C::AlreadyExists
        );
        is_catchable
            && self.error.fields.kind != Some(ErrorKind::QueryCanceled)
            && match condition {
                OTHERS => self.sqlstate() != "P0004",
                // A code that ends in three zeros stands for its whole class.
                code => self
                    .sqlstate()
                    .starts_with(code.strip_suffix("000").unwrap_or(code)),
            }
    }

    /// Replaces a message that can contain values with the name of its condition (I16).
    pub fn redact(&mut self) {
        use {ErrorCode as C, ErrorKind as K};
        let can_have_values = matches!(
            self.error.code,
            C::SqlExecutionError
                | C::InvalidSql
                | C::InvalidInput
                | C::InvalidParameter
                | C::Unsupported
                | C::FileNotFound
        ) && !matches!(
            self.error.fields.kind,
            Some(K::UndefinedColumn | K::AmbiguousColumn)
        );
        if std::mem::take(&mut self.may_reveal_values) && can_have_values {
            let condition = all().find(|(code, _)| *code == self.sqlstate());
            self.error.message = condition
                .map_or("error", |(_, name)| name)
                .replace('_', " ");
            self.error.hint =
                Some("an administrator who runs the statement sees the full message".to_owned());
            (self.error.fields.subject, self.error.fields.reason) = (None, None);
        }
    }
}

impl From<Failure> for Error {
    fn from(
        Failure {
            error,
            may_reveal_values,
        }: Failure,
    ) -> Self {
        Self::Routine {
            error,
            may_reveal_values,
        }
    }
}
