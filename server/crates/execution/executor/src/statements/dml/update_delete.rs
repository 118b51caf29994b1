//! Evaluates UPDATE and DELETE. The affected rows are found by primary key if possible, and by a query otherwise.

use std::sync::Arc;

use kalam_engine::Table;
use kalam_link_core::{SeqId, Value};
use kalam_model::{Mutation, Row, RowKey, TableKind, TriggerEvent, is_provisional};
use kalam_query::prepared::dml_plan::{Delete, Update, ValueSource};
use kalam_query::prepared::primary_key_filter::KeyFilter;
use kalam_query::prepared::row_projection::RowProjection;
use kalam_query::request::long_polls;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::policy_checks::{
    NewRow, RequiredPolicies, UpdatePolicies, check_updatable,
};
use kalam_query::write_set::{FoundRow, PendingRowId, SliceId, WriteSet, key_of};
use kalam_query_runtime::Error;
use kalam_sql::statement::{self, Cell};
use kalam_sql::{RowValues, ScanBudget};

use super::assignments::{ComputedValues, apply_assignments, fire_update, update_triggers};
use super::column_reads::reads_columns;
use super::joined_returning::JoinedReturning;
use super::owner_column::OwnerColumn;
use super::target_query::{NeededColumns, RowLimit, TargetQuery};
use super::{PendingResult, check_routine_results, file_values};
use crate::statements::routines::triggers::{RowTriggers, can_fire};

#[inline]
pub(crate) async fn update(
    env: &StatementEnv<'_>,
    statement: &statement::Update,
    table: &Arc<Table>,
    plan: &Update,
    write_set: &mut WriteSet,
    id: SliceId,
) -> Result<PendingResult, Error> {
    check_updatable(env, &table.def, &plan.assignments)?;
    let mut triggers = update_triggers(env, table, &plan.assignments, write_set)?;
    if file_values::is_assigned(&table.def, &plan.assignments) {
        Box::pin(file_values::catch_up(env)).await?;
    }
    let mut policies = UpdatePolicies::of(env, &table.def).await?;
    policies.keep_rows_visible(&table.def, || reads_columns(statement, &table.def));
    let UpdatePolicies { before, after } = policies;
    let limit = RowLimit::bind(env, statement.limit.as_ref())?;
    let found = changes_by_key(env, table, plan, limit, &before, write_set, id).await;
    let (changes, joined_returning) = match found {
        Ok(Some(changes)) => (changes, None),
        // A parameter turned out to have a type that only the planner handles.
        Ok(None) | Err(Error::Sql(kalam_sql::Error::NeedsPlanner(_))) => {
            let write_set = &*write_set;
            let scan = |extra| {
                Box::pin(changes_by_scan(
                    env, statement, table, plan, &before, write_set, extra,
                ))
            };
            match scan(ScanComputes::PlannedOnly).await {
                Err(Error::Sql(kalam_sql::Error::NeedsPlanner(_))) => {
                    scan(ScanComputes::All).await?
                }
                other => other?,
            }
        }
        Err(error) => return Err(error),
    };
    check_routine_results(env)?;
    let returning = joined_returning.as_ref().unwrap_or(&plan.returning);
    let mut pending = PendingResult::new("Updated", returning);
    for Change {
        key,
        base,
        old_owner,
        old,
        mut new,
        mut joined,
    } in changes
    {
        if let (Some(triggers), Some(old)) = (&mut triggers, &old)
            && !fire_update(env, table, triggers, write_set, (old, &mut new)).await?
        {
            continue;
        }
        if let Some((owner, old)) = OwnerColumn::of(env, &table.def).zip(old_owner) {
            owner.check_updated(env, &old, &new)?;
        }
        after.check_new(table, &new, NewRow::Updated)?;
        new.0.append(&mut joined);
        let count = pending.append(returning, env, &new, None)?;
        new.0.truncate(table.def.columns.len());
        let row_id = if may_change_key(env, table) {
            move_row(write_set, id, table, (key, base), new)?
        } else {
            write_set.put(id, key, base, Some(new))?
        };
        pending.count(count, row_id);
    }
    Ok(pending)
}

