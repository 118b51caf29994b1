//! An ALTER TABLE with several changes.
//!
//! The changes are first made to a copy of the table, which finds most errors before anything is committed. That copy is
//! committed as one schema version, unless a change concerns a constraint or has to check or fill rows. The changes then run
//! one at a time. If a change needs a rewrite, that rewrite also makes the others.

use std::collections::BTreeSet;

use kalam_engine::Error::Conflict;
use kalam_engine::Table;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::parse::constraint::ConstraintChange;
use kalam_sql::statement::{AlterTable, TableRef};
use kalam_sql::walk;

use super::{
    ATTEMPTS_MAX, Outcome, PlannedChange, backfill, comparisons, next_version, not_null,
    one_rewrite, plan_change,
};
use crate::statements::ddl::{column_definition, constraints, definition_change, rewrite, tables};

pub(super) async fn alter(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    changes: &[AlterTable],
) -> Result<Outcome, Error> {
    for _ in 0..ATTEMPTS_MAX {
        let table = tables::target_table(env, reference)?;
        Box::pin(check_replaced_columns(env, &table, changes)).await?;
        if needs_rewrite(env, &table, changes) {
            return Box::pin(with_rewrite(env, reference, changes)).await;
        }
        let altered = match dry_run(env, &table, changes).await {
            Ok(None) if can_replace_column_atomically(env, &table, changes)? => {
                return Box::pin(with_rewrite(env, reference, changes)).await;
            }
            Ok(None) => return one_at_a_time(env, reference, changes).await,
            Ok(Some(copy)) if copy.def == table.def => {
                return Ok(Outcome::Unchanged("The table is unchanged".to_owned()));
            }
            Ok(Some(copy)) => definition_change::alter_table(env, next_version(env, &copy)).await,
            Err(error) => Err(error),
        };
        match altered {
            Err(Error::Engine(Conflict)) => {}
            altered => return altered.map(Outcome::Altered),
        }
    }
    Err(Error::Conflict)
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

/// Returns whether the statement drops a column and adds its name again, and a rewrite can make all changes. In separate steps, a
/// failure would lose the column's values.
fn can_replace_column_atomically(
    env: &StatementEnv<'_>,
    table: &Table,
    changes: &[AlterTable],
) -> Result<bool, Error> {
    let is_replaced = |one: &AlterTable| matches!(one, AlterTable::DropColumn { name, .. } if adds_column(changes, name));
    Ok(changes.iter().any(is_replaced)
        && changes
            .iter()
            .all(|one| matches!(one_rewrite::can_include(env, table, one), Ok(true)))
        && rewrite::obstacle(env, table)?.is_none())
}

fn adds_column(changes: &[AlterTable], name: &str) -> bool {
    (changes.iter())
        .any(|one| matches!(one, AlterTable::AddColumn { column, .. } if column.name == name))
}

/// Checks the columns that a backfill replaces, before their values are dropped. The backfill must be possible, and USING must
/// not read them.
async fn check_replaced_columns(
    env: &StatementEnv<'_>,
    table: &Table,
    changes: &[AlterTable],
) -> Result<(), Error> {
    for change in changes {
        let AlterTable::AddColumn { column, .. } = change else {
            continue;
        };
        let drops = |other: &AlterTable| match other {
            AlterTable::DropColumn { name, .. } => *name == column.name,
            _ => false,
        };
        let reads = |other: &AlterTable| match other {
            AlterTable::ModifyColumn {
                using: Some(using), ..
            } => walk::any_expression(&*using.expr, |part| {
                comparisons::is_column(part, &column.name)
            }),
            _ => false,
        };
        if !changes.iter().any(drops) || column.generation.is_some() {
            continue;
        }
        let defined = column_definition::define(env, table.def.next_column, column)?;
        if backfill::is_needed(&defined)? {
            backfill::scopes(env, table, &defined).await?;
        }
        if changes.iter().any(reads) && !one_rewrite::can_include(env, table, change)? {
            return Err(Error::definition(
                &column.name,
                "USING reads the column, so drop and add it in a separate statement",
            ));
        }
    }
    Ok(())
}

/// The changes that a rewrite cannot make come first, so that a failed statement never keeps a conversion.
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

/// Returns the changed copy, which keeps the table's schema version. Returns `None` if the changes take several commands.
async fn dry_run(
    env: &StatementEnv<'_>,
    table: &Table,
    changes: &[AlterTable],
) -> Result<Option<Table>, Error> {
    let (mut copy, mut is_atomic) = (table.clone(), true);
    // The new columns in which the existing rows get a value.
    let mut filled = BTreeSet::new();
    for change in changes {
        let drops_key = matches!(change, AlterTable::Constraint(ConstraintChange::Drop { name, .. }) if *name == copy.def.primary_key_name());
        if drops_key
            || matches!(change, AlterTable::DropColumn { cascades: true, .. })
            || super::rewrites(env, &copy, change)?
        {
            return Ok(None);
        }
        if let AlterTable::Constraint(change) = change {
            if let ConstraintChange::Drop {
                name, if_exists, ..
            } = change
            {
                constraints::drop_from_copy(&mut copy, name, *if_exists)?;
            }
            is_atomic = false;
            continue;
        }
        let PlannedChange::Changed { mut def, check } = plan_change(env, &copy, change)? else {
            continue;
        };
        if let (AlterTable::AddColumn { column, .. }, Some(added)) =
            (change, def.column(copy.def.next_column))
        {
            is_atomic &= column.constraints.is_empty() && !backfill::is_needed(added)?;
            filled.extend(added.default.is_some().then_some(added.id));
        }
        if let AlterTable::DropColumn { name, .. } = change {
            is_atomic &= !constraints::is_indexed(&copy, name);
        }
        if let Some(check) = check {
            if !filled.contains(&check.column)
                && not_null::finds_null(env, &def, check.column).await?
            {
                return Err(check.violation);
            }
            is_atomic = false;
        }
        def.schema_version = table.def.schema_version;
        copy = super::redefined(copy, *def);
    }
    Ok(is_atomic.then_some(copy))
}

/// Runs the changes as separate statements would. A column is dropped last unless its name is needed again, so that a failure
/// of another change does not lose its values.
async fn one_at_a_time(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    changes: &[AlterTable],
) -> Result<Outcome, Error> {
    let mut ordered = Vec::from_iter(changes);
    ordered.sort_by_cached_key(
        |one| matches!(one, AlterTable::DropColumn { name, .. } if !adds_column(changes, name)),
    );
    for change in ordered {
        let table = tables::target_table(env, reference)?;
        Box::pin(super::alter(env, reference, &table, change)).await?;
    }
    tables::target_table(env, reference).map(Outcome::Altered)
}
