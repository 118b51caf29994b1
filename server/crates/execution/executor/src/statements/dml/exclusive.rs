//! Runs the writes that need a schema transaction: those for all users, and those that exceed one command.
//!
//! A write for all users is one recorded command per user. If these commands do not fit, `large_write` takes over.

use std::sync::Arc;

use kalam_engine::{COMMAND_BYTES_MAX, SchemaTransaction, Table};
use kalam_link_core::SeqId;
use kalam_link_core::diagnostics::Notice;
use kalam_model::topic::TopicRejection;
use kalam_model::{Caller, Scope, Timestamp, TriggerTiming, WriteCommand};
use kalam_query::request::idempotency::{RequestKey, RequestSlots, WriteResult};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::SealedWrites;
use kalam_query_runtime::Error;
use kalam_query_runtime::error::transaction::TransactionError;
use kalam_query_runtime::names::table_lookup;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::routine_results::LOOKUP;
use kalam_sql::statement::{InsertSource, Statement};
use kalam_sql::{ast, walk};

use super::large_write::{self, LargeWrite};
use super::{PendingResult, Step, run_one, target};
use crate::statements::all_users::owners::{self, Owners};
use crate::statements::all_users::{mixed_owners, own_rows};
use crate::statements::routines::Reach;
use crate::statements::routines::describe::plain_write;
use crate::statements::schema_transaction;

/// The number of notices that a write keeps of all its parts.
const NOTICES_MAX: usize = 100;

/// The sum of the results of a write's parts.
#[derive(Default)]
pub(super) struct Totals {
    pub rows: u64,
    notices: Vec<Notice>,
}

impl Totals {
    pub fn add(&mut self, rows: u64, notices: Vec<Notice>) {
        self.rows += rows;
        self.notices.extend(notices);
        self.notices.truncate(NOTICES_MAX);
    }

    fn into_result(self, env: &StatementEnv<'_>, write: &Statement, table: &Table) -> WriteResult {
        let message = match write {
            Statement::Insert(_) => format!("Inserted {} row(s)", self.rows),
            Statement::Update(_) => format!("Updated {} row(s)", self.rows),
            Statement::Delete(_) => format!("Deleted {} row(s)", self.rows),
            _ => format!("Table '{}' truncated", table.def.id),
        };
        WriteResult {
            message: Some(message),
            row_count: self.rows,
            as_user: env.caller.user.clone(),
            schema: Vec::new(),
            rows: String::new(),
            holes: Vec::new(),
            notices: self.notices,
            memory: None.into(),
        }
    }
}

/// Asks for a schema transaction if the statement writes the rows of all users.
#[inline]
pub(crate) fn check_widened(step: &Step<'_>) -> Result<(), Error> {
    if may_restart(step) && is_widened(step)? {
        return Err(TransactionError::NeedsSchemaTransaction.into());
    }
    Ok(())
}

/// Asks for a rewrite if a statement has left its transaction too little room. `pending_bytes` includes the statement's writes.
#[inline]
pub(crate) fn check_room(
    step: &Step<'_>,
    pending_bytes: impl FnOnce() -> usize,
) -> Result<(), Error> {
    if may_restart(step)
        && !inserts_values(step.statement)
        && is_nearly_full(&step.env, pending_bytes())
        && let Some(write) = plain_write(step)?
        && can_always_stage(&step.env, &write, &written_table(step, &write)?.0)
    {
        return Err(TransactionError::NeedsSchemaTransaction.into());
    }
    Ok(())
}

/// Returns whether the statement would become a schema transaction if it were large enough.
#[inline]
pub(crate) fn may_need_schema_transaction(step: &Step<'_>) -> bool {
    step.env.caller.role.is_admin() && !is_one_part(&step.env, step.statement)
}

/// Asks for a schema transaction if a rewrite can do what has failed with `error`. Otherwise returns the client's error.
pub(crate) fn request_staging(step: &Step<'_>, error: Error) -> Error {
    if !may_restart(step) || !is_too_large(&error) {
        return error;
    }
    let Ok(Some(write)) = plain_write(step) else {
        return error;
    };
    match written_table(step, &write) {
        Ok((table, _)) if !is_one_part(&step.env, &write) => {
            match large_write::check(&step.env, &write, &table) {
                Ok(()) => TransactionError::NeedsSchemaTransaction.into(),
                Err(_) if matches!(error, Error::QueryMemory { .. }) => error,
                Err(obstacle) => obstacle,
            }
        }
        _ => error,
    }
}

