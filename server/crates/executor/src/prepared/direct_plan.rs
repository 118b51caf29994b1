//! The compiled form of a plain query, which can run without DataFusion.

use std::sync::{Arc, OnceLock};

use kalam_engine::{Catalog, Table};
use kalam_link_core::Field;
use kalam_model::{Namespace, TableId};
use kalam_planner::names::table_lookup;
use kalam_planner::output::result::EncodedColumns;
use kalam_sql::ast;
use kalam_sql::plain_query::{PlainQuery, PlainTable, Shapes};

/// A query compiled for one version of its tables. It holds no scope, user or time (I8).
pub(crate) struct DirectPlan {
    /// The table of each reference in the query, up to the point at which its compilation failed.
    pub tables: Vec<Arc<Table>>,
    /// A name in the query that is not the name of a table.
    unknown_table: Option<TableId>,
    /// The compiled query, or `None` if it needs the planner.
    pub query: Option<PlainQuery>,
    /// The result columns, once they are known. `None` if the planner's types differ from those of `query`.
    columns: OnceLock<Option<EncodedColumns>>,
    pub row_caching: RowCaching,
}

/// The use of the row cache by a direct read.
#[derive(Clone, Copy)]
pub(crate) enum RowCaching {
    Enabled,
    /// For the reads of a write, which usually replaces the row versions that it has read.
    Bypassed,
}

impl DirectPlan {
    /// Compiles a query, as a simple one if possible, because that never starts the planner.
    pub fn compile(catalog: &Catalog, namespace: &Namespace, query: &ast::Query) -> Self {
        let simple = Self::compile_as(Shapes::Simple, catalog, namespace, query);
        if simple.query.is_some() {
            return simple;
        }
        let mut plan = Self::compile_as(Shapes::All, catalog, namespace, query);
        // A change to the tables that either attempt has seen may let it succeed.
        if plan.query.is_none() {
            plan.tables.extend(simple.tables);
            plan.unknown_table = plan.unknown_table.or(simple.unknown_table);
        }
        plan
    }

    /// Returns `None` unless the query is [simple](Shapes::Simple).
    pub fn compile_simple(
        catalog: &Catalog,
        namespace: &Namespace,
        query: &ast::Query,
    ) -> Option<Self> {
        Some(Self::compile_as(Shapes::Simple, catalog, namespace, query))
            .filter(|plan| plan.query.is_some())
    }

    fn compile_as(
        shapes: Shapes,
        catalog: &Catalog,
        namespace: &Namespace,
        query: &ast::Query,
    ) -> Self {
        let (mut tables, mut unknown_table) = (Vec::new(), None);
        let query = PlainQuery::compile(query, shapes, &mut |name| {
            let id = table_lookup::table_id(namespace, name)?;
            let Some(table) = catalog.table(&id) else {
                unknown_table = Some(id);
                return None;
            };
            tables.push(Arc::clone(table));
            let (def, indexes) = (&*table.def, &table.indexes[..]);
            Some(PlainTable { def, indexes })
        });
        let columns = match &query {
            Some(query) if shapes == Shapes::Simple => Some(query.fields.clone().into()).into(),
            _ => OnceLock::new(),
        };
        Self {
            tables,
            unknown_table,
            query,
            columns,
            row_caching: RowCaching::Enabled,
        }
    }

    pub fn without_row_cache(self) -> Self {
        Self {
            row_caching: RowCaching::Bypassed,
            ..self
        }
    }

    pub fn is_current(&self, catalog: &Catalog) -> bool {
        self.tables.iter().all(|table| catalog.is_current(table))
            && (self.unknown_table.as_ref()).is_none_or(|id| catalog.table(id).is_none())
    }

    /// Records the result columns that the planner reports, unless they are already known.
    pub fn set_fields(&self, fields: Vec<Field>) {
        let own = self.query.iter().flat_map(|query| &query.fields);
        let data_type = |field: &Field| field.data_type;
        let has_same_types = own.map(data_type).eq(fields.iter().map(data_type));
        self.columns
            .get_or_init(|| has_same_types.then(|| fields.into()));
    }

    pub fn is_described(&self) -> bool {
        self.columns.get().is_some()
    }

    /// Returns whether the planner's result has other types than a direct read would return.
    pub fn has_other_types(&self) -> bool {
        matches!(self.columns.get(), Some(None))
    }

    /// Returns the result columns. They are known for a simple query, and after a successful read.
    pub fn fields(&self) -> &[Field] {
        (self.columns.get().and_then(Option::as_deref)).unwrap_or_default()
    }

    pub fn columns(&self) -> EncodedColumns {
        self.columns.get().cloned().flatten().unwrap_or_default()
    }
}
