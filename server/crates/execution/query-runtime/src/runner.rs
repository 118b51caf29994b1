//! Runs queries for one caller as streams of batches, with the threads, memory, timeout and cancellation of each.
//!
//! A query is planned on a separate thread with a large stack. It then runs as a task, which is cancelled when its
//! stream is dropped.
//!
//! A query first runs in memory. If memory runs out before the first batch, and the plan has a sort or an aggregate,
//! the query restarts on the same snapshot in a slower [`RunMode`] that needs less memory. Only the queries that need
//! that mode pay for it.

mod execution;
pub(crate) mod planner;
mod planning_task;
mod query_threads;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::ready;

use arrow::datatypes::SchemaRef;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kalam_engine::{Engine, ReadView};
use kalam_model::{AuditRecord, Caller, Field, Row, TableId, Timestamp, ViewDef};
use kalam_sql::{ParameterType, ast};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::cluster::node_ids::own_id;
use crate::context::result_cache::ResultCache;
use crate::context::running_queries::{Registration, RunningQueries};
use crate::context::server_facts::ServerFacts;
use crate::context::statement_context::StatementContext;
use crate::error::Error;
use crate::limits::Limits;
use crate::names::visibility;
use crate::resources::memory_shares::OutputMemory;
use crate::resources::thread_shares::ThreadTurns;
use crate::resources::{QueryResources, ResourceUsage, RunMode, SharedResources};
use crate::system;
use crate::system::context::SystemContext;
pub use execution::BatchStream;
use planner::{Description, PlanTarget, Planner, QualifiedColumn};
pub use planning_task::PlanningTask;
use planning_task::QueryInputs;
use query_threads::QueryThreads;

/// The columns and the batch stream of a running query.
pub struct QueryStream {
    /// The result columns as the wire protocol describes them.
    pub fields: Vec<Field>,
    pub schema: SchemaRef,
    /// The batches. The stream fails when the query's own running time reaches the statement timeout. It has no size
    /// limit, so a consumer that buffers the batches must enforce one.
    pub stream: BatchStream,
}

/// The state that all queries of a server share.
pub struct QueryRunner {
    pub engine: Arc<Engine>,
    pub planner: Arc<dyn Planner>,
    pub facts: ServerFacts,
    pub results: ResultCache,
    pub queries: Arc<RunningQueries>,
    limits: Limits,
    resources: Arc<SharedResources>,
    threads: Arc<QueryThreads>,
}

impl QueryRunner {
    /// Creates the runner. It also registers the `system.*` tables with the live query engine, so that administrators can
    /// subscribe to them, and offers this node's rows to the other nodes.
    pub fn new(
        engine: Arc<Engine>,
        limits: Limits,
        facts: ServerFacts,
        planner: Arc<dyn Planner>,
    ) -> Arc<Self> {
        let runner = Arc::new(Self {
            results: ResultCache::new(limits.result_cache_bytes),
            queries: Arc::new(RunningQueries::new()),
            resources: Arc::new(SharedResources::new(&limits, engine.store())),
            threads: Arc::default(),
            engine,
            planner,
            limits,
            facts,
        });
        system::per_node_rows::serve(&runner.engine, &runner.queries);
        // Use a weak reference to avoid a cycle: the runner holds the engine, which stores this callback.
        let weak = Arc::downgrade(&runner);
        let read = move |name: &str, now| {
            let runner = weak
                .upgrade()
                .ok_or(Error::Engine(kalam_engine::Error::ShuttingDown));
            let rows = runner.and_then(|runner| runner.system_rows(name, now));
            rows.map_err(|error| error.to_server_error())
        };
        (runner.engine.live())
            .register_system_tables(system::live_query_source::tables(), Box::new(read))
            .expect("system tables have valid names");
        runner
    }

    /// Returns a runner for the private engine of a schema transaction. It shares this runner's threads and memory.
    pub fn private(&self, engine: Arc<Engine>) -> Arc<Self> {
        Arc::new(Self {
            engine,
            planner: Arc::clone(&self.planner),
            facts: self.facts.clone(),
            results: ResultCache::new(0),
            queries: Arc::clone(&self.queries),
            limits: self.limits.clone(),
            resources: Arc::clone(&self.resources),
            threads: Arc::clone(&self.threads),
        })
    }

