//! Executes the live queries that cannot be evaluated one row at a time, such as joins and aggregates. The engine's
//! derived feeds decide when a query runs, and send the differences between its results.

mod counters;
mod plan;
mod result_columns;
mod row_identity;

use std::sync::Arc;
use std::time::Instant;

use kalam_engine::ReadView;
use kalam_engine::cluster::BoxFuture;
use kalam_engine::live::{DerivedFailure, DerivedQuery, FailureCause, QueryRows, QuerySources};
use kalam_engine::statement_log::{LogEntry, Operation, redacted};
use kalam_link_core::ErrorCode;
use kalam_link_core::message::LiveErrorCode;
use kalam_model::{Caller, Change, Namespace};
use kalam_query_runtime::Error;
use kalam_query_runtime::names::query_sources;
use kalam_sql::{LiveSelect, ast};
use kalam_store::Snapshot;
use serde_json::Value as Json;

use crate::request::statement_env::{ExecutorState, RequestMeta, StatementEnv};
use plan::LivePlan;

/// Lets the engine start subscriptions to such queries.
pub fn serve(state: &Arc<ExecutorState>) {
    // Use a weak reference to avoid a cycle: the executor holds the engine, which stores this callback.
    let weak = Arc::downgrade(state);
    let callback = move |caller: &Caller, select: LiveSelect, params: &[Json]| {
        let state = weak.upgrade();
        let state = state.ok_or(Error::Engine(kalam_engine::Error::ShuttingDown));
        state
            .and_then(|state| prepare(state, caller, select, params))
            .map_err(|error| failure(&error, Stage::Planning))
    };
    let live = state.engine.live();
    live.register_derived_queries(Box::new(callback));
}

/// Checks that a query can be live, and returns the SQL for a subscribe message, which has no namespace of its own.
pub async fn checked_sql(env: &StatementEnv<'_>, query: &ast::Query) -> Result<String, Error> {
    query_sources::resolve(&env.catalog(), env.caller, &env.namespace, query)?;
    LivePlan::new(env, query).await?;
    let namespace = ast::Ident::with_quote('"', env.namespace.as_str());
    let sql = kalam_sql::canonical_query(query);
    Ok(format!("USE {namespace}; {sql}"))
}

fn prepare(
    state: Arc<ExecutorState>,
    caller: &Caller,
    select: LiveSelect,
    params: &[Json],
) -> Result<(QuerySources, Box<dyn DerivedQuery>), Error> {
    let namespace = match &select.namespace {
        Some(name) => Namespace::new(name)?,
        None => Namespace::default_namespace(),
    };
    let sql = kalam_sql::canonical_query(&select.query);
    let catalog = state.engine.catalog();
    let sources = query_sources::resolve(&catalog, caller, &namespace, &select.query)?;
    select.check_parameter_count(params.len())?;
    let query: Box<dyn DerivedQuery> = Box::new(ReExecutedQuery {
        state,
        namespace,
        sql,
        params: params.to_vec(),
        progress: Progress::Parsed(select.query),
    });
    Ok((sources, query))
}

/// The query of one derived feed.
struct ReExecutedQuery {
    state: Arc<ExecutorState>,
    namespace: Namespace,
    /// The text that `system.queries` shows.
    sql: String,
    params: Vec<Json>,
    progress: Progress,
}

/// The form of a query. Planning can be slow, so it is part of the first execution and waits for the user's turn.
enum Progress {
    Parsed(Box<ast::Query>),
    Planned(Box<LivePlan>),
}

/// The step in which a query failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Planning,
    Execution,
}

impl ReExecutedQuery {
    async fn execute(
        &mut self,
        caller: &Caller,
        snapshot: Snapshot,
    ) -> Result<QueryRows, DerivedFailure> {
        let state = &*self.state;
        let catalog = state.engine.catalog();
        let env = StatementEnv {
            sql: &self.sql,
            params: &self.params,
            read_view: Some(ReadView { snapshot, catalog }),
            ..StatementEnv::new(
                state,
                caller,
                self.namespace.clone(),
                RequestMeta::default(),
            )
        };
        loop {
            match &mut self.progress {
                Progress::Parsed(query) => {
                    let plan = LivePlan::new(&env, query).await;
                    let plan = plan.map_err(|error| failure(&error, Stage::Planning))?;
                    self.progress = Progress::Planned(Box::new(plan));
                }
                Progress::Planned(plan) => {
                    let rows = plan.run(&env).await;
                    return rows.map_err(|error| failure(&error, Stage::Execution));
                }
            }
        }
    }
}

impl DerivedQuery for ReExecutedQuery {
    fn run<'a>(
        &'a mut self,
        caller: &'a Caller,
        snapshot: Snapshot,
    ) -> BoxFuture<'a, Result<QueryRows, DerivedFailure>> {
        Box::pin(async move {
            let started = Instant::now();
            let result = self.execute(caller, snapshot).await;
            let (engine, took) = (&self.state.engine, started.elapsed());
            if let Ok(QueryRows { rows, .. }) = &result {
                let totals = engine
                    .statement_totals()
                    .of(Operation::ReExecution, &self.sql);
                totals.add(took, rows.len() as u64);
            }
            if engine.statement_log().is_slow(took) {
                engine.statement_log().push(LogEntry {
                    sql: Some(redacted(&self.sql)),
                    code: result
                        .as_ref()
                        .err()
                        .map(|failure| failure.code.as_str().to_owned()),
                    slow: Some(took),
                    ..LogEntry::new(Operation::ReExecution, Some(&caller.user))
                });
            }
            result
        })
    }

    fn update(&mut self, changes: &[Arc<Change>]) -> Option<QueryRows> {
        match &mut self.progress {
            Progress::Planned(plan) => plan.update(changes, &self.params, &self.state.ids),
            Progress::Parsed(_) => None,
        }
    }
}

/// Converts an error for the WebSocket. The message repeats the hint, because some clients show only the message.
fn failure(error: &Error, stage: Stage) -> DerivedFailure {
    let cause = match error {
        Error::Killed | Error::Evicted | Error::QueryMemory { .. } | Error::SpillSpace { .. } => {
            FailureCause::User
        }
        _ if error.code() == ErrorCode::StatementTimeout => FailureCause::Timeout,
        _ if error.code() == ErrorCode::Conflict => FailureCause::OldSnapshot,
        _ => FailureCause::Query,
    };
    let error = error.to_server_error();
    let code = match error.code {
        ErrorCode::TableNotFound => LiveErrorCode::NotFound,
        ErrorCode::PermissionDenied => LiveErrorCode::Unauthorized,
        ErrorCode::Unsupported => LiveErrorCode::Unsupported,
        ErrorCode::InvalidSql | ErrorCode::InvalidInput | ErrorCode::InvalidParameter => {
            LiveErrorCode::InvalidSql
        }
        ErrorCode::SqlExecutionError
            if stage == Stage::Planning && cause == FailureCause::Query =>
        {
            LiveErrorCode::InvalidSql
        }
        _ => LiveErrorCode::SubscriptionFailed,
    };
    // A hidden view must have the same message as a missing table, for which the engine suggests no name (I8).
    let hint = error.hint.filter(|_| code != LiveErrorCode::NotFound);
    let message = match &hint {
        Some(hint) => format!("{}: {hint}", error.message),
        None => error.message,
    };
    DerivedFailure {
        code,
        message,
        hint,
        cause,
    }
}
