//! Why one row is not sent. The other rows are left alone.

use kalam_link::DataType;

use super::csv::Malformed;

#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error("it is not text in {encoding}: --encoding names another")]
    NotText { encoding: &'static str },
    #[error("it is no JSON object or array: {0}")]
    NotJson(#[from] serde_json::Error),
    #[error("{found} fields instead of {wanted}")]
    FieldCount { found: usize, wanted: usize },
    #[error("{found} cells instead of {wanted}")]
    CellCount { found: usize, wanted: usize },
    #[error("it has two values for `{column}`")]
    TwoValues { column: String },
    #[error("none of its keys is a column of the table")]
    NoKnownKey,
    #[error("`{column}` has a value that no column keeps")]
    Lost { column: String },
    #[error("field {field}: {source} (column `{column}`)")]
    Field {
        field: usize,
        column: String,
        source: BadValue,
    },
    #[error("`{column}`: {source}")]
    Value { column: String, source: BadValue },
}

/// Why a value does not go into its column.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadValue {
    #[error("'{shown}' is not a valid {data_type}")]
    Invalid { shown: String, data_type: DataType },
    #[error("'{shown}' is not a valid {data_type}: --null '{shown}' reads it as NULL")]
    MayBeNull { shown: String, data_type: DataType },
    #[error("'{shown}' does not suit the column, which has {form}: {option} says another")]
    OtherForm {
        shown: String,
        form: &'static str,
        option: &'static str,
    },
    #[error(
        "'{shown}' may be a date without hyphens: --date-order ymd reads the date, --time-unit the number"
    )]
    MayBeDate { shown: String },
    #[error("'{shown}' is a number, not a {data_type}: --time-unit says what it counts")]
    NoUnit { shown: String, data_type: DataType },
    #[error("'{shown}' has a time of day, which a DATE does not keep")]
    NotMidnight { shown: String },
    #[error("a {data_type} does not hold {shown} exactly")]
    Inexact { shown: String, data_type: DataType },
    #[error("a time of such a year is no {data_type}")]
    FarYear { data_type: DataType },
    #[error("bytes that are no text are no {data_type}")]
    NotText { data_type: DataType },
}
