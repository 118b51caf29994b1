//! CREATE VIEW.

pub(crate) mod dependents;
pub(crate) mod table_rename;
mod time_offsets;
mod wildcard_expansion;

use std::collections::BTreeSet;

use kalam_model::object_name::check_new_identifier;
use kalam_model::{Action, TableId, ViewDef};
use kalam_query::read::{self, Planning};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::{table_lookup, visibility};
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::ast::Query;
use kalam_sql::statement::CreateView;

use super::require_permission;

/// Creates a view, after validating its query with the caller's permissions.
pub(crate) async fn create(
    env: &StatementEnv<'_>,
    statement: &CreateView,
) -> Result<StatementResult, Error> {
    require_permission(env, Action::ChangeTable)?;
    let engine = &env.state.engine;
    let catalog = engine.catalog();
    let id = table_lookup::new_table_id(&catalog, &env.namespace, &statement.view)?;
    if catalog.table(&id).is_some() {
        return Err(Error::already_exists("table", &id));
    }
    if catalog.view(&id).is_some() && !statement.replace {
        return Err(Error::already_exists("view", &id));
    }
    match visibility::sources(&catalog, &statement.query, &id.namespace) {
        Some(sources) if !sources.contains(&id) => {}
        Some(_) => return Err(Error::definition(&id, "a view cannot read itself")),
        None => {
            let reason = format!(
                "views are nested more than {} levels deep",
                visibility::VIEW_DEPTH_MAX
            );
            return Err(Error::definition(&id, reason));
        }
    }
    // When the view is read, unqualified names resolve in the view's namespace, so they must do the same here.
    let inside = StatementEnv {
        namespace: id.namespace.clone(),
        read_view: Some(env.read_view()),
        ..env.clone()
    };
    let context = inside.context();
    if !env.params.is_empty() {
        return Err(Error::definition(&id, "a view cannot have parameters"));
    }
    let mut bound = statement.query.clone();
    time_offsets::add(&inside, &mut bound).await?;
    let written = kalam_routines::compile::bind_view_calls(&catalog, &id.namespace, &mut bound)?;
    let mut query = kalam_sql::parse_query(&kalam_sql::canonical_query(&bound))?;
    let needs_expansion = |query: &Query| {
        let named = visibility::named_relations(query, &id.namespace);
        !statement.columns.is_empty() || named.iter().any(|id| catalog.view(id).is_some())
    };
    if needs_expansion(&query) {
        wildcard_expansion::expand_wildcards(env, &context, &mut query, needs_expansion).await?;
    }
    // Validate the stored text, which is what later queries will parse.
    let text = kalam_sql::canonical_query(&query);
    let query = kalam_sql::parse_query(&text)?;
    let fields = read::describe(&inside, &query, Planning::Complete).await?;
    let names: Vec<&str> = if statement.columns.is_empty() {
        fields.iter().map(|field| field.name.as_str()).collect()
    } else {
        statement.columns.iter().map(String::as_str).collect()
    };
    check_columns(&id, &names, fields.len(), !statement.columns.is_empty())?;
    let view = ViewDef {
        bindings: dependents::bindings(&context.read_view.catalog, &query, &id.namespace),
        id,
        columns: statement.columns.clone(),
        query: text,
        written,
        owner: env.caller.user.clone(),
        created_at: env.now,
    };
    put(env, view, statement).await
}

/// Stores the view. Replacing an existing view is recorded in the audit log.
async fn put(
    env: &StatementEnv<'_>,
    view: ViewDef,
    statement: &CreateView,
) -> Result<StatementResult, Error> {
    let engine = &env.state.engine;
    let id = view.id.clone();
    let is_replacement = engine.catalog().view(&id).is_some();
    let storing = engine.put_view(view, statement.replace);
    let stored = if is_replacement {
        env.audited("ALTER_VIEW", &id.to_string(), storing).await
    } else {
        storing.await
    };
    match stored {
        Ok(()) => {}
        Err(kalam_engine::Error::Exists { .. }) => {
            return Err(Error::already_exists("view", &id));
        }
        Err(error) => return Err(error.into()),
    }
    let result = env.message(format!("View '{id}' created successfully"));
    let is_changed = |changed: &TableId| *changed == id;
    Ok(if is_replacement {
        Box::pin(super::broken_dependents::report(
            env,
            result,
            None,
            &is_changed,
        ))
        .await
    } else {
        dependents::report(env, result, &is_changed).await
    })
}

fn check_columns(id: &TableId, names: &[&str], found: usize, given: bool) -> Result<(), Error> {
    if names.len() != found {
        let reason = format!("{} column names for {found} columns", names.len());
        return Err(Error::definition(id, reason));
    }
    let mut seen = BTreeSet::new();
    for name in names {
        if given {
            check_new_identifier(name)?;
        }
        if !seen.insert(*name) {
            return Err(Error::duplicate_column(name));
        }
    }
    Ok(())
}
