//! Plans queries with DataFusion for one caller, and runs them as streams of batches.
//!
//! A query is planned on a separate thread with a large stack. It then runs as a task, which is cancelled when its
//! stream is dropped. Each query is validated twice: its syntax tree against the parser's allow-list, and its plan by
//! [`SQLOptions`].
//!
//! A query first runs in memory. If memory runs out before the first batch, and the plan has a sort or an aggregate,
//! the query restarts on the same snapshot in a slower [`RunMode`] that needs less memory. Only the queries that need
//! that mode pay for it.

mod datafusion_session;
mod describe;
mod execution;
mod external_query;
mod filter_pushdown;
mod name_scope;
mod parallelize_scans;
mod parameters;
mod plan_cache;
mod statement_functions;
mod table_provider;
mod table_scan;
mod tie_breaking;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use arrow::datatypes::{Schema, SchemaRef};
use datafusion::common::{DFSchemaRef, Result as PlanResult};
use datafusion::execution::context::{SQLOptions, SessionState, TaskContext};
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::logical_expr::{LogicalPlan, LogicalPlanBuilder};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::sql::sqlparser::ast;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kalam_dialect::{
    ResultConsumer, cancellation, limit_sort_orders, memory, parameter_count, reduced_batch_rows,
    short_circuit_plan,
};
use kalam_engine::{Engine, IdGenerator, ReadView};
use kalam_model::{Caller, Field, Namespace, Row, TableId, Timestamp};
use kalam_sql::text_search_call;
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, PollSemaphore};

use crate::cluster::node_ids::own_id;
use crate::context::result_cache::ResultCache;
use crate::context::running_queries::{Registration, RunningQueries};
use crate::context::server_facts::ServerFacts;
use crate::context::statement_context::StatementContext;
use crate::error::Error;
use crate::error::from_datafusion::optimizer_error;
use crate::limits::Limits;
use crate::output::json_encoding;
use crate::resources::thread_shares::UserThreads;
use crate::resources::{QueryResources, ResourceUsage, RunMode, SharedResources};
use crate::system;
use datafusion_session::{QueryEngine, query_runtime, restart_mode};
use execution::{AbortOnDrop, BatchStream, Executable};
use name_scope::NameScope;
use plan_cache::PlanCache;

/// The columns and the batch stream of a running query.
pub struct QueryStream {
    /// The result columns as the wire protocol describes them.
    pub fields: Vec<Field>,
    pub schema: SchemaRef,
    /// The batches. The stream fails when the query's own running time reaches the statement timeout. It has no size
    /// limit, so a consumer that buffers the batches must enforce one.
    pub stream: BatchStream,
}

/// A result column, with the qualifiers by which the query can refer to it.
pub struct QualifiedColumn {
    pub namespace: Option<String>,
    pub table: Option<String>,
    pub name: String,
}

/// A reservation in the caller's share of the query memory, for the rows that a statement keeps from a query.
pub struct OutputMemory {
    reservation: MemoryReservation,
    bytes_max: u64,
}

impl OutputMemory {
    pub fn try_grow(&self, bytes: usize) -> Result<(), Error> {
        self.try_resize(self.reservation.size() + bytes)
    }

    #[inline]
    pub fn shrink(&self, bytes: usize) {
        self.reservation.shrink(bytes);
    }

    pub fn try_resize(&self, bytes: usize) -> Result<(), Error> {
        let (resized, bytes_max) = (self.reservation.try_resize(bytes), self.bytes_max);
        resized.map_err(|_| Error::QueryMemory { bytes_max })
    }
}

/// The combination of EXPLAIN's ANALYZE and VERBOSE options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExplainMode {
    Plan,
    Verbose,
    Analyze,
    AnalyzeVerbose,
}

/// The output that a query is planned for: its rows or its EXPLAIN output.
#[derive(Clone, Copy)]
enum PlanTarget {
    Rows(ResultConsumer),
    Explanation(ExplainMode),
}

/// The query planner. DataFusion starts lazily, with the first query that needs it.
#[derive(Clone)]
pub struct Planner {
    shared: Arc<PlannerState>,
}