    /// Plans a query, and starts it.
    pub async fn run(
        self: &Arc<Self>,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
        target: PlanTarget,
    ) -> Result<QueryStream, Error> {
        let inputs = QueryInputs::new(self, caller, query, context)?;
        // Each run cancels only its own token. After a timeout or a disconnect, this guard makes `system.queries` show
        // the query as `cancelling`.
        let cancel = inputs.registration.token.clone().drop_guard();
        let plan = move |own: &dyn Planner, task: &PlanningTask| own.plan(task, target);
        let (planned, resources) = inputs.plan(RunMode::Parallel, plan).await?;
        if !planned.all_users_tables.is_empty() {
            Box::pin(audit(
                &self.engine,
                caller,
                context,
                &planned.all_users_tables,
            ))
            .await?;
        }
        if planned.restart_mode.is_some() {
            resources.memory.allow_restart();
        }
        let mut batches = self.start(planned.batches, resources, context)?;
        if let Some(mode) = planned.restart_mode {
            let started = async move {
                let first = batches.next().await;
                if !matches!(first, Some(Err(Error::QueryMemory { .. } | Error::Evicted))) {
                    return Ok::<BatchStream, Error>(Box::pin(stream::iter(first).chain(batches)));
                }
                drop(batches);
                let (planned, resources) = inputs.plan(mode, plan).await?;
                (inputs.runner).start(planned.batches, resources, &inputs.context)
            };
            batches = Box::pin(stream::once(started).try_flatten());
        }
        Ok(QueryStream {
            fields: planned.description.fields,
            schema: planned.description.schema,
            stream: holding(batches, cancel),
        })
    }

    /// Runs a query that needs no plan, such as a long direct read. The stream that `create` returns must yield regularly,
    /// account for its memory, and stop computing when the token is cancelled.
    pub fn run_unplanned(
        &self,
        caller: &Caller,
        context: &StatementContext,
        create: impl FnOnce(OutputMemory, CancellationToken) -> BatchStream,
    ) -> Result<BatchStream, Error> {
        let registration = self.register(caller, context);
        let cancel = registration.token.clone().drop_guard();
        let resources =
            (self.resources).for_query(&caller.user, &registration.token, RunMode::Parallel);
        let memory = OutputMemory::new(Arc::clone(&resources.memory));
        let mut batches = create(memory, resources.token.clone());
        let cpu = self.engine.cpu_share(&caller.user)?;
        let mut threads = ThreadTurns::new(&self.resources.threads.of(&caller.user), cpu);
        let batches = Box::pin(stream::poll_fn(move |task| {
            let _held = (&registration, ready!(threads.poll_turn(task)));
            batches.poll_next_unpin(task)
        }));
        Ok(holding(self.start(batches, resources, context)?, cancel))
    }

    /// Plans a query without running it.
    pub async fn describe(
        self: &Arc<Self>,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
    ) -> Result<Description, Error> {
        let target = PlanTarget::Rows;
        let describe =
            move |own: &dyn Planner, task: &PlanningTask| Ok(own.plan(task, target)?.description);
        self.ask(caller, query, context, describe).await
    }

    /// See [`Planner::parameter_types`].
    pub async fn parameter_types(
        self: &Arc<Self>,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
    ) -> Result<Vec<(String, ParameterType)>, Error> {
        self.ask(caller, query, context, |own, task| {
            own.parameter_types(task)
        })
        .await
    }

    /// See [`Planner::logical_fields`].
    pub async fn logical_fields(
        self: &Arc<Self>,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
    ) -> Result<Vec<Field>, Error> {
        self.ask(caller, query, context, |own, task| own.logical_fields(task))
            .await
    }

    /// See [`Planner::qualified_columns`].
    pub async fn qualified_columns(
        self: &Arc<Self>,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
    ) -> Result<Vec<QualifiedColumn>, Error> {
        self.ask(caller, query, context, |own, task| {
            own.qualified_columns(task)
        })
        .await
    }

