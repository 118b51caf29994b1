//! Evaluates INSERT: rows from VALUES, a query or the request, defaults, and ON CONFLICT.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_engine::Table;
use kalam_link_core::{DataType, DecimalError, Value};
use kalam_model::{ColumnDef, Mutation, PolicyPurpose, Row, TriggerEvent};
use kalam_query::prepared::dml_plan::check_insertable;
use kalam_query::prepared::dml_plan::{Conflict, Insert, ValueSource};
use kalam_query::prepared::on_conflict::ConflictDetector;
use kalam_query::read::source_rows::SourceRows;
use kalam_query::request::input_rows::InputRows;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::constraint_checks::check_row;
use kalam_query::write_set::constraint_checks::generate_columns;
use kalam_query::write_set::policy_checks::{
    NewRow, RequiredPolicies, UpdatePolicies, check_updatable,
};
use kalam_query::write_set::{FoundRow, SliceId, WriteBudget, WriteSet, key_of};
use kalam_query_runtime::Error;
use kalam_query_runtime::output::arrow_conversion::coerce_computed;
use kalam_sql::ast;
use kalam_sql::statement::{self, Cell, InsertSource};
use kalam_sql::{RowValues, assign_in_zone, with_text_form};

use super::assignments::{ComputedValues, apply_assignments, fire_update, update_triggers};
use super::owner_column::OwnerColumn;
use super::{PendingResult, bulk_insert, file_values, late_defaults};
use crate::statements::routines::triggers::RowTriggers;
use kalam_sql::generated_query::{numbered, select_from};

/// The maximum number of VALUES expressions that one planner query evaluates.
const PLANNED_VALUES_MAX: usize = 256;

/// The remaining rows of the query of an INSERT … SELECT.
pub(crate) struct QueryCursor {
    found: SourceRows,
    batch: std::vec::IntoIter<Vec<Value>>,
}