/// Returns whether a client's UPDATE has outgrown one command before all its calls of stored functions have run, and can become a
/// rewrite. The remaining calls would only cost time and memory, because they do not choose its rows.
pub(crate) fn is_too_large_without_calls(step: &Step<'_>, error: &Error) -> bool {
    let (env, write) = (&step.env, step.statement);
    let Statement::Update(update) = write else {
        return false;
    };
    let is_lookup = |expr: &ast::Expr| matches!(expr, ast::Expr::Function(call) if call.name.to_string() == LOOKUP);
    is_too_large(error)
        && env.caller.role.is_admin()
        && (env.routines.is_top_level || env.state.engine.is_private())
        && !walk::any_expression(&update.filter, is_lookup)
        && !walk::any_expression(&update.sources.from, is_lookup)
        && !walk::any_expression(&update.sources.with, is_lookup)
        && written_table(step, write).is_ok_and(|(table, _)| can_always_stage(env, write, &table))
}

/// Runs a statement that has asked for a schema transaction. The engine is private, and has no pending writes.
pub(crate) async fn run_exclusively(
    step: Step<'_>,
    key: Option<&RequestKey>,
) -> Result<StatementResult, Error> {
    let owners = if is_widened(&step)? {
        Owners::AllAsAdministrator
    } else {
        Owners::Caller
    };
    Box::pin(run_for(&step, owners, key)).await
}

/// Runs a write for these owners in a schema transaction. The response commits with the transaction.
pub(crate) async fn run_for(
    step: &Step<'_>,
    owners: Owners,
    key: Option<&RequestKey>,
) -> Result<StatementResult, Error> {
    let (env, engine) = (&step.env, &step.env.state.engine);
    let write = plain_write(step)?.ok_or(Error::internal("expected a write of one table"))?;
    let (table, scope) = written_table(step, &write)?;
    // Each part runs on behalf of one account, which would count as a choice of the owner.
    if owners == Owners::AllAsAdministrator {
        mixed_owners::check(env, &write, &table.def)?;
    }
    // The main group of a cluster commits the transaction, and cannot store a record in a user's slot.
    let written = (table.def.number, &scope);
    let slots = RequestSlots::new(engine.node().cluster().is_none().then_some(written));
    // A duplicate that was small may have committed while this attempt was waiting for the lock.
    for slots in [slots, RequestSlots::new(Some(written))] {
        if let Some(key) = key
            && let Some((first_seq, mut results)) = key.stored(engine, slots)?
            && let Some(result) = results.pop()
        {
            return Ok(result.finish(first_seq));
        }
    }
    lock_tables(step, &write).await?;
    let result = if owners == Owners::Caller {
        let totals = Box::pin(LargeWrite::run(step, &write, &table, owners)).await?;
        totals.into_result(env, &write, &table)
    } else if write.returning().is_empty() {
        owners::require_impersonation(env, &write, &table)?;
        let name = table.def.id.to_string();
        env.audit("EXECUTE_FOR_ALL_USERS", &name, "allowed").await?;
        let totals = match Box::pin(record_if_small(step, &write, &table, owners)).await? {
            Some(totals) => totals,
            None => Box::pin(LargeWrite::run(step, &write, &table, owners)).await?,
        };
        totals.into_result(env, &write, &table)
    } else {
        Box::pin(run_with_returning(step, &write, &table)).await?
    };
    if let Some(key) = key {
        let command = WriteCommand {
            time: Timestamp::now(),
            request: Some(key.record(slots.current, std::slice::from_ref(&result))),
            ..WriteCommand::default()
        };
        engine.write_for(&env.caller.user, command).await?;
    }
    Ok(result.finish(SeqId::ZERO))
}

/// Returns the step for one part of a write. Each part has the whole statement timeout, and all have the same time.
pub(super) fn part_of<'a>(step: &Step<'a>, caller: &'a Caller) -> Step<'a> {
    let mut env = StatementEnv {
        caller,
        ..step.env.clone()
    };
    env.restart();
    (env.now, env.routines.is_top_level) = (step.env.now, false);
    Step { env, ..*step }
}

/// Returns whether a write of fewer rows could avoid the error.
pub(super) const fn is_too_large(error: &Error) -> bool {
    matches!(
        error,
        Error::StatementTooLarge { .. }
            | Error::TooManyPostings
            | Error::QueryMemory { .. }
            | Error::Engine(
                kalam_engine::Error::StatementTooLarge { .. }
                    | kalam_engine::Error::Topic(TopicRejection::MessagesTooLarge)
            )
    )
}

/// Only an administrator may lock a table.
#[inline]
fn may_restart(step: &Step<'_>) -> bool {
    step.env.caller.role.is_admin() && step.env.routines.is_top_level
}

/// The last eighth of a command is kept for the writes that cannot be staged, such as the history row of a migration.
fn is_nearly_full(env: &StatementEnv<'_>, pending_bytes: usize) -> bool {
    let bytes_max = env.state.limits.command_bytes_max.min(COMMAND_BYTES_MAX);
    let transaction = env.state.schema_transaction.as_ref();
    pending_bytes + transaction.map_or(0, |own| own.recorded_bytes()) > bytes_max - bytes_max / 8
}

