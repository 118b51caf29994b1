//! The compiled form of a plain query, which can run without DataFusion.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use kalam_direct_read::{JoinOrder, Obstacle, PlainQuery, PlainRelation, PlainTable};
use kalam_engine::{Catalog, Table};
use kalam_model::{Caller, Field, Namespace, TableId, ViewDef};
use kalam_query_runtime::names::table_lookup;
use kalam_query_runtime::output::result::EncodedColumns;
use kalam_sql::{Zone, ast};
use kalam_store::{Probes, RowCaching};

/// A query compiled for one version of its tables and views. It holds no scope, user or time (I8).
pub struct DirectPlan {
    /// The table of each reference in the query, up to the point at which its compilation failed.
    pub tables: Vec<Arc<Table>>,
    /// The remembered access paths of each table.
    pub probes: Vec<Arc<Probes>>,
    views: Vec<Arc<ViewDef>>,
    /// A name in the query that is the name of no table or view.
    unknown_name: Option<TableId>,
    pub query: Result<Arc<PlainQuery>, Obstacle>,
    /// The result columns, if the query is compiled.
    columns: EncodedColumns,
    pub row_caching: RowCaching,
    /// The time zone in which the query was compiled.
    pub zone: Zone,
    /// Whether the last execution did enough work to be worth the result cache.
    pub is_costly: AtomicBool,
}

impl DirectPlan {
    pub fn compile(catalog: &Catalog, namespace: &Namespace, query: &ast::Query) -> Self {
        Self::compile_in(JoinOrder::Cheapest, catalog, namespace, query)
    }

    pub fn compile_in(
        join_order: JoinOrder,
        catalog: &Catalog,
        namespace: &Namespace,
        query: &ast::Query,
    ) -> Self {
        let (mut tables, mut views, mut unknown_name) = (Vec::new(), Vec::new(), None);
        let query = PlainQuery::compile(query, join_order, &mut |name| {
            let id = table_lookup::table_id(namespace, name)?;
            if let Some(table) = catalog.table(&id) {
                tables.push(Arc::clone(table));
                return Some(PlainRelation::Table(PlainTable {
                    def: &table.def,
                    indexes: &table.indexes,
                    history: &table.history,
                }));
            }
            let view = catalog.view(&id).or_else(|| {
                unknown_name = Some(id.clone());
                None
            })?;
            views.push(Arc::clone(view));
            Some(PlainRelation::View(view))
        });
        Self {
            columns: query.as_ref().map_or_else(
                |_| EncodedColumns::default(),
                |query| query.fields.clone().into(),
            ),
            probes: tables.iter().map(|_| Arc::default()).collect(),
            tables,
            views,
            unknown_name,
            query: query.map(Arc::new),
            row_caching: RowCaching::KeysAndRows,
            zone: Zone::of_session().unwrap_or_default(),
            is_costly: AtomicBool::new(false),
        }
    }

    pub fn without_cached_rows(self) -> Self {
        Self {
            row_caching: RowCaching::Keys,
            ..self
        }
    }

    pub fn is_current(&self, catalog: &Catalog) -> bool {
        let is_current = |view: &Arc<ViewDef>| {
            catalog
                .view(&view.id)
                .is_some_and(|known| Arc::ptr_eq(known, view))
        };
        self.tables.iter().all(|table| catalog.is_current(table))
            && self.views.iter().all(is_current)
            && (self.unknown_name.as_ref())
                .is_none_or(|id| catalog.table(id).is_none() && catalog.view(id).is_none())
    }

    /// Returns the compiled query, unless it has a table that the caller cannot see. The planner reports such a table.
    pub fn query_for(&self, caller: &Caller) -> Option<&PlainQuery> {
        let is_visible = self.tables.iter().all(|table| caller.can_see(&table.def));
        self.query.as_deref().ok().filter(|_| is_visible)
    }

    pub fn fields(&self) -> &[Field] {
        &self.columns
    }

    pub fn columns(&self) -> EncodedColumns {
        self.columns.clone()
    }
}