/// Returns whether UPDATE may change the key, as migration tools do in their version table. The key must be the only
/// column. Policies and foreign keys rely on keys that never change.
pub(super) fn may_change_key(env: &StatementEnv<'_>, table: &Table) -> bool {
    let def = &table.def;
    def.columns.len() == 1
        && def.policies.is_none()
        && env
            .catalog()
            .foreign_keys()
            .referencing(def.number)
            .is_empty()
}

/// Deletes the row with the old key, and inserts the new row.
fn move_row(
    write_set: &mut WriteSet,
    id: SliceId,
    table: &Table,
    (old_key, base): (RowKey, Option<SeqId>),
    new: Row,
) -> Result<PendingRowId, Error> {
    let key = key_of(table, &new)?;
    write_set.put(id, old_key, base, None)?;
    if write_set.has(id, &key)? {
        return Err(Error::duplicate_key(&table.def, None));
    }
    write_set.put(id, key, None, Some(new))
}

/// The new version of an updated row, with the version that it replaces.
struct Change {
    key: RowKey,
    base: Option<SeqId>,
    /// The value of the owner column, if the caller may not change it.
    old_owner: Option<Value>,
    /// The replaced row, if the table has triggers.
    old: Option<Row>,
    new: Row,
    /// The values of the joined columns that RETURNING reads.
    joined: Vec<Value>,
}

/// The SET values that the scan computes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ScanComputes {
    /// Only the expressions that need the planner.
    PlannedOnly,
    /// Every expression.
    All,
}

#[inline]
async fn changes_by_key(
    env: &StatementEnv<'_>,
    table: &Table,
    plan: &Update,
    limit: Option<RowLimit<'_>>,
    required: &RequiredPolicies,
    write_set: &mut WriteSet,
    id: SliceId,
) -> Result<Option<Vec<Change>>, Error> {
    let (mut budget, mut old_bytes) = (write_set.budget(), 0);
    let keeps_old_rows = can_fire(env, table, TriggerEvent::Update);
    by_key(
        env,
        plan.key.as_ref(),
        limit,
        required,
        write_set,
        id,
        |key, found| {
            let values = RowValues::new(&found.row.0, found.seq_for(plan.uses_seq)?);
            let new = apply_assignments(
                env,
                table,
                &plan.assignments,
                &plan.defaults,
                &values,
                ComputedValues::None,
                &mut budget,
            )?;
            if keeps_old_rows {
                count_kept_row(env, &found.row, &mut old_bytes)?;
            }
            Ok(Change {
                key,
                base: found.seq,
                old_owner: OwnerColumn::of(env, &table.def)
                    .map(|owner| owner.value(&found.row).clone()),
                old: keeps_old_rows.then_some(found.row),
                new,
                joined: Vec::new(),
            })
        },
    )
    .await
}

