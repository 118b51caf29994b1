//! The compiled form of a plain query, which can run without DataFusion.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use kalam_engine::{Catalog, Table};
use kalam_model::{Field, Namespace, TableId, ViewDef};
use kalam_plain_query::{Obstacle, PlainQuery, PlainRelation, PlainTable, Shapes};
use kalam_planner::names::table_lookup;
use kalam_planner::output::result::EncodedColumns;
use kalam_sql::ast;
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
    description: OnceLock<Description>,
    pub row_caching: RowCaching,
    /// Whether the last execution did enough work to be worth the result cache.
    pub is_costly: AtomicBool,
}

/// The facts about a query that the planner supplies.
struct Description {
    /// The result columns. `None` if the planner's types differ from those of the compiled query.
    columns: Option<EncodedColumns>,
    support: PlannerSupport,
}

/// The planner's ability to execute a valid query.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PlannerSupport {
    Supported,
    /// DataFusion cannot rewrite one of the query's correlated subqueries as a join.
    Unsupported,
}

impl DirectPlan {
    /// Compiles a query, as a simple one if possible, because that never starts the planner.
    pub fn compile(catalog: &Catalog, namespace: &Namespace, query: &ast::Query) -> Self {
        let simple = Self::compile_as(Shapes::Simple, catalog, namespace, query);
        if simple.query.is_ok() {
            return simple;
        }
        let mut plan = Self::compile_as(Shapes::All, catalog, namespace, query);
        // A change to the tables that either attempt has seen may let it succeed.
        if plan.query.is_err() {
            plan.tables.extend(simple.tables);
            plan.unknown_name = plan.unknown_name.or(simple.unknown_name);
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
            .filter(|plan| plan.query.is_ok())
    }

    fn compile_as(
        shapes: Shapes,
        catalog: &Catalog,
        namespace: &Namespace,
        query: &ast::Query,
    ) -> Self {
        let (mut tables, mut views, mut unknown_name) = (Vec::new(), Vec::new(), None);
        let query = PlainQuery::compile(query, shapes, &mut |name| {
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
        let plan = Self {
            probes: tables.iter().map(|_| Arc::default()).collect(),
            tables,
            views,
            unknown_name,
            query: query.map(Arc::new),
            description: OnceLock::new(),
            row_caching: RowCaching::KeysAndRows,
            is_costly: AtomicBool::new(false),
        };
        if let (Ok(query), Shapes::Simple) = (&plan.query, shapes) {
            plan.set_fields(query.fields.clone(), PlannerSupport::Supported);
        }
        plan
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

    /// Returns whether the query is compiled, and returns values of these types.
    pub fn has_types_of(&self, fields: &[Field]) -> bool {
        let data_type = |field: &Field| field.data_type;
        (self.query.as_ref()).is_ok_and(|query| {
            query
                .fields
                .iter()
                .map(data_type)
                .eq(fields.iter().map(data_type))
        })
    }

    /// Records the result columns that the planner reports, unless they are already known.
    pub fn set_fields(&self, fields: Vec<Field>, support: PlannerSupport) {
        self.description.get_or_init(|| Description {
            columns: self.has_types_of(&fields).then(|| fields.into()),
            support,
        });
    }

    /// Returns `None` until the query has been described.
    pub fn planner_support(&self) -> Option<PlannerSupport> {
        self.description.get().map(|described| described.support)
    }

    /// Returns whether the planner's result has other types than a direct read would return.
    pub fn has_other_types(&self) -> bool {
        (self.description.get()).is_some_and(|described| described.columns.is_none())
    }

    /// Returns the result columns. They are known for a simple query, and after a successful read.
    pub fn fields(&self) -> &[Field] {
        self.encoded_columns().map_or(&[], |columns| columns)
    }

    pub fn columns(&self) -> EncodedColumns {
        self.encoded_columns().cloned().unwrap_or_default()
    }

    fn encoded_columns(&self) -> Option<&EncodedColumns> {
        self.description.get()?.columns.as_ref()
    }
}
