//! ALTER TABLE … RENAME TO.

use kalam_engine::Table;
use kalam_model::{IndexState, TableDef, TableId};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::statement::TableRef;

use super::alter_table::{ATTEMPTS_MAX, next_version};
use super::{broken_dependents, definition_change, tables};

pub(super) async fn run(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    name: &str,
) -> Result<StatementResult, Error> {
    for _ in 0..ATTEMPTS_MAX {
        let table = tables::target_table(env, reference)?;
        let from = &table.def.id;
        let to = TableId::new(from.namespace.clone(), name)?;
        let renaming = Box::pin(definition_change::alter_table(
            env,
            renamed(env, &table, &to)?,
        ));
        let target = format!("{from} TO {to}");
        match env.audited("RENAME_TABLE", &target, renaming).await {
            Err(Error::Engine(kalam_engine::Error::Conflict)) => continue,
            outcome => outcome?,
        };
        let result = env.message(format!("Table '{from}' renamed to '{to}'"));
        let is_changed = |changed: &TableId| changed == from || *changed == to;
        return Ok(Box::pin(broken_dependents::report(env, result, None, &is_changed)).await);
    }
    Err(Error::Conflict)
}

/// Returns the next version of the table, with the name `to`.
fn renamed(env: &StatementEnv<'_>, table: &Table, to: &TableId) -> Result<TableDef, Error> {
    let mut indexes = table.indexes.iter();
    if let Some(index) = indexes.find(|index| index.state == IndexState::Building) {
        return Err(Error::Unsupported {
            what: format!("RENAME TO while index '{}' is being built", index.name),
            hint: Some("wait until the index is ready, or drop it".to_owned()),
        });
    }
    if env.state.engine.catalog().is_taken(to) {
        let (kind, name) = ("table", to.to_string());
        return Err(kalam_engine::Error::Exists { kind, name }.into());
    }
    let mut def = next_version(env, table);
    def.id = to.clone();
    Ok(def)
}
