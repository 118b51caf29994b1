//! The environment in which a statement runs. The code for each kind of statement depends on this module, never the
//! reverse.

use std::fmt::{self, Display, Formatter};
use std::net::IpAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use kalam_backup::{Backups, Exports, UserRestores};
use kalam_engine::{
    Catalog, Engine, IdGenerator, Job, JobInfo, JobStatus, Permissions, Presence, ReadView,
    SchemaTransaction,
};
use kalam_link_core::http::SqlRequest;
use kalam_link_core::{DataType, Value};
use kalam_model::writer_record::WriterKey;
use kalam_model::{AuditRecord, Caller, ErrorCode, Namespace, Timestamp};
use kalam_query_runtime::context::running_queries::SQL_CHARS_MAX;
use kalam_query_runtime::context::statement_context::{CteResult, StatementContext};
use kalam_query_runtime::output::result::{self, EncodedColumns, StatementResult};
use kalam_query_runtime::output::row_writer::{DataRowEncoder, RowFormat, RowWriter};
use kalam_query_runtime::output::unsent_responses::UnsentResponses;
use kalam_query_runtime::resources::fair_budget::RequestReservation;
use kalam_query_runtime::{Error, Limits, QueryRunner, ResultBudget};
use kalam_routines::cache::RoutineCache;
use kalam_sql::routine_results::RoutineResults;
use kalam_sql::statement::IfExists;
use kalam_sql::{EvalContext, RoundedParams, ScanBudget, Zone};
use serde_json::Value as Json;
use tokio_util::task::TaskTracker;

use super::idempotency::RequestKey;
use super::impersonation_audit::{PendingAudit, RecentImpersonations};
use super::input_rows::InputRows;
use super::request_settings::RequestSettings;
use super::routine_context::{CatalogQueries, RoutineContext};
use super::row_locks::{LockTable, LockWait};
use super::script_handle::ScriptHandle;
use super::serial_budget::SerialBudget;
use super::write_batch::NewWriters;
use crate::request::transaction_counters::TransactionCounters;

/// The context of a request that is not part of its body. A value on which results depend belongs in its
/// [`RequestSettings`], which other nodes receive too.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestMeta<'a> {
    /// The `X-Request-ID` header, for the server log and the audit log.
    pub x_request_id: Option<&'a str>,
    pub client_ip: Option<IpAddr>,
    /// The origin for WebSocket URLs. Without it, URLs are relative to the request's URL.
    pub ws_origin: Option<WsOrigin<'a>>,
    /// The parameters that lost precision during parsing. See `rounded_params`.
    pub rounded: Option<&'a RoundedParams>,
    /// The rows of a request from [`InputRows::insert_into`]. Such a request always runs on this node.
    pub input_rows: Option<&'a Arc<InputRows>>,
    /// The number of the request, if it is a write of a `WriteBatch`. The executor sets it.
    pub writer: Option<&'a WriterKey>,
    /// The presence state of the WebSocket that carried the request, if any.
    pub presence: Option<&'a Arc<Presence>>,
    pub settings: RequestSettings,
    /// The encoder with which a single SELECT outside a transaction may return DataRow messages instead of JSON.
    pub data_rows: Option<&'a dyn DataRowEncoder>,
    /// The place in which a prepared statement remembers its parsed form.
    pub script: Option<&'a ScriptHandle>,
    pub freshness: Freshness,
    pub lock_wait: LockWait,
    /// A flag that is set before a write leaves the request's task. Until then, dropping the request writes no rows.
    pub is_committing: Option<&'a AtomicBool>,
    /// The memory of the request's syntax trees and plans. The executor sets it.
    pub memory: Option<&'a Arc<RequestReservation>>,
    /// A flag that is set before a statement waits for topic messages. The request's duration then does not reflect server
    /// latency, even if the request is cancelled.
    pub is_long_poll: Option<&'a AtomicBool>,
}

impl RequestMeta<'_> {
    fn deadline(&self, limits: &Limits) -> Instant {
        const WEEK: Duration = Duration::from_hours(7 * 24);
        if self.settings.is_untimed {
            Instant::now() + WEEK
        } else {
            limits.deadline()
        }
    }

    pub fn mark_long_poll(&self) {
        if let Some(flag) = self.is_long_poll {
            flag.store(true, Ordering::Relaxed);
        }
    }

    pub fn mark_committing(&self) {
        if let Some(flag) = self.is_committing {
            flag.store(true, Ordering::Relaxed);
        }
    }

    /// Lets the request be cancelled again, because its command was rejected.
    pub fn unmark_committing(&self) {
        if let Some(flag) = self.is_committing {
            flag.store(false, Ordering::Relaxed);
        }
    }
}

