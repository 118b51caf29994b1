//! Defines the options OWNER_COLUMN and ON_PURGE, and the index that finds an owner's rows in a SHARED table.

use kalam_engine::Table;
use kalam_model::OwnerCheck;
use kalam_model::user_column::can_name_user;
use kalam_model::{IndexDef, IndexOrigin, OnPurge, TableDef, TableKind};
use kalam_query::prepared::dml_plan;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::statement::{NewOptions, TableRef};

use super::names::Names;
use super::{add, definition, remove};
use crate::statements::ddl::{indexes, tables};

const DEFAULT: &str = "CURRENT_USER()";

/// Applies a statement's options. Call [`check`] afterwards.
pub(crate) fn set(def: &mut TableDef, new: &NewOptions) -> Result<(), Error> {
    def.options.owner_check = new.owner_check.unwrap_or(def.options.owner_check);
    match &new.owner_column {
        Some(Some(name)) => {
            let position = dml_plan::column(name, &Table::of(def.clone()))?;
            let column = &mut def.columns[position];
            if def.options.owner_check.is_caller() {
                column.default.get_or_insert_with(|| DEFAULT.to_owned());
            }
            def.options.owner_column = Some(column.id);
        }
        Some(None) => {
            (
                def.options.owner_column,
                def.options.on_purge,
                def.options.owner_check,
            ) = (None, None, OwnerCheck::Caller)
        }
        None => {}
    }
    def.options.on_purge = new.on_purge.or(def.options.on_purge);
    Ok(())
}

/// Checks the options of a new table or a new version against its columns.
pub(crate) fn check(def: &TableDef) -> Result<(), Error> {
    let on_purge = def.options.on_purge;
    let Some(column) = def.owner_position().map(|position| &def.columns[position]) else {
        return match on_purge {
            Some(_) => Err(Error::definition(&def.id, "ON_PURGE needs OWNER_COLUMN")),
            None if !def.options.owner_check.is_caller() => {
                Err(Error::definition(&def.id, "OWNER_CHECK needs OWNER_COLUMN"))
            }
            None => Ok(()),
        };
    };
    let default = column.default.as_deref().unwrap_or_default();
    let problem = if !can_name_user(column.data_type) {
        "must have the type TEXT or UUID"
    } else if def.options.owner_check.is_caller()
        && !default
            .trim_matches(['(', ')'])
            .eq_ignore_ascii_case("CURRENT_USER")
    {
        "must have the default CURRENT_USER()"
    } else if def.kind == TableKind::Shared && on_purge.is_none() {
        "of a SHARED table needs ON_PURGE = 'DELETE' or 'SET NULL'"
    } else if on_purge == Some(OnPurge::SetNull) && !def.accepts_null(column) {
        "must be nullable for ON_PURGE = 'SET NULL'"
    } else {
        return Ok(());
    };
    let reason = format!("the owner column '{}' {problem}", column.name);
    Err(Error::definition(&def.id, reason))
}

/// Waits until the table has the index that its version `next` needs.
pub(crate) async fn ensure_index(
    env: &StatementEnv<'_>,
    table: &Table,
    next: &TableDef,
) -> Result<(), Error> {
    let Some(owner) = next.owner_to_index().filter(|id| !table.is_indexed_by(*id)) else {
        return Ok(());
    };
    let unfinished = table.indexes.iter().find(|index| index.starts_with(owner));
    let index = match unfinished {
        Some(index) => IndexDef::clone(index),
        None => {
            let catalog = env.state.engine.catalog();
            let index =
                definition::owner_index(env, table, owner, &mut Names::new(&catalog, table))?;
            add::create_index(env, table, index).await?
        }
    };
    indexes::wait_until_ready(env, &table.def.id, &index).await
}

/// Drops the indexes that were created for former owner columns.
pub(crate) async fn drop_unused_indexes(
    env: &StatementEnv<'_>,
    reference: &TableRef,
) -> Result<(), Error> {
    let table = tables::target_table(env, reference)?;
    let owner = table.def.owner_to_index();
    for index in &table.indexes {
        if index.origin == IndexOrigin::OwnerColumn
            && !owner.is_some_and(|id| index.starts_with(id))
        {
            remove::ignore_if_needed(env.state.engine.drop_index(index).await)?;
        }
    }
    Ok(())
}
