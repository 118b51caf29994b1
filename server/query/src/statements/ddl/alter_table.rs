//! ALTER TABLE. Each change creates a new schema version, and stored rows keep the version that they were written with.

mod backfill;

use std::sync::Arc;

use kalam_engine::Table;
use kalam_link_core::{DataType, Value};
use kalam_model::object_name::check_new_identifier;
use kalam_model::{Action, ColumnId, TableDef, TableKind, WriteCommand};
use kalam_sql::statement::{AlterTable, IfExists, NewColumn, NewOptions, TableRef};
use kalam_sql::{COLUMNS_MAX, coerce};
use kalam_store::{RowSearch, stream_table};

use super::views::dependents;
use super::{column_definition, require_permission, show_tables, tables};
use crate::error::Error;
use crate::output::result::StatementResult;
use crate::prepared::dml_plan;
use crate::request::statement_env::StatementEnv;

/// The maximum number of attempts when the table is altered concurrently.
pub(super) const ATTEMPTS_MAX: u32 = 8;

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    change: &AlterTable,
) -> Result<StatementResult, Error> {
    require_permission(env, Action::ChangeTable)?;
    let table = tables::target_table(env, reference)?;
    let outcome = match change {
        AlterTable::AddColumn {
            column: new,
            if_exists,
        } if table.def.column_index(&new.name).is_none() => {
            check_new_identifier(&new.name)?;
            let column = column_definition::define(env, table.def.next_column, new)?;
            if backfill::is_needed(&column)? {
                backfill::add_column(env, reference, new, &column, *if_exists).await?
            } else {
                apply(env, reference, change).await?
            }
        }
        AlterTable::RenameColumn { .. } => {
            dependents::bind_to(env, &table.def).await?;
            apply(env, reference, change).await?
        }
        _ => apply(env, reference, change).await?,
    };
    match outcome {
        Outcome::Unchanged(message) => Ok(env.message(message)),
        Outcome::Altered(table) => {
            let id = &table.def.id;
            env.audit("ALTER_TABLE", &id.to_string(), "success").await?;
            let message = format!("Table '{id}' altered successfully");
            Ok(dependents::report(env, message, |changed| changed == id).await)
        }
    }
}

/// The result of one change.
enum Outcome {
    /// IF [NOT] EXISTS made the change a no-op, which the message explains.
    Unchanged(String),
    Altered(Arc<Table>),
}

