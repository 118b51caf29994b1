//! Plans queries with DataFusion for one caller, and runs them as streams of batches.
//!
//! A query is planned on a separate thread with a large stack. It then runs as a task, which is cancelled when its
//! stream is dropped. Each query is validated twice: its syntax tree against the parser's allow-list, and its plan by
//! [`SQLOptions`].

mod datafusion_session;
mod filter_pushdown;
mod name_scope;
mod parallelize_scans;
mod parameters;
mod plan_cache;
mod statement_functions;
mod table_provider;
mod table_scan;
mod tie_breaking;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use arrow::array::RecordBatch;
use arrow::datatypes::{Schema, SchemaRef};
use datafusion::common::{Column, DFSchemaRef, Result as PlanResult};
use datafusion::execution::context::{SQLOptions, SessionState, TaskContext};
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::logical_expr::{LogicalPlan, LogicalPlanBuilder};
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use datafusion::sql::sqlparser::ast;
use futures::{Stream, StreamExt as _};
use kalam_dialect::{
    BATCH_ROWS, ResultConsumer, cancellation, memory, parameter_count, reduced_batch_rows,
};
use kalam_engine::Engine;
use kalam_link_core::{Field, Value};
use kalam_model::{Caller, Namespace, Row, Timestamp};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Sleep;
use tokio_util::sync::DropGuard;

use crate::cluster::node_ids::own_id;
use crate::context::read_view::ReadView;
use crate::context::running_queries::{Registration, RunningQueries};
use crate::context::server_facts::ServerFacts;
use crate::context::statement_context::StatementContext;
use crate::error::Error;
use crate::error::from_datafusion::{execution_error, optimizer_error};
use crate::limits::Limits;
use crate::output::{arrow_conversion, json_encoding};
use crate::system;
use datafusion_session::QueryEngine;
use name_scope::NameScope;
use plan_cache::PlanCache;

/// The number of batches that are buffered for a slow reader.
const BATCHES_QUEUED: usize = 2;

/// The maximum lifetime of a query, including the time that its reader takes. Until the query finishes, it holds memory
/// from the shared pool, and a snapshot that prevents the database from discarding old rows.
const STREAM_TIME_MAX: Duration = Duration::from_hours(1);

/// The batches of a running query. Dropping the stream cancels the query.
pub(crate) type BatchStream = Pin<Box<dyn Stream<Item = Result<RecordBatch, Error>> + Send>>;

/// The columns and the batch stream of a running query.
pub(crate) struct QueryStream {
    /// The result columns as the wire protocol describes them.
    pub fields: Vec<Field>,
    pub schema: SchemaRef,
    /// The batches. The stream fails when the query's own running time reaches the statement timeout. It has no size
    /// limit, so a consumer that buffers the batches must enforce one.
    pub stream: BatchStream,
}

/// The complete result of a query, in memory.
pub(crate) struct CollectedRows {
    pub fields: Vec<Field>,
    /// The rows, with one value per field.
    pub rows: Vec<Vec<Value>>,
    /// The reservation for `rows` in the query memory pool. Keep it for as long as the rows.
    pub memory: MemoryReservation,
}

/// The combination of EXPLAIN's ANALYZE and VERBOSE options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExplainMode {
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
pub(crate) struct Planner {
    shared: Arc<PlannerState>,
}

/// The state that all clones of a [`Planner`] share.
struct PlannerState {
    engine: Arc<Engine>,
    limits: Limits,
    facts: ServerFacts,
    plans: PlanCache,
    queries: Arc<RunningQueries>,
    started: Mutex<Option<Arc<QueryEngine>>>,
}

