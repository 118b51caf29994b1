//! Reads the error fields and notices of a response.

use kalam_link_core::diagnostics::{ErrorFields, Notice};
use kalam_link_core::http::SqlResponse;
use kalam_link_core::session::QueryError;
use serde::Deserialize;

use crate::error::Error;

/// The machine-readable parts of a response that [`SqlResponse`] and [`Error`] lack.
#[derive(Clone, Debug, Default, Deserialize)]
#[non_exhaustive]
pub struct Diagnostics {
    pub error: Option<ErrorFields>,
    /// One entry for each statement that has succeeded.
    pub results: Vec<ResultDiagnostics>,
}

/// The diagnostics of one result.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct ResultDiagnostics {
    #[serde(default)]
    pub notices: Vec<Notice>,
}

impl Diagnostics {
    /// Reads the JSON from which `outcome` was parsed.
    pub(crate) fn read(
        json: &[u8],
        outcome: &Result<SqlResponse, Error>,
    ) -> Result<Self, QueryError> {
        let (results, error) = match outcome {
            Ok(response) => (&response.results, None),
            Err(Error::Server { error, completed }) => (completed, Some(error)),
            Err(_) => return Ok(Self::default()),
        };
        let mut read: Self = serde_json::from_slice(json)?;
        if let Some((fields, error)) = read.error.as_mut().zip(error) {
            fields.recover(error.code, &error.message);
        }
        for (one, result) in read.results.iter_mut().zip(results) {
            Notice::recover(&mut one.notices, result.message.as_deref());
        }
        Ok(read)
    }
}
