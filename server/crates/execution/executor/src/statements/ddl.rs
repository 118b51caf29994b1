//! Statements that change or show the catalog: namespaces, tables, indexes, policies, routines, triggers, views and storages.
//!
//! Permissions are checked before any lookup, so that a permission error does not reveal which objects exist.

pub(crate) mod alter_table;
mod broken_dependents;
mod column_definition;
pub(crate) mod constraints;
pub(crate) mod create_table_from;
mod definition_change;
pub(crate) mod drop_relations;
pub(crate) mod enum_types;
pub(crate) mod extensions;
pub(crate) mod indexes;
pub(crate) mod namespaces;
pub(crate) mod policies;
mod rename_dependents;
mod rename_table;
pub(crate) mod rewrite;
pub(crate) mod routines;
mod sequences;
pub(crate) mod show_create;
pub(crate) mod show_tables;
pub(crate) mod storages;
pub(crate) mod tables;
mod triggers;
pub(crate) mod views;

use kalam_model::{Action, TableKind};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::statement::TableRef;

pub(crate) fn no_effect(
    env: &StatementEnv<'_>,
    named: &[TableRef],
) -> Result<StatementResult, Error> {
    require_permission(env, Action::ChangeTable)?;
    for reference in named {
        tables::target_table(env, reference)?;
    }
    Ok(env.message("Nothing was changed".to_owned()))
}

fn require_permission(env: &StatementEnv<'_>, action: Action) -> Result<(), Error> {
    if env.caller.may(action) {
        return Ok(());
    }
    let action = match action {
        Action::CreateTable(TableKind::User) => "create USER tables",
        Action::CreateTable(TableKind::Shared) => "create SHARED tables",
        Action::CreateTable(TableKind::Stream) => "create STREAM tables",
        Action::ChangeTable => "change tables and views, which needs the role dba",
        Action::Administer => "manage namespaces",
        Action::Read | Action::Write | Action::Consume => "do this",
    };
    Err(Error::permission_denied(action))
}
