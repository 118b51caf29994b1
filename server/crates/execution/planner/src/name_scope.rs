//! Resolves the names in a statement for its caller. This is the planner's only source of tables and functions.

pub(super) mod all_users_calls;
mod text_search_calls;
mod view_binding;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::datatypes::{DataType as ArrowType, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::catalog::cte_worktable::CteWorkTable;
use datafusion::catalog::view::ViewTable;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion};
use datafusion::common::{DataFusionError, Result, TableReference, plan_datafusion_err};
use datafusion::datasource::provider_as_source;
use datafusion::execution::context::SessionState;
use datafusion::logical_expr::planner::{
    ContextProvider, ExprPlanner, RelationPlanner, TypePlanner,
};
use datafusion::logical_expr::{
    AggregateUDF, Expr, HigherOrderUDF, LogicalPlan, LogicalPlanBuilder, ScalarUDF,
    TableSource as LogicalSource, WindowUDF, ident,
};
use datafusion::sql::planner::SqlToRel;
use datafusion::sql::sqlparser::ast;
use kalam_engine::{Catalog, Engine, ReadView, Table};
use kalam_model::connector::Schedule;
use kalam_model::{
    Caller, HiddenType, MemberId, Namespace, TableBinding, TableId, TableKind, Timestamp, ViewDef,
};
use kalam_planner_rules::{
    CastTypePlanner, DependencyPlanner, FunctionKind, RelationLookup, SeqColumn,
    align_recursive_cte_metadata, bound_plan, check_clauses, check_nodes, check_operands,
    check_plan, check_syntax, enum_cast, flatten_lateral_unnests, has_recursion,
    inherit_subquery_order, is_recursive_type_error, mark_view_expr, mark_view_plan, memory,
    normalize_literals, number_duplicates, order_enums, overload_for_tsvector,
    remove_repeated_sort_keys, resolve_types, rewrite_enum_casts, rewrite_names, rewrite_operators,
    table_function, unwrap_recursive_terms, with_distinct_casts, wrap_recursive_terms,
};
use kalam_query_runtime::Error;
use kalam_query_runtime::PlanningTask;
use kalam_query_runtime::names::visibility::{self, VIEW_DEPTH_MAX};
use kalam_query_runtime::system;
use kalam_query_runtime::system::context::SystemContext;
use kalam_sql::RELATIONS_MAX;
use kalam_sql::statement::CteWrites;
use kalam_sql::text_search_call::SCORE_COLUMN;
use kalam_store::Snapshot;

use super::plan_cache::{PlanCache, PlanDependencies};
use super::statement_functions::StatementFunctions;
use super::table_provider::provider_of;
use super::table_scan::all_users_source::{AllUsersSource, USER_COLUMN};
use super::table_scan::text_search_source::{TextSearch, TextSearchSource};
use super::{row_tables, tie_breaking};
use crate::from_datafusion::{dialect_error, planning_error};

/// The tables, views and functions that one statement can see. They are fixed when the statement starts.
pub(crate) struct NameScope<'a> {
    pub engine: &'a Arc<Engine>,
    task: &'a PlanningTask,
    plans: &'a PlanCache,
    pub caller: &'a Caller,
    pub now: Timestamp,
    pub state: &'a SessionState,
    pub snapshot: Snapshot,
    pub catalog: Arc<Catalog>,
    /// The tables that the statement reads through `all_users`, which must be audited before it runs.
    pub all_users_tables: RefCell<BTreeSet<TableId>>,
    /// The hidden types of the result columns of the plan that was finished last.
    pub hidden_types: RefCell<Vec<Option<HiddenType>>>,
    functions: StatementFunctions,
    has_enums: bool,

    /// The tables and views used by the query that is being planned.
    sources: RefCell<PlanDependencies>,
    /// Whether only the columns of a view are being looked up. A view over `information_schema` then does not need that
    /// table's rows.
    describing: Cell<bool>,
    /// The number of relations resolved for the statement, including those inside views.
    relations: Cell<usize>,
    /// The predicted size of the statement, including its views.
    nodes: Cell<usize>,
    /// A cache of column names by relation. Without it, nested views would be planned twice at each level.
    columns: RefCell<BTreeMap<TableId, Vec<String>>>,
    silent_nodes: RefCell<BTreeSet<MemberId>>,
}