/// Commits one change as a new version of the table.
async fn apply(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    change: &AlterTable,
) -> Result<Outcome, Error> {
    for _ in 0..ATTEMPTS_MAX {
        let mut table = tables::target_table(env, reference)?;
        let mut early = None;
        // Block writes from the check of the existing rows until the new version is committed.
        let gate = if may_check_rows(change) {
            early = check_segments(env, &table, change).await?;
            let gate = env
                .with_deadline(env.state.engine.table_gate_write(&table))
                .await?;
            table = tables::target_table(env, reference)?;
            Some(gate)
        } else {
            None
        };
        let altered = match plan_change(env, &table, change)? {
            PlannedChange::Nothing(message) => return Ok(Outcome::Unchanged(message)),
            PlannedChange::Changed { def, check } => {
                check_rows(env, &table, check, early).await?;
                env.state.engine.alter_table(*def).await
            }
        };
        drop(gate);
        match altered {
            Ok(table) => return Ok(Outcome::Altered(table)),
            Err(kalam_engine::Error::Conflict) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(Error::Conflict)
}

/// A change that is validated but not yet committed.
enum PlannedChange {
    /// IF [NOT] EXISTS made the change a no-op.
    Nothing(String),
    Changed {
        def: Box<TableDef>,
        check: RowCheck,
    },
}

/// A condition that the existing rows must satisfy.
enum RowCheck {
    None,
    /// The table must be empty, because a NOT NULL column is added without a value for existing rows.
    NoRows {
        column: String,
    },
    NoNulls {
        column: ColumnId,
        name: String,
    },
}

fn may_check_rows(change: &AlterTable) -> bool {
    match change {
        AlterTable::AddColumn { column, .. } => !column.nullable,
        AlterTable::ModifyColumn { nullable, .. } => *nullable == Some(false),
        AlterTable::SetNullable { nullable, .. } => !nullable,
        AlterTable::DropColumn { .. }
        | AlterTable::RenameColumn { .. }
        | AlterTable::SetDefault { .. }
        | AlterTable::SetOptions(_) => false,
    }
}

/// Returns a copy of the table's definition with the next schema version, ready to be modified.
pub(super) fn next_version(env: &StatementEnv<'_>, table: &Table) -> TableDef {
    let mut def = TableDef::clone(&table.def);
    def.schema_version += 1;
    def.updated_at = env.now;
    def
}

fn plan_change(
    env: &StatementEnv<'_>,
    table: &Table,
    change: &AlterTable,
) -> Result<PlannedChange, Error> {
    let mut def = next_version(env, table);
    let check = match change {
        AlterTable::AddColumn { column, if_exists } => {
            if def.column_index(&column.name).is_some() {
                return match if_exists {
                    IfExists::Ignore => Ok(PlannedChange::Nothing(format!(
                        "Column '{}' already exists",
                        column.name
                    ))),
                    IfExists::Fail => Err(Error::AlreadyExists {
                        kind: "column",
                        name: column.name.clone(),
                    }),
                };
            }
            add_column(env, &mut def, column)?
        }
        AlterTable::DropColumn { name, if_exists } => {
            if def.column_index(name).is_none() && *if_exists == IfExists::Ignore {
                return Ok(PlannedChange::Nothing(format!("Column '{name}' not found")));
            }
            drop_column(table, &mut def, name)?;
            RowCheck::None
        }
        AlterTable::ModifyColumn {
            name,
            data_type,
            max_chars,
            nullable,
        } => {
            modify_column(env, table, &mut def, name, *data_type, *max_chars)?;
            match nullable {
                Some(nullable) => set_nullable(table, &mut def, name, *nullable)?,
                None => RowCheck::None,
            }
        }
        AlterTable::RenameColumn { from, to } => {
            check_new_identifier(to)?;
            let index = dml_plan::column(from, table)?;
            if def.column_index(to).is_some() {
                return Err(Error::AlreadyExists {
                    kind: "column",
                    name: to.clone(),
                });
            }
            def.columns[index].name.clone_from(to);
            RowCheck::None
        }
        AlterTable::SetNullable { name, nullable } => {
            set_nullable(table, &mut def, name, *nullable)?
        }
        AlterTable::SetDefault { name, default } => {
            let index = dml_plan::column(name, table)?;
            match default {
                Some(default) => {
                    column_definition::set_default(env, &mut def.columns[index], default)?
                }
                None => def.columns[index].default = None,
            }
            RowCheck::None
        }
        AlterTable::SetOptions(options) => {
            set_options(env, &mut def, options)?;
            RowCheck::None
        }
    };
    Ok(PlannedChange::Changed {
        def: Box::new(def),
        check,
    })
}

/// Adds a column to `def`. Existing rows get the default as evaluated now, unless the default needs a backfill.
fn add_column(
    env: &StatementEnv<'_>,
    def: &mut TableDef,
    new: &NewColumn,
) -> Result<RowCheck, Error> {
    check_new_identifier(&new.name)?;
    if def.columns.len() >= COLUMNS_MAX {
        return Err(Error::definition(
            &def.id,
            format!("a table has at most {COLUMNS_MAX} columns"),
        ));
    }
    let mut column = column_definition::define(env, def.next_column, new)?;
    if !backfill::is_needed(&column)? {
        column.initial = column_definition::default_value(env, &column)?;
    }
    let check = if !column.nullable && column.initial.is_null() {
        RowCheck::NoRows {
            column: column.name.clone(),
        }
    } else {
        RowCheck::None
    };
    def.next_column = ColumnId(def.next_column.0 + 1);
    def.columns.push(column);
    Ok(check)
}

fn drop_column(table: &Table, def: &mut TableDef, name: &str) -> Result<(), Error> {
    let index = dml_plan::column(name, table)?;
    if def.is_key(def.columns[index].id) {
        return Err(Error::KeyColumn {
            column: name.to_owned(),
        });
    }
    if let Some(dependent) = table
        .indexes
        .iter()
        .find(|other| other.has_column(def.columns[index].id))
    {
        return Err(Error::IndexedColumn {
            column: name.to_owned(),
            index: format!("{}.{}", def.id.namespace, dependent.name),
        });
    }
    if def.columns.len() == 1 {
        return Err(Error::definition(
            &def.id,
            "a table needs at least one column",
        ));
    }
    def.columns.remove(index);
    Ok(())
}

fn modify_column(
    env: &StatementEnv<'_>,
    table: &Table,
    def: &mut TableDef,
    name: &str,
    data_type: DataType,
    max_chars: Option<u32>,
) -> Result<(), Error> {
    let index = dml_plan::column(name, table)?;
    let is_key = def.is_key(def.columns[index].id);
    let column = &mut def.columns[index];
    let same = column.data_type == data_type && column.max_chars == max_chars;
    if is_key && !same {
        return Err(Error::KeyColumn {
            column: name.to_owned(),
        });
    }
    let longer = match (column.max_chars, max_chars) {
        (_, None) => true,
        (Some(old), Some(new)) => old <= new,
        (None, Some(_)) => false,
    };
    if !kalam_store::widens(column.data_type, data_type) || !longer {
        let shown = max_chars.map_or_else(
            || data_type.to_string(),
            |chars| format!("VARCHAR({chars})"),
        );
        let reason = format!(
            "{} cannot be changed to {shown}: a column's type can only be widened",
            show_tables::shown_type(column)
        );
        return Err(Error::definition(name, reason));
    }
    column.data_type = data_type;
    column.max_chars = max_chars;
    column.initial = coerce(std::mem::replace(&mut column.initial, Value::Null), column)?;
    column_definition::default_value(env, column).map(drop)
}

fn set_nullable(
    table: &Table,
    def: &mut TableDef,
    name: &str,
    nullable: bool,
) -> Result<RowCheck, Error> {
    let index = dml_plan::column(name, table)?;
    let id = def.columns[index].id;
    if nullable && def.is_key(id) {
        return Err(Error::KeyColumn {
            column: name.to_owned(),
        });
    }
    let was = std::mem::replace(&mut def.columns[index].nullable, nullable);
    if was && !nullable {
        return Ok(RowCheck::NoNulls {
            column: id,
            name: name.to_owned(),
        });
    }
    Ok(RowCheck::None)
}

fn set_options(env: &StatementEnv<'_>, def: &mut TableDef, new: &NewOptions) -> Result<(), Error> {
    let mut options = tables::options(env, &def.id, def.kind, &def.options, new)?;
    if def.kind == TableKind::Stream && options.access_level != def.options.access_level {
        let reason = "the access level of a STREAM table determines where its rows are stored, and cannot be changed";
        return Err(Error::definition(&def.id, reason));
    }
    let changes_level = options.access_level != def.options.access_level
        || new
            .write_level
            .is_some_and(|level| level != def.write_level());
    if def.policies.is_some() && changes_level {
        let reason = "access is controlled by its policies, so ACCESS_LEVEL and WRITE_LEVEL cannot be changed";
        return Err(Error::definition(&def.id, reason));
    }
    if options.ttl_seconds > def.options.ttl_seconds {
        // Keep expired rows hidden. Cap the floor at the next sequence number, so that future rows stay visible even if
        // the clock is ahead now.
        let next = env.state.engine.last_seq()?.next(0);
        options.expired_below = Some(stream_table::floor_of(&def.options, env.now).min(next));
    }
    def.options = options;
    Ok(())
}

impl RowCheck {
    /// Returns a search for rows that violate the check in the current table, and the error to report if it finds one.
    fn search(self, env: &StatementEnv<'_>, table: &Table) -> Option<(RowSearch, Error)> {
        let (null_column, error) = match self {
            Self::None => return None,
            Self::NoRows { column } => (None, Error::NoValueForRows { column }),
            Self::NoNulls { column, name } => (
                table
                    .def
                    .columns
                    .iter()
                    .position(|other| other.id == column),
                Error::NullsPresent { column: name },
            ),
        };
        let search = RowSearch {
            snapshot: env.state.engine.snapshot(),
            layouts: Arc::clone(&table.layouts),
            null_column,
            now: env.now,
        };
        Some((search, error))
    }
}

/// Checks the cold tier before writes are blocked, because reading from a bucket can be slow.
async fn check_segments(
    env: &StatementEnv<'_>,
    table: &Table,
    change: &AlterTable,
) -> Result<Option<RowSearch>, Error> {
    let PlannedChange::Changed { check, .. } = plan_change(env, table, change)? else {
        return Ok(None);
    };
    let Some((search, error)) = check.search(env, table) else {
        return Ok(None);
    };
    let early = search.clone();
    if env.blocking(move || search.finds_early()).await? {
        Err(error)
    } else {
        Ok(Some(early))
    }
}

/// Checks the unexpired rows of every scope, except for those that the search `early` has already checked.
async fn check_rows(
    env: &StatementEnv<'_>,
    table: &Table,
    check: RowCheck,
    early: Option<RowSearch>,
) -> Result<(), Error> {
    if !matches!(check, RowCheck::None) {
        // A write whose client disconnected has released the table's gate (the lock that blocks writes), but may still
        // be queued. An empty write waits until it has been applied.
        let last = WriteCommand {
            time: env.now,
            ..WriteCommand::default()
        };
        env.state.engine.write(last).await?;
    }
    let Some((search, error)) = check.search(env, table) else {
        return Ok(());
    };
    if env.blocking(move || search.finds(early.as_ref())).await? {
        Err(error)
    } else {
        Ok(())
    }
}
