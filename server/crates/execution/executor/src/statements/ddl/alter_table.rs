//! ALTER TABLE. Each change creates a new schema version, and stored rows keep the version that they were written with.
//!
//! The statement runs in a schema transaction that has locked the table. No row changes while it is checked, and a failure discards
//! every step.

mod change_type;
mod comparisons;
mod default_per_row;
mod one_rewrite;
mod several;

use std::sync::Arc;

use futures::future::BoxFuture;
use kalam_engine::Table;
use kalam_model::object_name::check_new_identifier;
use kalam_model::{Action, ColumnId, SerialCounter, TableDef, TableId, TableKind};
use kalam_query::prepared::dml_plan;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::COLUMNS_MAX;
use kalam_sql::statement::{AlterTable, IfExists, NewColumn, NewOptions, TableRef};
use kalam_store::{RowSearch, stream_table};

use super::constraints::owner_column;
use super::views::dependents;
use super::{
    broken_dependents, column_definition, constraints, definition_change, rename_dependents,
    rename_table, require_permission, sequences, tables, triggers,
};

/// The maximum number of attempts when the table is altered concurrently.
pub(super) const ATTEMPTS_MAX: u32 = 8;

/// The workaround for a change to the definition of a primary key.
pub(super) const KEY_CHANGE_HINT: &str = "create a table with the new key, copy the rows with INSERT … SELECT (in a USER table, inside EXECUTE FOR ALL USERS), then use DROP TABLE and RENAME TO; DROP TABLE … CASCADE also drops the views and foreign keys that depend on the old table";

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    if_exists: IfExists,
    change: &AlterTable,
) -> Result<StatementResult, Error> {
    require_permission(env, Action::ChangeTable)?;
    let table = match tables::target_table(env, reference) {
        Err(Error::TableNotFound { .. }) if if_exists == IfExists::Ignore => {
            return Ok(env.message(format!("Table '{}' not found", reference.name)));
        }
        found => found?,
    };
    match change {
        AlterTable::RenameTable { to } => return rename_table::run(env, reference, to).await,
        AlterTable::RenameColumn { .. } => dependents::bind_to(env, &table.def).await?,
        _ => {}
    }
    let changes = match change {
        AlterTable::Several(changes) => changes.as_slice(),
        _ => std::slice::from_ref(change),
    };
    for change in changes {
        if let AlterTable::AddColumn { column, .. } = change {
            Box::pin(definition_change::run(env, |builder| {
                rename_dependents::prepare_for_column(env, builder, table.def.number, column)
            }))
            .await?;
        }
    }
    let (target, previous) = (table.def.id.to_string(), Arc::clone(&table.def));
    let altering = Box::pin(async {
        match change {
            AlterTable::Several(changes) => several::alter(env, reference, changes).await,
            _ => {
                alter(
                    env,
                    reference,
                    &tables::target_table(env, reference)?,
                    change,
                )
                .await
            }
        }
    });
    match env.audited("ALTER_TABLE", &target, altering).await? {
        Outcome::Unchanged(message) => Ok(env.message(message)),
        Outcome::Altered(table) => {
            let id = &table.def.id;
            let mut result = env.message(format!("Table '{id}' altered successfully"));
            for change in changes {
                if let AlterTable::AddColumn { column, .. } = change {
                    column_definition::add_identity_notice(
                        &mut result,
                        std::slice::from_ref(column),
                    );
                }
            }
            let is_changed = |changed: &TableId| changed == id;
            Ok(Box::pin(broken_dependents::report(
                env,
                result,
                Some(&*previous),
                &is_changed,
            ))
            .await)
        }
    }
}

