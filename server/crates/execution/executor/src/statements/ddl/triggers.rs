//! CREATE and DROP TRIGGER, and the effect of ALTER TABLE on triggers.

use std::ops::ControlFlow;

use kalam_model::routine::ReturnType;
use kalam_model::{TableDef, TriggerDef};
use kalam_query::prepared::dml_plan;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::ast::{Expr, Ident};
use kalam_sql::parse::routine::CreateTrigger;
use kalam_sql::statement::{IfExists, TableRef};
use kalam_sql::{fold, walk};

use super::definition_change::ChangeBuilder;
use super::{routines, tables};
use crate::statements::routines::check_trigger;

pub(super) fn create(
    env: &StatementEnv<'_>,
    builder: &mut ChangeBuilder<'_>,
    new: &CreateTrigger,
) -> Result<StatementResult, Error> {
    let (name, table) = (&new.name, tables::target_table(env, &new.table)?);
    let function = routines::find(env, &builder.catalog, &new.function)?
        .id
        .clone();
    if builder
        .routine(&function)
        .is_none_or(|def| def.returns != ReturnType::Trigger)
    {
        return Err(Error::definition(
            name,
            format!("`{function}` must be a function with RETURNS trigger"),
        ));
    }
    let mut columns = Vec::new();
    for column in &new.columns {
        let id = table.def.columns[dml_plan::column(column, &table)?].id;
        if columns.contains(&id) {
            return Err(Error::duplicate_column(column));
        }
        columns.push(id);
    }
    let trigger = TriggerDef {
        name: name.clone(),
        timing: new.timing,
        events: new.events.clone(),
        columns,
        condition: new.condition.clone(),
        function,
        is_disabled: false,
    };
    let def = builder.table(&table);
    match def.triggers.binary_search_by(|other| other.name.cmp(name)) {
        Ok(at) if new.replaces => def.triggers[at] = trigger.clone(),
        Ok(_) => return Err(Error::already_exists("trigger", name)),
        Err(at) => def.triggers.insert(at, trigger.clone()),
    }
    if def.triggers.len() > TriggerDef::PER_TABLE_MAX {
        return Err(Error::definition(
            name,
            format!("a table has at most {} triggers", TriggerDef::PER_TABLE_MAX),
        ));
    }
    check_trigger(env, def, &trigger)?;
    Ok(env.message(format!(
        "Trigger '{name}' on '{}' created successfully",
        def.id
    )))
}

pub(super) fn remove(
    env: &StatementEnv<'_>,
    builder: &mut ChangeBuilder<'_>,
    name: &str,
    table: &TableRef,
    if_exists: IfExists,
) -> Result<StatementResult, Error> {
    match (tables::target_table(env, table), if_exists) {
        (Ok(table), _) if table.def.triggers.iter().any(|one| one.name == name) => {
            builder
                .table(&table)
                .triggers
                .retain(|one| one.name != name);
            Ok(env.message(format!(
                "Trigger '{name}' on '{}' dropped successfully",
                table.def.id
            )))
        }
        (Ok(_) | Err(Error::TableNotFound { .. }), IfExists::Ignore) => {
            Ok(env.message(format!("Trigger '{name}' not found")))
        }
        (Ok(_), IfExists::Fail) => Err(Error::not_found("trigger", name)),
        (Err(error), _) => Err(error),
    }
}

/// Enables or disables the named trigger of `def`, or all of its triggers.
pub(super) fn set_enabled(
    env: &StatementEnv<'_>,
    def: &mut TableDef,
    name: Option<&str>,
    is_enabled: bool,
) -> Result<(), Error> {
    if let Some(name) = name
        && def.triggers.iter().all(|one| one.name != name)
    {
        return Err(Error::not_found("trigger", name));
    }
    for at in 0..def.triggers.len() {
        let trigger = &mut def.triggers[at];
        if name.is_none_or(|name| trigger.name == name) {
            let was_disabled = std::mem::replace(&mut trigger.is_disabled, !is_enabled);
            // The checks of other definitions have ignored the writes of a disabled trigger.
            if was_disabled && is_enabled {
                check_trigger(env, def, &def.triggers[at])?;
            }
        }
    }
    Ok(())
}

/// Rewrites the WHEN conditions of `new`, the next version of `old`, for renamed columns. Fails if WHEN or UPDATE OF names a
/// dropped column.
pub(super) fn follow_column_changes(old: &TableDef, new: &mut TableDef) -> Result<(), Error> {
    for (at, trigger) in old.triggers.iter().enumerate() {
        let mut loses_column = trigger.columns.iter().any(|id| new.column(*id).is_none());
        let mut condition = trigger
            .condition
            .as_deref()
            .map(kalam_sql::parse_expr)
            .transpose()?;
        let _: ControlFlow<()> = walk::expressions_mut(&mut condition, |expr| {
            if let Expr::CompoundIdentifier(parts) = expr
                && let [_, name] = parts.as_mut_slice()
                && let Some(position) = old.column_index(&fold(name))
            {
                match new.column(old.columns[position].id) {
                    Some(column) if column.name == fold(name) => {}
                    Some(column) => *name = Ident::with_quote('"', &column.name),
                    None => loses_column = true,
                }
            }
            ControlFlow::Continue(())
        });
        if loses_column {
            let (trigger, table) = (trigger.name.clone(), old.id.clone());
            return Err(kalam_engine::Error::NeededByTrigger { trigger, table }.into());
        }
        new.triggers[at].condition = condition.as_ref().map(kalam_sql::canonical);
    }
    Ok(())
}
