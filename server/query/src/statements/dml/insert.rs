//! Evaluates INSERT: rows from VALUES or a query, defaults, and ON CONFLICT.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_engine::Table;
use kalam_link_core::{DataType, DecimalError, Value};
use kalam_model::{ColumnDef, Purpose, Row};
use kalam_sql::RowValues;
use kalam_sql::ast;
use kalam_sql::statement::{self, Cell, InsertSource};

use super::{Draft, Planned, assigned};
use crate::error::Error;
use crate::output::arrow_conversion::coerce_computed;
use crate::planner::Gathered;
use crate::prepared::conflict_arbiters::Obstacles;
use crate::prepared::single_table_plan::{Conflict, Insert, Source};
use crate::request::statement_env::Call;
use crate::write_set::policy_checks::{Required, UpdateRights};
use crate::write_set::{Budget, Found, SliceId, Work, key_of};

/// The maximum number of VALUES expressions that one planner query evaluates.
const PLANNED_CELLS_MAX: usize = 256;

pub(crate) async fn evaluate(
    call: &Call<'_>,
    statement: &statement::Insert,
    table: &Arc<Table>,
    plan: &Insert,
    work: &mut Work,
    id: SliceId,
) -> Result<Draft, Error> {
    if table.def.options.deletes_on_disconnect && call.meta.presence.is_none() {
        return Err(Error::Unsupported {
            what: format!(
                "INSERT over HTTP into `{}`, whose rows are deleted when their socket closes,",
                table.def.id
            ),
            hint: Some("send it over the WebSocket: `client.presence` in kalam-link".to_owned()),
        });
    }
    let rows = match &statement.source {
        InsertSource::Values(cells) => from_values(call, table, plan, cells, work.budget()).await?,
        InsertSource::Query(query) => from_query(call, table, plan, query, work.budget()).await?,
    };
    // Check policies before any key lookup, so that a constraint error cannot reveal a row that the caller may not
    // write (I16).
    let purposes: &[_] = match plan.conflict {
        None if plan.returning.is_empty() => &[Purpose::Insert],
        _ => &[Purpose::Insert, Purpose::Read],
    };
    let required = Required::of(call, work, &table.def, purposes).await?;
    rows.iter().try_for_each(|row| required.check(table, row))?;
    let mut draft = Draft::new("Inserted", &plan.returning);
    match &plan.conflict {
        None => {
            for (index, row) in rows.into_iter().enumerate() {
                insert(call, plan, work, id, &mut draft, row)
                    .map_err(|error| of_row(error, index))?;
            }
        }
        Some(conflict) => {
            Box::pin(upsert(
                call, table, plan, conflict, work, id, rows, &mut draft,
            ))
            .await?
        }
    }
    Ok(draft)
}

fn of_row(error: Error, index: usize) -> Error {
    match error {
        Error::PrimaryKey { table, row: None } => Error::PrimaryKey {
            table,
            row: Some(index as u64 + 1),
        },
        other => other,
    }
}

fn insert(
    call: &Call<'_>,
    plan: &Insert,
    work: &mut Work,
    id: SliceId,
    draft: &mut Draft,
    row: Row,
) -> Result<(), Error> {
    if plan.returning.is_empty() {
        work.insert(id, row)?;
        draft.row_count += 1;
        return Ok(());
    }
    let mark = draft.append(&plan.returning, call, &row, None)?;
    let ticket = work.insert(id, row)?;
    draft.count(mark, ticket);
    Ok(())
}

