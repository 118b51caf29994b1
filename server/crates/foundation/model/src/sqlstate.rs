//! The SQLSTATE codes that the server sends, named as in appendix A of the PostgreSQL manual.

use kalam_link_core::ErrorCode;

use crate::server_error::ServerError;

pub const SUCCESS: &str = "00000";
pub const WARNING: &str = "01000";
pub const CONNECTION_FAILURE: &str = "08006";
pub const TRANSACTION_RESOLUTION_UNKNOWN: &str = "08007";
pub const PROTOCOL_VIOLATION: &str = "08P01";
pub const FEATURE_NOT_SUPPORTED: &str = "0A000";
pub const CARDINALITY_VIOLATION: &str = "21000";
pub const DATA_EXCEPTION: &str = "22000";
pub const NUMERIC_VALUE_OUT_OF_RANGE: &str = "22003";
pub const DIVISION_BY_ZERO: &str = "22012";
pub const INVALID_REGULAR_EXPRESSION: &str = "2201B";
pub const CHARACTER_NOT_IN_REPERTOIRE: &str = "22021";
pub const INVALID_PARAMETER_VALUE: &str = "22023";
pub const INVALID_TEXT_REPRESENTATION: &str = "22P02";
pub const INVALID_BINARY_REPRESENTATION: &str = "22P03";
pub const BAD_COPY_FILE_FORMAT: &str = "22P04";
pub const INTEGRITY_CONSTRAINT_VIOLATION: &str = "23000";
pub const NOT_NULL_VIOLATION: &str = "23502";
pub const FOREIGN_KEY_VIOLATION: &str = "23503";
pub const UNIQUE_VIOLATION: &str = "23505";
pub const CHECK_VIOLATION: &str = "23514";
pub const ACTIVE_SQL_TRANSACTION: &str = "25001";
pub const READ_ONLY_SQL_TRANSACTION: &str = "25006";
pub const NO_ACTIVE_SQL_TRANSACTION: &str = "25P01";
pub const IN_FAILED_SQL_TRANSACTION: &str = "25P02";
pub const IDLE_IN_TRANSACTION_SESSION_TIMEOUT: &str = "25P03";
pub const INVALID_SQL_STATEMENT_NAME: &str = "26000";
pub const INVALID_AUTHORIZATION_SPECIFICATION: &str = "28000";
pub const INVALID_PASSWORD: &str = "28P01";
pub const INVALID_CURSOR_NAME: &str = "34000";
pub const INVALID_SAVEPOINT_SPECIFICATION: &str = "3B001";
pub const INVALID_CATALOG_NAME: &str = "3D000";
pub const INVALID_SCHEMA_NAME: &str = "3F000";
pub const SERIALIZATION_FAILURE: &str = "40001";
pub const SYNTAX_ERROR_OR_ACCESS_RULE_VIOLATION: &str = "42000";
pub const INSUFFICIENT_PRIVILEGE: &str = "42501";
pub const SYNTAX_ERROR: &str = "42601";
pub const AMBIGUOUS_COLUMN: &str = "42702";
pub const UNDEFINED_COLUMN: &str = "42703";
pub const UNDEFINED_FUNCTION: &str = "42883";
pub const UNDEFINED_OBJECT: &str = "42704";
pub const DUPLICATE_OBJECT: &str = "42710";
pub const GROUPING_ERROR: &str = "42803";
pub const DATATYPE_MISMATCH: &str = "42804";
pub const UNDEFINED_TABLE: &str = "42P01";
pub const DUPLICATE_CURSOR: &str = "42P03";
pub const DUPLICATE_PREPARED_STATEMENT: &str = "42P05";
pub const DUPLICATE_SCHEMA: &str = "42P06";
pub const DISK_FULL: &str = "53100";
pub const TOO_MANY_CONNECTIONS: &str = "53300";
pub const CONFIGURATION_LIMIT_EXCEEDED: &str = "53400";
pub const PROGRAM_LIMIT_EXCEEDED: &str = "54000";
pub const CANT_CHANGE_RUNTIME_PARAM: &str = "55P02";
pub const LOCK_NOT_AVAILABLE: &str = "55P03";
pub const QUERY_CANCELED: &str = "57014";
pub const ADMIN_SHUTDOWN: &str = "57P01";
pub const CANNOT_CONNECT_NOW: &str = "57P03";
pub const IO_ERROR: &str = "58030";
pub const INTERNAL_ERROR: &str = "XX000";
pub const DATA_CORRUPTED: &str = "XX001";

/// Returns the code that follows from an error's code, kind and details. The error's own `sqlstate` takes precedence over it.
#[must_use]
pub fn derive(error: &ServerError) -> &'static str {
    let details = error.details.as_deref().unwrap_or_default();
    (details.split(' ').next().and_then(of_marker))
        .or_else(|| error.fields.kind?.sqlstate())
        .unwrap_or(of_code(error.code))
}

fn of_marker(marker: &str) -> Option<&'static str> {
    Some(match marker {
        "PRIMARY_KEY" | "UNIQUE" => UNIQUE_VIOLATION,
        "FOREIGN_KEY" => FOREIGN_KEY_VIOLATION,
        "CHECK" => CHECK_VIOLATION,
        "NOT_NULL" => NOT_NULL_VIOLATION,
        "LOCK_TIMEOUT" => LOCK_NOT_AVAILABLE,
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
