//! The response of `POST /v1/api/sql/describe`.

use serde::{Deserialize, Serialize};

/// The types of a statement's parameters and result columns. A type is named as in `information_schema.columns`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatementDescription {
    /// The type of each parameter, if the statement determines one.
    pub parameters: Vec<Option<String>>,
    /// The columns of the result.
    pub columns: Vec<ResultColumn>,
}

/// A column of a statement's result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultColumn {
    /// The name, which several columns can share.
    pub name: String,
    /// The SQL type.
    #[serde(rename = "type")]
    pub sql_type: String,
    /// Whether the value may be NULL. A computed column can be nullable although it never is.
    pub nullable: bool,
}
