//! Views, and their bindings to the columns of the tables that they read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kalam_link_core::UserId;
use serde::{Deserialize, Serialize};

use crate::object_name::TableId;
use crate::table::{ColumnDef, TableDef, TableNumber};
use crate::timestamp::Timestamp;

/// The definition of a view: a stored SELECT.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewDef {
    pub id: TableId,
    /// The explicit column names. If empty, the view uses the query's column names.
    pub columns: Vec<String>,
    /// The SQL text of the SELECT. Unqualified names are resolved in `id.namespace`.
    pub query: String,
    /// One binding for each table in the query. Views stored in formats 1 to 4 have none, and resolve columns by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bindings: Vec<TableBinding>,
    /// The query as it was written, if it calls stored functions. `query` then has a lookup in place of each call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub written: Option<WrittenQuery>,
    pub owner: UserId,
    pub created_at: Timestamp,
}

/// The text of a view that calls stored functions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenQuery {
    pub sql: String,
    pub calls: BTreeSet<TableId>,
    /// Whether the view calls `current_setting`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reads_settings: bool,
}

impl ViewDef {
    /// Returns the SELECT that users see.
    #[must_use]
    pub fn shown_query(&self) -> &str {
        self.written
            .as_ref()
            .map_or(&self.query, |written| &written.sql)
    }

    #[must_use]
    pub fn binding(&self, table: &TableId) -> Option<&TableBinding> {
        self.bindings.iter().find(|binding| binding.table == *table)
    }
}

/// The columns that a table had when a view was created. The view's query refers to them by these names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableBinding {
    pub table: TableId,
    pub number: TableNumber,
    pub schema_version: u32,
    pub columns: Vec<String>,
    /// The columns that have another name in `schema_version`, by their bound names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub renamed_columns: BTreeMap<String, String>,
}

impl TableBinding {
    #[must_use]
    pub fn new(table: &TableDef) -> Self {
        let columns = table
            .visible_columns()
            .iter()
            .map(|column| column.name.clone());
        Self {
            table: table.id.clone(),
            number: table.number,
            schema_version: table.schema_version,
            columns: columns.collect(),
            renamed_columns: BTreeMap::new(),
        }
    }

    /// Returns a binding that needs no version before `table`, the last one in `history`. A rewrite discards the history.
    #[must_use]
    pub fn rebased(&self, table: &TableDef, history: &[Arc<TableDef>]) -> Self {
        let renamed = self.columns.iter().filter_map(|name| {
            let column = self
                .resolve(name, history)
                .filter(|own| own.name != *name)?;
            Some((name.clone(), column.name.clone()))
        });
        Self {
            number: table.number,
            schema_version: table.schema_version,
            renamed_columns: renamed.collect(),
            ..self.clone()
        }
    }

    /// Returns the binding after the bound table, whose versions are `history`, has been renamed to `name`.
    #[must_use]
    pub fn renamed(mut self, name: &TableId, history: &[Arc<TableDef>]) -> Self {
        let first = history.iter().find(|version| version.id == self.table);
        if let Some(replacement) = first.filter(|first| first.number != self.number) {
            self.number = replacement.number;
            self.schema_version = replacement.schema_version;
        }
        self.table = name.clone();
        self
    }

    /// Returns the current column for the bound column `name`, or `None` if it was dropped. `history` has every version
    /// of the table, oldest first.
    ///
    /// A column keeps its identity through renames. A dropped column is replaced by the next new or renamed column that
    /// takes its name, because that is how a migration changes a column's type. A table that is created with, or
    /// renamed to, the name of a dropped table works the same way.
    #[must_use]
    pub fn resolve<'a>(
        &self,
        name: &'a str,
        history: &'a [Arc<TableDef>],
    ) -> Option<&'a ColumnDef> {
        let versions = history.iter().filter(|version| {
            if version.number == self.number {
                version.schema_version >= self.schema_version
            } else {
                version.id == self.table
            }
        });
        let name = self.renamed_columns.get(name).map_or(name, String::as_str);
        let (mut name, mut current) = (name, None::<&ColumnDef>);
        for version in versions {
            let position = current.and_then(|column| version.position_of(column.id));
            let position = position.or_else(|| version.column_index(name));
            current = position.map(|position| &version.columns[position]);
            name = current.map_or(name, |column| &column.name);
        }
        current
    }
}
