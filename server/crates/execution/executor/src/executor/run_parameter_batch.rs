//! Runs one statement for many rows of parameters. `commit::independent` commits them.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use kalam_engine::cluster::{Call, PERMISSIONS_AGE_MAX, Target, UserRows};
use kalam_link_core::http::SqlRequest;
use kalam_model::{Caller, RaftGroup, Role, ServerError, UserId};
use kalam_query::prepared::dml_plan::{PlanKind, ValueSource};
use kalam_query::prepared::statement_cache::{Prepared, Script};
use kalam_query::request::long_polls;
use kalam_query::request::request_settings::RequestSettings;
use kalam_query::request::statement_env::{FallbackNote, RequestMeta, StatementEnv};
use kalam_query_runtime::Error;
use kalam_sql::RoundedParams;
use kalam_sql::statement::Statement;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tokio::runtime::Handle;

use super::Executor;
use crate::statements::commit::independent;
use crate::statements::dml::{self, Step};
use crate::statements::users;

/// The number of failed rows that a batch logs. A whole batch would displace all other failed statements.
const LOGGED_ROWS_MAX: usize = 16;

/// An authenticated request to run a statement once per row of parameters.
#[derive(Serialize, Deserialize)]
pub struct ParameterBatch {
    pub caller: Caller,
    /// The statement, without parameters.
    pub request: SqlRequest,
    pub rows: Vec<Vec<Json>>,
    /// The rounded parameters of each row. It may be empty if there are none.
    pub rounded: Vec<Option<RoundedParams>>,
    pub x_request_id: String,
    pub client_ip: IpAddr,
    pub settings: RequestSettings,
}

/// The outcome of a [`ParameterBatch`], with one element per row.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RowOutcomes {
    /// The numbers of changed rows. `None` marks a row that has not run.
    Counts(Vec<Option<u64>>),
    /// Nothing has run, because the rows belong to several groups. A response would have to wait for the slowest group.
    Groups(Vec<RaftGroup>),
}

impl Call for ParameterBatch {
    const NAME: &'static str = "run_batch";
    type Response = Result<RowOutcomes, ServerError>;
}

/// The sender of a batch. A batch is routed at most once.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sender {
    Client,
    Member,
}