impl<'a> NameScope<'a> {
    pub(super) fn new(
        task: &'a PlanningTask,
        plans: &'a PlanCache,
        state: &'a SessionState,
    ) -> Self {
        let (caller, context) = (&task.caller, &task.context);
        let ReadView { snapshot, catalog } = context.read_view.clone();
        let has_enums = catalog.uses_enums();
        let functions = StatementFunctions::new(context, &caller.user);
        Self {
            engine: &task.runner.engine,
            task,
            plans,
            caller,
            now: context.now,
            state,
            snapshot,
            has_enums,
            catalog,
            all_users_tables: RefCell::default(),
            hidden_types: RefCell::default(),
            functions,

            sources: RefCell::default(),
            describing: Cell::new(false),
            relations: Cell::new(0),
            nodes: Cell::new(0),
            columns: RefCell::default(),
            silent_nodes: RefCell::default(),
        }
    }

    /// Plans a query, using the plan cache. Unqualified names resolve in `namespace`. After the parameters are bound,
    /// [`finish`](Self::finish) makes the plan ready to run.
    pub fn plan(&self, query: &ast::Query, namespace: &Namespace) -> Result<LogicalPlan, Error> {
        let key = (namespace.clone(), kalam_sql::canonical_query(query));
        if let Some(plan) = self.plans.get(&key, &self.catalog, self.caller) {
            return Ok(plan);
        }
        let plan = self.plan_uncached(query, namespace)?;
        self.plans
            .insert_if_reusable(key, &plan, self.sources.take());
        Ok(plan)
    }

    /// Plans a query without the plan cache, for example because parameter values were inlined into it.
    pub fn plan_uncached(
        &self,
        query: &ast::Query,
        namespace: &Namespace,
    ) -> Result<LogicalPlan, Error> {
        self.relations.set(0);
        self.nodes.set(0);
        let plan = self.plan_within(query, namespace, None, VIEW_DEPTH_MAX)?;
        // A CTE is planned once, but appears in the plan once per reference, so count the scans too.
        let mut scans = 0;
        plan.apply_with_subqueries(|node| {
            scans += usize::from(matches!(node, LogicalPlan::TableScan(_)));
            Ok(if scans > RELATIONS_MAX {
                TreeNodeRecursion::Stop
            } else {
                TreeNodeRecursion::Continue
            })
        })
        .map_err(|error| self.convert_error(error))?;
        check_relations(scans)?;
        let levels = subquery_levels(&plan).map_err(|error| self.convert_error(error))?;
        if levels > SUBQUERY_LEVELS_MAX {
            let max = SUBQUERY_LEVELS_MAX;
            return Err(kalam_sql::Error::TooDeep { max }.into());
        }
        Ok(plan)
    }

    /// Binds `CURRENT_USER()` and `NOW()`, and resolves the types of the whole plan, including its views.
    pub fn finish(&self, plan: LogicalPlan) -> Result<LogicalPlan, Error> {
        self.functions
            .bind_plan(plan)
            .and_then(|plan| {
                if self.has_enums {
                    order_enums(plan, &self.task.context.params)
                } else {
                    Ok(plan)
                }
            })
            .and_then(overload_for_tsvector)
            .and_then(|plan| {
                let zone = self.task.context.time_zone;
                let (plan, hidden) = zone.scope(|| resolve_types(plan))?;
                self.hidden_types.replace(hidden);
                Ok(plan)
            })
            .and_then(inherit_subquery_order)
            .and_then(remove_repeated_sort_keys)
            .and_then(align_recursive_cte_metadata)
            .and_then(bound_plan)
            .map_err(|error| self.convert_error(error))
    }

