//! The error object that the server sends to clients and to other nodes.

use kalam_link_core::ErrorCode;
use kalam_link_core::diagnostics::ErrorFields;
use serde::{Deserialize, Serialize};

/// The longest string in an error. Errors quote values, which can have megabytes, and no limit on results applies to them.
const TEXT_BYTES_MAX: usize = 4_000;

/// The server's [`kalam_link_core::ServerError`], which abridges its strings. Fields are encoded by name, so each type decodes the other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct ServerError {
    pub code: ErrorCode,
    pub message: String,
    pub details: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    #[serde(flatten)]
    pub fields: Box<ErrorFields>,
}

impl ServerError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: Self::abridge(message.into()),
            details: None,
            hint: None,
            fields: Box::default(),
        }
    }

    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(Self::abridge(hint.into()));
        self
    }

    /// Abridges the strings that can quote a value. The `details` of a violated constraint quote none, and programs parse them.
    #[must_use]
    pub fn abridged(mut self) -> Self {
        let fields = &mut *self.fields;
        let optional = [
            &mut self.hint,
            &mut fields.subject,
            &mut fields.reason,
            &mut fields.context,
        ];
        let is_parsed = self.code == ErrorCode::ConstraintViolation && fields.sqlstate.is_none();
        let details = (!is_parsed).then_some(&mut self.details);
        for text in optional.into_iter().chain(details) {
            *text = text.take().map(Self::abridge);
        }
        self.message = Self::abridge(self.message);
        self
    }

    /// Replaces the middle of a long string with an ellipsis. The words before and after a quoted value remain.
    #[must_use]
    pub fn abridge(text: String) -> String {
        const PART_BYTES: usize = (TEXT_BYTES_MAX - '…'.len_utf8()) / 2;
        if text.len() <= TEXT_BYTES_MAX {
            return text;
        }
        let head = &text[..text.floor_char_boundary(PART_BYTES)];
        let tail = &text[text.ceil_char_boundary(text.len() - PART_BYTES)..];
        format!("{head}…{tail}")
    }
}