#[inline]
pub(crate) async fn evaluate(
    env: &StatementEnv<'_>,
    statement: &statement::Insert,
    table: &Arc<Table>,
    plan: &Insert,
    write_set: &mut WriteSet,
    id: SliceId,
    cursor: Option<&mut Option<QueryCursor>>,
) -> Result<PendingResult, Error> {
    if table.def.options.deletes_on_disconnect && env.meta.presence.is_none() {
        return Err(Error::Unsupported {
            what: format!(
                "INSERT over HTTP into `{}`, whose rows are deleted when their socket closes,",
                table.def.id
            ),
            hint: Some("send it over the WebSocket: `client.presence` in kalam-link".to_owned()),
        });
    }
    let mut triggers = InsertTriggers {
        insert: RowTriggers::open(env, table, TriggerEvent::Insert, |_| true, write_set)?,
        update: None,
    };
    if let Some(Conflict::Update { assignments, .. }) = &plan.conflict {
        triggers.update = update_triggers(env, table, assignments, write_set)?;
        check_updatable(env, &table.def, assignments)?;
        if file_values::is_assigned(&table.def, assignments) {
            Box::pin(file_values::catch_up(env)).await?;
        }
    }
    if let (Some(input), None) = (env.meta.input_rows, &triggers.insert)
        && Box::pin(bulk_insert::try_insert(
            env,
            (table, plan),
            input,
            write_set,
            id,
        ))
        .await
    {
        let mut pending = PendingResult::new("Inserted", &plan.returning);
        pending.row_count = input.row_count() as u64;
        return Ok(pending);
    }
    let mut width = plan.targets.len();
    let mut rows = match (&statement.source, env.meta.input_rows) {
        (_, Some(input)) => from_input(env, table, plan, input, write_set.budget())?,
        (InsertSource::Values(cells), None) => {
            let with = statement.with.as_ref();
            from_values(
                env,
                table,
                plan,
                ValuesList { with, cells },
                write_set.budget(),
            )
            .await?
        }
        (InsertSource::Query(query), None) => {
            let budget = write_set.budget();
            let reading = from_query(env, statement, table, plan, query, budget, cursor);
            let (rows, selected) = Box::pin(reading).await?;
            width = selected;
            rows
        }
    };
    super::check_routine_results(env)?;
    if plan.rows.is_empty() || env.meta.input_rows.is_some() {
        plan.targets[..width]
            .iter()
            .try_for_each(|at| check_insertable(&table.def, *at, plan.overrides_identity))?;
    }
    if table.def.has_serial_column() || !table.routine_defaults().is_empty() {
        Box::pin(late_defaults::fill(env, table, plan, width, &mut rows)).await?;
    }
    if let Some(triggers) = &mut triggers.insert {
        rows = Box::pin(fire_before(env, triggers, write_set, rows)).await?;
    }
    if table.def.has_file_column() {
        Box::pin(file_values::resolve_rows(env, &table.def, &mut rows)).await?;
    }
    if !table.generated()?.is_empty() {
        let mut budget = write_set.budget();
        for row in &mut rows {
            generate_columns(env, table, row)?;
            budget.add(row.encoded_bytes())?;
        }
    }
    let check_owner = || {
        OwnerColumn::of(env, &table.def).map_or(Ok(()), |owner| owner.check_inserted(env, &rows))
    };
    // Whether an account exists is not revealed to a caller whom the policies reject.
    let checks_account = !table.def.options.owner_check.is_caller();
    if !checks_account {
        check_owner()?;
    }
    check_nulls(table, &rows)?;
    // Check policies before any key lookup, so that a constraint error cannot reveal a row that the caller may not
    // write (I16).
    let purposes: &[_] = match plan.conflict {
        None if plan.returning.is_empty() => &[PolicyPurpose::Insert],
        _ => &[PolicyPurpose::Insert, PolicyPurpose::Read],
    };
    let required = RequiredPolicies::of(env, &table.def, purposes).await?;
    for (index, row) in rows.iter().enumerate() {
        (required.check_new(table, row, NewRow::Inserted))
            .map_err(|error| with_row_number(error, index))?;
    }
    (rows.iter().zip(1..)).try_for_each(|(row, number)| check_row(table, row, Some(number)))?;
    if checks_account {
        check_owner()?;
    }
    let mut pending = PendingResult::new("Inserted", &plan.returning);
    match &plan.conflict {
        None => {
            write_set.reserve(id, rows.len());
            for (index, row) in rows.into_iter().enumerate() {
                triggers.queue_insert(env, write_set, &row)?;
                insert(env, plan, write_set, id, &mut pending, row)
                    .map_err(|error| with_row_number(error, index))?;
            }
        }
        Some(conflict) => {
            Box::pin(upsert(
                env,
                table,
                plan,
                conflict,
                write_set,
                id,
                rows,
                &mut pending,
                triggers,
            ))
            .await?
        }
    }
    Ok(pending)
}

/// Returns the size of the rows in one part of a large INSERT. Defaults, triggers and generated columns can still enlarge them.
pub(super) fn part_bytes(env: &StatementEnv<'_>) -> usize {
    (env.state.limits.command_bytes_max / 16).min(256 << 10)
}

/// The triggers of an INSERT, and those of its ON CONFLICT DO UPDATE.
struct InsertTriggers {
    insert: Option<Box<RowTriggers>>,
    update: Option<Box<RowTriggers>>,
}

impl InsertTriggers {
    #[inline]
    fn queue_insert(
        &self,
        env: &StatementEnv<'_>,
        write_set: &mut WriteSet,
        row: &Row,
    ) -> Result<(), Error> {
        self.insert
            .iter()
            .try_for_each(|triggers| triggers.queue(env, write_set, None, Some(row)))
    }
}

/// Returns the rows as the BEFORE triggers have changed them, without those that they have skipped.
async fn fire_before(
    env: &StatementEnv<'_>,
    triggers: &mut RowTriggers,
    write_set: &mut WriteSet,
    rows: Vec<Row>,
) -> Result<Vec<Row>, Error> {
    let (mut kept, mut budget) = (Vec::with_capacity(rows.len()), write_set.budget());
    for (index, mut row) in rows.into_iter().enumerate() {
        let firing = triggers.before(env, write_set, None, Some(&mut row));
        if firing
            .await
            .map_err(|error| with_row_number(error, index))?
        {
            budget.add(row.encoded_bytes())?;
            kept.push(row);
        }
    }
    Ok(kept)
}

