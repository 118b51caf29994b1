//! The tables and the statements that the catalog queries derive from the source.

use kalam_link::core::quote;
use serde::Deserialize;

pub(super) struct Plan {
    pub tables: Vec<Table>,
    /// The steps of each stage are in the order in which they run.
    pub steps: Vec<Step>,
    /// Whether the source has a role that stands for the application's users.
    pub has_role: bool,
    /// Whether the source has Supabase's `auth.users`.
    pub has_accounts: bool,
}

#[derive(Clone, Deserialize)]
pub(super) struct Table {
    pub namespace: String,
    pub table: String,
    /// The qualified name in SQL syntax.
    pub name: String,
    /// The FROM item that selects the rows.
    pub source: String,
    key: Option<String>,
    pub columns: Vec<Column>,
    /// Whether users may select all columns.
    pub is_readable: bool,
    /// The other tables that its policies may read with the caller's permissions.
    pub reads: Vec<String>,
    /// Those of `reads` in which a missing row may grant access.
    pub negates: Vec<String>,
}

#[derive(Clone, Deserialize)]
pub(super) struct Column {
    pub name: String,
    #[serde(rename = "type")]
    pub data_type: String,
    clauses: String,
    /// The GENERATED clause of a generated column.
    pub generation: Option<String>,
    pub transfer: Transfer,
}

/// The form in which a column's values are read and compared.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Transfer {
    Bool,
    Integer,
    Float,
    Date,
    Time,
    Timestamp,
    Bytea,
    Text,
    /// The text of a decimal, or of an array of decimals.
    Decimals,
    /// The text of a vector.
    Vector,
}

/// One object of the source.
#[derive(Deserialize)]
pub(super) struct Step {
    pub stage: Stage,
    pub object: String,
    /// The table whose access rules the object is part of.
    pub table: Option<String>,
    /// Whether users could do more in that table without the object.
    pub is_guard: bool,
    pub sql: Option<String>,
    pub difference: Option<String>,
    /// The reason why the object, or a part of it, is not imported.
    pub loss: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Stage {
    /// Namespaces, extensions and enums, which precede the tables.
    Types,
    Constraints,
    Validation,
    /// Routines and views.
    Code,
    /// Triggers, privileges and policies.
    Access,
    /// Statements that only bind the bodies of routines, or repeat the notices of policies once all tables have their rules.
    Review,
}

impl Table {
    /// Returns the CREATE TABLE statement. Defaults and constraints are separate steps, so that the table does not depend on them.
    pub fn definition(&self) -> String {
        let columns = self.columns.iter().map(|column| {
            format!(
                "{} {}{}{}",
                quote::identifier(&column.name),
                column.data_type,
                column.clauses,
                column.generation.as_deref().unwrap_or_default()
            )
        });
        let elements = Vec::from_iter(columns.chain(self.key.clone())).join(", ");
        format!(
            "CREATE SHARED TABLE {} ({elements}) WITH (ACCESS_LEVEL = 'PRIVATE')",
            self.name
        )
    }

    /// Returns a select list that casts each column to the type that `cast` returns.
    pub fn select_list(&self, cast: fn(Transfer) -> Option<&'static str>) -> String {
        let items = self.columns.iter().enumerate().map(|(at, column)| {
            let name = quote::identifier(&column.name);
            cast(column.transfer).map_or_else(
                || name.clone(),
                |to| format!("CAST({name} AS {to}) AS _value_{at}"),
            )
        });
        Vec::from_iter(items).join(", ")
    }
}

impl Transfer {
    pub const fn is_text(self) -> bool {
        matches!(self, Self::Text | Self::Decimals | Self::Vector)
    }
}