impl Executor {
    /// Runs the rows independently, in no particular order. After an error, any of them may have committed.
    pub fn execute_batch<'a>(
        &'a self,
        batch: &'a ParameterBatch,
    ) -> BoxFuture<'a, Result<RowOutcomes, Error>> {
        Box::pin(async move {
            let mut script = None;
            let outcomes = self.run_batch(batch, Sender::Client, &mut script).await;
            if let Err(error) = &outcomes {
                self.log_failed_row(batch, 0, script.as_deref(), &error.to_server_error());
            }
            outcomes
        })
    }

    /// Starts to accept the batches of other nodes, if this node is a cluster member.
    pub(super) fn serve_routed_batches(&self) {
        let Some(cluster) = self.state.engine.cluster() else {
            return;
        };
        let executor = self.clone();
        cluster.serve(Handle::current(), move |_, batch: ParameterBatch| {
            let executor = executor.clone();
            async move {
                let outcomes =
                    Box::pin(executor.run_batch(&batch, Sender::Member, &mut None)).await;
                outcomes.map_err(|error| error.to_server_error())
            }
        });
    }

    /// Sets `parsed` once the statement is parsed.
    async fn run_batch(
        &self,
        batch: &ParameterBatch,
        sender: Sender,
        parsed: &mut Option<Arc<Script>>,
    ) -> Result<RowOutcomes, Error> {
        let (engine, caller, request) = (&self.state.engine, &batch.caller, &batch.request);
        engine.catch_up(PERMISSIONS_AGE_MAX).await?;
        let _turn = self.cpu_turn(caller).await?;
        let memory = self.admit(caller, request).await?;
        let meta = RequestMeta {
            x_request_id: Some(batch.x_request_id.as_str()),
            client_ip: Some(batch.client_ip),
            settings: batch.settings,
            ..RequestMeta::default()
        };
        let (script, env) = self.open(caller, request, meta)?;
        *parsed = Some(Arc::clone(&script));
        let [prepared] = &script.statements[..] else {
            return Err(unsupported());
        };
        let rows = row_envs(&env, prepared, batch)?;
        // A caller who may impersonate nobody causes one audit record, instead of one per row.
        if !caller.may_act_as(Role::User)
            && let Some(first) = rows.first()
        {
            users::unwrap_execute_as(first, &prepared.parsed.statement).await?;
        }
        let is_per_user = check_statement(&env, prepared)?;
        if needs_expansion(batch)? {
            return Ok(RowOutcomes::Counts(vec![None; rows.len()]));
        }
        let mut user_rows = UserRows::None;
        if is_per_user && let Some(first) = rows.first() {
            let user = user_of(first, prepared);
            if let Some(groups) = distinct_groups(&rows, prepared) {
                return Ok(RowOutcomes::Groups(groups));
            }
            if sender == Sender::Client
                && let Some(group) = engine.store().remote_group_of(&user)
            {
                // Otherwise two nodes could wait for each other's memory.
                drop(memory);
                return self.send_batch(group, batch).await;
            }
            user_rows = UserRows::of(&user);
        }
        let (log, note) = (&self.slow_queries, FallbackNote::default());
        let mut timer = log.start(&caller.user, meta.x_request_id, &request.sql, &note);
        timer.begin(&script, 0);
        engine.catch_up_with(user_rows, Duration::ZERO).await?;
        let outcomes = run_rows(&env, prepared, &rows).await;
        let (mut counts, mut logged) = (vec![None; rows.len()], 0);
        for (row, outcome) in outcomes.inspect_err(|error| timer.fail(error.code()))? {
            match outcome {
                Ok(count) => counts[row] = Some(count),
                Err(error) if logged < LOGGED_ROWS_MAX => {
                    logged += 1;
                    self.log_failed_row(batch, row, Some(&*script), &error);
                }
                Err(_) => {}
            }
        }
        timer.succeed(counts.iter().flatten().sum());
        Ok(RowOutcomes::Counts(counts))
    }

    fn log_failed_row(
        &self,
        batch: &ParameterBatch,
        row: usize,
        script: Option<&Script>,
        error: &ServerError,
    ) {
        let request = SqlRequest {
            params: batch.rows.get(row).cloned(),
            ..batch.request.clone()
        };
        let statements = script.map(|script| &script.statements[..]);
        let origin = (&batch.caller, Some(batch.x_request_id.as_str()));
        self.log_failure(origin, (&request, statements.unwrap_or_default()), error);
    }

    async fn send_batch(
        &self,
        group: RaftGroup,
        batch: &ParameterBatch,
    ) -> Result<RowOutcomes, Error> {
        let cluster = self.state.engine.cluster().ok_or(Error::SingleNode)?;
        let response = cluster.call(Target::LeaderOf(group), batch).await?;
        response.map_err(|error| Error::Forwarded(Box::new(error)))
    }
}

fn unsupported() -> Error {
    Error::Unsupported {
        what: "this SQL with rows of parameters".to_owned(),
        hint: Some("use one UPDATE by primary key or INSERT of one row, without subqueries, ON CONFLICT and RETURNING".to_owned()),
    }
}

/// Checks that the caller may run the statement in a batch, and returns whether it writes to a per-user table.
fn check_statement(env: &StatementEnv<'_>, prepared: &Prepared) -> Result<bool, Error> {
    let step = Step::new(env.clone(), prepared);
    let statement = step.statement;
    let (table, _) = dml::target(&step, statement.written_table().ok_or_else(unsupported)?)?;
    if !matches!(statement, Statement::Insert(_) | Statement::Update(_)) {
        return Err(unsupported());
    }
    let plan = prepared.plan(&table, env.time_zone(), || dml::compile(statement, &table))?;
    let is_direct = |source: &ValueSource| !matches!(source, ValueSource::Planned);
    let is_accepted = match (&plan.kind, statement) {
        (PlanKind::Update(plan), Statement::Update(update)) => {
            plan.key.is_some()
                && plan.assignments.iter().all(|(_, source)| is_direct(source))
                && update.limit.is_none()
                && update.returning.is_empty()
        }
        (PlanKind::Insert(plan), Statement::Insert(insert)) => {
            matches!(&plan.rows[..], [row] if row.iter().all(is_direct))
                && insert.conflict.is_none()
                && insert.returning.is_empty()
        }
        _ => false,
    };
    is_accepted
        .then_some(!table.def.has_one_scope())
        .ok_or_else(unsupported)
}

