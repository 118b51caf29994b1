//! The entry point of the crate: parses a request, dispatches each statement and collects the results.

pub(crate) mod bulk_load;
mod consume_topic;
pub(crate) mod describe;
pub(crate) mod file_access;
mod file_placeholders;
mod log_failures;
mod route_request;
mod run_connectors;
mod run_forwarded;
mod run_ordered_writes;
pub(crate) mod run_parameter_batch;
mod run_request;
mod slow_query_log;

use std::borrow::Cow;
use std::mem::take;
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arrow::buffer::Buffer;
use arrow::datatypes::SchemaRef;
use arrow::record_batch::RecordBatch;
use futures::{FutureExt, Stream, StreamExt, stream};
use kalam_backup::{Backups, ExportOptions, Exports, UserRestores};
use kalam_engine::cluster::UserRows;
use kalam_engine::live::{CpuShare, CpuTurn};
use kalam_engine::{Engine, IdGenerator};
use kalam_link_core::http::SqlRequest;
use kalam_model::object_name::DEFAULT_NAMESPACE;
use kalam_model::{Caller, Field, Namespace, ServerError, UserId};
use kalam_query::prepared::statement_cache::{Script, StatementCache};
use kalam_query::read;
use kalam_query::request::arrow_input::ArrowInput;
use kalam_query::request::impersonation_audit::RecentImpersonations;
use kalam_query::request::input_rows::InputRows;
use kalam_query::request::long_polls;
use kalam_query::request::routine_context::CatalogQueries;
use kalam_query::request::script_handle::ScriptHandle;
use kalam_query::request::serial_budget::SerialBudget;
use kalam_query::request::statement_env::{
    ExecutorState, FallbackNote, Freshness, RequestMeta, StatementEnv,
};
use kalam_query::request::transaction_counters::{TransactionCounters, TransactionUsage};
use kalam_query::request::write_batch::NewWriters;
use kalam_query_runtime::cluster::overview::ClusterOverview;
use kalam_query_runtime::context::server_facts::ServerFacts;
use kalam_query_runtime::output::json_encoding;
use kalam_query_runtime::output::result::StatementResult;
use kalam_query_runtime::output::unsent_responses::{
    GrowingReservation, ResponseReservation, UnsentResponses,
};
use kalam_query_runtime::resources::ResourceUsage;
use kalam_query_runtime::resources::fair_budget::RequestReservation;
use kalam_query_runtime::resources::request_memory::RequestMemory;
use kalam_query_runtime::{Error, Limits, Planner, QueryRunner, QueryStream};
use kalam_routines::cache::RoutineCache;
use kalam_sql::ExpandedSql;
use kalam_sql::parse::transaction::{IsolationLevel, TransactionModes};
use kalam_sql::statement::Statement;
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

use crate::session::{Autocommit, OpenTransactions, Session};
use crate::statements::agent::grant::{self, DescribedGrant, GrantRequest};
use crate::statements::{all_users, read_barrier, routines, users};
use slow_query_log::{SlowQueryLog, StatementTimer};

/// The outcome of a request: one result per statement, up to the first statement that failed.
#[derive(Debug)]
pub struct Outcome {
    pub results: Vec<StatementResult>,
    pub error: Option<ServerError>,
}

impl Outcome {
    fn failure(error: &Error) -> Self {
        Self {
            results: Vec::new(),
            error: Some(error.to_server_error()),
        }
    }
}

/// The streamed result of one SELECT. Reaching a limit ends the stream with an error, and never truncates it silently.
pub struct RowStream {
    pub schema: SchemaRef,
    pub fields: Vec<Field>,
    pub batches: Pin<Box<dyn Stream<Item = Result<RecordBatch, ServerError>> + Send>>,
}

/// The SQL executor of a server. Cheap to clone.
#[derive(Clone)]
pub struct Executor {
    state: Arc<ExecutorState>,
    cache: Arc<StatementCache>,
    slow_queries: SlowQueryLog,
    open_transactions: Arc<OpenTransactions>,
    request_memory: Arc<RequestMemory>,
}

