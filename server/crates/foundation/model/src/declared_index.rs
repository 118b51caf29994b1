//! Indexes as PostgreSQL's CREATE INDEX describes them, for those that are stored in another form.

use std::collections::BTreeMap;

use kalam_link_core::Value;
use serde::{Deserialize, Serialize};

use crate::index::{IndexColumn, IndexDef, IndexMethod};
use crate::sql_version::SqlVersion;
use crate::table::ColumnId;
use crate::table::{ColumnDef, TableDef};

/// The written definition of an index, which catalogs and dumps show. It names columns as they were named at its creation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredIndex {
    /// The lower-case name after USING.
    pub method: String,
    pub keys: Vec<DeclaredKey>,
    /// The names and values after WITH.
    pub settings: Vec<(String, String)>,
    /// The SQL after WHERE.
    pub predicate: Option<String>,
    /// The columns that the keys and the predicate use.
    pub columns: BTreeMap<String, ColumnId>,
    /// The columns that a unique index compares in lower case.
    pub lowered: Vec<ColumnId>,
    /// The predicate of a unique index, as conditions that must all be true.
    pub conditions: Vec<IndexCondition>,
    /// The version that has computed the values of `conditions`.
    #[serde(
        rename = "edition",
        default,
        skip_serializing_if = "SqlVersion::is_default"
    )]
    pub sql_version: SqlVersion,
    /// The Unicode version that has computed the lower-case keys and the values of `conditions`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unicode_version: Option<(u8, u8, u8)>,
    /// The version of the time zone database that has computed the values of `conditions`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone_version: Option<String>,
}

/// A column or an expression of an index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredKey {
    /// The column, or the name that PostgreSQL derives from the expression.
    pub name: String,
    /// The SQL of a call, or of another expression in parentheses.
    pub expression: Option<String>,
    pub operator_class: Option<String>,
    pub is_descending: bool,
    pub nulls_first: bool,
}

/// A test for whether a column has one of some values, which can include NULL. Unlike an expression, it cannot fail in
/// `apply`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexCondition {
    pub column: ColumnId,
    pub values: Vec<Value>,
    pub is_negated: bool,
}

impl IndexDef {
    /// Makes a unique index compare exactly its `lower()` keys and the table's citext columns in lower case.
    #[must_use]
    pub fn with_case_rules(mut self, table: &TableDef) -> Self {
        let columns = Vec::from_iter(self.columns_of(table));
        if !self.is_unique
            || self.declared.is_none() && !columns.iter().any(|column| column.is_citext())
        {
            return self;
        }
        let key = |(column, indexed): (&&ColumnDef, &IndexColumn)| DeclaredKey {
            name: column.name.clone(),
            expression: None,
            operator_class: None,
            is_descending: indexed.is_descending,
            nulls_first: indexed.is_descending,
        };
        let declared = self.declared.get_or_insert_with(|| {
            Box::new(DeclaredIndex {
                method: IndexMethod::BTree.name().to_owned(),
                keys: columns.iter().zip(&self.columns).map(key).collect(),
                columns: columns
                    .iter()
                    .map(|column| (column.name.clone(), column.id))
                    .collect(),
                ..DeclaredIndex::default()
            })
        });
        let lowered = columns
            .iter()
            .zip(&declared.keys)
            .filter(|(column, key)| column.is_citext() || key.expression.is_some());
        declared.lowered = lowered.map(|(column, _)| column.id).collect();
        if !declared.lowered.is_empty() {
            declared
                .unicode_version
                .get_or_insert(char::UNICODE_VERSION);
        }
        self.method = match declared.lowered.is_empty() && declared.conditions.is_empty() {
            true => IndexMethod::BTree,
            false => IndexMethod::Uniqueness,
        };
        self
    }
}

impl DeclaredIndex {
    /// Formats the end of CREATE INDEX, starting at USING. `include` is the INCLUDE clause with a leading space.
    pub fn to_sql(&self, quote: fn(&str) -> String, include: &str) -> String {
        let mut sql = format!("USING {} ({}){include}", self.method, self.key_list(quote));
        if !self.settings.is_empty() {
            let settings = self
                .settings
                .iter()
                .map(|(name, value)| format!("{name}='{value}'"));
            sql += &format!(" WITH ({})", Vec::from_iter(settings).join(", "));
        }
        if let Some(predicate) = &self.predicate {
            sql += &format!(" WHERE {predicate}");
        }
        sql
    }

    pub fn key_list(&self, quote: fn(&str) -> String) -> String {
        let key = |key: &DeclaredKey| {
            let mut sql = key.expression.clone().unwrap_or_else(|| quote(&key.name));
            if let Some(class) = &key.operator_class {
                sql += &format!(" {}", quote(class));
            }
            sql + match (key.is_descending, key.nulls_first) {
                (false, false) => "",
                (false, true) => " NULLS FIRST",
                (true, true) => " DESC",
                (true, false) => " DESC NULLS LAST",
            }
        };
        Vec::from_iter(self.keys.iter().map(key)).join(", ")
    }
}