/// How a cluster member's state relates to the writes that were acknowledged before a request arrived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Freshness {
    /// The node may lack some of them, so a statement catches up before it reads.
    #[default]
    Unconfirmed,
    /// Like `Unconfirmed`, for a write that catches up only if it does not change the one row that it reads.
    Deferred,
    /// The node has caught up since the request arrived.
    Current,
    /// The request accepts the node's state as it is, and may only read.
    Stale,
}

impl Freshness {
    /// Interprets the result of `Executor::catch_up`.
    #[must_use]
    pub const fn after_catch_up(age: Option<Duration>) -> Self {
        match age {
            None => Self::Stale,
            Some(age) if age.is_zero() => Self::Current,
            Some(_) => Self::Unconfirmed,
        }
    }
}

/// The origin at which the client can open a WebSocket. It displays as `ws://host:port`.
#[derive(Clone, Copy, Debug)]
pub struct WsOrigin<'a> {
    /// The host, including the port unless it is the scheme's default.
    pub host: &'a str,
    /// Whether the client connects with TLS.
    pub is_secure: bool,
}

impl Display for WsOrigin<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_secure { "wss" } else { "ws" };
        write!(f, "{scheme}://{}", self.host)
    }
}

/// The state that all statements on a server share.
pub struct ExecutorState {
    pub engine: Arc<Engine>,
    pub backups: Arc<Backups>,
    pub limits: Limits,
    pub runner: Arc<QueryRunner>,
    pub ids: IdGenerator,
    /// Unset until the server has supplied a directory.
    pub exports: OnceLock<Arc<Exports>>,
    pub user_restores: UserRestores,
    /// The tasks of the jobs that can outlast their statements.
    pub job_tasks: TaskTracker,
    pub unsent: UnsentResponses,
    pub transactions: TransactionCounters,
    pub impersonations: RecentImpersonations,
    pub new_writers: NewWriters,
    pub serial_budget: SerialBudget,
    pub row_locks: Arc<LockTable>,
    pub routines: RoutineCache,
    /// Unset until the server has supplied the interpreter, which in turn needs the executor.
    pub catalog_queries: OnceLock<Weak<dyn CatalogQueries>>,
    /// The transaction that `engine` belongs to, if that is a private engine.
    pub schema_transaction: Option<Arc<SchemaTransaction>>,
}

impl ExecutorState {
    /// Returns the state for the statements of a schema transaction.
    #[must_use]
    pub fn private(&self, transaction: Arc<SchemaTransaction>) -> Self {
        let engine = Arc::clone(transaction.engine());
        Self {
            backups: Arc::clone(&self.backups),
            // A rollback to a savepoint uses the same sequence numbers for other rows.
            limits: Limits {
                result_cache_bytes: 0,
                ..self.limits.clone()
            },
            runner: self.runner.private(Arc::clone(&engine)),
            ids: IdGenerator::new(Arc::clone(&engine)),
            engine,
            exports: self.exports.clone(),
            user_restores: UserRestores::default(),
            job_tasks: self.job_tasks.clone(),
            unsent: self.unsent.clone(),
            transactions: TransactionCounters::default(),
            impersonations: RecentImpersonations::default(),
            new_writers: NewWriters::new(0),
            serial_budget: SerialBudget::default(),
            row_locks: Arc::default(),
            routines: RoutineCache::default(),
            catalog_queries: self.catalog_queries.clone(),
            schema_transaction: Some(transaction),
        }
    }
}

