//! CREATE, ALTER and DROP NAMESPACE, SHOW NAMESPACES and USE.

use std::sync::Arc;

use kalam_engine::Catalog;
use kalam_link_core::{DataType, Value};
use kalam_model::{Action, Caller, Namespace, TableId};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::visibility;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::statement::IfExists;

use super::broken_dependents;
use super::{definition_change, enum_types, require_permission};

pub(crate) async fn create(
    env: &StatementEnv<'_>,
    name: &str,
    if_exists: IfExists,
) -> Result<StatementResult, Error> {
    require_permission(env, Action::Administer)?;
    let namespace = Namespace::new_for_user(name)?;
    match env.state.engine.create_namespace(&namespace, env.now).await {
        Ok(()) => Ok(env.message(format!("Namespace '{namespace}' created successfully"))),
        Err(kalam_engine::Error::Exists { .. }) if if_exists == IfExists::Ignore => {
            Ok(env.message(format!("Namespace '{namespace}' already exists")))
        }
        Err(error) => Err(error.into()),
    }
}

pub(crate) async fn alter(
    env: &StatementEnv<'_>,
    name: &str,
    description: Option<&str>,
) -> Result<StatementResult, Error> {
    require_permission(env, Action::Administer)?;
    let namespace = existing(&env.state.engine.catalog(), name)?;
    let altering = env
        .state
        .engine
        .describe_namespace(&namespace, description.map(str::to_owned));
    env.audited("ALTER_NAMESPACE", namespace.as_str(), altering)
        .await?;
    Ok(env.message(format!("Namespace '{namespace}' updated successfully")))
}

/// Drops a namespace. CASCADE first drops its connectors, topics, views, tables and routines one at a time, so a crash can leave
/// the namespace partly emptied.
pub(crate) async fn remove(
    env: &StatementEnv<'_>,
    name: &str,
    if_exists: IfExists,
    cascade: bool,
) -> Result<StatementResult, Error> {
    require_permission(env, Action::Administer)?;
    let engine = &env.state.engine;
    let catalog = engine.catalog();
    let namespace = match existing(&catalog, name) {
        Err(Error::NamespaceNotFound { name, .. }) if if_exists == IfExists::Ignore => {
            return Ok(env.message(format!("Namespace '{name}' not found")));
        }
        other => other?,
    };
    if namespace == Namespace::default_namespace() {
        return Err(kalam_engine::Error::NamespaceRequired(namespace).into());
    }
    if cascade {
        let emptying = remove_contents(env, &catalog, &namespace);
        env.audited_steps("DROP_NAMESPACE", namespace.as_str(), emptying)
            .await?;
    }
    let dropping = engine.drop_namespace(&namespace);
    env.audited("DROP_NAMESPACE", namespace.as_str(), dropping)
        .await?;
    let result = env.message(format!("Namespace '{namespace}' dropped successfully"));
    let is_changed = |changed: &TableId| changed.namespace == namespace;
    Ok(Box::pin(broken_dependents::report(env, result, None, &is_changed)).await)
}

async fn remove_contents(
    env: &StatementEnv<'_>,
    catalog: &Catalog,
    namespace: &Namespace,
) -> Result<(), Error> {
    let engine = &env.state.engine;
    let is_dropped = |id: &TableId| id.namespace == *namespace;
    engine.check_routine_dependencies(is_dropped, is_dropped)?;
    let types = Vec::from_iter(
        catalog
            .enums()
            .map(|own| &own.id)
            .filter(|id| is_dropped(id)),
    );
    for id in &types {
        enum_types::check_unused(catalog, id, is_dropped)?;
    }
    super::policies::remove_all(env, catalog, |table| table.id.namespace == *namespace).await?;
    super::constraints::release_tables(env, |table| table.id.namespace == *namespace).await?;
    for connector in engine.connectors()? {
        if connector.id.namespace == *namespace {
            ignore_not_found(engine.drop_connector(&connector).await)?;
        }
    }
    for topic in catalog.topics().of_namespace(namespace) {
        ignore_not_found(engine.drop_topic(topic).await)?;
    }
    let views: Vec<_> = catalog
        .views_in(namespace)
        .map(|view| view.id.clone())
        .collect();
    for view in views {
        ignore_not_found(engine.drop_view(&view).await)?;
    }
    super::routines::remove_all(env, |def| {
        is_dropped(&def.id) && def.returned_table().is_some()
    })
    .await?;
    let tables: Vec<_> = catalog.tables_in(namespace).map(Arc::clone).collect();
    for table in tables {
        ignore_not_found(engine.drop_table(&table).await)?;
    }
    // The triggers needed their functions as long as the tables could be written.
    super::routines::remove_all(env, |def| is_dropped(&def.id)).await?;
    definition_change::run(env, |builder| {
        types
            .iter()
            .try_for_each(|id| enum_types::remove(builder, id))
    })
    .await
}