impl Executor {
    #[must_use]
    pub fn new(
        engine: Arc<Engine>,
        limits: Limits,
        facts: ServerFacts,
        planner: Arc<dyn Planner>,
    ) -> Self {
        let runner = QueryRunner::new(Arc::clone(&engine), limits.clone(), facts, planner);
        kalam_query_runtime::cluster::node_tasks::serve(&engine, &runner.facts);
        let cache = StatementCache::new(limits.statement_cache_bytes);
        let ids = IdGenerator::new(Arc::clone(&engine));
        let unsent = UnsentResponses::new(limits.unsent_answers_bytes);
        let executor = Self {
            slow_queries: SlowQueryLog::new(&engine, limits.slow_query_ms),
            open_transactions: Arc::new(OpenTransactions::new(&limits, engine.store().workers())),
            request_memory: Arc::new(RequestMemory::new(&limits)),
            state: Arc::new(ExecutorState {
                backups: Arc::new(Backups::new(
                    Arc::clone(&engine),
                    Arc::clone(&runner.facts.shipping),
                )),
                engine,
                row_locks: Arc::default(),
                new_writers: NewWriters::new(limits.writers_per_hour),
                serial_budget: SerialBudget::default(),
                limits,
                runner,
                ids,
                exports: OnceLock::new(),
                routines: RoutineCache::default(),
                catalog_queries: OnceLock::new(),
                user_restores: UserRestores::default(),
                job_tasks: TaskTracker::new(),
                unsent,
                transactions: TransactionCounters::default(),
                impersonations: RecentImpersonations::default(),
                schema_transaction: None,
            }),
            cache: Arc::new(cache),
        };
        executor.serve_forwarded();
        executor.serve_routed();
        executor.serve_routed_batches();
        executor.serve_routed_writes();
        kalam_query::derived::serve(&executor.state);
        executor
    }

    /// Runs the statements of the request in order, and encodes their rows as JSON. Execution stops at the first
    /// failure.
    ///
    /// Dropping the future cancels the current statement, unless it is a write that the engine has already accepted.
    #[inline]
    pub async fn execute(
        &self,
        caller: &Caller,
        request: &SqlRequest,
        meta: RequestMeta<'_>,
    ) -> Outcome {
        if meta.input_rows.is_none()
            && self.may_route(caller)
            && caller.agent.is_none()
            && let Some(outcome) = Box::pin(self.run_elsewhere(caller, request, meta)).await
        {
            return outcome;
        }
        self.run_request(None, caller, request, meta).await
    }

    /// Works like [`execute`](Self::execute), but a transaction can stay open in the session when the request ends. An
    /// error or a cancellation fails that transaction.
    pub async fn execute_in(
        &self,
        session: &mut Session,
        caller: &Caller,
        request: &SqlRequest,
        meta: RequestMeta<'_>,
    ) -> Outcome {
        let outcome = self
            .run_request(Some(&mut *session), caller, request, meta)
            .await;
        if outcome.error.is_some() {
            session.fail();
        }
        outcome
    }

    /// Creates a session whose transaction is already open. It is serializable unless `modes` has another level.
    pub fn begin(&self, caller: &Caller, modes: TransactionModes) -> Result<Session, Error> {
        let mut session = Session::new(IsolationLevel::Serializable, Autocommit::Off);
        session.begin(caller, modes, &self.open_transactions)?;
        Ok(session)
    }

