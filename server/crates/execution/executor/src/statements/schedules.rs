//! Validates and runs the statement of a schedule. `kalam-connectors` decides when it runs.

use kalam_connectors::{BatchRows, ScheduledRun};
use kalam_link_core::statements::{parameter_number, pieces};
use kalam_model::connector::{Schedule, Timing};
use kalam_model::{Scope, TableId};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::statement_env::{ExecutorState, RequestMeta, StatementEnv};
use kalam_query_runtime::Error;
use kalam_query_runtime::context::statement_context::CteResult;
use kalam_query_runtime::names::table_references::visit_table_references;
use kalam_query_runtime::names::visibility;
use kalam_query_runtime::output::arrow_conversion::batch_of;
use kalam_routines::access::Access;
use kalam_routines::program::Uses;
use kalam_sql::ast;
use kalam_sql::parse::parse_in_namespace;
use kalam_sql::statement::Write;
use kalam_sql::text_search_call::searched_tables;
use serde_json::Value as Json;

use super::all_users::notice::has_missed_rows;
use super::commit::{self, CommitUnit};
use super::describe::{self, WriteProbe};
use super::dml::{self, Step};
use super::read_barrier;
use super::routines::Reach;

/// The number of rows that are converted before other tasks run.
const CHUNK_ROWS: usize = 1_024;

/// The length of a cron pattern or an interval. A pattern that lists every value of every field has about half of it.
const TIMING_BYTES_MAX: usize = 1_024;

pub(crate) async fn run(state: &ExecutorState, run: ScheduledRun) -> Result<(), Error> {
    let id = &run.step.source;
    let env = StatementEnv::new(
        state,
        &run.owner,
        id.namespace.clone(),
        RequestMeta::default(),
    );
    read_barrier::before_snapshot(&env).await?;
    let prepared = prepare(&env, &run.statement)?;
    // A routine, a view or a table can have been replaced since the schedule was validated.
    for table in per_user_sources(&env, &prepared, &run.statement)? {
        if has_missed_rows(&env, &table, false)? {
            return Err(reads_only_owner(&table));
        }
    }
    let batch = batch_table(&env, id, run.batch).await?;
    let params = Vec::from_iter(
        run.ticks
            .into_iter()
            .take(prepared.parsed.parameters)
            .map(Json::from),
    );
    // A node that loses the leadership leaves the run to the next leader.
    let env = StatementEnv {
        sql: &run.statement,
        params: &params,
        batch: batch.as_ref(),
        is_forwarded: true,
        ..env
    };
    let step = Step::new(env, &prepared);
    let unit = CommitUnit::Schedule {
        step: &step,
        offsets: &run.step,
    };
    Box::pin(commit::run(&step.env, unit, None, None))
        .await
        .map(drop)
}

/// Reports the mistakes that can be found without running the statement.
pub(crate) async fn validate(
    env: &StatementEnv<'_>,
    id: &TableId,
    schedule: &Schedule,
) -> Result<(), Error> {
    let (bytes, bytes_max) = (schedule.statement.len(), Schedule::STATEMENT_BYTES_MAX);
    if bytes > bytes_max {
        return Err(Error::SqlTooLarge { bytes, bytes_max });
    }
    if let Some(Timing::Every { text, .. } | Timing::Cron(text)) = &schedule.timing
        && text.len() > TIMING_BYTES_MAX
    {
        let reason = format!("the string of EVERY or CRON exceeds {TIMING_BYTES_MAX} bytes");
        return Err(Error::definition(id, reason));
    }
    let prepared = prepare(env, &schedule.statement)?;
    let (statement, parameters) = (&prepared.parsed.statement, prepared.parsed.parameters);
    if parameters > 2 || (parameters > 0 && schedule.topic.is_some()) {
        return Err(Error::definition(
            id,
            "a schedule has only the parameters $1 and $2, and none with FROM TOPIC",
        ));
    }
    let rows = schedule
        .topic
        .as_ref()
        .map(|topic| BatchRows::new(&env.state.engine, topic, Vec::new()))
        .transpose()?;
    let batch = batch_table(env, id, rows).await?;
    let params = vec![Json::from("2000-01-01T00:00:00Z"); parameters];
    let env = &StatementEnv {
        namespace: id.namespace.clone(),
        sql: &schedule.statement,
        params: &params,
        batch: batch.as_ref(),
        ..env.clone()
    };
    for part in prepared.cte_parts(statement).iter().chain([&prepared]) {
        let step = Step::new(env.clone(), part);
        if let Some(name) = step.statement.written_table() {
            let (table, scope) = dml::target(&step, name)?;
            check_scope(&scope)?;
            if WriteProbe::of(env, step.statement)?.is_some() {
                dml::compile(step.statement, &table)?;
            }
        }
    }
    for (_, scope) in Reach::of(env, &prepared).written_slices(env) {
        check_scope(&scope)?;
    }
    if let Some(table) = per_user_sources(env, &prepared, &schedule.statement)?.first() {
        return Err(reads_only_owner(table));
    }
    match WriteProbe::of(env, statement)? {
        Some(write) => write.check_query(env).await,
        None => describe::columns(env, statement).await.map(drop),
    }
}

