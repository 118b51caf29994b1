//! Maps the server's errors to SQLSTATE codes.

use kalam_model::{ErrorCode, ServerError};

use super::sqlstate::*;
use super::{Error, ErrorDetails};

impl From<ServerError> for Error {
    fn from(error: ServerError) -> Self {
        let details = error.details.as_deref().unwrap_or_default();
        let (marker, name) = details.split_once(' ').unwrap_or((details, ""));
        let code = of_marker(marker)
            .or_else(|| error.fields.kind?.sqlstate())
            .unwrap_or(of_code(error.code));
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

fn of_marker(marker: &str) -> Option<&'static str> {
    Some(match marker {
        "PRIMARY_KEY" | "UNIQUE" => UNIQUE_VIOLATION,
        "FOREIGN_KEY" => FOREIGN_KEY_VIOLATION,
        "CHECK" => CHECK_VIOLATION,
        "NOT_NULL" => NOT_NULL_VIOLATION,
        "TRANSACTION_ABORTED" => IN_FAILED_SQL_TRANSACTION,
        "READ_ONLY_TRANSACTION" => READ_ONLY_SQL_TRANSACTION,
        _ => return None,
    })
}

const fn of_code(code: ErrorCode) -> &'static str {
    use ErrorCode as C;
    match code {
        C::InvalidSql => SYNTAX_ERROR_OR_ACCESS_RULE_VIOLATION,
        C::EmptySql | C::ParamsWithBatch | C::BatchParseError => SYNTAX_ERROR,
        C::InvalidInput | C::InvalidParameter | C::MissingFile | C::ExtraFile => {
            INVALID_PARAMETER_VALUE
        }
        C::ConstraintViolation => INTEGRITY_CONSTRAINT_VIOLATION,
        C::SqlExecutionError => DATA_EXCEPTION,
        C::MissingAuthorization | C::InvalidCredentials | C::TokenExpired | C::InvalidSignature => {
            INVALID_AUTHORIZATION_SPECIFICATION
        }
        C::PermissionDenied => INSUFFICIENT_PRIVILEGE,
        C::TableNotFound => UNDEFINED_TABLE,
        C::NamespaceNotFound => INVALID_SCHEMA_NAME,
        C::NotFound | C::ExportNotFound | C::FileNotFound => UNDEFINED_OBJECT,
        C::StatementTimeout => QUERY_CANCELED,
        C::AlreadyExists => DUPLICATE_OBJECT,
        C::Conflict => SERIALIZATION_FAILURE,
        C::BodyTooLarge
        | C::StatementTooLarge
        | C::ResultTooLarge
        | C::FileTooLarge
        | C::TooManyFiles => PROGRAM_LIMIT_EXCEEDED,
        C::RateLimitExceeded | C::QuotaExceeded => CONFIGURATION_LIMIT_EXCEEDED,
        C::InternalError | C::Unknown => INTERNAL_ERROR,
        C::DataCorrupt => DATA_CORRUPTED,
        C::Unsupported => FEATURE_NOT_SUPPORTED,
        C::StorageUnavailable => IO_ERROR,
        C::ClusterUnavailable => TRANSACTION_RESOLUTION_UNKNOWN,
        C::NotLeader | C::LeaderNotAvailable => CANNOT_CONNECT_NOW,
        C::ShuttingDown => ADMIN_SHUTDOWN,
        C::DiskFull => DISK_FULL,
    }
}
