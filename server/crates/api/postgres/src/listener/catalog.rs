//! Runs catalog queries on blocking threads, with the objects that the caller may see.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use kalam_engine::Catalog;
use kalam_engine::cluster::BoxFuture;
use kalam_executor::{CatalogQueries, ExecutorState, VisibleSchema};
use kalam_model::{Caller, ErrorCode, IndexDef, Namespace, Role, ServerError, Timestamp, UserId};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::advisory_locks::HeldLocks;
use super::client::{after, statement_timeout};
use super::rows::Rows;
use super::{Context, internal_error, query_error};
use crate::catalog::{
    CatalogQuery, LockKey, LockRequest, Schema, Session, Table, View, system_relations,
};
use crate::protocol::error::sqlstate;
use crate::protocol::parameters::Parameter;
use crate::protocol::settings::{Scope, Settings};
use crate::protocol::types::Column;
use crate::protocol::{Error, Type};

/// The number of catalog queries that run concurrently, each for another account. They divide the query memory.
const THREADS: usize = 4;
/// The pause between two attempts to take an advisory lock.
const LOCK_PAUSE: Duration = Duration::from_millis(50);

/// A catalog query with the state of its connection.
pub(super) struct CatalogRequest {
    pub query: Arc<CatalogQuery>,
    pub values: Vec<Option<String>>,
    pub caller: Caller,
    pub namespace: Option<String>,
    pub settings: Settings,
    pub locks: Option<Arc<HeldLocks>>,
    pub pid: i32,
    /// The DDL that the query has queued, or `None` if it may not queue any.
    pub queued: Option<Vec<String>>,
}

impl CatalogRequest {
    fn account(&self) -> UserId {
        self.caller
            .actor
            .as_ref()
            .unwrap_or(&self.caller.user)
            .clone()
    }
}

/// The objects that a role sees, and the catalog that they come from.
type CachedSchema = (Weak<Catalog>, Arc<VisibleSchema>);

/// The threads and the cached inputs of catalog queries.
pub(super) struct CatalogRunner {
    threads: Arc<Semaphore>,
    turns: Mutex<HashMap<UserId, Arc<Semaphore>>>,
    /// A cache, because the columns of each view have to be planned.
    schemas: Mutex<BTreeMap<Role, CachedSchema>>,
}

/// Returns the parameter types and the result columns of a query.
pub(super) fn describe(
    query: &CatalogQuery,
    parameters: &[Parameter],
) -> Result<(Vec<Type>, Vec<Column>), Error> {
    query.describe(&Vec::from_iter(
        parameters
            .iter()
            .map(|parameter| Some(parameter.pg_type.clone())),
    ))
}

impl CatalogRunner {
    pub fn new() -> Self {
        Self {
            threads: Arc::new(Semaphore::new(THREADS)),
            turns: Mutex::default(),
            schemas: Mutex::default(),
        }
    }

    /// Returns the result and the request, whose state the query may have changed. Dropping the future stops the thread.
    pub async fn run(
        &self,
        context: &Context,
        state: &ExecutorState,
        request: CatalogRequest,
        parameters: &[Parameter],
    ) -> Result<(Rows, CatalogRequest), Error> {
        let account = request.account();
        let (types, columns) = describe(&request.query, parameters)?;
        let (rows, request) = self.run_on_thread(context, state, request, types).await?;
        let bytes = rows
            .iter()
            .flatten()
            .map(|value| size_of_val(value) + value.as_ref().map_or(0, String::len))
            .sum();
        let unsent = context.runner.executor.reserve_response(&account, bytes)?;
        context.runner.metrics.statements_done(1);
        Ok((Rows::text(columns, rows, unsent), request))
    }

    async fn run_on_thread(
        &self,
        context: &Context,
        state: &ExecutorState,
        request: CatalogRequest,
        types: Vec<Type>,
    ) -> Result<(Vec<Vec<Option<String>>>, CatalogRequest), Error> {
        let deadline = Instant::now() + Duration::from_millis(context.limits.statement_timeout_ms);
        let account = request.account();
        let permits = tokio::time::timeout_at(deadline, self.wait_for_thread(&account))
            .await
            .map_err(|_| statement_timeout())??;
        let schema = self.schema(state, &request, account).await?;
        let (query, values) = (Arc::clone(&request.query), request.values.clone());
        let mut session = QuerySession {
            request,
            deadline,
            now: Timestamp::now(),
            permits: Some(permits),
            dropped: CancellationToken::new(),
        };
        let _stop = session.dropped.clone().drop_guard();
        let memory_bytes = (context.limits.query_memory_bytes / THREADS as u64) as usize;
        let running = tokio::task::spawn_blocking(move || {
            let rows = query.run(&schema, &mut session, &types, &values, memory_bytes)?;
            Ok::<_, Error>((rows, session.request))
        });
        running
            .await
            .map_err(|_| internal_error("a catalog query panicked"))?
    }