/// The state that all clones of a [`Planner`] share.
struct PlannerState {
    engine: Arc<Engine>,
    limits: Limits,
    facts: ServerFacts,
    plans: PlanCache,
    results: ResultCache,
    queries: Arc<RunningQueries>,
    resources: SharedResources,
    started: Mutex<Option<Arc<QueryEngine>>>,
}

impl Planner {
    pub fn new(engine: Arc<Engine>, limits: Limits, facts: ServerFacts) -> Self {
        Self {
            shared: Arc::new(PlannerState {
                plans: PlanCache::new(limits.plan_cache_bytes),
                results: ResultCache::new(limits.result_cache_bytes),
                queries: Arc::new(RunningQueries::new()),
                resources: SharedResources::new(&limits, engine.store()),
                engine,
                limits,
                facts,
                started: Mutex::new(None),
            }),
        }
    }

    /// Returns the result cache. The planner holds it because `system.stats` shows its counters.
    #[inline]
    pub fn results(&self) -> &ResultCache {
        &self.shared.results
    }

    /// Registers the `system.*` tables with the live query engine, so that administrators can subscribe to them,
    /// and offers this node's rows to the other nodes.
    pub fn serve_system_tables(&self) {
        system::per_node_rows::serve(&self.shared.engine, &self.shared.queries);
        // Use a weak reference to avoid a cycle: the planner holds the engine, which stores this callback.
        let shared = Arc::downgrade(&self.shared);
        let read = move |name: &str, now| {
            let shared = shared
                .upgrade()
                .ok_or(Error::Engine(kalam_engine::Error::ShuttingDown));
            shared
                .and_then(|shared| shared.system_rows(name, now))
                .map_err(|error| error.to_server_error())
        };
        self.shared
            .engine
            .live()
            .register_system_tables(system::live_query_source::tables(), Box::new(read))
            .expect("system tables have valid names");
    }

    pub async fn select(
        &self,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
        consumer: ResultConsumer,
    ) -> Result<QueryStream, Error> {
        self.run(caller, query, context, PlanTarget::Rows(consumer))
            .await
    }

    pub async fn explain(
        &self,
        caller: &Caller,
        query: &ast::Query,
        mode: ExplainMode,
        context: &StatementContext,
    ) -> Result<QueryStream, Error> {
        self.run(caller, query, context, PlanTarget::Explanation(mode))
            .await
    }

    /// Returns an empty reservation for the output of one of the caller's queries.
    pub fn output_memory(&self, caller: &Caller) -> OutputMemory {
        let memory = &self.shared.resources.memory;
        let account = memory.for_query(&caller.user, CancellationToken::new(), RunMode::Parallel);
        OutputMemory {
            reservation: account.reservation(),
            bytes_max: self.shared.limits.query_memory_bytes,
        }
    }

    pub fn resource_usage(&self) -> ResourceUsage {
        self.shared.resources.usage()
    }

    pub fn facts(&self) -> &ServerFacts {
        &self.shared.facts
    }

    pub fn queries(&self) -> &RunningQueries {
        &self.shared.queries
    }

    /// Plans a query without running it, and returns its result columns.
    pub async fn fields(
        &self,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
    ) -> Result<Vec<Field>, Error> {
        let target = PlanTarget::Rows(ResultConsumer::Client);
        let task = self.task(caller, query, context, target)?;
        Ok(task.plan(RunMode::Parallel).await?.fields)
    }

    /// Plans a query without running it, and returns the Arrow schema of its result and whether it sorts by JSON.
    pub async fn schema(
        &self,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
    ) -> Result<(SchemaRef, bool), Error> {
        let target = PlanTarget::Rows(ResultConsumer::Client);
        let task = self.task(caller, query, context, target)?;
        let planned = task.plan(RunMode::Parallel).await?;
        Ok((planned.schema, planned.sorts_json))
    }

    /// Plans a query without running it, and returns its result columns qualified by their source tables.
    pub async fn columns(
        &self,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
    ) -> Result<Vec<QualifiedColumn>, Error> {
        let target = PlanTarget::Rows(ResultConsumer::Client);
        let task = self.task(caller, query, context, target)?;
        let columns = task.plan(RunMode::Parallel).await?.logical.columns();
        let qualified = columns.into_iter().map(|column| {
            let table = column.relation.as_ref();
            QualifiedColumn {
                namespace: table.and_then(|table| table.schema()).map(str::to_owned),
                table: table.map(|table| table.table().to_owned()),
                name: column.name,
            }
        });
        Ok(qualified.collect())
    }