/// Evaluates INSERT … ON CONFLICT row by row, in statement order.
#[expect(
    clippy::too_many_arguments,
    reason = "these are the parts of one statement, and there is only one caller"
)]
async fn upsert(
    call: &Call<'_>,
    table: &Table,
    plan: &Insert,
    conflict: &Conflict,
    work: &mut Work,
    id: SliceId,
    rows: Vec<Row>,
    draft: &mut Draft,
) -> Result<(), Error> {
    let rights = match conflict {
        Conflict::Nothing => UpdateRights::default(),
        Conflict::Update { .. } => UpdateRights::of(call, work, &table.def).await?,
    };
    let mut touched = BTreeSet::new();
    let keys = rows
        .iter()
        .map(|row| key_of(table, row))
        .collect::<Result<Vec<_>, _>>()?;
    let mut obstacles = Obstacles::new(&plan.arbiters, table, work, id);
    for (index, (row, key)) in rows.into_iter().zip(&keys).enumerate() {
        let obstacle = obstacles
            .find(work, key, &row)
            .map_err(|error| of_row(error, index))?;
        let (key, found) = match (&obstacle, conflict) {
            (None, _) => (key, None),
            (Some(_), Conflict::Nothing) => continue,
            (Some(other), Conflict::Update { .. }) => {
                let upcoming = if other == key {
                    &keys[index + 1..]
                } else {
                    &[]
                };
                (other, call.reading(work.find(id, other, upcoming)).await?)
            }
        };
        let (base, new) = match found {
            None => (None, Some(row)),
            Some(_) if touched.contains(key) => {
                return Err(Error::ConflictTwice { row: index + 1 });
            }
            Some(found) => {
                rights.before.check(table, &found.row)?;
                let base = found.seq;
                let new = merged(call, table, plan, conflict, found, &row, work.budget())?;
                new.iter()
                    .try_for_each(|new| rights.after.check(table, new))?;
                (base, new)
            }
        };
        if let Some(new) = new {
            touched.insert(key.clone());
            obstacles.note(key, &new);
            let mark = draft.append(&plan.returning, call, &new, None)?;
            let ticket = work.put(id, key.clone(), base, Some(new))?;
            draft.count(mark, ticket);
        }
    }
    Ok(())
}

/// Returns the row that DO UPDATE produces, or `None` if its WHERE clause is not satisfied.
fn merged(
    call: &Call<'_>,
    table: &Table,
    plan: &Insert,
    conflict: &Conflict,
    found: Found,
    excluded: &Row,
    mut budget: Budget,
) -> Result<Option<Row>, Error> {
    let Conflict::Update {
        assignments,
        filter,
        uses_seq,
    } = conflict
    else {
        return Ok(None);
    };
    let context = call.eval();
    let seq = found.seq_for(*uses_seq)?;
    let values = RowValues::new(&found.row.0, seq).with_excluded(&excluded.0);
    if let Some(filter) = filter
        && !filter.is_true(&values, &context)?
    {
        return Ok(None);
    }
    assigned(
        call,
        table,
        assignments,
        &plan.defaults,
        &values,
        Planned::None,
        &mut budget,
    )
    .map(Some)
}

async fn from_values(
    call: &Call<'_>,
    table: &Arc<Table>,
    plan: &Insert,
    cells: &[Vec<Cell>],
    mut budget: Budget,
) -> Result<Vec<Row>, Error> {
    let mut rows = Vec::with_capacity(plan.rows.len());
    let mut left = Vec::new();
    for (index, sources) in plan.rows.iter().enumerate() {
        let row = row_of_values(call, table, plan, sources, index, &mut left, &budget)?;
        budget.add(row.encoded_bytes())?;
        rows.push(row);
    }
    if !left.is_empty() {
        Box::pin(plan_cells(
            call, table, plan, cells, &left, &mut rows, budget,
        ))
        .await?;
    }
    check_nulls(table, &rows)?;
    Ok(rows)
}

/// The position of a VALUES expression that only the planner can evaluate.
struct Left {
    row: usize,
    position: usize,
}

