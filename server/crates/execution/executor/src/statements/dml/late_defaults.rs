//! Gives new rows the numbers of their serial columns, and the defaults that call routines.
//!
//! Other defaults are evaluated with their row. These cannot be, because they may wait for a block of numbers or for a query.

use crate::statements::routines;
use kalam_engine::Table;
use kalam_query_runtime::output::arrow_conversion::coerce_computed;

use kalam_link_core::Value;
use kalam_model::{ColumnDef, Row};
use kalam_query::prepared::dml_plan::{Insert, ValueSource};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;

/// Fills each such column in the rows for which the statement has no value. The source has at most `width` columns.
pub(super) async fn fill(
    env: &StatementEnv<'_>,
    table: &Table,
    plan: &Insert,
    width: usize,
    rows: &mut [Row],
) -> Result<(), Error> {
    for (index, column) in table.def.columns.iter().enumerate() {
        if !column.is_serial() && !table.routine_defaults().contains(&index) {
            continue;
        }
        let position = plan.positions[index].filter(|position| *position < width);
        let omitted =
            Vec::from_iter((0..rows.len()).filter(|row| uses_default(plan, *row, position)));
        if omitted.is_empty() {
            continue;
        }
        let values = if column.is_serial() {
            let budget = &env.state.serial_budget;
            budget.charge(
                env.caller,
                table.def.number,
                column.data_type,
                omitted.len(),
            )?;
            let numbers = env
                .read_with_deadline(env.ids.serials(&table.def, column, omitted.len()))
                .await?;
            numbers.into_iter().map(Value::BigInt).collect()
        } else {
            routines::column_defaults::evaluate(env, &table.def, column, omitted.len()).await?
        };
        for (row, value) in omitted.into_iter().zip(values) {
            rows[row].0[index] = coerce_computed(value, column)?;
        }
    }
    Ok(())
}

/// Returns the error for `SET column = DEFAULT`.
pub(super) fn default_in_update(column: &ColumnDef) -> Error {
    Error::Unsupported {
        what: format!(
            "updating the {} '{}' to DEFAULT",
            if column.is_serial() {
                "serial column"
            } else {
                "column"
            },
            column.name
        ),
        hint: Some("assign a value, or delete the row and insert it again".to_owned()),
    }
}

/// Returns whether a row omits the value at `position`, or has the keyword DEFAULT for it.
fn uses_default(plan: &Insert, row: usize, position: Option<usize>) -> bool {
    let Some(position) = position else {
        return true;
    };
    let values = plan.rows.get(row);
    values.is_some_and(|values| matches!(values.get(position), None | Some(ValueSource::Default)))
}