    fn plan_within(
        &self,
        query: &ast::Query,
        namespace: &Namespace,
        view: Option<&ViewDef>,
        depth: usize,
    ) -> Result<LogicalPlan, Error> {
        self.plan_as_written(query, namespace, view, depth)
            .or_else(|error| {
                let named = matches!(error, Error::ColumnNotFound { .. })
                    .then(|| kalam_planner_rules::with_implied_names(query));
                let named = named.filter(|named| named != query);
                named
                    .and_then(|named| self.plan_as_written(&named, namespace, view, depth).ok())
                    .ok_or(error)
            })
    }

    fn plan_as_written(
        &self,
        query: &ast::Query,
        namespace: &Namespace,
        view: Option<&ViewDef>,
        depth: usize,
    ) -> Result<LogicalPlan, Error> {
        let mut names = NameResolver {
            scope: self,
            namespace,
            view,
            seq: SeqColumn::Hidden,
            depth,
            searches: Vec::new(),
            relation_planners: [Arc::new(DependencyPlanner::new(query))],
        };
        let mut query = query.clone();
        if view.is_none() {
            all_users_calls::replace(self, namespace, &mut query)?;
            names.searches = text_search_calls::replace(self, namespace, &mut query)?;
        }
        tie_breaking::break_ties(
            &mut query,
            |name| names.key_of(name),
            |name| self.function_kind(name),
        );
        let (mut query, seq) =
            rewrite_names(query, &names).map_err(|error| self.convert_error(error))?;
        names.seq = seq;
        check_clauses(&mut query, |name| self.function_kind(name)).map_err(dialect_error)?;
        if self.has_enums {
            rewrite_enum_casts(&mut query, |name| {
                let found = self.catalog.resolve_enum(name, namespace).ok();
                self.sources.borrow_mut().enums.extend(found.clone());
                found
            });
        }
        rewrite_operators(&mut query).map_err(dialect_error)?;
        kalam_planner_rules::rename_nested_aliases(&mut query, &|name: &str| {
            let function = self.state.scalar_functions().get(name)?;
            Some(function.name().to_owned())
        });
        self.nodes
            .set(self.nodes.get() + check_syntax(&query).map_err(dialect_error)?);
        check_nodes(self.nodes.get()).map_err(dialect_error)?;
        check_operands(&query, &|_| 0).map_err(dialect_error)?;
        kalam_planner_rules::hide_nested_conditions(&mut query);
        kalam_planner_rules::hide_nested_results(&mut query);
        let plan = |query| plan_statement(&names, query);
        // The distinct casts would change the generated column names of a query that works without them.
        let distinct = with_distinct_casts(&query);
        let plan = plan(query).or_else(|error| {
            let may_repeat_name = matches!(
                error.find_root(),
                DataFusionError::SchemaError(..) | DataFusionError::Plan(_)
            );
            let distinct = distinct.filter(|_| may_repeat_name);
            distinct
                .and_then(|distinct| plan(distinct).ok())
                .ok_or(error)
        });
        let plan = plan.map_err(|error| self.convert_error(error))?;
        check_plan(&plan)
            .and_then(|()| kalam_planner_rules::restore_repeated_aliases(plan))
            .and_then(number_duplicates)
            .and_then(flatten_lateral_unnests)
            .and_then(normalize_literals)
            .map_err(|error| self.convert_error(error))
    }

    /// Classifies a function name, in the same order in which DataFusion looks functions up.
    fn function_kind(&self, name: &str) -> FunctionKind {
        let scalar = self.functions.names().any(|own| own == name)
            || self.state.scalar_functions().contains_key(name)
            || self.state.higher_order_functions().contains_key(name)
            || matches!(name, "unnest" | "unnest_outer")
            || kalam_planner_rules::is_rewritten_scalar(name);
        if scalar {
            FunctionKind::Scalar
        } else if self.state.window_functions().contains_key(name) {
            FunctionKind::Window
        } else {
            FunctionKind::Aggregate
        }
    }

