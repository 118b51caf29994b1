//! Makes the changes of an ALTER TABLE in one atomic rewrite. As in PostgreSQL, every USING expression reads the old row.

use std::sync::Arc;

use kalam_engine::Error::NeededByPolicy;
use kalam_engine::{Catalog, Table};
use kalam_model::{IndexDef, IndexOrigin, TableDef};
use kalam_query::prepared::dml_plan;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::TYPE_CHANGE_HINT;
use kalam_sql::parse::constraint::ConstraintChange;
use kalam_sql::statement::{AlterTable, IfExists};

use super::{
    KEY_CHANGE_HINT, Outcome, PlannedChange, change_type, default_per_row, plan_change, redefined,
};
use crate::statements::ddl::rewrite::{self, Conversions};
use crate::statements::ddl::{column_definition, constraints};

/// The description of a change for a table that cannot be rewritten, and the hint.
const GENERATED_COLUMN: (&str, &str) = (
    "a new generated column",
    "fill an ordinary column in a BEFORE trigger",
);
const DEFAULT_PER_ROW: (&str, &str) = (
    "a new column whose default differs per row",
    "add the column without DEFAULT, then use SET DEFAULT and UPDATE",
);

/// Returns whether a rewrite can make the change.
pub(super) fn can_include(
    env: &StatementEnv<'_>,
    table: &Table,
    change: &AlterTable,
) -> Result<bool, Error> {
    Ok(match change {
        AlterTable::AddColumn { column, .. } if column.generation.is_none() => {
            let column = column_definition::define(env, table.def.next_column, column)?;
            !default_per_row::is_needed(&column)?
                || default_per_row::check_possible(table, &column).is_ok()
        }
        AlterTable::Constraint(change) => matches!(
            change,
            ConstraintChange::Add(_)
                | ConstraintChange::Drop {
                    cascades: false,
                    ..
                }
        ),
        _ => true,
    })
}

pub(super) async fn alter(
    env: &StatementEnv<'_>,
    table: &Arc<Table>,
    changes: &[&AlterTable],
) -> Result<Outcome, Error> {
    let (mut copy, mut conversions, mut added) =
        (Table::clone(table), Conversions::new(), Vec::new());
    let mut description = ("dropping a primary key", KEY_CHANGE_HINT);
    for change in changes {
        match change {
            AlterTable::Constraint(ConstraintChange::Add(new)) => added.push(new.clone()),
            AlterTable::Constraint(ConstraintChange::Drop {
                name, if_exists, ..
            }) => constraints::drop_from_copy(&mut copy, name, *if_exists)?,
            AlterTable::DropColumn {
                name,
                if_exists,
                cascades: true,
            } => copy = drop_with_dependents(env, copy, name, *if_exists)?,
            AlterTable::ModifyColumn {
                name,
                new_type,
                using,
                ..
            } if super::rewrites(env, &copy, change)? => {
                let column = copy.def.columns[dml_plan::column(name, &copy)?].id;
                if table.def.column(column).is_none() || conversions.contains_key(&column) {
                    return Err(Error::definition(
                        name,
                        "one statement can set its type only once",
                    ));
                }
                let (def, conversion) = change_type::convert(
                    env,
                    (&table.def, &copy),
                    name,
                    new_type.clone(),
                    using.as_ref(),
                )?;
                conversions.insert(column, conversion);
                copy = redefined(copy, def);
                description = ("this change of type", TYPE_CHANGE_HINT);
            }
            // The rewrite checks NOT NULL in every row.
            _ => {
                if let PlannedChange::Changed { def, .. } = plan_change(env, &copy, change)? {
                    if let Some(new) = def
                        .column(copy.def.next_column)
                        .filter(|new| new.generation().is_none())
                    {
                        let default = env.time_zone().scope(|| default_per_row::expression(new))?;
                        if let Some(default) = default {
                            conversions.insert(new.id, default);
                            description = DEFAULT_PER_ROW;
                        }
                    }
                    copy = redefined(copy, *def);
                    if let AlterTable::AddColumn { column, .. } = change {
                        added.extend(column.constraints.iter().cloned());
                        if column.generation.is_some() {
                            description = GENERATED_COLUMN;
                        }
                    }
                }
            }
        }
    }
    let (def, mut indexes) = constraints::add_to_copy(env, copy, &added)?;
    keep_policy_indexes(&env.state.engine.catalog(), table, &def, &mut indexes)?;
    rewrite::run(env, table, (def, indexes), &conversions, description)
        .await
        .map(Outcome::Altered)
}

/// Drops a column from a copy of a table, with the constraints, indexes and generated columns that use it.
fn drop_with_dependents(
    env: &StatementEnv<'_>,
    mut copy: Table,
    name: &str,
    if_exists: IfExists,
) -> Result<Table, Error> {
    if let Some(at) = copy.def.column_index(name) {
        let id = copy.def.columns[at].id;
        let readers: Vec<String> = (copy.generated()?.iter())
            .filter(|(_, expr)| expr.root.positions().contains(&at))
            .map(|(position, _)| copy.def.columns[*position].name.clone())
            .collect();
        for reader in &readers {
            copy = drop_with_dependents(env, copy, reader, IfExists::Fail)?;
        }
        let def = Arc::make_mut(&mut copy.def);
        def.constraints
            .retain(|one| !one.rule.columns().contains(&id));
        copy.indexes.retain(|index| !index.has_column(id));
    }
    let change = AlterTable::DropColumn {
        name: name.to_owned(),
        if_exists,
        cascades: false,
    };
    Ok(match plan_change(env, &copy, &change)? {
        PlannedChange::Changed { def, .. } => redefined(copy, *def),
        PlannedChange::Nothing(_) => copy,
    })
}

/// Fails if a policy would lose the index that finds a user's rows. The index of a dropped foreign key stays instead.
fn keep_policy_indexes(
    catalog: &Catalog,
    old: &Table,
    new: &TableDef,
    indexes: &mut Vec<IndexDef>,
) -> Result<(), Error> {
    for owner in catalog.tables() {
        for policy in owner.def.each_policy() {
            let queries = policy.member_queries().filter(|one| one.reads(&old.def));
            for column in queries.filter_map(|one| one.user_column()) {
                if new.primary_key.first() != Some(&column)
                    && !indexes.iter().any(|index| index.starts_with(column))
                    && let Some(lost) = old.indexes.iter().find(|index| index.starts_with(column))
                {
                    if lost.origin != IndexOrigin::ForeignKey || !lost.fits(new) {
                        let (policy, table) = (policy.name.clone(), owner.def.id.clone());
                        return Err(NeededByPolicy { policy, table }.into());
                    }
                    indexes.push(IndexDef::clone(lost));
                }
            }
        }
    }
    Ok(())
}
