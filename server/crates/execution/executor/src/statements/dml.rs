//! Evaluates an INSERT, UPDATE, DELETE or TRUNCATE into a [`WriteSet`]. The module `commit` proposes the write set.

mod assignments;
mod bulk_insert;
mod cascade;
mod column_reads;
mod cte_writes;
mod exclusive;
mod file_values;
mod insert;
mod joined_returning;
mod large_write;
mod late_defaults;
mod owner_column;
mod pending_result;
mod staged_rows;
mod target_query;
mod truncate;
mod update_delete;
mod write_part;

use std::sync::Arc;

use kalam_engine::Table;
use kalam_model::Scope;
use kalam_query::prepared::dml_plan::{self, PlanKind, TablePlan};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::idempotency::RequestKey;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::WriteSet;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::routine_results::RoutineResults;
use kalam_sql::statement::{Statement, TableRef, Write};

use super::all_users::mixed_owners;
use super::all_users::own_rows::{self, KeyCheck, check_keys};
use super::commit::{self, CommitUnit};
pub(crate) use exclusive::{
    check_room, check_widened, is_too_large_without_calls, may_need_schema_transaction,
    request_staging, run_exclusively, run_for,
};
use insert::QueryCursor;
pub(crate) use large_write::LargeWrite;
pub(crate) use pending_result::PendingResult;
pub(crate) use write_part::WritePart;

/// One statement of an atomic write, with its environment.
pub(crate) struct Step<'a> {
    pub env: StatementEnv<'a>,
    pub prepared: &'a Prepared,
    pub statement: &'a Statement,
}

impl<'a> Step<'a> {
    /// Creates a step whose EXECUTE AS USER, if it has one, was already checked and applied to the caller of `env`.
    pub fn new(env: StatementEnv<'a>, prepared: &'a Prepared) -> Self {
        Self {
            env,
            prepared,
            statement: prepared.parsed.statement.without_execute_as(),
        }
    }
}

/// Runs a single write statement.
#[inline]
pub(crate) async fn run_one(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    statement: &Statement,
    key: Option<&RequestKey>,
) -> Result<StatementResult, Error> {
    let step = Step {
        env: env.clone(),
        prepared,
        statement,
    };
    check_widened(&step)?;
    let committed = commit::run(env, CommitUnit::Statement(&step), key, None).await;
    let mut results = committed.map_err(|error| request_staging(&step, error))?;
    results
        .pop()
        .ok_or_else(|| Error::internal("a write returned no result"))
}

/// Evaluates a write statement into the write set. The step and the write set must have the same read view.
#[inline]
pub(crate) async fn evaluate_step(
    step: &Step<'_>,
    write_set: &mut WriteSet,
) -> Result<PendingResult, Error> {
    own_rows::check(&step.env, step.prepared, step.statement)?;
    if let Statement::CteWrites(_) = step.statement {
        return Box::pin(cte_writes::evaluate(step, write_set)).await;
    }
    let result = evaluate_write(step, write_set, None).await?;
    check_routine_results(&step.env)?;
    if let Some((table, scope)) = cascading_target(step, write_set)? {
        Box::pin(cascade::expand(&step.env, &table, &scope, write_set)).await?;
    }
    Ok(result)
}

/// Returns the slice that a step has written, if foreign keys can cascade from its rows.
#[inline]
fn cascading_target(
    step: &Step<'_>,
    write_set: &WriteSet,
) -> Result<Option<(Arc<Table>, Scope)>, Error> {
    if let Some(reference) = step.statement.written_table()
        && (matches!(step.statement, Statement::Delete(_)) || write_set.has_unique_references())
    {
        let (env, (table, scope)) = (&step.env, target(step, reference)?);
        if env.routines.deletes_purged_children
            || env.catalog().foreign_keys().has_cascades(table.def.number)
        {
            return Ok(Some((table, scope)));
        }
    }
    Ok(None)
}