    async fn run(
        &self,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
        target: PlanTarget,
    ) -> Result<QueryStream, Error> {
        let task = self.task(caller, query, context, target)?;
        // Each run cancels only its own token. After a timeout or a disconnect, this guard makes `system.queries` show
        // the query as `cancelling`.
        let cancel = task.registration.token.clone().drop_guard();
        let planned = task.plan(RunMode::Parallel).await?;
        if !planned.all_users_tables.is_empty() {
            let (engine, tables) = (&self.shared.engine, &planned.all_users_tables);
            Box::pin(name_scope::all_users_calls::audit(
                engine, caller, context, tables,
            ))
            .await?;
        }
        let stream = if let Some(mode) = planned.restart_mode {
            planned.executable.resources.memory.allow_restart();
            let in_memory = task.start(planned.executable);
            task.restart_if_out_of_memory(in_memory, mode)
        } else {
            task.start(planned.executable)
        };
        Ok(QueryStream {
            fields: planned.fields,
            schema: planned.schema,
            stream: Box::pin(stream.inspect(move |_| {
                let _held_by_the_stream = &cancel;
            })),
        })
    }

    /// Lists a query in `system.queries`, and copies its inputs.
    fn task(
        &self,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
        target: PlanTarget,
    ) -> Result<Arc<PlanningTask>, Error> {
        let engine = self.shared.query_engine()?;
        let node = own_id(&self.shared.engine);
        Ok(Arc::new(PlanningTask {
            registration: Arc::new(self.shared.queries.register(node, caller, context)),
            shared: Arc::clone(&self.shared),
            engine,
            threads: self.shared.resources.threads.of(&caller.user),
            caller: caller.clone(),
            query: query.clone(),
            context: context.clone(),
            target,
        }))
    }
}

impl PlannerState {
    fn query_engine(&self) -> Result<Arc<QueryEngine>, Error> {
        let mut started = self.started.lock();
        if let Some(engine) = &*started {
            return Ok(Arc::clone(engine));
        }
        let pool = self.resources.memory.unattributed().pool();
        let engine = Arc::new(QueryEngine::start(pool, Arc::clone(&self.queries))?);
        *started = Some(Arc::clone(&engine));
        Ok(engine)
    }

    fn system_rows(&self, name: &str, now: Timestamp) -> Result<Vec<Row>, Error> {
        let context = StatementContext {
            is_postgres_listener: false,
            routine_results: None,
            namespace: Namespace::default_namespace(),
            sql: String::new(),
            x_request_id: None,
            client_ip: None,
            params: Vec::new(),
            rounded: None,
            now,
            ids: IdGenerator::new(Arc::clone(&self.engine)),
            read_view: ReadView::now(&self.engine),
            cte_results: Vec::new(),
            batch: None,
            memory: None,
            deadline: self.limits.deadline(),
        };
        let engine = self.query_engine()?;
        // The polling thread has no runtime, and the wait for other nodes needs a timer.
        let handle = engine.handle();
        let _runtime = handle.enter();
        let caller = system::live_query_source::reader();
        let state = engine.session(self.engine.policy_cache(), &caller, &context);
        let (rows, _counted) = memory::with_constants(engine.reservation(), || {
            let names = NameScope::new(self, &caller, &context, &state);
            names.with_system_context(|context| system::live_query_source::rows(context, name))
        });
        rows
    }

    fn timeout(&self) -> Error {
        Error::Timeout {
            limit_ms: self.limits.statement_timeout_ms,
        }
    }

    fn out_of_memory(&self) -> Error {
        Error::QueryMemory {
            bytes_max: self.limits.query_memory_bytes,
        }
    }
}

/// A planned query, with its result columns.
struct PlannedQuery {
    fields: Vec<Field>,
    logical: DFSchemaRef,
    sorts_json: bool,
    schema: SchemaRef,
    /// The mode in which a second run would need less memory.
    restart_mode: Option<RunMode>,
    /// The tables that the query reads through `all_users`.
    all_users_tables: BTreeSet<TableId>,
    executable: Executable,
}