/// Returns the changes, and the RETURNING list if the statement has a join.
async fn changes_by_scan(
    env: &StatementEnv<'_>,
    statement: &statement::Update,
    table: &Arc<Table>,
    plan: &Update,
    required: &RequiredPolicies,
    write_set: &WriteSet,
    extra: ScanComputes,
) -> Result<(Vec<Change>, Option<RowProjection>), Error> {
    let (alias, sources) = (statement.alias.as_deref(), &statement.sources);
    let returning =
        JoinedReturning::resolve(env, &table.def, alias, sources, &statement.returning).await?;
    let (targets, planned): (Vec<_>, Vec<_>) = (plan
        .assignments
        .iter()
        .zip(&statement.assignments))
    .filter_map(|((index, source), assignment)| {
        let is_scanned = match source {
            ValueSource::Planned => true,
            ValueSource::Expr(_) => extra == ScanComputes::All,
            ValueSource::Default => false,
        };
        match &assignment.value {
            Cell::Expr(expr) if is_scanned => Some((&table.def.columns[*index], expr.clone())),
            _ => None,
        }
    })
    .unzip();
    let scan = TargetQuery {
        table,
        alias,
        sources,
        filter: statement.filter.as_ref(),
        seqs: write_set.target_seqs,
        limit: RowLimit::bind(env, statement.limit.as_ref())?,
        required,
        needed: NeededColumns::Rows,
        extra: planned,
        returning: returning.as_ref(),
        cache: &plan.target,
    };
    let mut rows = scan.open(env).await?;
    let returning = rows.joined_returning(env.time_zone())?;
    let (mut changes, mut budget) = (Vec::new(), write_set.budget());
    while let Some(batch) = rows.next_batch(env).await? {
        for mut scanned in batch {
            if plan.uses_seq && is_provisional(scanned.seq) {
                return Err(Error::pending_seq());
            }
            rows.convert_extra(env.time_zone(), &mut scanned, &targets)?;
            let values = RowValues::new(&scanned.row.0, scanned.seq);
            let planned = match extra {
                ScanComputes::PlannedOnly => ComputedValues::PlannedOnly(&scanned.extra),
                ScanComputes::All => ComputedValues::All(&scanned.extra),
            };
            budget.add_overhead(Mutation::UPDATE_BYTES)?;
            let new = apply_assignments(
                env,
                table,
                &plan.assignments,
                &plan.defaults,
                &values,
                planned,
                &mut budget,
            );
            // A missing result can violate a constraint, but the round must also find the calls of the other rows.
            if check_routine_results(env).is_err() {
                continue;
            }
            changes.push(Change {
                key: key_of(table, &scanned.row)?,
                base: Some(scanned.seq),
                old_owner: OwnerColumn::of(env, &table.def)
                    .map(|owner| owner.value(&scanned.row).clone()),
                old: can_fire(env, table, TriggerEvent::Update).then_some(scanned.row),
                new: new?,
                joined: scanned.joined,
            });
        }
    }
    Ok((changes, returning))
}

pub(crate) async fn delete(
    env: &StatementEnv<'_>,
    statement: &statement::Delete,
    table: &Arc<Table>,
    plan: &Delete,
    write_set: &mut WriteSet,
    id: SliceId,
) -> Result<PendingResult, Error> {
    let required = &RequiredPolicies::of_delete(env, &table.def).await?;
    let limit = RowLimit::bind(env, statement.limit.as_ref())?;
    let mut triggers = RowTriggers::open(env, table, TriggerEvent::Delete, |_| true, write_set)?;
    let owner = OwnerColumn::of_delete(env, &table.def);
    let (mut bytes, needs_rows) = (0, triggers.is_some() || !statement.returning.is_empty());
    let deleted = by_key(
        env,
        plan.key.as_ref(),
        limit,
        required,
        write_set,
        id,
        |key, mut found| {
            if let Some(owner) = owner {
                owner.check_deleted(env, &found.row)?;
            }
            if !needs_rows {
                found.row = Row::default();
            }
            count_kept_row(env, &found.row, &mut bytes)?;
            Ok((key, found))
        },
    )
    .await?;
    if let Some(deleted) = deleted {
        let mut pending = PendingResult::new("Deleted", &plan.returning);
        for (key, found) in deleted {
            if let Some(triggers) = &mut triggers
                && !triggers.delete(env, write_set, &found.row).await?
            {
                continue;
            }
            let count = pending.append(&plan.returning, env, &found.row, found.seq)?;
            let row_id = write_set.put(id, key, found.seq, None)?;
            pending.count(count, row_id);
        }
        return Ok(pending);
    }
    let (alias, sources) = (statement.alias.as_deref(), &statement.sources);
    let returning =
        JoinedReturning::resolve(env, &table.def, alias, sources, &statement.returning).await?;
    let scan = TargetQuery {
        table,
        alias,
        sources,
        filter: statement.filter.as_ref(),
        seqs: write_set.target_seqs,
        limit,
        required,
        needed: if needs_rows || owner.is_some() {
            NeededColumns::Rows
        } else {
            NeededColumns::Keys
        },
        extra: Vec::new(),
        returning: returning.as_ref(),
        cache: &plan.target,
    };
    Box::pin(delete_by_scan(env, scan, plan, triggers, write_set, id)).await
}

