//! The reasons for rejecting a single row. A rejection does not affect the other rows.

use kalam_link::DataType;

use super::csv::Malformed;

/// The reason why a row is rejected before it is sent.
#[derive(Debug, thiserror::Error)]
pub enum Rejection {
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error("the row is not a JSON object or array: {0}")]
    NotJson(#[from] serde_json::Error),
    #[error("{found} fields instead of {wanted}")]
    FieldCount { found: usize, wanted: usize },
    #[error("{found} values instead of {wanted}")]
    CellCount { found: usize, wanted: usize },
    #[error("the row has two values for `{column}`")]
    TwoValues { column: String },
    #[error("none of the row's keys is a column of the table")]
    NoKnownKey,
    #[error("`{column}` has a value that cannot be stored without loss")]
    Lossy { column: String },
    #[error("field {field}: {source} (column `{column}`)")]
    Field {
        field: usize,
        column: String,
        source: BadValue,
    },
    #[error("`{column}`: {source}")]
    Value { column: String, source: BadValue },
}

/// The reason why a value cannot be stored in its column.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadValue {
    #[error("'{shown}' is not a valid {data_type}")]
    Invalid { shown: String, data_type: DataType },
    #[error("'{shown}' is not a valid {data_type}; use --null '{shown}' to read it as NULL")]
    MayBeNull { shown: String, data_type: DataType },
    #[error("'{shown}' does not match the column, which has {form}; use {option} to override")]
    FormatMismatch {
        shown: String,
        form: &'static str,
        option: &'static str,
    },
    #[error(
        "'{shown}' may be a date without hyphens; use --date-order ymd to read it as a date, or --time-unit to read it as a number"
    )]
    MayBeDate { shown: String },
    #[error("'{shown}' is a number, not a {data_type}; use --time-unit to set its unit")]
    NoUnit { shown: String, data_type: DataType },
    #[error("'{shown}' has a time of day, which a DATE cannot store")]
    NotMidnight { shown: String },
    #[error("a {data_type} cannot store {shown} exactly")]
    Inexact { shown: String, data_type: DataType },
    #[error("a time with a year outside 1 to 9999 cannot be converted to {data_type}")]
    YearOutOfRange { data_type: DataType },
    #[error("bytes that are not valid UTF-8 cannot be converted to {data_type}")]
    NotText { data_type: DataType },
}