/// Returns whether a rewrite can do all that the write does, whichever rows it changes.
fn can_always_stage(env: &StatementEnv<'_>, write: &Statement, table: &Table) -> bool {
    let mut triggers = table.def.triggers.iter();
    !inserts_values(write)
        && triggers.all(|one| one.is_disabled || one.timing == TriggerTiming::Before)
        && !env.catalog().foreign_keys().has_cascades(table.def.number)
        && large_write::check(env, write, table).is_ok()
}

fn is_widened(step: &Step<'_>) -> Result<bool, Error> {
    let env = &step.env;
    if inserts_values(step.statement) || !own_rows::means_all_users(env)? {
        return Ok(false);
    }
    // A statement that does not compile reports its error when it runs.
    let write = plain_write(step).ok().flatten();
    Ok(write.is_some_and(|write| own_rows::can_widen(&env.catalog(), &env.namespace, &write)))
}

/// The rows of COPY can be split, and those of VALUES cannot.
fn is_one_part(env: &StatementEnv<'_>, write: &Statement) -> bool {
    inserts_values(write) && env.meta.input_rows.is_none()
}

fn inserts_values(statement: &Statement) -> bool {
    matches!(statement, Statement::Insert(insert) if matches!(insert.source, InsertSource::Values(_)))
}

fn written_table(step: &Step<'_>, write: &Statement) -> Result<(Arc<Table>, Scope), Error> {
    let reference = write.written_table();
    target(step, reference.ok_or(Error::internal("expected a write"))?)
}

fn transaction_of<'a>(env: &StatementEnv<'a>) -> Result<&'a SchemaTransaction, Error> {
    (env.state.schema_transaction.as_deref())
        .ok_or(Error::internal("expected a schema transaction"))
}

/// Locks the tables that the write can use. If it met an unlocked one, the whole write would have to run again.
async fn lock_tables(step: &Step<'_>, write: &Statement) -> Result<(), Error> {
    let (env, catalog) = (&step.env, step.env.catalog());
    let mut ids = own_rows::accessed_tables(&catalog, &env.namespace, write);
    for access in Reach::of(env, step.prepared).accesses() {
        ids.extend(access.tables().cloned());
    }
    let mut tables = schema_transaction::named_tables(env, write);
    tables.extend((ids.iter()).filter_map(|id| Some(catalog.table(id)?.def.number)));
    transaction_of(env)?.lock_tables(tables).await?;
    Ok(())
}

/// Runs an UPDATE or DELETE of a table in which only the caller has rows, such as the history of a migration tool.
async fn run_with_returning(
    step: &Step<'_>,
    write: &Statement,
    table: &Table,
) -> Result<WriteResult, Error> {
    let env = &step.env;
    if matches!(write, Statement::Insert(_))
        || own_rows::has_other_owner(env, &table.def.id, |_| true)?
    {
        return Err(Error::Unsupported {
            what: "RETURNING in a write for all users".to_owned(),
            hint: Some(format!(
                "read the rows afterwards with SELECT … FROM all_users('{}')",
                table.def.id
            )),
        });
    }
    let caller = (env.caller).acting_as(env.caller.user.clone(), env.caller.role);
    let part = part_of(step, &caller);
    let result = run_one(&part.env, part.prepared, part.statement, None).await?;
    PendingResult::from_result(result).into_write_result(&caller.user, &SealedWrites::default())
}

/// Records the write of each owner. Returns `None`, and records nothing, if the writes exceed one command.
async fn record_if_small(
    step: &Step<'_>,
    write: &Statement,
    table: &Table,
    owners: Owners,
) -> Result<Option<Totals>, Error> {
    let env = &step.env;
    let transaction = transaction_of(env)?;
    let savepoint = transaction.savepoint();
    let (mut totals, mut after) = (Totals::default(), None);
    while let Some(callers) = owners.next_page(env, &mut after)? {
        tokio::task::yield_now().await;
        for caller in callers {
            let scope = Scope::User(caller.user.clone());
            if !matches!(write, Statement::Insert(_))
                && !table_lookup::has_rows(&env.state.engine.snapshot(), table, &scope, env.now)?
            {
                continue;
            }
            let part = part_of(step, &caller);
            let written = run_one(&part.env, part.prepared, part.statement, None).await;
            match written {
                Ok(result) => totals.add(result.row_count, result.notices),
                Err(error) if is_too_large(&error) => {
                    transaction.rollback_to(&savepoint).await?;
                    return Ok(None);
                }
                Err(error) => return Err(error),
            }
        }
    }
    if totals.rows > 0 && is_nearly_full(env, 0) && can_always_stage(env, write, table) {
        transaction.rollback_to(&savepoint).await?;
        return Ok(None);
    }
    Ok(Some(totals))
}