async fn alter(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    table: &Arc<Table>,
    change: &AlterTable,
) -> Result<Outcome, Error> {
    if rewrites(env, table, change)? {
        return Box::pin(one_rewrite::alter(env, table, &[change])).await;
    }
    let outcome = match change {
        AlterTable::AddColumn { column: new, .. }
            if table.def.column_index(&new.name).is_none() =>
        {
            check_new_identifier(&new.name)?;
            let column = column_definition::define(env, table.def.next_column, new)?;
            if default_per_row::is_needed(&column)? && finds_null(env, table, column.id).await? {
                // An invalid column, such as one whose default calls an unknown function, is reported first.
                plan_change(env, table, change)?;
                default_per_row::check_possible(table, &column)?;
                return Box::pin(one_rewrite::alter(env, table, &[change])).await;
            }
            apply(env, reference, change).await?
        }
        AlterTable::DropColumn {
            name,
            cascades: true,
            ..
        } if let Some(at) = table.def.column_index(name) => {
            Box::pin(constraints::release_column(
                env,
                table,
                table.def.columns[at].id,
            ))
            .await?;
            for (position, _) in table
                .generated()?
                .iter()
                .filter(|(_, expr)| expr.root.positions().contains(&at))
            {
                let dependent = AlterTable::DropColumn {
                    name: table.def.columns[*position].name.clone(),
                    if_exists: IfExists::Ignore,
                    cascades: true,
                };
                alter_boxed(
                    env,
                    reference,
                    &tables::target_table(env, reference)?,
                    &dependent,
                )
                .await?;
            }
            apply(env, reference, change).await?
        }
        AlterTable::DropColumn { name, .. } if constraints::is_indexed(table, name) => {
            if let PlannedChange::Changed { def, .. } = plan_change(env, table, change)? {
                Box::pin(constraints::release_indexes(env, table, &def)).await?;
            }
            apply(env, reference, change).await?
        }
        AlterTable::AdvanceSerial { name, used } => {
            let (engine, column) = (&env.state.engine, serial_column(table, name, *used)?);
            Box::pin(engine.advance_serial(table.def.number, column, *used)).await?;
            Outcome::Altered(Arc::clone(table))
        }
        AlterTable::Constraint(change) => {
            Box::pin(constraints::alter(env, reference, change)).await?
        }
        AlterTable::SetOptions(options) if options.owner_column.is_some() => {
            if let PlannedChange::Changed { def, .. } = plan_change(env, table, change)? {
                Box::pin(owner_column::ensure_index(env, table, &def)).await?;
            }
            let outcome = apply(env, reference, change).await?;
            Box::pin(owner_column::drop_unused_indexes(env, reference)).await?;
            outcome
        }
        _ => apply(env, reference, change).await?,
    };
    if let (AlterTable::AddColumn { column, .. }, Outcome::Altered(_)) = (change, &outcome) {
        for new in &column.constraints {
            Box::pin(constraints::add(env, reference, new)).await?;
        }
    }
    Ok(outcome)
}

/// Breaks the recursion of [`alter`].
fn alter_boxed<'a>(
    env: &'a StatementEnv<'_>,
    reference: &'a TableRef,
    table: &'a Arc<Table>,
    change: &'a AlterTable,
) -> BoxFuture<'a, Result<Outcome, Error>> {
    Box::pin(alter(env, reference, table, change))
}

/// The result of one change.
pub(super) enum Outcome {
    /// IF [NOT] EXISTS made the change a no-op, which the message explains.
    Unchanged(String),
    Altered(Arc<Table>),
}

/// Stores one change as a new version of the table.
pub(super) async fn apply(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    change: &AlterTable,
) -> Result<Outcome, Error> {
    let table = tables::target_table(env, reference)?;
    let (def, check) = match plan_change(env, &table, change)? {
        PlannedChange::Nothing(message) => return Ok(Outcome::Unchanged(message)),
        PlannedChange::Changed { def, check } => (*def, check),
    };
    if let Some(NullCheck { column, violation }) = check
        && finds_null(env, &table, column).await?
    {
        return Err(violation);
    }
    let altered = definition_change::alter_table(env, def).await?;
    Ok(Outcome::Altered(altered))
}

/// Searches the unexpired rows of every scope. If the table does not have the column yet, any row counts.
pub(super) async fn finds_null(
    env: &StatementEnv<'_>,
    table: &Table,
    column: ColumnId,
) -> Result<bool, Error> {
    let search = RowSearch {
        snapshot: env.state.engine.snapshot(),
        layouts: Arc::clone(&table.layouts),
        null_column: table.def.position_of(column),
        now: env.now,
    };
    env.blocking(move || search.finds()).await
}

/// A column that must have a value in every existing row.
struct NullCheck {
    column: ColumnId,
    /// The error to report if a row has no value.
    violation: Error,
}