fn with_row_number(mut error: Error, index: usize) -> Error {
    let number = Some(index as u64 + 1);
    match &mut error {
        Error::PrimaryKey { row, .. } | Error::PolicyViolation { row, .. } => *row = row.or(number),
        Error::Routine { error, .. } => error.fields.row = number,
        _ => {}
    }
    error
}

fn insert(
    env: &StatementEnv<'_>,
    plan: &Insert,
    write_set: &mut WriteSet,
    id: SliceId,
    pending: &mut PendingResult,
    row: Row,
) -> Result<(), Error> {
    if plan.returning.is_empty() {
        write_set.insert(id, row)?;
        pending.row_count += 1;
        return Ok(());
    }
    let count = pending.append(&plan.returning, env, &row, None)?;
    let row_id = write_set.insert(id, row)?;
    pending.count(count, row_id);
    Ok(())
}

/// Evaluates INSERT … ON CONFLICT row by row, in statement order.
#[expect(
    clippy::too_many_arguments,
    reason = "these are the parts of one statement, and there is only one caller"
)]
async fn upsert(
    env: &StatementEnv<'_>,
    table: &Table,
    plan: &Insert,
    conflict: &Conflict,
    write_set: &mut WriteSet,
    id: SliceId,
    rows: Vec<Row>,
    pending: &mut PendingResult,
    mut triggers: InsertTriggers,
) -> Result<(), Error> {
    let mut policies = match conflict {
        Conflict::Nothing => UpdatePolicies::default(),
        Conflict::Update { .. } => UpdatePolicies::of(env, &table.def).await?,
    };
    policies.keep_rows_visible(&table.def, || true);
    let mut touched = BTreeSet::new();
    let keys = rows
        .iter()
        .map(|row| key_of(table, row))
        .collect::<Result<Vec<_>, _>>()?;
    let mut detector = ConflictDetector::new(&plan.arbiters, table, write_set, id);
    for (index, (row, key)) in rows.into_iter().zip(&keys).enumerate() {
        let conflicting = detector
            .find(write_set, key, &row)
            .map_err(|error| with_row_number(error, index))?;
        let (key, found) = match (&conflicting, conflict) {
            (None, _) => (key, None),
            (Some(_), Conflict::Nothing) => continue,
            (Some(other), Conflict::Update { .. }) => {
                let upcoming = if other == key {
                    &keys[index + 1..]
                } else {
                    &[]
                };
                (
                    other,
                    env.read_with_deadline(write_set.find(id, other, upcoming))
                        .await?,
                )
            }
        };
        let (base, new) = match found {
            None => {
                triggers.queue_insert(env, write_set, &row)?;
                (None, Some(row))
            }
            Some(_) if touched.contains(key) => {
                return Err(Error::ConflictTwice { row: index + 1 });
            }
            Some(found) => {
                // WHERE must not see a hidden row (I16). The UPDATE policies apply only if WHERE does not skip the row.
                let check = |purpose| {
                    policies
                        .before
                        .check_conflicting(table, &found.row, purpose)
                };
                check(PolicyPurpose::Read)?;
                let (base, may_update) = (found.seq, check(PolicyPurpose::Update));
                let new = merged(env, table, plan, conflict, &found, &row, write_set.budget());
                if !matches!(new, Ok(None)) {
                    may_update?;
                }
                let mut new = new?;
                if let (Some(triggers), Some(new)) = (&mut triggers.update, &mut new)
                    && !fire_update(env, table, triggers, write_set, (&found.row, new)).await?
                {
                    continue;
                }
                if let Some((owner, new)) = OwnerColumn::of(env, &table.def).zip(new.as_ref()) {
                    owner.check_updated(env, owner.value(&found.row), new)?;
                }
                new.iter()
                    .try_for_each(|new| policies.after.check_new(table, new, NewRow::Updated))?;
                (base, new)
            }
        };
        if let Some(new) = new {
            touched.insert(key.clone());
            detector.record(key, &new);
            let count = pending.append(&plan.returning, env, &new, None)?;
            let row_id = write_set.put(id, key.clone(), base, Some(new))?;
            pending.count(count, row_id);
        }
    }
    Ok(())
}