/// Evaluates a write of one table, without its cascades. Only a part of a large write has a `cursor`.
#[inline]
async fn evaluate_write(
    step: &Step<'_>,
    write_set: &mut WriteSet,
    cursor: Option<&mut Option<QueryCursor>>,
) -> Result<PendingResult, Error> {
    let env = &step.env;
    env.result_budget.check(0, 0)?;
    let Some(reference) = step.statement.written_table() else {
        return Err(Error::internal("expected a write statement"));
    };
    let (table, scope) = target(step, reference)?;
    super::agent::check_write(step, &table.def)?;
    let id = write_set.slice(&table, &scope);
    write_set.authors(id).begin(env, &table);
    if let Statement::Truncate { .. } = step.statement {
        return truncate::evaluate(env, &table, write_set, id);
    }
    let plan = step
        .prepared
        .plan(&table, env.time_zone(), || compile(step.statement, &table))?;
    let (statement, def) = (step.statement, &table.def);
    let checks_keys = env.caller.role.is_admin() && !def.has_one_scope();
    if checks_keys {
        mixed_owners::check(env, statement, def)?;
    }
    if checks_keys && !matches!(plan.kind, PlanKind::Insert(_)) {
        own_rows::check_key_exemption(env, def)?;
    }
    if checks_keys && may_change_several_rows(&plan.kind) {
        let moment = KeyCheck::BeforeWrite;
        Box::pin(check_keys(env, statement, def, write_set, id, moment)).await?;
    }
    let result = match (&plan.kind, statement) {
        (PlanKind::Insert(plan), Statement::Insert(statement)) => {
            insert::evaluate(env, statement, &table, plan, write_set, id, cursor).await
        }
        (PlanKind::Update(plan), Statement::Update(statement)) => {
            update_delete::update(env, statement, &table, plan, write_set, id).await
        }
        (PlanKind::Delete(plan), Statement::Delete(statement)) => {
            update_delete::delete(env, statement, &table, plan, write_set, id).await
        }
        _ => Err(Error::internal("the plan does not match its statement")),
    }?;
    if checks_keys && result.row_count == 0 {
        let moment = KeyCheck::AfterEmptyWrite;
        Box::pin(check_keys(env, statement, def, write_set, id, moment)).await?;
    }
    Ok(result)
}

/// Ends a round of a write that calls stored functions for each row, unless the round had all their results.
#[inline]
fn check_routine_results(env: &StatementEnv<'_>) -> Result<(), Error> {
    Ok(RoutineResults::check_complete(
        env.routine_results.map(AsRef::as_ref),
    )?)
}

/// Returns whether a plan is an UPDATE or DELETE other than of a single primary key.
fn may_change_several_rows(plan: &PlanKind) -> bool {
    let key = match plan {
        PlanKind::Update(plan) => &plan.key,
        PlanKind::Delete(plan) => &plan.key,
        _ => return false,
    };
    key.as_ref().is_none_or(|key| !key.has_one_key())
}

#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) fn compile(statement: &Statement, table: &Arc<Table>) -> Result<TablePlan, Error> {
    match statement.as_write() {
        Some(Write::Insert(insert)) => dml_plan::insert(insert, table),
        Some(Write::Update(update)) => dml_plan::update(update, table),
        Some(Write::Delete(delete)) => dml_plan::delete(delete, table),
        Some(Write::Truncate(_) | Write::Ctes(_) | Write::Call(_)) | None => {
            Err(Error::internal("the statement has no plan"))
        }
    }
}

/// Returns the table that a step writes, and the caller's scope in it.
pub(crate) fn target(step: &Step<'_>, reference: &TableRef) -> Result<(Arc<Table>, Scope), Error> {
    let env = &step.env;
    let catalog = env.catalog();
    let id = step.prepared.table_id(&env.namespace, reference);
    let Some(table) = id.and_then(|id| catalog.table(id)) else {
        return Err(table_lookup::no_table_to_write(
            &catalog,
            env.caller,
            &env.namespace,
            reference,
        ));
    };
    let scope = table_lookup::write_scope(&catalog, env.caller, table)?;
    Ok((Arc::clone(table), scope))
}