    /// See [`Planner::view_fields`].
    pub async fn view_fields(
        self: &Arc<Self>,
        caller: &Caller,
        view: Arc<ViewDef>,
        context: &StatementContext,
    ) -> Result<Vec<Field>, Error> {
        let query = kalam_sql::parse_query(&view.query)?;
        self.ask(caller, &query, context, move |own, task| {
            own.view_fields(task, &view)
        })
        .await
    }

    /// Returns an empty reservation for the output of one of the caller's queries.
    pub fn output_memory(&self, caller: &Caller) -> OutputMemory {
        let (user, token) = (Some(caller.user.clone()), CancellationToken::new());
        OutputMemory::new(self.resources.memory.open(user, token, RunMode::Parallel))
    }

    pub fn resource_usage(&self) -> ResourceUsage {
        self.resources.usage()
    }

    pub fn has_spill_directory(&self) -> bool {
        self.resources.has_spill_directory()
    }

    /// Returns the counters of the plan cache and the result cache, by metric name.
    pub fn cache_metrics(&self) -> Vec<(&'static str, u64)> {
        [&self.planner.cache_metrics()[..], &self.results.metrics()].concat()
    }

    async fn ask<T: Send + 'static>(
        self: &Arc<Self>,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
        work: impl FnOnce(&dyn Planner, &PlanningTask) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let inputs = QueryInputs::new(self, caller, query, context)?;
        Ok(inputs.plan(RunMode::Parallel, work).await?.0)
    }

    /// Lists a query in `system.queries`.
    fn register(&self, caller: &Caller, context: &StatementContext) -> Registration {
        self.queries.register(own_id(&self.engine), caller, context)
    }

    fn handle(&self) -> Result<Handle, Error> {
        let (planner, memory) = (
            Arc::clone(&self.planner),
            Arc::clone(&self.resources.unattributed),
        );
        self.threads.handle(move || planner.prepare_thread(&memory))
    }

    fn start(
        &self,
        batches: BatchStream,
        resources: QueryResources,
        context: &StatementContext,
    ) -> Result<BatchStream, Error> {
        let (handle, limit_ms) = (self.handle()?, self.limits.statement_timeout_ms);
        Ok(execution::start(
            batches,
            resources,
            &handle,
            context.deadline,
            limit_ms,
        ))
    }

    fn system_rows(&self, name: &str, now: Timestamp) -> Result<Vec<Row>, Error> {
        // The polling thread has no runtime, and the wait for other nodes needs a timer.
        let handle = self.handle()?;
        let _runtime = handle.enter();
        let caller = system::live_query_source::reader();
        let ReadView { snapshot, catalog } = ReadView::now(&self.engine);
        let memory = OutputMemory::new(Arc::clone(&self.resources.unattributed));
        let context = SystemContext {
            engine: &self.engine,
            facts: &self.facts,
            queries: &self.queries,
            caller: &caller,
            now,
            snapshot,
            catalog: Arc::clone(&catalog),
            cache_metrics: self.cache_metrics(),
            is_describing: false,
            silent_nodes: &RefCell::default(),
            charge: &|bytes| memory.try_grow(bytes),
            sees_view: &|view| visibility::sees_view(&catalog, &caller, view),
            view_schema: &|_| Err(Error::internal("only information_schema describes views")),
        };
        system::live_query_source::rows(&context, name)
    }
}

/// Returns a stream that drops `guard` when it is dropped itself.
fn holding(batches: BatchStream, guard: impl Send + 'static) -> BatchStream {
    Box::pin(batches.inspect(move |_| {
        let _held_by_the_stream = &guard;
    }))
}

/// Writes an audit record for each table of `all_users`. A query must not start before its records are stored.
async fn audit(
    engine: &Engine,
    caller: &Caller,
    context: &StatementContext,
    tables: &BTreeSet<TableId>,
) -> Result<(), Error> {
    for table in tables {
        let record = AuditRecord {
            at: context.now,
            actor: caller.actor.as_ref().unwrap_or(&caller.user).clone(),
            as_user: caller.actor.is_some().then(|| caller.user.clone()),
            action: "READ_ALL_USERS".to_owned(),
            target: table.to_string(),
            result: "allowed".to_owned(),
            details: None,
            request_id: context.x_request_id.clone(),
            address: context.client_ip.map(|address| address.to_string()),
        };
        engine.audit(record).await?;
    }
    Ok(())
}