/// The environment of one statement: its caller, namespace, parameters, time, deadline and result budget.
#[derive(Clone)]
pub struct StatementEnv<'a> {
    pub state: &'a ExecutorState,
    pub caller: &'a Caller,
    pub namespace: Namespace,
    /// The text of the statement.
    pub sql: &'a str,
    pub params: &'a [Json],
    pub now: Timestamp,
    /// The source of generated ids, which an interactive transaction records.
    pub ids: &'a IdGenerator,
    /// The pinned read view, if several reads must see the same state, as in a transaction.
    pub read_view: Option<ReadView>,
    /// Whether the read view includes the writes of a transaction's earlier statements.
    pub has_pending_writes: bool,
    /// The rows that the earlier writes of the statement's WITH clause have returned.
    pub cte_results: &'a [CteResult],
    /// The messages of a schedule's run, which the statements of its routines can read too.
    pub batch: Option<&'a CteResult>,
    pub deadline: Instant,
    pub result_budget: ResultBudget,
    pub meta: RequestMeta<'a>,
    pub pending_audit: Option<&'a PendingAudit>,
    /// Whether another node of the cluster sent the statement, which is then not forwarded again.
    pub is_forwarded: bool,
    pub fallback_note: Option<&'a FallbackNote>,
    /// The notices of a utility statement that its parts have added with [`Self::notify`].
    pub notices: Option<&'a parking_lot::Mutex<Vec<String>>>,
    pub routines: RoutineContext,
    /// The results of the stored functions that the query calls for each row.
    pub routine_results: Option<&'a Arc<RoutineResults>>,
}

/// The reason why the current statement's last query has needed the planner, for the slow-query log.
pub type FallbackNote = parking_lot::Mutex<Option<String>>;

impl<'a> StatementEnv<'a> {
    /// Creates an environment without a statement.
    #[inline]
    pub fn new(
        state: &'a ExecutorState,
        caller: &'a Caller,
        namespace: Namespace,
        meta: RequestMeta<'a>,
    ) -> Self {
        Self {
            state,
            caller,
            namespace,
            sql: "",
            params: &[],
            now: Timestamp::now(),
            ids: &state.ids,
            read_view: None,
            has_pending_writes: false,
            cte_results: &[],
            batch: None,
            deadline: meta.deadline(&state.limits),
            result_budget: ResultBudget::new(&state.limits),
            meta,
            pending_audit: None,
            is_forwarded: false,
            fallback_note: None,
            notices: None,
            routines: RoutineContext::default(),
            routine_results: None,
        }
    }

    /// Adds a notice to the result of a utility statement, unless an earlier attempt of the statement has added it.
    pub fn notify(&self, notice: String) {
        if let Some(mut notices) = self.notices.map(parking_lot::Mutex::lock)
            && !notices.contains(&notice)
        {
            notices.push(notice);
        }
    }

    /// Returns the value of `NOW()`. Policies and expiry use the statement's own time instead.
    fn transaction_start(&self) -> Timestamp {
        self.meta.settings.transaction_start.unwrap_or(self.now)
    }

    /// Resets the time and the deadline for the next statement.
    pub fn restart(&mut self) {
        self.now = Timestamp::now();
        self.deadline = self.meta.deadline(&self.state.limits);
    }

    /// Returns the size of the statement's text and input rows.
    pub fn input_bytes(&self) -> usize {
        let rows = self.meta.input_rows;
        self.sql.len() + rows.map_or(0, |rows| rows.size().memory_bytes())
    }

    #[inline]
    pub const fn time_zone(&self) -> Zone {
        self.meta.settings.time_zone
    }

    /// Returns the statement's inputs for the planner.
    pub fn context(&self) -> StatementContext {
        self.context_at(self.read_view())
    }

    pub fn context_at(&self, read_view: ReadView) -> StatementContext {
        StatementContext {
            namespace: self.namespace.clone(),
            is_postgres_listener: self.meta.settings.is_postgres_listener,
            time_zone: self.time_zone(),
            sql: self.sql.chars().take(SQL_CHARS_MAX).collect(),
            x_request_id: self.meta.x_request_id.map(str::to_owned),
            client_ip: self.meta.client_ip,
            params: self.params.to_vec(),
            rounded: self.meta.rounded.cloned(),
            now: self.now,
            transaction_start: self.transaction_start(),
            ids: self.ids.clone(),
            read_view,
            cte_results: self.cte_results.to_vec(),
            batch: self.batch.cloned(),
            routine_results: self.routine_results.cloned(),
            memory: self.meta.memory.cloned(),
            deadline: self.deadline,
        }
    }

    pub fn note_fallback(&self, reason: &impl Display) {
        if let Some(note) = self.fallback_note {
            *note.lock() = Some(reason.to_string());
        }
    }

    /// Returns the pinned read view, or a new view of the current state.
    pub fn read_view(&self) -> ReadView {
        let read_view = self.read_view.clone();
        read_view.unwrap_or_else(|| ReadView::now(&self.state.engine))
    }