fn row_of_values(
    call: &Call<'_>,
    table: &Table,
    plan: &Insert,
    sources: &[Source],
    index: usize,
    left: &mut Vec<Left>,
    budget: &Budget,
) -> Result<Row, Error> {
    let context = call.eval();
    let named = |source: kalam_sql::Error| cell_error(source, index);
    let mut values = Vec::with_capacity(plan.positions.len());
    let mut bytes = 0;
    for (place, column) in table.def.columns.iter().enumerate() {
        let position = plan.positions[place].filter(|position| *position < sources.len());
        let expr = match position.map(|position| &sources[position]) {
            Some(Source::Expr(expr)) => Some(expr),
            Some(Source::Planned) => {
                left.extend(position.map(|position| Left {
                    row: index,
                    position,
                }));
                values.push(Value::Null);
                continue;
            }
            Some(Source::Default) | None => plan.defaults[place].as_ref(),
        };
        let value = match expr {
            None => Value::Null,
            Some(expr) => match expr.assign(&RowValues::NONE, &context, column) {
                Err(kalam_sql::Error::NotSimple(_)) => {
                    left.extend(position.map(|position| Left {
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
    Ok(Row(values))
}

/// Evaluates the deferred expressions with the planner, in chunks.
async fn plan_cells(
    call: &Call<'_>,
    table: &Table,
    plan: &Insert,
    cells: &[Vec<Cell>],
    left: &[Left],
    rows: &mut [Row],
    mut budget: Budget,
) -> Result<(), Error> {
    for chunk in left.chunks(PLANNED_CELLS_MAX) {
        let mut query = *kalam_sql::parse_query("SELECT 1")?;
        let exprs = chunk
            .iter()
            .filter_map(|cell| match &cells[cell.row][cell.position] {
                Cell::Expr(expr) => Some(expr.clone()),
                Cell::Default => None,
            });
        set_projection(&mut query, exprs)?;
        let mut planned = call
            .inner
            .planner
            .rows(call.caller, &query, &call.context())
            .await?;
        let values = planned
            .rows
            .pop()
            .ok_or_else(|| Error::internal("a query without FROM returned no row"))?;
        for (cell, value) in chunk.iter().zip(values) {
            let place = plan.targets[cell.position];
            let value = coerce_computed(value, &table.def.columns[place])
                .map_err(|source| cell_error(source, cell.row))?;
            budget.add(value.heap_bytes())?;
            rows[cell.row].0[place] = value;
        }
    }
    Ok(())
}

/// Sets the select list. Each item gets a unique alias, because the planner rejects duplicate names.
fn set_projection(
    query: &mut ast::Query,
    exprs: impl Iterator<Item = ast::Expr>,
) -> Result<(), Error> {
    let ast::SetExpr::Select(select) = query.body.as_mut() else {
        return Err(Error::internal("SELECT was parsed as something else"));
    };
    select.projection = exprs
        .enumerate()
        .map(|(index, expr)| ast::SelectItem::ExprWithAlias {
            expr,
            alias: ast::Ident::new(format!("c{index}")),
        })
        .collect();
    Ok(())
}

async fn from_query(
    call: &Call<'_>,
    table: &Arc<Table>,
    plan: &Insert,
    query: &ast::Query,
    mut budget: Budget,
) -> Result<Vec<Row>, Error> {
    let Gathered {
        fields,
        rows: found,
        memory: _memory,
    } = Box::pin(call.inner.planner.rows(call.caller, query, &call.context())).await?;
    if fields.len() != plan.targets.len() {
        return Err(Error::ColumnCount {
            row: 1,
            found: fields.len(),
            expected: plan.targets.len(),
        });
    }
    let rounded = rounded_numbers(call);
    let context = call.eval();
    let mut rows = Vec::with_capacity(found.len());
    for (index, mut source) in found.into_iter().enumerate() {
        let mut values = Vec::with_capacity(plan.positions.len());
        for (place, column) in table.def.columns.iter().enumerate() {
            let value = match (plan.positions[place], &plan.defaults[place]) {
                (Some(position), _) => {
                    let value = std::mem::replace(&mut source[position], Value::Null);
                    check_rounded(&value, column, &rounded)
                        .and_then(|()| coerce_computed(value, column))
                }
                (None, Some(default)) => default.assign(&RowValues::NONE, &context, column),
                (None, None) => Ok(Value::Null),
            };
            values.push(value.map_err(|source| cell_error(source, index))?);
        }
        let row = Row(values);
        budget.add(row.encoded_bytes())?;
        rows.push(row);
    }
    check_nulls(table, &rows)?;
    Ok(rows)
}

/// Returns the sorted absolute values of the parameters that lost precision during parsing but look exact.
fn rounded_numbers(call: &Call<'_>) -> Vec<f64> {
    let mut numbers: Vec<f64> = call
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

fn cell_error(source: kalam_sql::Error, index: usize) -> Error {
    match source {
        parameter @ (kalam_sql::Error::Parameter { .. }
        | kalam_sql::Error::MissingParameter { .. }) => parameter.into(),
        source => Error::Cell {
            row: index + 1,
            source: Box::new(source),
        },
    }
}

fn check_nulls(table: &Table, rows: &[Row]) -> Result<(), Error> {
    for (place, column) in table.def.columns.iter().enumerate() {
        if !column.nullable && rows.iter().any(|row| row.0[place].is_null()) {
            return Err(Error::NullColumn {
                column: column.name.clone(),
            });
        }
    }
    Ok(())
}
