//! Converts the server's errors to the fields of an ErrorResponse.

use kalam_model::{ErrorCode, ServerError};

use super::sqlstate::{self, NOT_NULL_VIOLATION, TRANSACTION_RESOLUTION_UNKNOWN};
use super::{Error, ErrorDetails};

impl From<ServerError> for Error {
    fn from(error: ServerError) -> Self {
        let details = error.details.as_deref().unwrap_or_default();
        let (_, name) = details.split_once(' ').unwrap_or((details, ""));
        let code = sqlstate::derive(&error);
        // The routine field carries KalamDB's own code.
        let mut fields = vec![(b'R', error.code.as_str().to_owned())];
        if error.code == ErrorCode::ConstraintViolation && !name.is_empty() {
            fields.push((
                if code == NOT_NULL_VIOLATION {
                    b'c'
                } else {
                    b'n'
                },
                name.to_owned(),
            ));
        }
        if error.code == ErrorCode::SqlExecutionError && error.fields.sqlstate.is_some() {
            fields.extend(error.details.map(|detail| (b'D', detail)));
        }
        fields.extend(error.fields.context.map(|context| (b'W', context)));
        if let Some(id) = error.fields.request_id {
            fields.extend(Self::request_id_fields(id));
        }
        // The hint for an unknown outcome recommends a request id, which this protocol does not have.
        fields.extend(
            error
                .hint
                .filter(|_| code != TRANSACTION_RESOLUTION_UNKNOWN)
                .map(|hint| (b'H', hint)),
        );
        Self {
            code,
            message: error.message,
            details: Box::new(ErrorDetails {
                fields,
                position: error.fields.position,
                raised_code: error.fields.sqlstate,
                row: error.fields.row,
            }),
        }
    }
}

impl From<kalam_sql::Error> for Error {
    fn from(error: kalam_sql::Error) -> Self {
        ServerError::from(error).into()
    }
}