    /// Converts a DataFusion planning error to the error that the caller receives.
    pub fn convert_error(&self, error: DataFusionError) -> Error {
        let is_routine = |name: &str| {
            let mut callable = self
                .catalog
                .routines()
                .filter(|def| self.caller.may_call(def));
            callable.any(|def| name.replace('"', "").rsplit('.').next() == Some(&def.id.name))
        };
        match planning_error(error, self.state) {
            Error::FunctionNotFound { name, .. } if is_routine(&name) => Error::Unsupported {
                what: format!("calling the stored function `{name}` here"),
                hint: Some(
                    "write the function's expression in the query: a live query, for example, cannot call a stored function"
                        .to_owned(),
                ),
            },
            other => other,
        }
    }

    /// Returns the columns of a view.
    pub fn view_schema(&self, view: &ViewDef) -> Result<SchemaRef, Error> {
        let plan = self.describe(|| self.view(view, VIEW_DEPTH_MAX))?;
        Ok(Arc::clone(self.finish(plan)?.schema().inner()))
    }

    /// Runs `lookup` in a mode that only needs the columns of tables. The tables that it resolves do not count towards
    /// the statement's limit.
    pub fn describe<T>(&self, lookup: impl FnOnce() -> T) -> T {
        let was_describing = self.describing.replace(true);
        let (relations, nodes) = (self.relations.replace(0), self.nodes.replace(0));
        let output = lookup();
        self.relations.set(relations);
        self.nodes.set(nodes);
        self.describing.set(was_describing);
        output
    }

