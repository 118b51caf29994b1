//! An error as a PostgreSQL client receives it.

mod from_server;
mod position;

use kalam_link_core::diagnostics::Position;
pub(crate) use kalam_model::sqlstate;

/// The fields of an ErrorResponse.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Error {
    /// A constant of [`sqlstate`].
    pub code: &'static str,
    pub message: String,
    /// Boxed, because each stack frame of the recursive catalog compiler holds many results.
    pub details: Box<ErrorDetails>,
}

/// The optional parts of an [`Error`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ErrorDetails {
    /// The optional fields, each with the byte that identifies it in the protocol.
    pub fields: Vec<(u8, String)>,
    /// The position in the SQL that the executor received, which can differ from the client's text.
    pub position: Option<Position>,
    /// The 1-based number of the rejected row.
    pub row: Option<u64>,
    /// The SQLSTATE of an error in a routine, which the client receives instead of the constant.
    pub raised_code: Option<String>,
}

impl Error {
    pub(crate) fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            details: Box::default(),
        }
    }

    pub(crate) fn unsupported(what: impl std::fmt::Display) -> Self {
        Self::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            format!("{what} is not supported"),
        )
    }

    pub(crate) fn protocol(message: impl Into<String>) -> Self {
        Self::new(sqlstate::PROTOCOL_VIOLATION, message)
    }

    /// Returns the error for a result that does not fit the columns that the client knows. Drivers recognize its message
    /// and routine, and prepare the statement again.
    pub(crate) fn result_type_changed() -> Self {
        let mut error = Self::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "cached plan must not change result type",
        );
        error.details.fields = vec![(b'R', "RevalidateCachedQuery".to_owned())];
        error
    }

    /// Returns the file field, which carries the id of the statement log's entry. psql shows a file only together with a line.
    pub(crate) fn request_id_fields(id: String) -> [(u8, String); 2] {
        [(b'F', id), (b'L', "0".to_owned())]
    }

    #[must_use]
    pub(crate) fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.details.fields.push((b'H', hint.into()));
        self
    }

    /// Adds the place of the error, such as a line of COPY data.
    #[must_use]
    pub(crate) fn with_context(mut self, context: String) -> Self {
        match self.details.fields.iter_mut().find(|field| field.0 == b'W') {
            Some((_, inner)) => *inner = format!("{inner}\n{context}"),
            None => self.details.fields.push((b'W', context)),
        }
        self
    }
}