/// A change that is validated but not yet committed.
enum PlannedChange {
    /// IF [NOT] EXISTS made the change a no-op.
    Nothing(String),
    Changed {
        def: Box<TableDef>,
        check: Option<NullCheck>,
    },
}

/// Returns a copy of the table's definition with the next schema version, ready to be modified.
pub(super) fn next_version(env: &StatementEnv<'_>, table: &Table) -> TableDef {
    let mut def = TableDef::clone(&table.def);
    def.schema_version += 1;
    def.updated_at = env.now;
    def
}

/// Returns a table without the expressions that were compiled for the earlier definition, and without the indexes of dropped
/// columns.
fn redefined(mut table: Table, def: TableDef) -> Table {
    table.indexes.retain(|index| index.fits(&def));
    let mut new = Table::of(def);
    new.indexes = table.indexes;
    new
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
                    IfExists::Fail => Err(Error::already_exists("column", &column.name)),
                };
            }
            add_column(env, &mut def, column)?
        }
        AlterTable::DropColumn {
            name, if_exists, ..
        } => {
            if def.column_index(name).is_none() && *if_exists == IfExists::Ignore {
                return Ok(PlannedChange::Nothing(format!("Column '{name}' not found")));
            }
            drop_column(table, &mut def, name)?;
            None
        }
        AlterTable::ModifyColumn {
            name,
            new_type,
            nullable,
            ..
        } => {
            change_type::widen(env, table, &mut def, name, new_type)?;
            match nullable {
                Some(nullable) => set_nullable(table, &mut def, name, *nullable)?,
                None => None,
            }
        }
        AlterTable::RenameColumn { from, to } => {
            check_new_identifier(to)?;
            let index = dml_plan::column(from, table)?;
            if def.column_index(to).is_some() {
                return Err(Error::already_exists("column", to));
            }
            def.columns[index].name.clone_from(to);
            None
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
            None
        }
        AlterTable::SetOptions(options) => {
            set_options(env, &mut def, options)?;
            None
        }
        AlterTable::RestartSerial { name, next } => {
            restart_serial(table, &mut def, name, *next)?;
            None
        }
        AlterTable::Sequence { column, change } => {
            sequences::change(env, &mut def, dml_plan::column(column, table)?, change)?;
            None
        }
        AlterTable::SetTriggers { name, is_enabled } => {
            triggers::set_enabled(env, &mut def, name.as_deref(), *is_enabled)?;
            None
        }
        AlterTable::SetRowSecurity { is_enabled } => {
            super::policies::set_enabled(&mut def, *is_enabled)?;
            None
        }
        AlterTable::SetComment { column, comment } => {
            let stored = match column {
                Some(name) => &mut def.columns[dml_plan::column(name, table)?].comment,
                None => &mut def.comment,
            };
            if stored == comment {
                return Ok(PlannedChange::Nothing(
                    "The comment is unchanged".to_owned(),
                ));
            }
            stored.clone_from(comment);
            None
        }
        AlterTable::RenameTable { .. }
        | AlterTable::AdvanceSerial { .. }
        | AlterTable::Several(_)
        | AlterTable::Constraint(_) => {
            return Err(Error::internal(
                "a rename, a counter or a constraint was planned as a change of columns",
            ));
        }
    };
    follow_column_changes(env, table, &mut def)?;
    Ok(PlannedChange::Changed {
        def: Box::new(def),
        check,
    })
}

/// Adapts the other parts of `def`, the next version of `table`, to its columns.
fn follow_column_changes(
    env: &StatementEnv<'_>,
    table: &Table,
    def: &mut TableDef,
) -> Result<(), Error> {
    column_definition::check_expressions(env, Some(table), def)?;
    owner_column::check(def)?;
    sequences::follow_column_changes(&table.def, def);
    constraints::follow_column_changes(table, def)?;
    triggers::follow_column_changes(&table.def, def)
}

/// Returns whether the change needs a new value in every row.
fn rewrites(env: &StatementEnv<'_>, table: &Table, change: &AlterTable) -> Result<bool, Error> {
    match change {
        AlterTable::ModifyColumn {
            name,
            new_type,
            using,
            may_rewrite: true,
            ..
        } => change_type::needs_rewrite(env, table, name, new_type, using.as_ref()),
        AlterTable::AddColumn { column, .. } => {
            Ok(column.generation.is_some() && table.def.column_index(&column.name).is_none())
        }
        _ => Ok(false),
    }
}