/// Returns the row that DO UPDATE produces, or `None` if its WHERE clause is not satisfied.
fn merged(
    env: &StatementEnv<'_>,
    table: &Table,
    plan: &Insert,
    conflict: &Conflict,
    found: &FoundRow,
    excluded: &Row,
    mut budget: WriteBudget,
) -> Result<Option<Row>, Error> {
    let Conflict::Update {
        assignments,
        filter,
        uses_seq,
    } = conflict
    else {
        return Ok(None);
    };
    let context = env.eval();
    let seq = found.seq_for(*uses_seq)?;
    let values = RowValues::new(&found.row.0, seq).with_outer(&excluded.0);
    if let Some(filter) = filter
        && !filter.is_true(&values, &context)?
    {
        return env.check_time_after(&context).map(|()| None);
    }
    env.check_time_after(&context)?;
    apply_assignments(
        env,
        table,
        assignments,
        &plan.defaults,
        &values,
        ComputedValues::None,
        &mut budget,
    )
    .map(Some)
}

/// The rows of VALUES, with the CTEs that their subqueries can read.
#[derive(Clone, Copy)]
struct ValuesList<'a> {
    with: Option<&'a ast::With>,
    cells: &'a [Vec<Cell>],
}

#[inline]
async fn from_values(
    env: &StatementEnv<'_>,
    table: &Arc<Table>,
    plan: &Insert,
    list: ValuesList<'_>,
    mut budget: WriteBudget,
) -> Result<Vec<Row>, Error> {
    let mut rows = Vec::with_capacity(plan.rows.len());
    let mut deferred = Vec::new();
    for (index, sources) in plan.rows.iter().enumerate() {
        let row = row_of_values(env, table, plan, sources, index, &mut deferred, &budget)?;
        budget.add(row.encoded_bytes())?;
        rows.push(row);
    }
    if !deferred.is_empty() {
        Box::pin(evaluate_deferred(
            env, table, plan, list, &deferred, &mut rows, budget,
        ))
        .await?;
    }
    Ok(rows)
}

/// The position of a VALUES expression that only the planner can evaluate.
struct DeferredValue {
    row: usize,
    position: usize,
}

fn row_of_values(
    env: &StatementEnv<'_>,
    table: &Table,
    plan: &Insert,
    sources: &[ValueSource],
    index: usize,
    deferred: &mut Vec<DeferredValue>,
    budget: &WriteBudget,
) -> Result<Row, Error> {
    let context = env.eval();
    let named = |source: kalam_sql::Error| value_error(source, index);
    let mut values = Vec::with_capacity(plan.positions.len());
    let mut bytes = 0;
    for (column_index, column) in table.def.columns.iter().enumerate() {
        let position = plan.positions[column_index].filter(|position| *position < sources.len());
        let expr = match position.map(|position| &sources[position]) {
            Some(ValueSource::Expr(expr)) => Some(expr),
            Some(ValueSource::Planned) => {
                deferred.extend(position.map(|position| DeferredValue {
                    row: index,
                    position,
                }));
                values.push(Value::Null);
                continue;
            }
            Some(ValueSource::Default) | None => plan.defaults[column_index]
                .as_ref()
                .map_err(Clone::clone)?
                .as_ref(),
        };
        let is_written = |position: usize| matches!(sources[position], ValueSource::Expr(_));
        let value = match expr {
            None => Value::Null,
            Some(expr) => match expr.write(&RowValues::NONE, &context, column) {
                // The planner cannot take over a default.
                Err(kalam_sql::Error::NeedsPlanner(_)) if position.is_some_and(is_written) => {
                    deferred.extend(position.map(|position| DeferredValue {
                        row: index,
                        position,
                    }));
                    Value::Null
                }
                other => other.map_err(named)?,
            },
        };
        bytes += value.heap_bytes();
        budget.check(bytes)?;
        values.push(value);
    }
    env.check_time_after(&context)?;
    Ok(Row(values))
}

