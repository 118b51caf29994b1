//! The errors that the dialect raises itself, as opposed to those that come from DataFusion.

use datafusion::common::DataFusionError;

/// The reason why a query was rejected or stopped. `kalam-planner` converts it to its own error, which adds the error
/// code.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Sql(#[from] kalam_sql::Error),
    /// The query uses a feature that DataFusion would ignore or compute incorrectly.
    #[error("{what} is not supported")]
    Unsupported { what: String, hint: Option<String> },
    /// The query is invalid.
    #[error("{message}")]
    Plan { message: String },
    /// No function has this name and these argument types.
    #[error("{message}")]
    UndefinedFunction { message: String },
    #[error("arithmetic overflow in sum()")]
    SumOverflow,
    /// The query's cancellation token was cancelled.
    #[error("the query was cancelled by KILL QUERY")]
    Killed,
}

impl From<Error> for DataFusionError {
    fn from(error: Error) -> Self {
        error.external()
    }
}

impl Error {
    /// Wraps the error so that it passes through DataFusion.
    pub(crate) fn external(self) -> DataFusionError {
        DataFusionError::External(Box::new(self))
    }

    pub(crate) fn unsupported_with_hint(what: impl Into<String>, hint: &str) -> Self {
        Self::Unsupported {
            what: what.into(),
            hint: Some(hint.to_owned()),
        }
    }

    pub(crate) fn unsupported(what: impl Into<String>) -> Self {
        Self::Unsupported {
            what: what.into(),
            hint: None,
        }
    }
}