/// Adds a column to `def`. Existing rows get the default as evaluated now, unless it differs per row.
fn add_column(
    env: &StatementEnv<'_>,
    def: &mut TableDef,
    new: &NewColumn,
) -> Result<Option<NullCheck>, Error> {
    check_new_identifier(&new.name)?;
    column_definition::check_table_type(def.kind, new)?;
    if def.visible_columns().len() >= COLUMNS_MAX {
        return Err(Error::definition(
            &def.id,
            format!("a table has at most {COLUMNS_MAX} columns"),
        ));
    }
    let mut column = column_definition::define(env, def.next_column, new)?;
    if !default_per_row::is_needed(&column)? {
        column.initial = column_definition::default_value(env, &column)?;
    }
    let check = (!column.nullable && column.initial.is_null()).then(|| NullCheck {
        column: column.id,
        violation: Error::NoValueForRows {
            column: column.name.clone(),
        },
    });
    def.next_column = ColumnId(def.next_column.0 + 1);
    def.append_column(column);
    let index = def.visible_columns().len() - 1;
    sequences::define(env, def, index, new)?;
    Ok(check)
}

fn drop_column(table: &Table, def: &mut TableDef, name: &str) -> Result<(), Error> {
    let index = dml_plan::column(name, table)?;
    if def.is_key(def.columns[index].id) {
        return Err(Error::KeyColumn {
            column: name.to_owned(),
        });
    }
    if def.owner_position() == Some(index) {
        let reason = "it is the owner column: use SET TBLPROPERTIES (OWNER_COLUMN = NULL) first";
        return Err(Error::definition(name, reason));
    }
    let id = def.columns[index].id;
    constraints::drop_checks(table, def, id)?;
    if def.visible_columns().len() == 1 {
        return Err(Error::definition(
            &def.id,
            "a table needs at least one column",
        ));
    }
    let dropped = def.columns.remove(index);
    def.options.pending_not_null.remove(&dropped.id);
    def.options.serial_restarts.remove(&dropped.id);
    Ok(())
}

fn set_nullable(
    table: &Table,
    def: &mut TableDef,
    name: &str,
    nullable: bool,
) -> Result<Option<NullCheck>, Error> {
    let index = dml_plan::column(name, table)?;
    let id = def.columns[index].id;
    if nullable && def.is_key(id) {
        return Err(Error::KeyColumn {
            column: name.to_owned(),
        });
    }
    let was = std::mem::replace(&mut def.columns[index].nullable, nullable);
    def.options.pending_not_null.remove(&id);
    Ok((was && !nullable).then(|| NullCheck {
        column: id,
        violation: Error::NullsPresent {
            column: name.to_owned(),
        },
    }))
}

fn restart_serial(
    table: &Table,
    def: &mut TableDef,
    name: &str,
    next: Option<u64>,
) -> Result<(), Error> {
    let next = next.unwrap_or(
        def.sequence(&def.columns[dml_plan::column(name, table)?])
            .start,
    );
    let restart = SerialCounter {
        restart_version: def.schema_version,
        next,
    };
    def.options
        .serial_restarts
        .insert(serial_column(table, name, next)?, restart);
    Ok(())
}

/// Returns the id of a column, which must be a serial column that can hold `number`.
fn serial_column(table: &Table, name: &str, number: u64) -> Result<ColumnId, Error> {
    let column = &table.def.columns[dml_plan::column(name, table)?];
    if !column.is_serial() {
        return Err(Error::definition(
            name,
            "only a serial column can be restarted",
        ));
    }
    if Some(number) > column.serial_max() {
        let reason = format!("{number} is out of range for {}", column.data_type);
        return Err(Error::definition(name, reason));
    }
    Ok(column.id)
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
    if options.retention_seconds.is_some()
        && let [link, ..] = env.catalog().foreign_keys().referencing(def.number)
    {
        let reason = format!(
            "it cannot have RETENTION_SECONDS, because foreign key '{}' references it: schedule a DELETE instead",
            link.name
        );
        return Err(Error::definition(&def.id, reason));
    }
    def.options = options;
    owner_column::set(def, new)
}