/// Evaluates the deferred expressions with the planner, in chunks.
async fn evaluate_deferred(
    env: &StatementEnv<'_>,
    table: &Table,
    plan: &Insert,
    list: ValuesList<'_>,
    deferred: &[DeferredValue],
    rows: &mut [Row],
    mut budget: WriteBudget,
) -> Result<(), Error> {
    for chunk in deferred.chunks(PLANNED_VALUES_MAX) {
        let exprs = chunk
            .iter()
            .filter_map(|cell| match &list.cells[cell.row][cell.position] {
                Cell::Expr(expr) => Some(expr.clone()),
                Cell::Default => None,
            });
        let query = select_from(list.with, numbered(exprs).collect(), Vec::new())?;
        let mut found = SourceRows::open(env, &query).await?;
        let values = found.single_row(env).await?;
        for ((cell, value), field) in chunk.iter().zip(values).zip(found.fields()) {
            let column_index = plan.targets[cell.position];
            let column = &table.def.columns[column_index];
            let value = with_text_form(value, field.declared.as_ref(), column)
                .and_then(|value| assign_in_zone(env.time_zone(), value, column))
                .and_then(|value| coerce_computed(value, column))
                .map_err(|source| value_error(source, cell.row))?;
            budget.add(value.heap_bytes())?;
            rows[cell.row].0[column_index] = value;
        }
    }
    Ok(())
}

/// Returns the rows, and the number of columns that the query has. With `remaining`, it continues the query in there, and
/// puts it back unless it has ended.
async fn from_query(
    env: &StatementEnv<'_>,
    statement: &statement::Insert,
    table: &Arc<Table>,
    plan: &Insert,
    query: &ast::Query,
    mut budget: WriteBudget,
    mut remaining: Option<&mut Option<QueryCursor>>,
) -> Result<(Vec<Row>, usize), Error> {
    let started = remaining.as_deref_mut().and_then(Option::take);
    let QueryCursor {
        mut found,
        mut batch,
    } = match started {
        Some(cursor) => cursor,
        None => QueryCursor {
            found: SourceRows::open(env, query).await?,
            batch: Vec::new().into_iter(),
        },
    };
    let width = found.fields().len();
    // Without a column list, the query may omit trailing columns, which get their defaults.
    if width > plan.targets.len() || width < statement.columns.len() {
        return Err(Error::ColumnCount {
            row: 1,
            found: width,
            expected: plan.targets.len(),
        });
    }
    let (rounded, mut rows) = (rounded_numbers(env), Vec::new());
    loop {
        let Some(mut source) = batch.next() else {
            let Some(next) = found.next_batch(env).await? else {
                return Ok((rows, width));
            };
            batch = next.into_iter();
            continue;
        };
        if remaining.is_some() {
            found.discard(&source);
        }
        let mut row = Row::default();
        fill_row(
            env,
            (table, plan),
            rows.len(),
            width,
            &mut row,
            |position, column| {
                let value = std::mem::replace(&mut source[position], Value::Null);
                let declared = found.fields()[position].declared.as_ref();
                let value = with_text_form(value, declared, column)?;
                let value = assign_in_zone(env.time_zone(), value, column)?;
                check_rounded(&value, column, &rounded)?;
                match value {
                    Value::Decimal(_) | Value::Double(_)
                        if selects_literal(query, position)
                            && !kalam_sql::rounds_literals(column.data_type) =>
                    {
                        kalam_sql::coerce_literal(value, column)
                    }
                    _ => coerce_computed(value, column),
                }
            },
        )?;
        // ON CONFLICT may skip the row.
        if plan.conflict.is_none() {
            budget.add_overhead(Mutation::INSERT_BYTES)?;
        }
        budget.add(row.encoded_bytes())?;
        rows.push(row);
        if let Some(place) = remaining.as_deref_mut()
            && budget.row_bytes() >= part_bytes(env)
        {
            *place = Some(QueryCursor { found, batch });
            return Ok((rows, width));
        }
    }
}