fn ignore_not_found(dropped: Result<(), kalam_engine::Error>) -> Result<(), Error> {
    match dropped {
        Ok(())
        | Err(
            kalam_engine::Error::TableNotFound(_)
            | kalam_engine::Error::ViewNotFound(_)
            | kalam_engine::Error::NotFound { .. },
        ) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Lists the namespaces that are visible to the caller, with the number of visible tables in each.
pub(crate) fn show(env: &StatementEnv<'_>) -> StatementResult {
    let catalog = env.state.engine.catalog();
    let rows: Vec<Vec<Value>> = catalog
        .namespaces()
        .filter(|namespace| is_visible(&catalog, env.caller, &namespace.name))
        .map(|namespace| {
            let tables = catalog
                .tables_in(&namespace.name)
                .filter(|table| env.caller.can_see(&table.def))
                .count();
            vec![
                Value::Text(namespace.name.to_string()),
                namespace
                    .description
                    .clone()
                    .map_or(Value::Null, Value::Text),
                Value::BigInt(i64::try_from(tables).unwrap_or(i64::MAX)),
                Value::Timestamp(namespace.created_at.0),
            ]
        })
        .collect();
    let columns = [
        ("namespace_id", DataType::Text),
        ("description", DataType::Text),
        ("table_count", DataType::BigInt),
        ("created_at", DataType::Timestamp),
    ];
    env.rows(&columns, &rows)
}

/// Runs USE. Returns the namespace for the rest of the request, and the statement's result.
pub(crate) fn switch(
    env: &StatementEnv<'_>,
    name: &str,
) -> Result<(Namespace, StatementResult), Error> {
    let catalog = env.state.engine.catalog();
    let namespace = visible(&catalog, env.caller, name)?;
    let result = env.message(format!("Namespace switched to '{namespace}'"));
    Ok((namespace, result))
}

/// Returns the namespace if it is visible to the caller. Reserved namespaces are visible to everyone, but only list the
/// tables that the caller may see.
pub(crate) fn visible(catalog: &Catalog, caller: &Caller, name: &str) -> Result<Namespace, Error> {
    Namespace::new(name)
        .ok()
        .filter(|namespace| namespace.is_reserved() || is_visible(catalog, caller, namespace))
        .ok_or_else(|| {
            visibility::namespace_not_found(catalog, name, |other| {
                is_visible(catalog, caller, other)
            })
        })
}

/// Returns whether the caller may see the namespace. Callers who may create tables see every namespace. Others see the
/// default namespace and those that contain a table, view or routine that they can see.
fn is_visible(catalog: &Catalog, caller: &Caller, namespace: &Namespace) -> bool {
    catalog.namespace(namespace).is_some()
        && (caller.may(Action::CreateTable(kalam_model::TableKind::User))
            || *namespace == Namespace::default_namespace()
            || catalog
                .tables_in(namespace)
                .any(|table| caller.can_see(&table.def))
            || catalog
                .routines()
                .any(|def| def.id.namespace == *namespace && caller.may_call(def))
            || catalog
                .views_in(namespace)
                .any(|view| visibility::sees_view(catalog, caller, view)))
}

pub(super) fn existing(catalog: &Catalog, name: &str) -> Result<Namespace, Error> {
    Namespace::new(name)
        .ok()
        .filter(|namespace| catalog.namespace(namespace).is_some())
        .ok_or_else(|| visibility::namespace_not_found(catalog, name, |_| true))
}