/// Deletes the rows that a query finds. They are added to the write set, where they take several times the memory, only
/// once they are known to fit.
async fn delete_by_scan(
    env: &StatementEnv<'_>,
    scan: TargetQuery<'_>,
    plan: &Delete,
    mut triggers: Option<Box<RowTriggers>>,
    write_set: &mut WriteSet,
    id: SliceId,
) -> Result<PendingResult, Error> {
    let table = scan.table;
    let owner = OwnerColumn::of_delete(env, &table.def);
    let mut rows = scan.open(env).await?;
    let joined_returning = rows.joined_returning(env.time_zone())?;
    let returning = joined_returning.as_ref().unwrap_or(&plan.returning);
    let mut pending = PendingResult::new("Deleted", returning);
    let (mut deleted, mut budget) = (Vec::new(), write_set.budget());
    while let Some(batch) = rows.next_batch(env).await? {
        if check_routine_results(env).is_err() {
            continue;
        }
        for mut scanned in batch {
            if let Some(owner) = owner {
                owner.check_deleted(env, &scanned.row)?;
            }
            if let Some(triggers) = &mut triggers
                && !triggers.delete(env, write_set, &scanned.row).await?
            {
                continue;
            }
            budget.add_delete()?;
            let key = (table.def.kind != TableKind::Stream).then(|| key_of(table, &scanned.row));
            scanned.row.0.append(&mut scanned.joined);
            // The row's sequence number is known, so the result needs no placeholder.
            pending.append(returning, env, &scanned.row, Some(scanned.seq))?;
            pending.row_count += 1;
            deleted.push((scanned.seq, key.transpose()?));
        }
    }
    for (seq, key) in deleted {
        match key {
            Some(key) => write_set.put(id, key, Some(seq), None)?,
            None => write_set.remove_seq(id, seq)?,
        };
    }
    Ok(pending)
}

/// Adds a row to the `bytes` that a statement keeps of the rows that it has looked up. Fails if they are too many.
fn count_kept_row(env: &StatementEnv<'_>, row: &Row, bytes: &mut u64) -> Result<(), Error> {
    *bytes += row.encoded_bytes() as u64;
    let bytes_max = env.state.limits.query_memory_bytes;
    if *bytes > bytes_max {
        return Err(Error::QueryMemory { bytes_max });
    }
    Ok(())
}

/// Looks up the rows that a filter selects by primary key, and maps them with `each`. Returns `None` if a scan is
/// required.
async fn by_key<T>(
    env: &StatementEnv<'_>,
    filter: Option<&KeyFilter>,
    limit: Option<RowLimit<'_>>,
    required: &RequiredPolicies,
    write_set: &mut WriteSet,
    id: SliceId,
    mut each: impl FnMut(RowKey, FoundRow) -> Result<T, Error>,
) -> Result<Option<Vec<T>>, Error> {
    let needs_query =
        limit.is_some_and(|limit| !limit.order_by.is_empty()) || write_set.target_seqs.is_some();
    // Only a scan finds the calls of all rows before it fires a trigger or checks a constraint.
    let Some(filter) = filter.filter(|_| !needs_query && env.routine_results.is_none()) else {
        return Ok(None);
    };
    let Some(keys) = filter.keys(env)? else {
        return Ok(None);
    };
    let context = env.eval_within(ScanBudget::SMALL);
    let mut rows = Vec::with_capacity(keys.len());
    let mut keys = keys.into_iter();
    while limit.is_none_or(|limit| (rows.len() as u64) < limit.rows)
        && let Some(key) = keys.next()
    {
        long_polls::yield_between_keys(keys.len()).await;
        env.check_time()?;
        let found = env
            .read_with_deadline(write_set.find(id, &key, keys.as_slice()))
            .await?;
        let found = match found {
            Some(found) if required.allows(&found.row)? => found,
            _ => continue,
        };
        match filter.accepts(&found, &context) {
            Ok(true) => rows.push(each(key, found)?),
            Ok(false) => {}
            Err(Error::Sql(error)) if error.needs_planner() => return Ok(None),
            Err(error) => return Err(error),
        }
    }
    Ok(Some(rows))
}
