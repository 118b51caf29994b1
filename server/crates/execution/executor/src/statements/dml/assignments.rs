//! Builds and checks the new version of an updated row.

use kalam_engine::Table;
use kalam_link_core::{DataType, Value};
use kalam_model::{ColumnDef, Row, TriggerEvent};
use kalam_query::prepared::dml_plan::{CompiledDefault, ValueSource};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::{WriteBudget, WriteSet, constraint_checks};
use kalam_query_runtime::Error;
use kalam_query_runtime::output::arrow_conversion::coerce_computed;
use kalam_sql::RowValues;

use super::{file_values, late_defaults, update_delete};
use crate::statements::routines::triggers::{RowTriggers, can_fire};

/// The SET values that a scan computed, in the order of the assignments.
#[derive(Clone, Copy)]
pub(crate) enum ComputedValues<'a> {
    None,
    /// Values for the assignments that need the planner.
    PlannedOnly(&'a [Value]),
    /// Values for all assignments except those of DEFAULT.
    All(&'a [Value]),
}

/// Applies a SET list and returns the new row. If the table has triggers, [`fire_update`] checks that row.
pub(crate) fn apply_assignments(
    env: &StatementEnv<'_>,
    table: &Table,
    assignments: &[(usize, ValueSource)],
    defaults: &[CompiledDefault],
    values: &RowValues<'_>,
    planned: ComputedValues<'_>,
    budget: &mut WriteBudget,
) -> Result<Row, Error> {
    let context = env.eval();
    let (mut computed, all) = match planned {
        ComputedValues::None => ([].iter(), false),
        ComputedValues::PlannedOnly(values) => (values.iter(), false),
        ComputedValues::All(values) => (values.iter(), true),
    };
    let mut row = copy_for_update(values.current, assignments);
    let (mut new_bytes, has_triggers) = (0, can_fire(env, table, TriggerEvent::Update));
    for (index, source) in assignments {
        let (column, old) = (&table.def.columns[*index], &values.current[*index]);
        let mut value = match source {
            ValueSource::Default => match defaults[*index].as_ref().map_err(Clone::clone)? {
                Some(default) => default.assign(&RowValues::NONE, &context, column)?,
                None if column.generation().is_some() => continue,
                None if column.default.is_some() => {
                    return Err(late_defaults::default_in_update(column));
                }
                None => Value::Null,
            },
            ValueSource::Expr(expr) if !all => expr.write(values, &context, column)?,
            ValueSource::Expr(_) | ValueSource::Planned => match computed.next() {
                Some(value) => coerce_computed(value.clone(), column)?,
                None => return Err(Error::internal("a scan returned too few values")),
            },
        };
        // Only an upsert has an outer row.
        let may_change_key = values.outer.is_empty() && update_delete::may_change_key(env, table);
        // Generated upserts assign every column, including those of the key.
        if table.def.is_key(column.id) && value != *old && !may_change_key {
            return Err(Error::KeyColumn {
                column: column.name.clone(),
            });
        }
        if !has_triggers {
            check_value(env, table, column, old, &mut value)?;
        }
        new_bytes += value.heap_bytes();
        budget.check(new_bytes)?;
        row[*index] = value;
    }
    env.check_time_after(&context)?;
    let mut row = Row(row);
    if !has_triggers {
        constraint_checks::generate_columns(env, table, &mut row)?;
        constraint_checks::check_row(table, &row, None)?;
    }
    budget.add(row.encoded_bytes())?;
    Ok(row)
}

/// Copies a row, except for the long values that an expression replaces.
fn copy_for_update(old: &[Value], assignments: &[(usize, ValueSource)]) -> Vec<Value> {
    // Copying a shorter value costs less than searching a long SET list.
    const SKIPPED_BYTES_MIN: usize = 256;
    Vec::from_iter(old.iter().enumerate().map(|(at, value)| {
        let is_skipped = value.heap_bytes() >= SKIPPED_BYTES_MIN
            && assignments
                .iter()
                .any(|(index, source)| *index == at && !matches!(source, ValueSource::Default));
        if is_skipped {
            Value::Null
        } else {
            value.clone()
        }
    }))
}

/// Returns the triggers of an UPDATE with this SET list.
#[inline]
pub(super) fn update_triggers(
    env: &StatementEnv<'_>,
    table: &Table,
    assignments: &[(usize, ValueSource)],
    write_set: &mut WriteSet,
) -> Result<Option<Box<RowTriggers>>, Error> {
    let is_assigned = |id| {
        assignments
            .iter()
            .any(|(index, _)| table.def.columns[*index].id == id)
    };
    RowTriggers::open(env, table, TriggerEvent::Update, is_assigned, write_set)
}

/// Fires the triggers of an updated row, and checks the row that they return. Returns whether the row is still to be written.
pub(super) async fn fire_update(
    env: &StatementEnv<'_>,
    table: &Table,
    triggers: &mut RowTriggers,
    write_set: &mut WriteSet,
    (old, new): (&Row, &mut Row),
) -> Result<bool, Error> {
    let key = Vec::from_iter(
        table
            .def
            .key_indexes()
            .map(|index| (index, new.0[index].clone())),
    );
    if !triggers
        .before(env, write_set, Some(old), Some(new))
        .await?
    {
        return Ok(false);
    }
    if let Some((index, _)) = key.iter().find(|(index, value)| new.0[*index] != *value) {
        return Err(Error::KeyColumn {
            column: table.def.columns[*index].name.clone(),
        });
    }
    constraint_checks::generate_columns(env, table, new)?;
    for ((column, old), value) in table.def.columns.iter().zip(&old.0).zip(&mut new.0) {
        check_value(env, table, column, old, value)?;
    }
    constraint_checks::check_row(table, new, None)?;
    triggers.queue(env, write_set, Some(old), Some(new))?;
    Ok(true)
}

/// Checks NOT NULL, and resolves a new file.
#[inline]
fn check_value(
    env: &StatementEnv<'_>,
    table: &Table,
    column: &ColumnDef,
    old: &Value,
    value: &mut Value,
) -> Result<(), Error> {
    if column.data_type == DataType::File && value != old {
        *value = file_values::resolve(env, &table.def, column, value)?;
    }
    if value.is_null() && !table.def.accepts_null(column) {
        return Err(Error::NullColumn {
            column: column.name.clone(),
            row: None,
        });
    }
    Ok(())
}