    async fn wait_for_thread(&self, account: &UserId) -> Result<[OwnedSemaphorePermit; 2], Error> {
        let turn = {
            let mut turns = self.turns.lock();
            turns.retain(|_, turn| Arc::strong_count(turn) > 1);
            Arc::clone(
                turns
                    .entry(account.clone())
                    .or_insert_with(|| Arc::new(Semaphore::new(1))),
            )
        };
        let turn = turn.acquire_owned().await.map_err(internal_error)?;
        Ok([
            turn,
            Arc::clone(&self.threads)
                .acquire_owned()
                .await
                .map_err(internal_error)?,
        ])
    }

    async fn schema(
        &self,
        state: &ExecutorState,
        request: &CatalogRequest,
        session_user: UserId,
    ) -> Result<Schema, Error> {
        state
            .engine
            .catch_up(Duration::ZERO)
            .await
            .map_err(|error| query_error(error.into()))?;
        let (caller, catalog) = (&request.caller, state.engine.catalog());
        let cached = self.schemas.lock().get(&caller.role).cloned();
        let visible = match cached {
            Some((source, visible)) if source.as_ptr() == Arc::as_ptr(&catalog) => visible,
            _ => Arc::new(
                VisibleSchema::of(state, caller)
                    .await
                    .map_err(query_error)?,
            ),
        };
        self.schemas.lock().insert(
            caller.role,
            (Arc::downgrade(&catalog), Arc::clone(&visible)),
        );
        let public = catalog.public_schema();
        let current_namespace = match request.namespace.as_deref() {
            Some(name) => Namespace::new(public.resolve(name)).map_err(kalam_sql::Error::from)?,
            None => Namespace::default_namespace(),
        };
        let tables = visible.tables.iter().map(|table| Table {
            def: Arc::clone(&table.def),
            indexes: table
                .indexes
                .iter()
                .map(|index| IndexDef::clone(index))
                .collect(),
        });
        let views = visible.views.iter().map(|(def, fields)| View {
            def: Arc::clone(def),
            columns: fields.clone(),
        });
        Ok(Schema {
            caller: caller.clone(),
            session_user,
            namespaces: visible.namespaces.clone(),
            current_namespace,
            default_is_public: public == kalam_sql::PublicSchema::Alias,
            tables: tables.collect(),
            views: views.collect(),
            routines: catalog
                .routines()
                .filter(|def| caller.may_call(def))
                .cloned()
                .collect(),
        })
    }
}

impl CatalogQueries for Context {
    fn has_column(&self, relation: &kalam_model::TableId, column: &str) -> bool {
        let parts = [relation.namespace.to_string(), relation.name.to_string()];
        system_relations::find(&parts)
            .or_else(|| system_relations::find(&parts[1..]))
            .is_some_and(|found| found.columns.iter().any(|own| own.name == column))
    }

    fn is_true<'a>(
        &'a self,
        state: &'a ExecutorState,
        caller: &'a Caller,
        namespace: &'a Namespace,
        sql: &'a str,
    ) -> BoxFuture<'a, Result<bool, ServerError>> {
        let evaluating = async move {
            let query = CatalogQuery::new(sql);
            let (types, columns) = query.describe(&[])?;
            if columns.iter().any(|column| column.pg_type != Type::BOOL) {
                return Err(Error::new(
                    sqlstate::DATATYPE_MISMATCH,
                    "the condition must have the type boolean",
                ));
            }
            let request = CatalogRequest {
                query: Arc::new(query),
                values: Vec::new(),
                // The cached schemas depend only on the role.
                caller: Caller {
                    routine: None,
                    ..caller.clone()
                },
                namespace: Some(namespace.to_string()),
                settings: Settings::default(),
                locks: None,
                pid: 0,
                queued: None,
            };
            let (rows, _) = self
                .catalog
                .run_on_thread(self, state, request, types)
                .await?;
            Ok(rows == [[Some("t".to_owned())]])
        };
        Box::pin(async move { evaluating.await.map_err(server_error) })
    }
}