/// The inputs for planning one query, owned so that they can move to a planning thread.
struct PlanningTask {
    shared: Arc<PlannerState>,
    /// The DataFusion runtime, held so that its threads outlive the task.
    engine: Arc<QueryEngine>,
    threads: UserThreads,
    caller: Caller,
    query: ast::Query,
    context: StatementContext,
    target: PlanTarget,
    registration: Arc<Registration>,
}

impl PlanningTask {
    /// Plans the query on one of the user's planning threads.
    async fn plan(self: &Arc<Self>, mode: RunMode) -> Result<PlannedQuery, Error> {
        let (mut planned, constants) = self.on_planning_thread(mode, Self::plan_uncounted).await?;
        planned.executable.constants = Some(constants);
        Ok(planned)
    }

    /// Runs `work` under the statement's limits. Also returns the memory of the constants that it has computed.
    async fn on_planning_thread<T: Send + 'static>(
        self: &Arc<Self>,
        mode: RunMode,
        work: impl FnOnce(&Self, &QueryResources) -> Result<T, Error> + Send + 'static,
    ) -> Result<(T, MemoryReservation), Error> {
        let (user, killed) = (&self.caller.user, &self.registration.token);
        let resources = self.shared.resources.for_query(user, killed, mode);
        let (task, own_resources) = (Arc::clone(self), resources.clone());
        let planning = async move {
            let permit = Arc::clone(&task.threads.planning).acquire_owned().await;
            let handle = task.engine.handle();
            let mut planning = AbortOnDrop(handle.spawn_blocking(move || {
                let _permit = permit;
                let run =
                    || cancellation::scope(&own_resources.token, || work(&task, &own_resources));
                let (output, constants) =
                    memory::with_constants(own_resources.memory.reservation(), run);
                let constants = constants.map_err(|_| task.shared.out_of_memory())?;
                Ok((output?, constants))
            }));
            (&mut planning.0).await
        };
        let cancel = resources.token.clone().drop_guard();
        let planning = resources.token.run_until_cancelled(planning);
        let planned = match tokio::time::timeout_at(self.context.deadline.into(), planning).await {
            Ok(Some(Ok(planned))) => planned,
            Ok(Some(Err(_))) => Err(Error::internal("the planning task panicked")),
            Ok(None) => Err(Error::Killed),
            Err(_) => Err(self.shared.timeout()),
        };
        let planned = planned.map_err(|error| resources.cause_of(error))?;
        cancel.disarm();
        Ok(planned)
    }

    fn start(&self, executable: Executable) -> BatchStream {
        let (resources, handle) = (executable.resources.clone(), self.engine.handle());
        let (deadline, limit_ms) = (
            self.context.deadline,
            self.shared.limits.statement_timeout_ms,
        );
        execution::start(
            executable.into_batches(),
            resources,
            &handle,
            deadline,
            limit_ms,
        )
    }

    /// Returns the batches of `in_memory`. If it runs out of memory before its first batch, returns those of a second
    /// run in `mode`.
    fn restart_if_out_of_memory(
        self: Arc<Self>,
        mut in_memory: BatchStream,
        mode: RunMode,
    ) -> BatchStream {
        let started = async move {
            let first = in_memory.next().await;
            if !matches!(first, Some(Err(Error::QueryMemory { .. } | Error::Evicted))) {
                return Ok::<BatchStream, Error>(Box::pin(stream::iter(first).chain(in_memory)));
            }
            drop(in_memory);
            let planned = self.plan(mode).await?;
            Ok(self.start(planned.executable))
        };
        Box::pin(stream::once(started).try_flatten())
    }

    fn session(&self) -> SessionState {
        let policy_cache = self.shared.engine.policy_cache();
        self.engine
            .session(policy_cache, &self.caller, &self.context)
    }

    fn names<'a>(&'a self, state: &'a SessionState) -> NameScope<'a> {
        NameScope::new(&self.shared, &self.caller, &self.context, state)
    }

    fn plan_uncounted(&self, resources: &QueryResources) -> Result<PlannedQuery, Error> {
        let mut state = self.session();
        let runtime = query_runtime(&mut state, resources)?;
        let handle = cancellation::CancellationHandle {
            token: resources.token.clone(),
            threads: PollSemaphore::new(Arc::clone(&self.threads.executing)),
            guard: Arc::clone(&self.registration) as _,
        };
        state.config_mut().set_extension(Arc::new(handle));
        let shared = &self.shared;
        let names = self.names(&state);
        let plan = self.logical(&names)?;
        SQLOptions::new()
            .with_allow_ddl(false)
            .with_allow_dml(false)
            .with_allow_statements(false)
            .verify_plan(&plan)
            .map_err(|error| names.convert_error(error))?;
        self.check_deadline()?;
        let (physical, task) = self
            .physical(&plan, &state)
            .map_err(|error| optimizer_error(error, &state))?;
        let all_users_tables = names.all_users_tables.take();
        drop(names);
        let schema = result_schema(&plan, &physical);
        let restart_mode = restart_mode(&physical, shared.resources.has_spill_directory())
            .map_err(Error::library)?;
        Ok(PlannedQuery {
            fields: json_encoding::fields_of(&schema),
            logical: Arc::clone(plan.schema()),
            sorts_json: kalam_dialect::sorts_json(&plan),
            schema,
            restart_mode,
            all_users_tables,
            executable: Executable {
                plan: physical,
                task: Arc::new(task.with_runtime(runtime)),
                state,
                constants: None,
                resources: resources.clone(),
            },
        })
    }

    fn physical(
        &self,
        plan: &LogicalPlan,
        state: &SessionState,
    ) -> PlanResult<(Arc<dyn ExecutionPlan>, TaskContext)> {
        let plan = limit_sort_orders(state.optimize(plan)?)?;
        let plan = short_circuit_plan(plan, state.execution_props())?;
        let planned = |state: &SessionState| {
            let planner = state.query_planner();
            self.engine
                .handle()
                .block_on(planner.create_physical_plan(&plan, state))
        };
        let physical = planned(state)?;
        let Some(rows) = reduced_batch_rows(&physical, state.config().batch_size())? else {
            return Ok((physical, TaskContext::from(state)));
        };
        drop(physical);
        let mut state = state.clone();
        *state.config_mut() = state.config().clone().with_batch_size(rows);
        Ok((planned(&state)?, TaskContext::from(&state)))
    }

    fn logical(&self, names: &NameScope<'_>) -> Result<LogicalPlan, Error> {
        let used = parameter_count(&self.query)?;
        if used > self.context.params.len() {
            return Err(kalam_sql::Error::MissingParameter {
                index: self.context.params.len() + 1,
            }
            .into());
        }
        let query =
            text_search_call::bind_queries(&self.query, &self.context.eval(&self.caller.user))?;
        let plan = if used == 0 {
            names.plan(&query, &self.context.namespace)?
        } else {
            parameters::plan(names, &query, &self.context)?
        };
        match self.target {
            PlanTarget::Rows(consumer) => names.finish(plan, consumer),
            PlanTarget::Explanation(mode) => {
                explained(names.finish(plan, ResultConsumer::Client)?, mode)
                    .map_err(|error| names.convert_error(error))
            }
        }
    }

    fn check_deadline(&self) -> Result<(), Error> {
        if Instant::now() > self.context.deadline {
            Err(self.shared.timeout())
        } else {
            Ok(())
        }
    }
}

fn explained(plan: LogicalPlan, mode: ExplainMode) -> PlanResult<LogicalPlan> {
    let (verbose, analyze) = match mode {
        ExplainMode::Plan => (false, false),
        ExplainMode::Verbose => (true, false),
        ExplainMode::Analyze => (false, true),
        ExplainMode::AnalyzeVerbose => (true, true),
    };
    LogicalPlanBuilder::from(plan)
        .explain(verbose, analyze)?
        .build()
}

/// Returns the physical plan's schema with the column metadata that only the logical plan has.
fn result_schema(logical: &LogicalPlan, physical: &Arc<dyn ExecutionPlan>) -> SchemaRef {
    let schema = physical.schema();
    let logical = logical.schema();
    let fields = schema.fields().iter().enumerate().map(|(index, field)| {
        let metadata = logical
            .fields()
            .get(index)
            .map_or_else(|| field.metadata().clone(), |f| f.metadata().clone());
        field.as_ref().clone().with_metadata(metadata)
    });
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
}