    /// Calls `read` with the inputs that system tables need.
    fn with_system_context<T>(&self, read: impl FnOnce(&SystemContext<'_>) -> T) -> T {
        read(&SystemContext {
            engine: self.engine,
            facts: &self.task.runner.facts,
            caller: self.caller,
            now: self.now,
            queries: &self.task.runner.queries,
            snapshot: self.snapshot.clone(),
            catalog: Arc::clone(&self.catalog),
            cache_metrics: self.task.runner.cache_metrics(),
            is_describing: self.describing.get(),
            silent_nodes: &self.silent_nodes,
            charge: &|bytes| {
                let charged = memory::add_constant(bytes).unwrap_or(Ok(()));
                charged.map_err(|error| self.convert_error(error))
            },
            sees_view: &|view| visibility::sees_view(&self.catalog, self.caller, view),
            view_schema: &|view| self.view_schema(view),
        })
    }

    fn view(&self, view: &ViewDef, depth: usize) -> Result<LogicalPlan, Error> {
        let query = kalam_sql::parse_query(&view.query)?;
        // A view of storage format 23 or older can have an assertion.
        kalam_sql::parse::assertions::check_source(&query)?;
        let plan = || {
            let mut plan = self.plan_within(&query, &view.id.namespace, Some(view), depth - 1)?;
            view_binding::check_meaning(&self.catalog, view, &query, &plan)?;
            if kalam_sql::time_literals::first_without_offset(&query).is_some() {
                plan = mark_view_plan(plan).map_err(|error| self.convert_error(error))?;
            }
            if view.columns.is_empty() {
                return Ok(plan);
            }
            renamed(plan, &view.columns).map_err(|error| self.convert_error(error))
        };
        plan().map_err(|error| view_binding::broken_view(&self.catalog, view, error))
    }
}

/// The maximum nesting depth of subqueries in expressions. Planning time doubles with each level.
const SUBQUERY_LEVELS_MAX: usize = 10;

/// Returns the nesting depth of subqueries in expressions.
fn subquery_levels(plan: &LogicalPlan) -> datafusion::common::Result<usize> {
    let mut levels = 0;
    plan.apply(|node| {
        node.apply_subqueries(|inner| {
            levels = levels.max(1 + subquery_levels(inner)?);
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(levels)
}

fn check_relations(relations: usize) -> Result<(), Error> {
    if relations > RELATIONS_MAX {
        return Err(kalam_sql::Error::TooMany {
            what: "tables in one query, including the tables of its views",
            max: RELATIONS_MAX,
        }
        .into());
    }
    Ok(())
}

fn renamed(plan: LogicalPlan, names: &[String]) -> Result<LogicalPlan> {
    let columns = plan.schema().columns();
    if columns.len() != names.len() {
        return Err(plan_datafusion_err!(
            "the view names {} columns, but its query returns {}",
            names.len(),
            columns.len()
        ));
    }
    let renamed = columns
        .into_iter()
        .zip(names)
        .map(|(column, name)| Expr::Column(column).alias(name));
    LogicalPlanBuilder::from(plan)
        .project(renamed.collect::<Vec<_>>())?
        .build()
}

/// The name resolver for one query. The query of each view gets its own resolver.
struct NameResolver<'a> {
    scope: &'a NameScope<'a>,
    namespace: &'a Namespace,
    /// The view that the query defines, if any.
    view: Option<&'a ViewDef>,
    seq: SeqColumn,
    /// The number of view levels that may still be nested.
    depth: usize,
    /// The query's calls of `text_search`.
    searches: Vec<TextSearch>,
    relation_planners: [Arc<dyn RelationPlanner>; 1],
}

impl NameResolver<'_> {
    fn table(&self, name: &TableReference) -> Result<Arc<dyn TableProvider>, Error> {
        self.scope.relations.set(self.scope.relations.get() + 1);
        check_relations(self.scope.relations.get())?;
        let namespace = match (name.catalog(), name.schema()) {
            (Some(catalog), schema) => {
                let parts = [catalog, schema.unwrap_or_default(), name.table()];
                if let Some(table) = all_users_calls::table(&self.scope.catalog, parts)
                    && self.scope.all_users_tables.borrow().contains(&table.def.id)
                {
                    return Ok(provider_of(AllUsersSource::new(
                        Arc::clone(table),
                        self.seq,
                    )));
                }
                let namespace = format!("{catalog}.{}", name.schema().unwrap_or_default());
                return Err(self.not_found(&namespace, name.table()));
            }
            (None, Some(schema)) => schema,
            (None, None) => self.namespace.as_str(),
        };
        if let Some(search) = text_search_calls::find(&self.searches, namespace, name.table()) {
            let source = provider_of(TextSearchSource::new(search.clone(), self.seq));
            if !search.table.def.has_hidden_key() {
                return Ok(source);
            }
            // The source has the hidden key before the score.
            let names = search.table.def.visible_columns().iter();
            let names = names
                .map(|column| column.name.as_str())
                .chain([SCORE_COLUMN]);
            return view_binding::project(source, &search.table, name, names.map(ident), self.seq)
                .map_err(|error| self.scope.convert_error(error));
        }
        let scope = self.scope;
        if namespace == CteWrites::NAMESPACE
            && let Some(Ok(part)) = name.table().strip_prefix('_').map(str::parse::<usize>)
            && let Some(rows) = scope.task.context.cte_results.get(part)
        {
            scope.sources.borrow_mut().has_rows = true;
            return row_tables::of_batches(&rows.schema, &rows.batches);
        }
        if system::is_reserved(namespace) {
            scope.sources.borrow_mut().has_rows = true;
            let source = scope
                .with_system_context(|context| system::source(context, namespace, name.table()))?;
            return match source {
                Some((fields, rows)) => row_tables::of_system_rows(fields, rows),
                None => Err(self.not_found(namespace, name.table())),
            };
        }
        let id = Namespace::new(namespace)
            .and_then(|namespace| TableId::new(namespace, name.table()))
            .ok();
        if let Some(table) = id.as_ref().and_then(|id| scope.catalog.table(id))
            && scope.caller.may_read(&table.def).is_ok()
        {
            scope.sources.borrow_mut().tables.push(Arc::clone(table));
            return view_binding::provider(table, self.binding(table), name, self.seq)
                .map_err(|error| scope.convert_error(error));
        }
        // A table or view with the name takes precedence, as it does in direct reads and cached plans.
        if let Some(rows) = &scope.task.context.batch
            && (namespace, name.table()) == (self.namespace.as_str(), Schedule::BATCH)
            && id.as_ref().is_some_and(|id| !scope.catalog.is_taken(id))
        {
            scope.sources.borrow_mut().has_rows = true;
            return row_tables::of_batches(&rows.schema, &rows.batches);
        }
        match id.as_ref().and_then(|id| scope.catalog.view(id)) {
            Some(view)
                if self.depth > 0 && visibility::sees_view(&scope.catalog, scope.caller, view) =>
            {
                scope.sources.borrow_mut().views.push(Arc::clone(view));
                Ok(Arc::new(ViewTable::new(
                    scope.view(view, self.depth)?,
                    None,
                )))
            }
            _ => Err(self.not_found(namespace, name.table())),
        }
    }

    fn not_found(&self, namespace: &str, name: &str) -> Error {
        visibility::table_not_found(&self.scope.catalog, self.scope.caller, namespace, name)
    }

    /// Returns the stored table that `name` refers to, if the caller may read it. Returns `None` for views and system
    /// tables.
    fn readable_table(&self, name: &ast::ObjectName) -> Option<&Arc<Table>> {
        if let Some(search) = text_search_calls::named(&self.searches, name) {
            return Some(&search.table);
        }
        let id = visibility::relation_id(name, self.namespace)?;
        let table = self.scope.catalog.table(&id)?;
        self.scope.caller.may_read(&table.def).ok().map(|_| table)
    }

    /// Returns the table of the `all_users` call that `name` has replaced.
    fn all_users_table(&self, name: &ast::ObjectName) -> Option<&Arc<Table>> {
        all_users_calls::named_table(&self.scope.catalog, name)
    }

    fn key_of(&self, name: &ast::ObjectName) -> Option<Vec<&str>> {
        let table = self.readable_table(name)?;
        view_binding::key_names(table, self.binding(table))
    }

    fn binding(&self, table: &Table) -> Option<&TableBinding> {
        self.view?.binding(&table.def.id)
    }
}

impl RelationLookup for NameResolver<'_> {
    type Error = DataFusionError;

    fn system_columns(&self, name: &ast::ObjectName) -> &'static [&'static str] {
        let table = self
            .readable_table(name)
            .or_else(|| self.all_users_table(name));
        table.map_or(&[], |table| {
            view_binding::system_columns(table, SeqColumn::Exposed)
        })
    }

    fn columns(&self, name: &ast::ObjectName) -> Result<Option<Vec<String>>> {
        if let Some(table) = self.readable_table(name) {
            let columns = view_binding::columns(table, self.binding(table));
            let score = text_search_calls::named(&self.searches, name).map(|_| SCORE_COLUMN);
            return Ok(Some(
                columns
                    .iter()
                    .map(|(name, _)| *name)
                    .chain(score)
                    .map(str::to_owned)
                    .collect(),
            ));
        }
        if let Some(table) = self.all_users_table(name) {
            let own = table
                .def
                .visible_columns()
                .iter()
                .map(|column| column.name.clone());
            return Ok(Some(
                std::iter::once(USER_COLUMN.to_owned()).chain(own).collect(),
            ));
        }
        let Some(id) = visibility::relation_id(name, self.namespace) else {
            return Ok(None);
        };
        if let Some(columns) = self.scope.columns.borrow().get(&id) {
            return Ok(Some(columns.clone()));
        }
        let reference = TableReference::partial(id.namespace.as_str(), &*id.name);
        let schema = self
            .scope
            .describe(|| self.get_table_source(reference))?
            .schema();
        let columns = schema.fields().iter().map(|field| field.name().clone());
        let columns = columns.collect::<Vec<_>>();
        self.scope.columns.borrow_mut().insert(id, columns.clone());
        Ok(Some(columns))
    }

    fn unique_key(&self, name: &ast::ObjectName) -> Option<Vec<String>> {
        if let Some(table) = self.all_users_table(name) {
            let key = std::iter::once(USER_COLUMN).chain(view_binding::key_names(table, None)?);
            return (table.def.kind != TableKind::Stream).then(|| key.map(str::to_owned).collect());
        }
        if self.readable_table(name)?.def.kind == TableKind::Stream {
            return None;
        }
        Some(self.key_of(name)?.into_iter().map(str::to_owned).collect())
    }

    fn function_kind(&self, name: &str) -> FunctionKind {
        self.scope.function_kind(name)
    }
}

impl ContextProvider for NameResolver<'_> {
    fn get_table_source(&self, name: TableReference) -> Result<Arc<dyn LogicalSource>> {
        let table = self
            .table(&name)
            .map_err(|error| DataFusionError::External(Box::new(error)))?;
        Ok(provider_as_source(table))
    }