impl Planner {
    pub fn new(engine: Arc<Engine>, limits: Limits, facts: ServerFacts) -> Self {
        Self {
            shared: Arc::new(PlannerState {
                plans: PlanCache::new(limits.plan_cache_bytes),
                queries: Arc::new(RunningQueries::new()),
                engine,
                limits,
                facts,
                started: Mutex::new(None),
            }),
        }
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
    ) -> Result<QueryStream, Error> {
        self.run(
            caller,
            query,
            context,
            PlanTarget::Rows(ResultConsumer::Client),
        )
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

    /// Runs a query and collects all of its rows as values.
    pub async fn rows(
        &self,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
    ) -> Result<CollectedRows, Error> {
        let QueryStream {
            fields, mut stream, ..
        } = self
            .run(
                caller,
                query,
                context,
                PlanTarget::Rows(ResultConsumer::Statement),
            )
            .await?;
        let memory = self.reservation()?;
        let mut rows = Vec::new();
        while let Some(batch) = stream.next().await {
            for part in json_encoding::split_batch(batch?)? {
                let more = arrow_conversion::rows_of(&fields, &part)?;
                let bytes = more
                    .iter()
                    .map(|row| arrow_conversion::row_bytes(row))
                    .sum();
                memory.try_grow(bytes).map_err(|_| self.out_of_memory())?;
                rows.extend(more);
            }
        }
        Ok(CollectedRows {
            fields,
            rows,
            memory,
        })
    }

    /// Returns an empty reservation in the shared query memory pool, to account for a query's output.
    pub fn reservation(&self) -> Result<MemoryReservation, Error> {
        Ok(self.shared.query_engine()?.reservation())
    }

    pub fn facts(&self) -> &ServerFacts {
        &self.shared.facts
    }

    pub fn queries(&self) -> &RunningQueries {
        &self.shared.queries
    }

    pub fn out_of_memory(&self) -> Error {
        self.shared.out_of_memory()
    }

    /// Plans a query without running it, and returns its result columns.
    pub async fn fields(
        &self,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
    ) -> Result<Vec<Field>, Error> {
        Ok(self
            .plan(
                caller,
                query,
                context,
                PlanTarget::Rows(ResultConsumer::Client),
            )
            .await?
            .fields)
    }

    /// Plans a query without running it, and returns its result columns qualified by their source tables.
    pub async fn columns(
        &self,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
    ) -> Result<Vec<Column>, Error> {
        let planned = self
            .plan(
                caller,
                query,
                context,
                PlanTarget::Rows(ResultConsumer::Client),
            )
            .await?;
        Ok(planned.logical.columns())
    }

    async fn run(
        &self,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
        target: PlanTarget,
    ) -> Result<QueryStream, Error> {
        let PlannedQuery {
            fields,
            logical: _,
            schema,
            plan,
            task,
            state,
            constants,
            handle,
            registration,
        } = self.plan(caller, query, context, target).await?;
        let limit_ms = self.shared.limits.statement_timeout_ms;
        let (sender, receiver) = mpsc::channel(BATCHES_QUEUED);
        let time_max = STREAM_TIME_MAX.max(Duration::from_millis(limit_ms));
        let token = registration.token.clone();
        let cancel = token.clone().drop_guard();
        let running = handle.spawn(async move {
            // Some operators spawn their own tasks, which must not outlive this task.
            let _cancel = token.clone().drop_guard();
            let running =
                with_time_limit(time_max, run_to_end(plan, task, state, sender, limit_ms));
            let end = token.run_until_cancelled(running).await;
            drop(constants);
            end.unwrap_or(Err(Error::Killed))
        });
        let deadline = tokio::time::sleep_until(context.deadline.into());
        let stream = BatchReceiver {
            batches: receiver,
            running: AbortOnDrop(running),
            cancel: Some(cancel),
            deadline: Box::pin(deadline),
            delivered_at: None,
            limit_ms,
            is_finished: false,
        };
        Ok(QueryStream {
            fields,
            schema,
            stream: Box::pin(stream),
        })
    }

    async fn plan(
        &self,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
        target: PlanTarget,
    ) -> Result<PlannedQuery, Error> {
        let engine = self.shared.query_engine()?;
        let handle = engine.handle();
        let node = own_id(&self.shared.engine);
        let registration = Arc::new(self.shared.queries.register(node, caller, context));
        let token = registration.token.clone();
        let task_input = PlanningTask {
            registration,
            shared: Arc::clone(&self.shared),
            engine,
            handle: handle.clone(),
            caller: caller.clone(),
            query: query.clone(),
            context: context.clone(),
            target,
        };
        let mut planning = AbortOnDrop(handle.spawn_blocking(move || task_input.plan()));
        let cancel = token.clone().drop_guard();
        let planning = token.run_until_cancelled(&mut planning.0);
        let planned = match tokio::time::timeout_at(context.deadline.into(), planning).await {
            Ok(Some(Ok(planned))) => planned,
            Ok(Some(Err(_))) => Err(Error::internal("the planning task panicked")),
            Ok(None) => Err(Error::Killed),
            Err(_) => Err(self.shared.timeout()),
        }?;
        cancel.disarm();
        Ok(planned)
    }
}

impl PlannerState {
    fn query_engine(&self) -> Result<Arc<QueryEngine>, Error> {
        let mut started = self.started.lock();
        if let Some(engine) = &*started {
            return Ok(Arc::clone(engine));
        }
        let engine = Arc::new(QueryEngine::start(&self.limits, Arc::clone(&self.queries))?);
        *started = Some(Arc::clone(&engine));
        Ok(engine)
    }

