//! The error object that the server sends to clients and to other nodes.

use kalam_link_core::ErrorCode;
use kalam_link_core::diagnostics::ErrorFields;
use serde::{Deserialize, Serialize};

/// A superset of [`kalam_link_core::ServerError`]. Fields are encoded by name, so each type decodes the other.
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
            message: message.into(),
            details: None,
            hint: None,
            fields: Box::default(),
        }
    }

    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}