    fn get_table_function_source(
        &self,
        name: &str,
        args: Vec<Expr>,
    ) -> Result<Arc<dyn LogicalSource>> {
        self.scope.sources.borrow_mut().has_rows = true;
        let args = args
            .into_iter()
            .map(|arg| {
                let bound = self.scope.functions.bind(arg)?.data;
                match self.view {
                    Some(_) => Ok(mark_view_expr(bound)?.data),
                    None => Ok(bound),
                }
            })
            .collect::<Result<_>>()?;
        let zone = self.scope.task.context.time_zone;
        zone.scope(|| table_function(name, args, self.scope.state))
            .map(provider_as_source)
    }

    fn create_cte_work_table(
        &self,
        name: &str,
        schema: SchemaRef,
    ) -> Result<Arc<dyn LogicalSource>> {
        Ok(provider_as_source(Arc::new(CteWorkTable::new(
            name, schema,
        ))))
    }

    fn get_expr_planners(&self) -> &[Arc<dyn ExprPlanner>] {
        self.scope.state.expr_planners()
    }

    fn get_relation_planners(&self) -> &[Arc<dyn RelationPlanner>] {
        &self.relation_planners
    }

    fn get_type_planner(&self) -> Option<Arc<dyn TypePlanner>> {
        Some(Arc::new(CastTypePlanner))
    }