    fn system_rows(&self, name: &str, now: Timestamp) -> Result<Vec<Row>, Error> {
        let context = StatementContext {
            namespace: Namespace::default_namespace(),
            sql: String::new(),
            x_request_id: None,
            params: Vec::new(),
            rounded: None,
            now,
            read_view: ReadView::now(&self.engine),
            deadline: Instant::now() + Duration::from_millis(self.limits.statement_timeout_ms),
        };
        let engine = self.query_engine()?;
        // The polling thread has no runtime, and the wait for other nodes needs a timer.
        let handle = engine.handle();
        let _runtime = handle.enter();
        let caller = system::live_query_source::reader();
        let state = engine.session(self.engine.policy_cache(), &caller, &context);
        let (rows, _counted) = memory::with_constants(engine.reservation(), || {
            let names = NameScope::new(
                &self.engine,
                &self.facts,
                &self.plans,
                &caller,
                &context,
                &state,
            );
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

/// A physical plan with everything that is needed to run it.
struct PlannedQuery {
    fields: Vec<Field>,
    logical: DFSchemaRef,
    schema: SchemaRef,
    plan: Arc<dyn ExecutionPlan>,
    task: Arc<TaskContext>,
    state: SessionState,
    /// The memory reserved for the plan's constants.
    constants: Option<MemoryReservation>,
    handle: Handle,
    registration: Arc<Registration>,
}

/// The inputs for planning one query, owned so that they can move to a planning thread.
struct PlanningTask {
    shared: Arc<PlannerState>,
    /// The DataFusion runtime, held so that its threads outlive the task.
    engine: Arc<QueryEngine>,
    handle: Handle,
    caller: Caller,
    query: ast::Query,
    context: StatementContext,
    target: PlanTarget,
    registration: Arc<Registration>,
}

impl PlanningTask {
    fn plan(self) -> Result<PlannedQuery, Error> {
        let shared = Arc::clone(&self.shared);
        let memory = self.engine.reservation();
        let token = self.registration.token.clone();
        let plan = || cancellation::scope(&token, || self.plan_uncounted());
        let (planned, constants) = memory::with_constants(memory, plan);
        let constants = constants.map_err(|_| shared.out_of_memory())?;
        Ok(PlannedQuery {
            constants: Some(constants),
            ..planned?
        })
    }

    fn plan_uncounted(self) -> Result<PlannedQuery, Error> {
        let mut state = self.engine.session(
            self.shared.engine.policy_cache(),
            &self.caller,
            &self.context,
        );
        let handle = cancellation::CancellationHandle {
            token: self.registration.token.clone(),
            guard: Arc::clone(&self.registration) as _,
        };
        state.config_mut().set_extension(Arc::new(handle));
        let shared = &self.shared;
        let names = NameScope::new(
            &shared.engine,
            &shared.facts,
            &shared.plans,
            &self.caller,
            &self.context,
            &state,
        );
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
        drop(names);
        let schema = result_schema(&plan, &physical);
        Ok(PlannedQuery {
            fields: json_encoding::fields_of(&schema),
            logical: Arc::clone(plan.schema()),
            schema,
            plan: physical,
            task,
            state,
            constants: None,
            handle: self.handle,
            registration: self.registration,
        })
    }

    fn physical(
        &self,
        plan: &LogicalPlan,
        state: &SessionState,
    ) -> PlanResult<(Arc<dyn ExecutionPlan>, Arc<TaskContext>)> {
        let plan = state.optimize(plan)?;
        let planned = |state: &SessionState| {
            let planner = state.query_planner();
            self.handle
                .block_on(planner.create_physical_plan(&plan, state))
        };
        let physical = planned(state)?;
        let Some(rows) = reduced_batch_rows(&physical, BATCH_ROWS)? else {
            return Ok((physical, state.task_ctx()));
        };
        drop(physical);
        let mut state = state.clone();
        *state.config_mut() = state.config().clone().with_batch_size(rows);
        Ok((planned(&state)?, state.task_ctx()))
    }

    fn logical(&self, names: &NameScope<'_>) -> Result<LogicalPlan, Error> {
        let used = parameter_count(&self.query)?;
        if used > self.context.params.len() {
            return Err(kalam_sql::Error::MissingParameter {
                index: self.context.params.len() + 1,
            }
            .into());
        }
        let plan = if used == 0 {
            names.plan(&self.query, &self.context.namespace)?
        } else {
            parameters::plan(names, &self.query, &self.context)?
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

/// Fails a query after `time_max`, including any time spent waiting for its reader.
async fn with_time_limit(
    time_max: Duration,
    running: impl Future<Output = Result<(), Error>>,
) -> Result<(), Error> {
    let limit_ms = u64::try_from(time_max.as_millis()).unwrap_or(u64::MAX);
    let outcome = tokio::time::timeout(time_max, running).await;
    outcome.unwrap_or(Err(Error::Timeout { limit_ms }))
}

/// Runs a plan and sends its batches to `sender`. Stops at the end, at the first error, or when the reader has accepted
/// no batch for the length of the statement timeout.
async fn run_to_end(
    plan: Arc<dyn ExecutionPlan>,
    task: Arc<TaskContext>,
    state: SessionState,
    sender: mpsc::Sender<Result<RecordBatch, Error>>,
    limit_ms: u64,
) -> Result<(), Error> {
    let send_timeout = Duration::from_millis(limit_ms);
    let mut stream = match execute_stream(plan, task) {
        Ok(stream) => stream,
        Err(error) => {
            // Sending fails only if the reader is gone, in which case the error can be dropped.
            let _ = sender.send(Err(execution_error(error, &state))).await;
            return Ok(());
        }
    };
    while let Some(batch) = stream.next().await {
        let batch = batch.map_err(|error| execution_error(error, &state));
        let failed = batch.is_err();
        match tokio::time::timeout(send_timeout, sender.send(batch)).await {
            Ok(Ok(())) if !failed => {}
            Ok(_) => return Ok(()),
            Err(_) => return Err(Error::NotRead { limit_ms }),
        }
    }
    Ok(())
}

/// A task handle that aborts the task when it is dropped.
struct AbortOnDrop<T>(JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The receiving side of a running query, which enforces the statement timeout.
struct BatchReceiver {
    batches: mpsc::Receiver<Result<RecordBatch, Error>>,
    running: AbortOnDrop<Result<(), Error>>,
    /// A guard that cancels the operators when it is dropped.
    cancel: Option<DropGuard>,
    deadline: Pin<Box<Sleep>>,
    /// The time when the reader received the last batch, until it polls for the next one. That interval does not count
    /// towards the timeout.
    delivered_at: Option<Instant>,
    limit_ms: u64,
    is_finished: bool,
}

impl BatchReceiver {
    /// Polls for the outcome of the task after its last batch: it completed, timed out or panicked.
    fn poll_end(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<RecordBatch, Error>>> {
        match Pin::new(&mut self.running.0).poll(context) {
            Poll::Ready(Ok(end)) => Poll::Ready(end.err().map(Err)),
            Poll::Ready(Err(_)) => {
                Poll::Ready(Some(Err(Error::internal("the query task panicked"))))
            }
            Poll::Pending => Poll::Pending,
        }
    }
}

impl Stream for BatchReceiver {
    type Item = Result<RecordBatch, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_finished {
            return Poll::Ready(None);
        }
        if let Some(delivered_at) = self.delivered_at.take() {
            let deadline = self.deadline.deadline() + delivered_at.elapsed();
            self.deadline.as_mut().reset(deadline);
        }
        // Check the deadline first, so that a query that always has a batch ready still times out.
        let next = if self.deadline.as_mut().poll(context).is_ready() {
            let limit_ms = self.limit_ms;
            Poll::Ready(Some(Err(Error::Timeout { limit_ms })))
        } else {
            match self.batches.poll_recv(context) {
                Poll::Ready(None) => self.poll_end(context),
                other => other,
            }
        };
        if let Poll::Ready(None | Some(Err(_))) = &next {
            self.is_finished = true;
            drop(self.cancel.take());
            self.running.0.abort();
        }
        if next.is_ready() {
            self.delivered_at = Some(Instant::now());
        }
        next
    }
}

#[cfg(test)]
mod tests;