fn from_input(
    env: &StatementEnv<'_>,
    table: &Table,
    plan: &Insert,
    input: &InputRows,
    mut budget: WriteBudget,
) -> Result<Vec<Row>, Error> {
    let mut rows = Vec::with_capacity(input.row_count());
    for index in 0..input.row_count() {
        let mut row = Row::default();
        fill_row(
            env,
            (table, plan),
            index,
            plan.targets.len(),
            &mut row,
            |position, column| kalam_sql::coerce_written(input.value(index, position), column),
        )?;
        budget.add_overhead(Mutation::INSERT_BYTES)?;
        budget.add(row.encoded_bytes())?;
        rows.push(row);
    }
    Ok(rows)
}

/// Replaces `row` with the row at `index`. `value_at` returns the value at a position below `width`, with the column's type.
#[inline]
pub(super) fn fill_row(
    env: &StatementEnv<'_>,
    (table, plan): (&Table, &Insert),
    index: usize,
    width: usize,
    row: &mut Row,
    mut value_at: impl FnMut(usize, &ColumnDef) -> Result<Value, kalam_sql::Error>,
) -> Result<(), Error> {
    let context = env.eval();
    row.0.clear();
    row.0.reserve_exact(plan.positions.len());
    for (column_index, column) in table.def.columns.iter().enumerate() {
        let position = plan.positions[column_index].filter(|position| *position < width);
        let value = match (position, &plan.defaults[column_index]) {
            (Some(position), _) => value_at(position, column),
            (None, Ok(Some(default))) => default.assign(&RowValues::NONE, &context, column),
            (None, Ok(None)) => Ok(Value::Null),
            (None, Err(error)) => return Err(error.clone().into()),
        };
        row.0
            .push(value.map_err(|source| value_error(source, index))?);
    }
    env.check_time_after(&context)
}

/// Returns whether the result column at `position` is written as a literal or a parameter.
fn selects_literal(query: &ast::Query, position: usize) -> bool {
    let items = query
        .body
        .as_select()
        .into_iter()
        .flat_map(|select| &select.projection);
    let mut before_wildcard = items.map_while(|item| match item {
        ast::SelectItem::UnnamedExpr(expr) | ast::SelectItem::ExprWithAlias { expr, .. } => {
            Some(expr)
        }
        _ => None,
    });
    match before_wildcard.nth(position) {
        Some(ast::Expr::UnaryOp { expr, .. }) => matches!(**expr, ast::Expr::Value(_)),
        other => matches!(other, Some(ast::Expr::Value(_))),
    }
}

/// Returns the sorted absolute values of the parameters that lost precision during parsing but look exact.
fn rounded_numbers(env: &StatementEnv<'_>) -> Vec<f64> {
    let mut numbers: Vec<f64> = env
        .meta
        .rounded
        .iter()
        .flat_map(|rounded| rounded.doubles())
        .collect();
    numbers.sort_unstable_by(f64::total_cmp);
    numbers
}

/// Rejects a DOUBLE for a DECIMAL column if it is one of the `rounded` parameters. A computed DOUBLE with the same
/// value is indistinguishable, so it is rejected too.
fn check_rounded(
    value: &Value,
    column: &ColumnDef,
    rounded: &[f64],
) -> Result<(), kalam_sql::Error> {
    if let (Value::Double(number), DataType::Decimal { .. }) = (value, column.data_type)
        && rounded
            .binary_search_by(|other| other.total_cmp(&number.abs()))
            .is_ok()
    {
        return Err(kalam_sql::Error::Column {
            column: column.name.clone(),
            source: Box::new(DecimalError::Rounded.into()),
        });
    }
    Ok(())
}

fn value_error(source: kalam_sql::Error, index: usize) -> Error {
    match source {
        parameter @ (kalam_sql::Error::Parameter { .. }
        | kalam_sql::Error::MissingParameter { .. }) => parameter.into(),
        source => Error::InvalidValue {
            row: index + 1,
            source: Box::new(source),
        },
    }
}

fn check_nulls(table: &Table, rows: &[Row]) -> Result<(), Error> {
    for (column_index, column) in table.def.columns.iter().enumerate() {
        if !table.def.accepts_null(column)
            && let Some(index) = rows.iter().position(|row| row.0[column_index].is_null())
        {
            return Err(Error::NullColumn {
                column: column.name.clone(),
                row: Some(index as u64 + 1),
            });
        }
    }
    Ok(())
}
