//! The compiled form of a simple query that can run without DataFusion.

use std::sync::Arc;

use kalam_engine::{Catalog, Table};
use kalam_link_core::Field;
use kalam_model::{Namespace, TableId};
use kalam_planner::names::table_lookup;
use kalam_planner::output::result::EncodedColumns;
use kalam_sql::ast;
use kalam_sql::plain_query::{PlainQuery, QueryShape};

/// A query compiled for one version of its tables. It holds no scope, user or time (I8).
pub(crate) struct DirectPlan {
    pub tables: Vec<Arc<Table>>,
    /// The compiled query, or `None` if it needs the planner.
    pub query: Option<PlainQuery>,
    pub columns: EncodedColumns,
    pub row_caching: RowCaching,
}

/// The use of the row cache by a direct read.
#[derive(Clone, Copy)]
pub(crate) enum RowCaching {
    Enabled,
    /// For the reads of a write, which usually replaces the row versions that it has read.
    Bypassed,
}

/// Returns the tables of a query that has the shape of a plain query, or an empty list for any other query.
pub(crate) fn tables_of(namespace: &Namespace, query: &ast::Query) -> Vec<TableId> {
    let ids = |shape: QueryShape<'_>| {
        shape
            .tables
            .iter()
            .map(|(table, _)| table_lookup::table_id(namespace, table))
            .collect()
    };
    QueryShape::allowing_search(query)
        .and_then(ids)
        .unwrap_or_default()
}

impl DirectPlan {
    /// Compiles a query. `ids` comes from [`tables_of`]. Returns `None` unless all of `ids` are existing tables.
    pub fn compile(catalog: &Catalog, ids: &[TableId], query: &ast::Query) -> Option<Self> {
        ids.first()?;
        let tables: Vec<_> = ids
            .iter()
            .map(|id| catalog.table(id).cloned())
            .collect::<Option<_>>()?;
        let query = PlainQuery::compile(
            &QueryShape::allowing_search(query)?,
            &Vec::from_iter(tables.iter().map(|table| &*table.def)),
        );
        let columns = query
            .as_ref()
            .map(|query| query.fields.clone().into())
            .unwrap_or_default();
        Some(Self {
            tables,
            query,
            columns,
            row_caching: RowCaching::Enabled,
        })
    }

    pub fn without_row_cache(self) -> Self {
        Self {
            row_caching: RowCaching::Bypassed,
            ..self
        }
    }

    pub fn is_current(&self, catalog: &Catalog) -> bool {
        self.tables.iter().all(|table| catalog.is_current(table))
    }

    pub fn fields(&self) -> &[Field] {
        &self.columns
    }
}
