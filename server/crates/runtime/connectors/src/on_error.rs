//! The option ON_ERROR of sources and schedules, and the errors to which it applies.

use kalam_link_core::diagnostics::ErrorKind;
use kalam_model::{ErrorCode, ServerError, Timestamp};

use crate::error::Error;
use crate::options::Options;
use crate::task::TaskContext;

/// The `details` of the error for a row that a purged user would own.
pub const USER_PURGED: &str = "USER_PURGED";

/// The treatment of a record, a message or a tick that cannot be written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnError {
    Stop,
    Skip,
}

impl OnError {
    pub fn read(options: &mut Options) -> Result<Self, Error> {
        options.choice("ON_ERROR", &[("stop", Self::Stop), ("skip", Self::Skip)])
    }

    /// Returns the treatment of one record or message. A user who deletes their account must not stop a connector.
    pub fn for_record(self, error: &ServerError) -> Self {
        if is_for_purged_user(error) {
            Self::Skip
        } else {
            self
        }
    }

    /// Fails unless the cause is to be skipped. The error can quote a value, so it is not logged.
    pub fn report(self, task: &TaskContext, error: Error) -> Result<(), Error> {
        if self == Self::Stop {
            return Err(error);
        }
        task.activity(|activity| activity.last_error = Some((error.to_string(), Timestamp::now())));
        Ok(())
    }
}

/// Returns whether the content of a record has caused the error. Any other error is retried, so that it loses no record.
pub(crate) fn is_bad_record(error: &ServerError) -> bool {
    matches!(
        error.code,
        ErrorCode::InvalidInput
            | ErrorCode::InvalidParameter
            | ErrorCode::ConstraintViolation
            | ErrorCode::SqlExecutionError
            | ErrorCode::StatementTooLarge
    ) || error.fields.kind == Some(ErrorKind::FeatureNotSupported)
}

pub(crate) fn is_for_purged_user(error: &ServerError) -> bool {
    error.details.as_deref() == Some(USER_PURGED)
}

pub(crate) const fn is_overload(error: &ServerError) -> bool {
    matches!(
        error.code,
        ErrorCode::StatementTimeout | ErrorCode::ResultTooLarge
    )
}
