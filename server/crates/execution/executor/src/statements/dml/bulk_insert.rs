//! Evaluates the INSERT of a COPY or an Arrow stream straight into one buffer of stored rows. It checks each row with the
//! code of an ordinary INSERT, in one reused row.

use kalam_engine::Table;
use kalam_model::{EncodedRows, EncodedRowsBuilder, Mutation, PolicyPurpose, Row};
use kalam_query::prepared::dml_plan::{Insert, check_insertable};
use kalam_query::request::input_rows::InputRows;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::constraint_checks::check_row;
use kalam_query::write_set::policy_checks::RequiredPolicies;
use kalam_query::write_set::{SliceId, WriteBudget, WriteSet};

use super::insert::fill_row;

/// The number of rows from which an insert is encoded. Fewer STREAM rows are not packed.
const ROWS_MIN: usize = 16;

/// Adds the input rows to the write set, and returns whether it has. Otherwise the ordinary INSERT must run. That includes
/// every invalid input, so both report the same error. The table must have no INSERT trigger.
pub(super) async fn try_insert(
    env: &StatementEnv<'_>,
    (table, plan): (&Table, &Insert),
    input: &InputRows,
    write_set: &mut WriteSet,
    id: SliceId,
) -> bool {
    let def = &table.def;
    let is_writable = |at: &usize| check_insertable(def, *at, plan.overrides_identity).is_ok();
    let is_suitable = input.row_count() >= ROWS_MIN
        && write_set.accepts_encoded_rows(id)
        && plan.targets.iter().all(is_writable)
        && table.generated().is_ok_and(|columns| columns.is_empty())
        && table.routine_defaults().is_empty()
        && !def.has_serial_column()
        && !def.has_file_column()
        && def.options.owner_column.is_none();
    if is_suitable
        && let Ok(policies) = RequiredPolicies::of(env, def, &[PolicyPurpose::Insert]).await
        && let Some(rows) = encode(env, (table, plan), &policies, input, write_set.budget())
    {
        write_set.insert_encoded(id, rows);
        return true;
    }
    false
}

/// Returns `None` if a row is invalid.
fn encode(
    env: &StatementEnv<'_>,
    (table, plan): (&Table, &Insert),
    policies: &RequiredPolicies,
    input: &InputRows,
    mut budget: WriteBudget,
) -> Option<EncodedRows> {
    let (def, width) = (&table.def, plan.targets.len());
    let required = (0..def.columns.len()).filter(|at| !def.accepts_null(&def.columns[*at]));
    let required = Vec::from_iter(required);
    let (mut rows, mut row, mut bytes) =
        (EncodedRowsBuilder::default(), Row::default(), Vec::new());
    for index in 0..input.row_count() {
        fill_row(
            env,
            (table, plan),
            index,
            width,
            &mut row,
            |position, column| kalam_sql::coerce_written(input.value(index, position), column),
        )
        .ok()?;
        budget.add_overhead(Mutation::INSERT_BYTES).ok()?;
        budget.add(row.encoded_bytes()).ok()?;
        if required.iter().any(|at| row.0[*at].is_null()) || !policies.allows(&row).ok()? {
            return None;
        }
        check_row(table, &row, None).ok()?;
        table.encode_row(&row, &mut bytes).ok()?;
        rows.push(&bytes);
    }
    Some(rows.finish())
}
