//! DROP TABLE and DROP VIEW.
//!
//! All names and dependencies are checked first. The objects are then dropped one at a time, dependent objects first, so
//! a crash can leave some of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kalam_engine::{Catalog, Table};
use kalam_model::{Action, RoutineDef, TableDef, TableId, TableKind};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::statement::{DropBehavior, DropList, IfExists, TableRef};

use super::views::dependents;
use super::{broken_dependents, constraints, policies, require_permission, routines, tables};

pub(crate) async fn tables(
    env: &StatementEnv<'_>,
    list: &DropList,
    kind: Option<TableKind>,
) -> Result<StatementResult, Error> {
    require_permission(env, Action::ChangeTable)?;
    let (mut found, mut messages) = (BTreeMap::new(), Vec::new());
    for reference in &list.names {
        match table_of_kind(env, reference, kind) {
            Ok(table) => {
                found.insert(table.def.id.clone(), table);
            }
            Err(Error::TableNotFound { name, .. }) if list.if_exists == IfExists::Ignore => {
                messages.push(format!("Table '{name}' not found"));
            }
            Err(error) => return Err(error),
        }
    }
    let ids = BTreeSet::from_iter(found.keys().cloned());
    let catalog = env.state.engine.catalog();
    let views = cascaded_views(&catalog, &ids, list.behavior)?;
    let is_dropped = |table: &TableDef| ids.contains(&table.id);
    let cascades = list.behavior == DropBehavior::Cascade;
    if !cascades {
        constraints::check_unreferenced(&catalog, is_dropped)?;
        env.state
            .engine
            .check_routine_dependencies(|id| ids.contains(id), |_| false)?;
    }
    let drops_routine =
        |def: &RoutineDef| cascades && def.returned_table().is_some_and(|id| ids.contains(id));
    for def in catalog.routines().filter(|def| drops_routine(def)) {
        messages.push(format!("Routine '{}' dropped successfully", def.id));
    }
    if found.len() > 1 || cascades {
        let names = Vec::from_iter(ids.iter().map(ToString::to_string)).join(", ");
        let releasing = async {
            policies::remove_all(env, &catalog, is_dropped).await?;
            routines::remove_all(env, drops_routine).await?;
            constraints::release_tables(env, is_dropped).await
        };
        env.audited_steps("DROP_TABLE", &names, releasing).await?;
    }
    for view in &views {
        messages.push(drop_view(env, view, IfExists::Ignore).await?);
    }
    for table in found.values() {
        messages.push(drop_table(env, table, list.if_exists).await?);
    }
    Ok(report(env, &messages, &ids, &views).await)
}

pub(crate) async fn views(
    env: &StatementEnv<'_>,
    list: &DropList,
) -> Result<StatementResult, Error> {
    require_permission(env, Action::ChangeTable)?;
    let catalog = env.state.engine.catalog();
    let (mut ids, mut messages) = (BTreeSet::new(), Vec::new());
    for reference in &list.names {
        match view_id(env, &catalog, reference) {
            Ok(id) => {
                ids.insert(id);
            }
            Err(Error::ViewNotFound { name }) if list.if_exists == IfExists::Ignore => {
                messages.push(format!("View '{name}' not found"));
            }
            Err(error) => return Err(error),
        }
    }
    let views = cascaded_views(&catalog, &ids, list.behavior)?;
    for view in &views {
        messages.push(drop_view(env, view, IfExists::Ignore).await?);
    }
    for view in &ids {
        messages.push(drop_view(env, view, list.if_exists).await?);
    }
    Ok(report(env, &messages, &ids, &views).await)
}

async fn report(
    env: &StatementEnv<'_>,
    messages: &[String],
    named: &BTreeSet<TableId>,
    cascaded: &[TableId],
) -> StatementResult {
    let result = env.message(messages.join(". "));
    let is_dropped = |id: &TableId| named.contains(id) || cascaded.contains(id);
    Box::pin(broken_dependents::report(env, result, None, &is_dropped)).await
}

fn table_of_kind(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    kind: Option<TableKind>,
) -> Result<Arc<Table>, Error> {
    let table = tables::target_table(env, reference)?;
    match kind.filter(|kind| *kind != table.def.kind) {
        None => Ok(table),
        Some(expected) => Err(Error::wrong_table_type(&table.def, expected.as_str())),
    }
}

fn view_id(
    env: &StatementEnv<'_>,
    catalog: &Catalog,
    reference: &TableRef,
) -> Result<TableId, Error> {
    let id = table_lookup::table_id(&env.namespace, reference);
    if let Some(table) = id.as_ref().and_then(|id| catalog.table(id)) {
        return Err(Error::wrong_table_type(&table.def, "VIEW"));
    }
    id.filter(|id| catalog.view(id).is_some()).ok_or_else(|| {
        let namespace = reference.namespace.as_deref();
        let namespace = namespace.unwrap_or(env.namespace.as_str());
        Error::ViewNotFound {
            name: format!("{namespace}.{}", reference.name),
        }
    })
}

/// Returns the views that CASCADE drops too. Fails if RESTRICT finds a dependent view.
fn cascaded_views(
    catalog: &Catalog,
    dropped: &BTreeSet<TableId>,
    behavior: DropBehavior,
) -> Result<Vec<TableId>, Error> {
    let views = dependents::readers_of(catalog, dropped);
    match (behavior, views.last()) {
        (DropBehavior::Restrict, Some(view)) => Err(Error::NeededByView {
            view: view.to_string(),
        }),
        _ => Ok(views),
    }
}

async fn drop_table(
    env: &StatementEnv<'_>,
    table: &Table,
    if_exists: IfExists,
) -> Result<String, Error> {
    let id = &table.def.id;
    let dropping = env.state.engine.drop_table(table);
    match env.audited("DROP_TABLE", &id.to_string(), dropping).await {
        Err(kalam_engine::Error::TableNotFound(_)) if if_exists == IfExists::Ignore => {
            return Ok(format!("Table '{id}' not found"));
        }
        dropped => dropped?,
    }
    Ok(format!("Table '{id}' dropped successfully"))
}

async fn drop_view(
    env: &StatementEnv<'_>,
    id: &TableId,
    if_exists: IfExists,
) -> Result<String, Error> {
    let dropping = env.state.engine.drop_view(id);
    match env.audited("DROP_VIEW", &id.to_string(), dropping).await {
        Err(kalam_engine::Error::ViewNotFound(_)) if if_exists == IfExists::Ignore => {
            return Ok(format!("View '{id}' not found"));
        }
        dropped => dropped?,
    }
    Ok(format!("View '{id}' dropped successfully"))
}
