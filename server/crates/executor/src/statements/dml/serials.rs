//! Gives new rows the numbers of their serial columns.
//!
//! Other defaults are evaluated with their row. A serial number cannot be, because the node may first have to reserve a
//! block of numbers.

use kalam_link_core::Value;
use kalam_model::{ColumnDef, Row, TableDef};
use kalam_planner::Error;
use kalam_query::prepared::dml_plan::{Insert, ValueSource};
use kalam_query::request::statement_env::StatementEnv;
use kalam_sql::coerce;

/// Fills each serial column in the rows for which the statement has no value. The source has at most `width` columns.
pub(super) async fn fill(
    env: &StatementEnv<'_>,
    table: &TableDef,
    plan: &Insert,
    width: usize,
    rows: &mut [Row],
) -> Result<(), Error> {
    for (index, column) in table.columns.iter().enumerate() {
        if !column.is_serial() {
            continue;
        }
        let position = plan.positions[index].filter(|position| *position < width);
        let omitted =
            Vec::from_iter((0..rows.len()).filter(|row| uses_default(plan, *row, position)));
        if omitted.is_empty() {
            continue;
        }
        let drawing = env.ids.serials(table, column, omitted.len());
        let numbers = env.read_with_deadline(drawing).await?;
        for (row, number) in omitted.into_iter().zip(numbers) {
            rows[row].0[index] = coerce(Value::BigInt(number), column)?;
        }
    }
    Ok(())
}

/// Returns the error for `SET column = DEFAULT`.
pub(super) fn default_in_update(column: &ColumnDef) -> Error {
    Error::Unsupported {
        what: format!("updating the serial column '{}' to DEFAULT", column.name),
        hint: Some("assign a number, or delete the row and insert it again".to_owned()),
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
