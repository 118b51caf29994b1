//! Makes the changes of an ALTER TABLE in one atomic rewrite. As in PostgreSQL, every USING expression reads the old row.

use std::sync::Arc;

use kalam_engine::Table;
use kalam_query::prepared::dml_plan;
use kalam_query::request::statement_env::StatementEnv;
use kalam_sql::TYPE_CHANGE_HINT;
use kalam_sql::parse::constraint::ConstraintChange;
use kalam_sql::statement::AlterTable;
use kalam_statement::Error;

use super::{
    KEY_CHANGE_HINT, Outcome, PlannedChange, backfill, change_type, plan_change, redefined,
};
use crate::statements::ddl::rewrite::{self, Conversions};
use crate::statements::ddl::{column_definition, constraints};

/// Returns whether a rewrite can make the change.
pub(super) fn can_include(
    env: &StatementEnv<'_>,
    table: &Table,
    change: &AlterTable,
) -> Result<bool, Error> {
    Ok(match change {
        AlterTable::AddColumn { column, .. } if column.generation.is_none() => {
            !backfill::is_needed(&column_definition::define(
                env,
                table.def.next_column,
                column,
            )?)?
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
                    copy = redefined(copy, *def);
                    if let AlterTable::AddColumn { column, .. } = change {
                        added.extend(column.constraints.iter().cloned());
                        if column.generation.is_some() {
                            description = (
                                "a new generated column",
                                "fill an ordinary column in a BEFORE trigger",
                            );
                        }
                    }
                }
            }
        }
    }
    let new = constraints::add_to_copy(env, copy, &added)?;
    rewrite::run(env, table, new, &conversions, description)
        .await
        .map(Outcome::Altered)
}