/// Returns whether an array or object parameter would change the SQL text, which all rows share.
fn needs_expansion(batch: &ParameterBatch) -> Result<bool, Error> {
    let is_nested = |value: &Json| value.is_array() || value.is_object();
    // One row stands for all, so that the text is read at most once. An empty array is expanded in every use.
    let sample = Vec::from_iter((0..batch.rows.first().map_or(0, Vec::len)).map(|at| {
        if (batch.rows.iter()).any(|row| row.get(at).is_some_and(is_nested)) {
            Json::Array(Vec::new())
        } else {
            Json::Null
        }
    }));
    Ok(kalam_sql::expand_array_params(&batch.request.sql, &sample)?.is_some())
}

fn row_envs<'a>(
    env: &StatementEnv<'a>,
    prepared: &Prepared,
    batch: &'a ParameterBatch,
) -> Result<Vec<StatementEnv<'a>>, Error> {
    let mut rows = Vec::with_capacity(batch.rows.len());
    for (index, params) in batch.rows.iter().enumerate() {
        prepared.check_params(params)?;
        let mut row = env.clone();
        row.params = params.as_slice();
        row.meta.rounded = batch.rounded.get(index).and_then(Option::as_ref);
        rows.push(row);
    }
    Ok(rows)
}

/// Returns the name that a row impersonates, unless it has none or an invalid one.
fn name_of<'a>(row: &StatementEnv<'a>, prepared: &'a Prepared) -> Option<&'a str> {
    users::impersonated_name(row, prepared.parsed.statement.properties().execute_as?).ok()
}

/// Returns the user whose group a row is routed to. It checks no permission.
fn user_of(row: &StatementEnv<'_>, prepared: &Prepared) -> UserId {
    let user = name_of(row, prepared).and_then(UserId::new);
    user.unwrap_or_else(|| row.caller.user.clone())
}

/// Returns the group of each row, unless all have the same.
fn distinct_groups(rows: &[StatementEnv<'_>], prepared: &Prepared) -> Option<Vec<RaftGroup>> {
    let layout = rows.first()?.state.engine.layout();
    if !layout.is_split() {
        return None;
    }
    let groups = Vec::from_iter(
        rows.iter()
            .map(|row| layout.group_of_user(&user_of(row, prepared))),
    );
    let are_distinct = groups.iter().any(|group| *group != groups[0]);
    are_distinct.then_some(groups)
}

/// Checks and audits the impersonation of each user once, and commits the permitted rows (I8).
async fn run_rows(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    rows: &[StatementEnv<'_>],
) -> Result<independent::Counts, Error> {
    let tables = users::audited_tables(env, prepared.parsed.statement.without_execute_as());
    let mut by_name = HashMap::with_capacity(rows.len());
    let (mut checks, mut check_of_row) = (Vec::new(), Vec::new());
    for row in rows {
        let check = *by_name
            .entry(name_of(row, prepared))
            .or_insert(checks.len());
        if check == checks.len() {
            checks.push(Box::pin(impersonate(row, prepared, &tables)));
        }
        check_of_row.push(check);
    }
    let callers = join_all(checks).await;
    let (mut steps, mut row_of_step) = (Vec::with_capacity(rows.len()), Vec::new());
    let mut counts = independent::Counts::with_capacity(rows.len());
    for (index, row) in rows.iter().enumerate() {
        match &callers[check_of_row[index]] {
            Ok(impersonated) => {
                let env = StatementEnv {
                    caller: impersonated.as_ref().unwrap_or(row.caller),
                    ..row.clone()
                };
                steps.push(Step::new(env, prepared));
                row_of_step.push(index);
            }
            Err(error) => counts.push((index, Err(error.to_server_error()))),
        }
    }
    let positions = Vec::from_iter(0..steps.len());
    let running = independent::run(&env.state.engine, &steps, &positions);
    for (position, count) in long_polls::write(env.input_bytes(), running).await? {
        counts.push((row_of_step[position], count));
    }
    Ok(counts)
}

/// Returns the caller that a row impersonates, if any. `tables` has the names for the audit record.
async fn impersonate(
    row: &StatementEnv<'_>,
    prepared: &Prepared,
    tables: &[String],
) -> Result<Option<Caller>, Error> {
    let Statement::ExecuteAs { user, .. } = &prepared.parsed.statement else {
        return Ok(None);
    };
    let (caller, audit) = users::impersonate_named(row, user, tables).await?;
    audit.write(row.state).await?;
    Ok(Some(caller))
}
