//! An ALTER TABLE with several changes. Changes that only edit the definition share one schema version. If one change needs a
//! rewrite, that rewrite also makes the others. Otherwise they run one at a time.

use kalam_engine::Table;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::parse::constraint::ConstraintChange;
use kalam_sql::statement::{AlterTable, TableRef};

use super::{
    Outcome, PlannedChange, default_per_row, next_version, one_rewrite, plan_change, redefined,
};
use crate::statements::ddl::{constraints, definition_change, tables};

pub(super) async fn alter(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    changes: &[AlterTable],
) -> Result<Outcome, Error> {
    let before = tables::target_table(env, reference)?;
    if needs_rewrite(env, &before, changes) {
        return Box::pin(with_rewrite(env, reference, changes)).await;
    }
    if let Some(copy) = edited_copy(env, &before, changes)?.filter(|copy| copy.def != before.def) {
        let altered = definition_change::alter_table(env, next_version(env, &copy)).await?;
        return Ok(Outcome::Altered(altered));
    }
    let mut outcome = Outcome::Unchanged("The table is unchanged".to_owned());
    for change in changes {
        let table = tables::target_table(env, reference)?;
        let step = Box::pin(super::alter(env, reference, &table, change)).await?;
        if matches!(step, Outcome::Altered(_)) {
            outcome = step;
        }
    }
    Ok(outcome)
}

/// Makes the changes to a copy that keeps the table's schema version. Returns `None` if a change concerns rows or indexes.
fn edited_copy(
    env: &StatementEnv<'_>,
    table: &Table,
    changes: &[AlterTable],
) -> Result<Option<Table>, Error> {
    let mut copy = table.clone();
    for change in changes {
        let has_further_steps = match change {
            AlterTable::Constraint(_) => true,
            AlterTable::AddColumn { column, .. } => !column.constraints.is_empty(),
            AlterTable::DropColumn { name, cascades, .. } => {
                *cascades || constraints::is_indexed(&copy, name)
            }
            AlterTable::SetOptions(options) => options.owner_column.is_some(),
            _ => false,
        };
        if has_further_steps || super::rewrites(env, &copy, change)? {
            return Ok(None);
        }
        let PlannedChange::Changed { mut def, check } = plan_change(env, &copy, change)? else {
            continue;
        };
        let added = def.column(copy.def.next_column);
        if check.is_some() || added.map(default_per_row::is_needed).transpose()? == Some(true) {
            return Ok(None);
        }
        def.schema_version = table.def.schema_version;
        copy = redefined(copy, *def);
    }
    Ok(Some(copy))
}

/// A change that is invalid for the stored table may be valid after an earlier change, so its error is left to the later steps.
fn needs_rewrite(env: &StatementEnv<'_>, table: &Table, changes: &[AlterTable]) -> bool {
    changes.iter().any(|change| match change {
        AlterTable::Constraint(ConstraintChange::Drop {
            name,
            cascades: false,
            ..
        }) => constraints::is_key_name(table, name),
        _ => super::rewrites(env, table, change).unwrap_or(false),
    })
}

/// The changes that a rewrite cannot make come first.
async fn with_rewrite(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    changes: &[AlterTable],
) -> Result<Outcome, Error> {
    let mut included = Vec::new();
    for change in changes {
        let table = tables::target_table(env, reference)?;
        if let AlterTable::DropColumn {
            name,
            cascades: true,
            ..
        } = change
            && let Some(at) = table.def.column_index(name)
        {
            constraints::release_references(env, &table, table.def.columns[at].id).await?;
        }
        if one_rewrite::can_include(env, &table, change)? {
            included.push(change);
            continue;
        }
        // The change may reuse the name of a dropped constraint or column. New columns keep their order.
        let must_precede = |earlier: &mut &AlterTable| match (*earlier, change) {
            (AlterTable::DropColumn { name, .. }, AlterTable::AddColumn { column, .. }) => {
                *name == column.name
            }
            (AlterTable::AddColumn { column, .. }, AlterTable::AddColumn { .. }) => {
                column.generation.is_none() && table.def.column_index(&column.name).is_none()
            }
            (earlier, _) => drops_constraint(earlier),
        };
        for step in Vec::from_iter(included.extract_if(.., must_precede).chain([change])) {
            let table = tables::target_table(env, reference)?;
            Box::pin(super::alter(env, reference, &table, step)).await?;
        }
    }
    let table = tables::target_table(env, reference)?;
    if included.is_empty() {
        return Ok(Outcome::Altered(table));
    }
    // As in PostgreSQL, a constraint that the statement drops does not prevent its other changes.
    included.sort_by_key(|change| !drops_constraint(change));
    one_rewrite::alter(env, &table, &included).await
}

const fn drops_constraint(change: &AlterTable) -> bool {
    matches!(
        change,
        AlterTable::Constraint(ConstraintChange::Drop { .. })
    )
}