/// Converts an error. Limits and unavailability keep their codes, so that no exception block catches them.
fn server_error(error: Error) -> ServerError {
    let field = |tag| {
        Some(
            error
                .details
                .fields
                .iter()
                .find(|one| one.0 == tag)?
                .1
                .clone(),
        )
    };
    let own_code = field(b'R').and_then(|name| serde_json::from_value(name.into()).ok());
    let code = own_code.unwrap_or(match error.code {
        sqlstate::QUERY_CANCELED => ErrorCode::StatementTimeout,
        sqlstate::PROGRAM_LIMIT_EXCEEDED => ErrorCode::StatementTooLarge,
        sqlstate::FEATURE_NOT_SUPPORTED => ErrorCode::Unsupported,
        _ => ErrorCode::SqlExecutionError,
    });
    let mut converted = ServerError::new(code, &error.message);
    converted.hint = field(b'H');
    converted.fields.sqlstate = Some(error.code.to_owned());
    converted
}

/// The connection, as the functions of a running catalog query see it.
struct QuerySession {
    request: CatalogRequest,
    deadline: Instant,
    now: Timestamp,
    permits: Option<[OwnedSemaphorePermit; 2]>,
    dropped: CancellationToken,
}

impl QuerySession {
    /// Waits for a lock. Only the connection's own timeouts apply, because a migration can take longer than a statement.
    fn wait_for_lock(
        &mut self,
        locks: &Arc<HeldLocks>,
        key: LockKey,
        scope: Scope,
    ) -> Result<bool, Error> {
        // The holder needs a thread to release the lock.
        self.permits = None;
        let (started, timeout) = (
            Instant::now(),
            after(self.request.settings.timeout("lock_timeout")),
        );
        while !Handle::current().block_on(locks.try_lock(key, scope, &self.dropped))? {
            if self.dropped.is_cancelled()
                || timeout.is_some_and(|timeout| Instant::now() >= timeout)
            {
                return Err(Error::new(
                    sqlstate::LOCK_NOT_AVAILABLE,
                    "canceling statement due to lock timeout",
                ));
            }
            std::thread::sleep(LOCK_PAUSE);
        }
        self.deadline += started.elapsed();
        Ok(true)
    }
}

impl Session for QuerySession {
    fn setting(&self, name: &str) -> Option<String> {
        self.request
            .settings
            .get(name)
            .ok()
            .map(|(_, value)| value.to_owned())
    }

    fn settings(&self) -> Vec<(String, String)> {
        self.request
            .settings
            .all()
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect()
    }

    fn set_setting(&mut self, name: &str, value: &str, scope: Scope) -> Result<(), Error> {
        self.request.settings.set(name, Some(value), scope)
    }

    fn now(&self) -> Timestamp {
        self.now
    }

    fn backend_pid(&self) -> i32 {
        self.request.pid
    }

    fn advisory_lock(&mut self, request: LockRequest) -> Result<bool, Error> {
        let runtime = Handle::current();
        // Connection pools release all locks, whatever their role is.
        let is_allowed =
            self.request.caller.role.is_admin() || matches!(request, LockRequest::UnlockAll);
        match (self.request.locks.clone().filter(|_| is_allowed), request) {
            (None, LockRequest::UnlockAll) => Ok(true),
            (None, _) => Err(Error::new(
                sqlstate::INSUFFICIENT_PRIVILEGE,
                "permission denied: advisory locks need the role dba",
            )),
            (Some(locks), LockRequest::Lock(key, scope)) => self.wait_for_lock(&locks, key, scope),
            (Some(locks), LockRequest::TryLock(key, scope)) => {
                runtime.block_on(locks.try_lock(key, scope, &self.dropped))
            }
            (Some(locks), LockRequest::Unlock(key)) => {
                // A lock that was taken several times is released as often.
                let mut is_first = true;
                Ok(runtime.block_on(locks.release(|held, scope| {
                    (held, scope) == (key, Scope::Session) && std::mem::take(&mut is_first)
                })))
            }
            (Some(locks), LockRequest::UnlockAll) => {
                Ok(runtime.block_on(locks.release(|_, scope| scope == Scope::Session)))
            }
        }
    }

    fn run_after_query(&mut self, sql: String) -> Result<(), Error> {
        let Some(queued) = &mut self.request.queued else {
            return Err(Error::unsupported("setval in a DO block"));
        };
        queued.push(sql);
        Ok(kalam_sql::Error::check_count(
            queued.len(),
            kalam_sql::STATEMENTS_MAX,
            "calls of setval in one query",
        )?)
    }

    fn check_interrupt(&self) -> Result<(), Error> {
        if self.dropped.is_cancelled() || Instant::now() >= self.deadline {
            return Err(statement_timeout());
        }
        Ok(())
    }
}