    /// Returns the executor that describes statements and objects as the session's transaction sees them.
    #[inline]
    #[must_use]
    pub fn seen_by(&self, session: Option<&Session>) -> Cow<'_, Self> {
        match session.and_then(Session::private_state) {
            Some(state) => Cow::Owned(Self {
                state,
                ..self.clone()
            }),
            None => Cow::Borrowed(self),
        }
    }

    #[must_use]
    pub fn state(&self) -> &ExecutorState {
        &self.state
    }

    /// Runs a request that consists of a single SELECT, and returns its rows as a stream of batches.
    pub async fn stream(
        &self,
        caller: &Caller,
        request: &SqlRequest,
        meta: RequestMeta<'_>,
    ) -> Result<RowStream, ServerError> {
        let memory = self
            .admit(caller, request)
            .await
            .map_err(|error| error.to_server_error())?;
        let meta = RequestMeta {
            memory: memory.as_ref(),
            ..meta
        };
        let (request, expanded) = self
            .normalize(request)
            .map_err(|error| error.to_server_error())?;
        let (log, note) = (&self.slow_queries, FallbackNote::default());
        let mut timer = log.start(&caller.user, meta.x_request_id, &request.sql, &note);
        match self.open_stream(caller, &request, meta, &mut timer).await {
            Ok(rows) => Ok(RowStream {
                batches: timer.time_stream(rows.batches),
                ..rows
            }),
            Err(error) => {
                timer.fail(error.code());
                let error = error.with_original_param_numbers(expanded.as_ref());
                let failed = (&*request, timer.statements());
                Err(self.report_failure((caller, meta.x_request_id), failed, &error))
            }
        }
    }

    /// Decodes an Arrow IPC stream. Keep the reservation until the rows are inserted.
    pub async fn decode_arrow(
        &self,
        user: &UserId,
        (namespace, name): &(String, String),
        stream: Buffer,
    ) -> Result<(InputRows, RequestReservation), Error> {
        let id = Namespace::new(namespace.as_str()).ok();
        let id = id.and_then(|namespace| kalam_model::TableId::new(namespace, name.as_str()).ok());
        let table = id.and_then(|id| self.state.engine.catalog().table(&id).cloned());
        let def = table.as_ref().map(|table| &*table.def);
        let input = ArrowInput::parse(stream, def, self.state.limits.command_bytes_max)?;
        let bytes = input.size.insert_memory_bytes();
        let memory = self.request_memory.reserve_rows(user, bytes).await?;
        Ok((input.into_rows()?, memory))
    }

    /// Validates the permissions that a service requests for an agent of a user.
    pub fn agent_grant(
        &self,
        requester_and_user: (&Caller, &Caller),
        request: GrantRequest,
    ) -> Result<DescribedGrant, Error> {
        grant::resolve(&self.state.engine.catalog(), requester_and_user, request)
    }

    /// Counts a response that the executor has not produced towards the limit on unsent responses.
    pub fn reserve_response(
        &self,
        user: &UserId,
        bytes: usize,
    ) -> Result<Option<ResponseReservation>, ServerError> {
        self.state
            .unsent
            .try_reserve(user, bytes)
            .map_err(|error| error.to_server_error())
    }

    /// Returns the budget from which a listener reserves the memory of its input.
    #[must_use]
    pub const fn request_memory(&self) -> &Arc<RequestMemory> {
        &self.request_memory
    }

    #[must_use]
    pub fn resource_usage(&self) -> ResourceUsage {
        self.state.runner.resource_usage()
    }

    #[must_use]
    pub fn transaction_usage(&self) -> TransactionUsage {
        self.open_transactions
            .add_usage(self.state.transactions.usage())
    }

    /// Returns the number of statements that were written to the slow-query log.
    #[must_use]
    pub fn slow_queries(&self) -> u64 {
        self.slow_queries.logged()
    }

    /// Loads the exports of this node, which enables EXPORT USER DATA. Call it once.
    pub fn open_exports(&self, options: ExportOptions) -> Arc<Exports> {
        let open = || Exports::open(Arc::clone(&self.state.engine), options);
        Arc::clone(self.state.exports.get_or_init(open))
    }

    /// Enables conditions on `pg_catalog` in DO blocks. Call it once.
    pub fn set_catalog_queries(&self, queries: Weak<dyn CatalogQueries>) {
        self.state.catalog_queries.get_or_init(|| queries);
    }

    /// Starts the task that runs the jobs of EXECUTE FOR ALL USERS. Abort it before the engine closes: the jobs then
    /// continue after the next start, or on the next leader.
    #[must_use]
    pub fn spawn_all_users_runner(&self) -> JoinHandle<()> {
        let (workers, state) = (self.state.engine.store().workers(), Arc::clone(&self.state));
        let start = move || all_users::runner::run(Arc::clone(&state));
        tokio::spawn(kalam_engine::supervise(workers, "all-users", start))
    }

    /// Starts the task that purges owned rows. Abort it before the engine closes.
    #[must_use]
    pub fn spawn_purge_runner(&self) -> JoinHandle<()> {
        let (workers, state) = (self.state.engine.store().workers(), Arc::clone(&self.state));
        let start = move || crate::statements::purge_owned_rows::run(Arc::clone(&state));
        tokio::spawn(kalam_engine::supervise(workers, "purges", start))
    }

    /// Waits for the tasks of the jobs that work on one user's rows. Close the engine first, which stops those jobs.
    pub async fn join_jobs(&self) {
        self.state.job_tasks.close();
        self.state.job_tasks.wait().await;
    }

    #[must_use]
    pub fn facts(&self) -> &ServerFacts {
        &self.state.runner.facts
    }

    /// Returns the backup jobs of this server.
    #[must_use]
    pub fn backups(&self) -> &Arc<Backups> {
        &self.state.backups
    }

    /// Describes the nodes of the cluster, as `system.cluster` does. Only administrators may see the result.
    pub async fn cluster_overview(&self) -> Result<ClusterOverview, ServerError> {
        let overview = ClusterOverview::gather(&self.state.engine, &self.state.runner.facts).await;
        overview.map_err(|error| error.to_server_error())
    }

    /// Waits until this node has every write that was acknowledged more than `age_max` ago, and returns the actual age.
    /// Returns `None` if the leader does not respond and the request only shows an administrator the state of the
    /// nodes.
    pub async fn catch_up(
        &self,
        caller: &Caller,
        request: &SqlRequest,
        age_max: Duration,
    ) -> Result<Option<Duration>, ServerError> {
        let is_diagnostic = || {
            let is_readable =
                caller.role.is_admin() && request.sql.len() <= self.state.limits.sql_bytes_max;
            is_readable
                && self
                    .open(caller, request, RequestMeta::default())
                    .is_ok_and(|(script, env)| {
                        script.statements.iter().all(|one| {
                            read_barrier::is_diagnostic(
                                caller,
                                &env.namespace,
                                &one.parsed.statement,
                            )
                        })
                    })
        };
        let age = read_barrier::catch_up(
            &self.state.engine,
            UserRows::reachable_by(caller),
            age_max,
            is_diagnostic,
        )
        .await;
        age.map_err(|error| error.to_server_error())
    }

    /// Waits until the caller's share of the CPU time allows another request. Hold the turn during the request.
    #[inline]
    async fn cpu_turn(&self, caller: &Caller) -> Result<(CpuShare, CpuTurn), Error> {
        let cpu = self.state.engine.cpu_share(&caller.user)?;
        cpu.note_request();
        if !cpu.is_busy() {
            return Ok((cpu, CpuTurn::default()));
        }
        let wait_max = Duration::from_millis(self.state.limits.statement_timeout_ms);
        let turn = Box::pin(tokio::time::timeout(wait_max, cpu.turn())).await;
        Ok((cpu, turn.map_err(|_| Error::CpuShareUsed)?))
    }

    /// Waits for the memory to parse and plan a request.
    #[inline]
    async fn admit(
        &self,
        caller: &Caller,
        request: &SqlRequest,
    ) -> Result<Option<Arc<RequestReservation>>, Error> {
        self.check_sql_size(request)?;
        let params = request.params.as_deref().unwrap_or_default();
        self.request_memory
            .reserve_syntax(&caller.user, &request.sql, params)
            .await
    }

    fn check_sql_size(&self, request: &SqlRequest) -> Result<(), Error> {
        let bytes_max = self.state.limits.sql_bytes_max;
        if request.sql.len() > bytes_max {
            return Err(Error::SqlTooLarge {
                bytes: request.sql.len(),
                bytes_max,
            });
        }
        Ok(())
    }

    /// Checks the size of the SQL text, and expands array parameters into lists of scalar parameters.
    fn normalize<'a>(
        &self,
        request: &'a SqlRequest,
    ) -> Result<(Cow<'a, SqlRequest>, Option<ExpandedSql>), Error> {
        self.normalize_with(request, kalam_sql::expand_array_params)
    }

    fn normalize_with<'a>(
        &self,
        request: &'a SqlRequest,
        expand: impl FnOnce(&str, &[serde_json::Value]) -> Result<Option<ExpandedSql>, kalam_sql::Error>,
    ) -> Result<(Cow<'a, SqlRequest>, Option<ExpandedSql>), Error> {
        self.check_sql_size(request)?;
        let Some(mut expanded) =
            expand(&request.sql, request.params.as_deref().unwrap_or_default())?
        else {
            return Ok((Cow::Borrowed(request), None));
        };
        let request = SqlRequest {
            sql: take(&mut expanded.sql),
            params: Some(take(&mut expanded.params)),
            namespace_id: request.namespace_id.clone(),
            request_id: request.request_id.clone(),
        };
        Ok((Cow::Owned(request), Some(expanded)))
    }

    /// Parses the request, and creates the environment for its statements.
    fn open<'a>(
        &'a self,
        caller: &'a Caller,
        request: &'a SqlRequest,
        meta: RequestMeta<'a>,
    ) -> Result<(Arc<Script>, StatementEnv<'a>), Error> {
        let (script, namespace) = self.script(request, meta.script)?;
        let params = request.params.as_deref().unwrap_or_default();
        let env = StatementEnv {
            sql: &request.sql,
            params,
            ..StatementEnv::new(&self.state, caller, namespace, meta)
        };
        if meta.freshness == Freshness::Stale {
            read_barrier::check_read_only(&env, &script.statements)?;
        }
        Ok((script, env))
    }

    /// Returns the parsed statements of a request, and the namespace of their unqualified names.
    fn script(
        &self,
        request: &SqlRequest,
        handle: Option<&ScriptHandle>,
    ) -> Result<(Arc<Script>, Namespace), Error> {
        let catalog = self.state.engine.catalog();
        let public = catalog.public_schema();
        let name = (request.namespace_id.as_deref()).map(|name| public.resolve(name));
        if let Some(script) = handle.and_then(ScriptHandle::get::<Script>)
            && let Some(namespace) = script
                .namespace_if_cached_as(
                    name.unwrap_or(DEFAULT_NAMESPACE),
                    public,
                    &catalog,
                    &request.sql,
                )
                .cloned()
        {
            return Ok((script, namespace));
        }
        let namespace = match name {
            Some(name) => Namespace::new(name)?,
            None => Namespace::default_namespace(),
        };
        let params = request.params.as_deref().unwrap_or_default();
        let script = long_polls::parse(request.sql.len(), || {
            self.cache
                .script(&namespace, public, &catalog, &request.sql, params)
        })?;
        if let Some(handle) = handle {
            handle.set(&script);
        }
        Ok((script, namespace))
    }

    async fn open_stream(
        &self,
        caller: &Caller,
        request: &SqlRequest,
        meta: RequestMeta<'_>,
        timer: &mut StatementTimer<'_>,
    ) -> Result<RowStream, Error> {
        let (script, env) = self.open(caller, request, meta)?;
        script.check_shared_params(env.params)?;
        timer.begin(&script, 0);
        let [prepared] = script.statements.as_slice() else {
            return Err(Error::NotStreamable);
        };
        if self.state.engine.cluster().is_some() {
            read_barrier::pass(&env, prepared, meta.freshness).await?;
        }
        let (impersonated, statement) =
            users::unwrap_execute_as(&env, &prepared.parsed.statement).await?;
        let env = StatementEnv {
            caller: impersonated.as_ref().unwrap_or(caller),
            fallback_note: timer.fallback_note(),
            ..env
        };
        prepared.check_params(env.params)?;
        // A streamed result is an export, and cannot carry a notice. The listener also streams ordinary queries.
        if !env.meta.settings.is_postgres_listener || env.meta.settings.rejects_partial_reads {
            all_users::own_rows::check(&env, prepared, statement)?;
        }
        let selection = match statement {
            Statement::Select(query) => read::batches(&env, prepared, query).await?,
            Statement::Explain { .. } => read::explain::run(&env, prepared, statement).await?,
            Statement::Call(call) => routines::batches(&env, prepared, call).boxed().await?,
            _ => return Err(Error::NotStreamable),
        };
        let QueryStream {
            fields,
            schema,
            stream: batches,
        } = selection;
        let row_bytes_max = self.state.limits.streamed_row_bytes_max();
        let (unsent, user) = (self.state.unsent.clone(), env.caller.user.clone());
        // The listener encodes one part at a time, and keeps it until the client has read it.
        let mut memory = GrowingReservation::default();
        let batches = batches
            .map(move |batch| -> Result<_, Error> {
                let parts = json_encoding::split_batch(batch?, row_bytes_max)?;
                let largest = parts.iter().map(json_encoding::batch_bytes).max();
                memory.grow_to(&unsent, &user, largest.unwrap_or(0))?;
                Ok(parts)
            })
            .flat_map(|parts| match parts {
                Ok(parts) => stream::iter(parts.into_iter().map(Ok).collect::<Vec<_>>()),
                Err(error) => stream::iter(vec![Err(error.to_server_error())]),
            });
        Ok(RowStream {
            schema,
            fields,
            batches: Box::pin(batches),
        })
    }
}
