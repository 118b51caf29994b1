//! CREATE VIEW and DROP VIEW.

pub(crate) mod dependents;
mod wildcard_expansion;

use std::collections::BTreeSet;

use kalam_model::name::check_new_identifier;
use kalam_model::{Action, TableId, ViewDef};
use kalam_sql::statement::{CreateView, IfExists, TableRef};

use super::require;
use crate::context::statement_context::StatementContext;
use crate::error::Error;
use crate::names::{table_lookup, visibility};
use crate::output::result::Answer;
use crate::request::statement_env::Call;

/// Creates a view, after validating it by planning its query with the caller's permissions.
pub(crate) async fn create(call: &Call<'_>, statement: &CreateView) -> Result<Answer, Error> {
    require(call, Action::ChangeTable)?;
    let engine = &call.inner.engine;
    let catalog = engine.catalog();
    let id = table_lookup::new_table_id(&catalog, &call.namespace, &statement.view)?;
    if catalog.table(&id).is_some() {
        return Err(Error::AlreadyExists {
            kind: "table",
            name: id.to_string(),
        });
    }
    if catalog.view(&id).is_some() && !statement.replace {
        return Err(Error::AlreadyExists {
            kind: "view",
            name: id.to_string(),
        });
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
    let context = StatementContext {
        namespace: id.namespace.clone(),
        ..call.context()
    };
    if !call.params.is_empty() {
        return Err(Error::definition(&id, "a view cannot have parameters"));
    }
    let mut query = statement.query.clone();
    if !statement.columns.is_empty() {
        wildcard_expansion::write_out(call, &context, &mut query).await?;
    }
    // Validate the stored text, which is what later queries will parse.
    let text = kalam_sql::canonical_query(&query);
    let query = kalam_sql::parse_query(&text)?;
    let fields = call
        .inner
        .planner
        .fields(call.caller, &query, &context)
        .await?;
    let names: Vec<&str> = if statement.columns.is_empty() {
        fields.iter().map(|field| field.name.as_str()).collect()
    } else {
        statement.columns.iter().map(String::as_str).collect()
    };
    check_columns(&id, &names, fields.len(), !statement.columns.is_empty())?;
    let view = ViewDef {
        bindings: dependents::bindings(&context.moment.catalog, &query, &id.namespace),
        id,
        columns: statement.columns.clone(),
        query: text,
        owner: call.caller.user.clone(),
        created_at: call.now,
    };
    put(call, view, statement).await
}

/// Stores the view. Replacing an existing view is recorded in the audit log.
async fn put(call: &Call<'_>, view: ViewDef, statement: &CreateView) -> Result<Answer, Error> {
    let engine = &call.inner.engine;
    let id = view.id.clone();
    let changes = engine.catalog().view(&id).is_some();
    match engine.put_view(view, statement.replace).await {
        Ok(()) => {}
        Err(kalam_engine::Error::Exists { .. }) => {
            return Err(Error::AlreadyExists {
                kind: "view",
                name: id.to_string(),
            });
        }
        Err(error) => return Err(error.into()),
    }
    if changes {
        call.audit("ALTER_VIEW", &id.to_string(), "success").await?;
    }
    let message = format!("View '{id}' created successfully");
    Ok(dependents::report(call, message, |changed| *changed == id).await)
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
            return Err(Error::ColumnTwice {
                column: (*name).to_owned(),
            });
        }
    }
    Ok(())
}

pub(crate) async fn remove(
    call: &Call<'_>,
    reference: &TableRef,
    if_exists: IfExists,
) -> Result<Answer, Error> {
    require(call, Action::ChangeTable)?;
    let engine = &call.inner.engine;
    let catalog = engine.catalog();
    let shown = match &reference.namespace {
        Some(namespace) => format!("{namespace}.{}", reference.name),
        None => format!("{}.{}", call.namespace, reference.name),
    };
    let id = table_lookup::table_id(&call.namespace, reference);
    if let Some(table) = id.as_ref().and_then(|id| catalog.table(id)) {
        let actual = table.def.kind.as_str();
        return Err(Error::WrongKind {
            name: shown,
            actual,
            expected: "VIEW",
        });
    }
    let dropped = match &id {
        Some(id) if catalog.view(id).is_some() => engine.drop_view(id).await,
        _ if if_exists == IfExists::Ignore => {
            return Ok(call.message(format!("View '{shown}' not found")));
        }
        _ => return Err(Error::ViewNotFound { name: shown }),
    };
    match dropped {
        Err(kalam_engine::Error::ViewNotFound(_)) if if_exists == IfExists::Ignore => {}
        other => {
            other?;
            call.audit("DROP_VIEW", &shown, "success").await?;
        }
    }
    let message = format!("View '{shown}' dropped successfully");
    Ok(dependents::report(call, message, |changed| Some(changed) == id.as_ref()).await)
}