/// Rejects a per-user slice. In a split cluster, its rows could not commit together with the schedule's position.
pub(crate) fn check_scope(scope: &Scope) -> Result<(), Error> {
    if *scope == Scope::Shared {
        return Ok(());
    }
    Err(Error::Unsupported {
        what: "a schedule that writes to a per-user table".to_owned(),
        hint: Some("write to a SHARED table, and give it a policy".to_owned()),
    })
}

/// Returns the per-user tables that the statement reads without `all_users`, also through views and calls. Triggers do not
/// count, because they are written for the rows of whichever user fires them.
fn per_user_sources(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    statement: &str,
) -> Result<Vec<TableId>, Error> {
    let (catalog, routines) = (env.catalog(), &env.state.routines);
    let mut uses = Uses::default();
    match prepared.parsed.statement.as_write() {
        Some(Write::Truncate(_)) => {}
        Some(Write::Call(call)) => {
            // A call that does not compile reports its own error.
            if let Ok(compiled) = prepared.call(routines, &catalog, &env.namespace, call) {
                uses = compiled.program.uses.clone();
            }
        }
        _ => {
            let sql = with_typed_parameters(statement);
            let names = table_names(prepared.parsed.text(&sql))?;
            let ids = names.iter();
            uses.reads
                .extend(ids.filter_map(|name| visibility::relation_id(name, &env.namespace)));
        }
    }
    let without_writes = |mut uses: Uses| {
        uses.writes.clear();
        uses
    };
    let access = Access::of(without_writes(uses), &catalog, None, &|id| {
        let (def, uses) = routines.lookup(&catalog, id)?;
        Some((def, without_writes(uses)))
    });
    Ok(access.per_user_tables(&catalog).cloned().collect())
}

/// Returns the tables and views that a write names. A CTE can have the name of the table that it reads with `all_users`.
fn table_names(write: &str) -> Result<Vec<ast::ObjectName>, Error> {
    // The traversal starts at a query, whose body can hold any write.
    let mut query = kalam_sql::parse_query("SELECT 1")?;
    *query.body = ast::SetExpr::Insert(kalam_sql::parse::call::parse_unchecked(write)?);
    let mut names = searched_tables(&query);
    visit_table_references(&mut query, |name, _| names.push(name.clone()));
    Ok(names)
}

fn reads_only_owner(table: &TableId) -> Error {
    Error::Unsupported {
        what: format!("a schedule that reads the per-user table `{table}` without `all_users`"),
        hint: Some(format!(
            "it would see only its owner's rows: read all_users('{table}') in the scheduled statement itself, or use FROM TOPIC"
        )),
    }
}

fn prepare(env: &StatementEnv<'_>, statement: &str) -> Result<Prepared, Error> {
    let (sql, catalog) = (with_typed_parameters(statement), env.catalog());
    let (public, overriding) = (catalog.public_schema(), catalog.overriding_routines());
    let parsed = parse_in_namespace(&sql, &[], public, env.namespace.as_str(), overriding)?.pop();
    Ok(Prepared::new(parsed.ok_or(kalam_sql::Error::Empty)?))
}

/// Gives the parameters their type, so that `$2 - INTERVAL '1 day'` needs no cast.
fn with_typed_parameters(statement: &str) -> String {
    let typed = pieces(statement).map(|(_, piece)| match parameter_number(piece) {
        Some(_) => format!("CAST({piece} AS TIMESTAMPTZ)"),
        None => piece.to_owned(),
    });
    typed.collect()
}

async fn batch_table(
    env: &StatementEnv<'_>,
    schedule: &TableId,
    batch: Option<BatchRows>,
) -> Result<Option<CteResult>, Error> {
    let Some(batch) = batch else {
        return Ok(None);
    };
    if let Ok(id) = TableId::new(schedule.namespace.clone(), Schedule::BATCH)
        && env.catalog().is_taken(&id)
    {
        return Err(Error::Unsupported {
            what: format!("FROM TOPIC in the namespace of `{id}`, which hides the messages,"),
            hint: Some("create the schedule in another namespace".to_owned()),
        });
    }
    let (fields, mut chunks) = (batch.fields(), Vec::new());
    for rows in batch.rows.chunks(CHUNK_ROWS) {
        chunks.push(batch_of(&fields, rows)?.1);
        tokio::task::yield_now().await;
    }
    CteResult::new(&fields, chunks).map(Some)
}