    /// Returns the caller's permissions in the given read view.
    pub fn permissions<'m>(&'m self, read_view: &'m ReadView) -> Permissions<'m> {
        read_view.permissions(self.state.engine.policy_cache(), self.caller)
    }

    pub fn catalog(&self) -> Arc<Catalog> {
        match &self.read_view {
            Some(read_view) => Arc::clone(&read_view.catalog),
            None => self.state.engine.catalog(),
        }
    }

    /// Returns the context for compiled expressions that cannot fall back to the planner, which get a large scan
    /// budget.
    pub fn eval(&self) -> EvalContext<'a> {
        self.eval_within(ScanBudget::LARGE)
    }

    /// Returns a context in which compiled expressions may scan `scan_bytes` bytes of text in total.
    pub fn eval_within(&self, scan_bytes: usize) -> EvalContext<'a> {
        EvalContext {
            now: self.transaction_start(),
            user: &self.caller.user,
            params: self.params,
            rounded: self.meta.rounded,
            ids: self.ids,
            routine_results: self.routine_results,
            budget: ScanBudget::new(scan_bytes),
        }
    }

    /// Returns a writer for the rows of a result, in the format that the request prefers.
    #[inline]
    pub fn row_writer<'w>(
        &'w self,
        columns: &'w EncodedColumns,
        expected_rows: usize,
    ) -> RowWriter<'w> {
        let format = match self.meta.data_rows {
            Some(encoder) if encoder.accepts(columns) => RowFormat::DataRows(encoder),
            _ => RowFormat::Json(self.meta.settings.bytes),
        };
        let user = &self.caller.user;
        let (budget, unsent) = (self.result_budget, &self.state.unsent);
        RowWriter::new(user, columns, format, budget, unsent, expected_rows)
    }

    pub fn message(&self, text: impl Into<String>) -> StatementResult {
        result::message(&self.caller.user, text)
    }

    pub fn rows(&self, columns: &[(&str, DataType)], rows: &[Vec<Value>]) -> StatementResult {
        result::rows(&self.caller.user, result::fields(columns), rows)
    }

    /// Returns the result of `DROP … [IF EXISTS]`.
    pub fn dropped(
        &self,
        what: &str,
        if_exists: IfExists,
        outcome: Result<(), kalam_engine::Error>,
    ) -> Result<StatementResult, Error> {
        match outcome {
            Ok(()) => Ok(self.message(format!("{what} dropped"))),
            Err(kalam_engine::Error::NotFound { .. }) if if_exists == IfExists::Ignore => {
                Ok(self.message(format!("{what} not found")))
            }
            Err(error) => Err(error.into()),
        }
    }

    pub fn timeout(&self) -> Error {
        Error::Timeout {
            limit_ms: self.state.limits.statement_timeout_ms,
        }
    }

    /// Fails if the statement's deadline has passed.
    pub fn check_time(&self) -> Result<(), Error> {
        if Instant::now() > self.deadline {
            Err(self.timeout())
        } else {
            Ok(())
        }
    }

    /// Checks the deadline after a row that was expensive to evaluate, such as one with `repeat('x', 1000000)`.
    /// `context` comes from [`eval`](Self::eval). A cheap row does not pay for reading the clock.
    pub fn check_time_after(&self, context: &EvalContext<'_>) -> Result<(), Error> {
        const CHEAP_BYTES_MAX: usize = 64 << 10;
        if ScanBudget::LARGE - context.budget.remaining() > CHEAP_BYTES_MAX {
            return self.check_time();
        }
        Ok(())
    }

    /// Awaits `future`, or fails at the statement's deadline.
    pub async fn with_deadline<T>(&self, future: impl Future<Output = T>) -> Result<T, Error> {
        tokio::time::timeout_at(self.deadline.into(), future)
            .await
            .map_err(|_| self.timeout())
    }

    /// Awaits a row read under the deadline. A timer is only created if the read has to wait for a file.
    #[inline]
    pub async fn read_with_deadline<T, E: Into<Error>>(
        &self,
        read: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Error> {
        let mut read = pin!(read);
        if let Some(done) = read.as_mut().now_or_never() {
            return done.map_err(Into::into);
        }
        Box::pin(self.with_deadline(read))
            .await?
            .map_err(Into::into)
    }

    /// Runs `work` on a blocking thread, under the deadline.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, kalam_store::Error> + Send + 'static,
    ) -> Result<T, Error> {
        Ok(self
            .with_deadline(tokio::task::spawn_blocking(work))
            .await?
            .map_err(Error::library)??)
    }

    /// Waits for a job, and succeeds only if the job completes. A job that outlasts the deadline, or is waiting for its
    /// storage, continues in the background.
    pub async fn wait_for_job(&self, job: &Job) -> Result<JobInfo, Error> {
        let info = self
            .with_deadline(job.settled())
            .await
            .unwrap_or_else(|_| job.info());
        let (code, state) = match (info.status, &info.error) {
            (JobStatus::Completed, _) => return Ok(info),
            (JobStatus::Cancelled, _) => (ErrorCode::SqlExecutionError, "was cancelled".to_owned()),
            // Only administrators may see a storage's error response.
            (JobStatus::Retrying, Some((code, _))) if !self.caller.role.is_admin() => (
                *code,
                "is waiting for its storage and will retry".to_owned(),
            ),
            (_, Some((code, _))) if !self.caller.role.is_admin() => (*code, "failed".to_owned()),
            (JobStatus::Failed, Some((code, cause))) => (*code, format!("failed: {cause}")),
            (JobStatus::Retrying, Some((code, cause))) => {
                (*code, format!("is waiting and will retry: {cause}"))
            }
            _ => (
                ErrorCode::StatementTimeout,
                format!("is still running, but {}", self.timeout()),
            ),
        };
        Err(Error::Job {
            id: info.id,
            code,
            state,
        })
    }

    /// Returns the idempotency key for a statement of the request, if the request has an id or a number.
    pub fn request_key(
        &self,
        request: &SqlRequest,
        part: Option<usize>,
        text: &str,
    ) -> Result<Option<RequestKey>, Error> {
        let writer = self.meta.writer.cloned();
        let Some(id) = &request.request_id else {
            return Ok(writer.map(|writer| RequestKey::of_writer(self.caller, writer)));
        };
        let namespace = self.namespace.as_str();
        let mut key = RequestKey::new(self.caller, id, part, text, namespace, self.params)?;
        key.hash ^= self.meta.input_rows.map_or(0, |rows| rows.hash);
        Ok(Some(RequestKey { writer, ..key }))
    }

    /// Runs a change that is one command, which commits together with its audit record. See [`kalam_engine::audited`].
    pub fn audited<F: Future>(
        &self,
        action: &str,
        target: &str,
        change: F,
    ) -> impl Future<Output = F::Output> + use<'a, F> {
        kalam_engine::audited(self.audit_record(action, target, "success"), change)
    }

    /// Runs steps whose outcome is known only later. Their first command commits together with a record of the attempt.
    pub fn audited_steps<F: Future>(
        &self,
        action: &str,
        target: &str,
        steps: F,
    ) -> impl Future<Output = F::Output> + use<'a, F> {
        kalam_engine::audited(self.audit_record(action, target, AuditRecord::BEGUN), steps)
    }

    /// Runs an action that takes effect outside the database. The attempt is recorded first, and a success afterwards.
    pub async fn audited_ahead<T>(
        &self,
        action: &str,
        target: &str,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.audit(action, target, AuditRecord::BEGUN).await?;
        let output = work.await?;
        self.audit(action, target, "success").await?;
        Ok(output)
    }

    /// Writes an audit record by itself. It must not be the only record of an earlier change, because the statement can be
    /// cancelled in between.
    pub async fn audit(&self, action: &str, target: &str, result: &str) -> Result<(), Error> {
        let record = self.audit_record(action, target, result);
        match self.state.engine.audit(record).await {
            // `NoLeader` would tell the client that the statement had no effect, but only its record is missing.
            Err(kalam_engine::Error::NoLeader) => Err(kalam_engine::Error::OutcomeUnknown.into()),
            audited => Ok(audited?),
        }
    }

    /// Creates an audit record. Inside EXECUTE AS USER, the record names both users.
    pub fn audit_record(&self, action: &str, target: &str, result: &str) -> AuditRecord {
        let as_user = self
            .caller
            .actor
            .is_some()
            .then(|| self.caller.user.clone());
        AuditRecord {
            at: self.now,
            actor: self
                .caller
                .actor
                .as_ref()
                .unwrap_or(&self.caller.user)
                .clone(),
            as_user,
            action: action.to_owned(),
            target: target.to_owned(),
            result: result.to_owned(),
            details: None,
            request_id: self.meta.x_request_id.map(str::to_owned),
            address: self.meta.client_ip.map(|address| address.to_string()),
        }
    }
}