    fn get_function_meta(&self, name: &str) -> Option<Arc<ScalarUDF>> {
        self.scope
            .functions
            .placeholder(name)
            .or_else(|| self.scope.state.scalar_functions().get(name).cloned())
            .or_else(|| enum_cast(name))
    }

    fn get_higher_order_meta(&self, name: &str) -> Option<Arc<HigherOrderUDF>> {
        self.scope.state.higher_order_functions().get(name).cloned()
    }

    fn get_aggregate_meta(&self, name: &str) -> Option<Arc<AggregateUDF>> {
        self.scope.state.aggregate_functions().get(name).cloned()
    }

    fn get_window_meta(&self, name: &str) -> Option<Arc<WindowUDF>> {
        self.scope.state.window_functions().get(name).cloned()
    }

    fn get_variable_type(&self, _: &[String]) -> Option<ArrowType> {
        None
    }

    fn options(&self) -> &ConfigOptions {
        self.scope.state.config_options()
    }

    fn udf_names(&self) -> Vec<String> {
        self.scope
            .state
            .scalar_functions()
            .keys()
            .chain(self.scope.functions.names())
            .cloned()
            .collect()
    }

    fn higher_order_function_names(&self) -> Vec<String> {
        self.scope
            .state
            .higher_order_functions()
            .keys()
            .cloned()
            .collect()
    }

    fn udaf_names(&self) -> Vec<String> {
        self.scope
            .state
            .aggregate_functions()
            .keys()
            .cloned()
            .collect()
    }

    fn udwf_names(&self) -> Vec<String> {
        self.scope
            .state
            .window_functions()
            .keys()
            .cloned()
            .collect()
    }
}

/// Builds the first plan of a query whose syntax has been rewritten.
fn plan_statement(
    names: &impl ContextProvider,
    query: ast::Query,
) -> datafusion::common::Result<LogicalPlan> {
    let plan =
        |query| SqlToRel::new(names).sql_statement_to_plan(ast::Statement::Query(Box::new(query)));
    let copy = has_recursion(&query).then(|| query.clone());
    match (plan(query), copy) {
        (Err(error), Some(copy)) if is_recursive_type_error(&error) => {
            plan(wrap_recursive_terms(copy)).and_then(unwrap_recursive_terms)
        }
        (result, _) => result,
    }
}
