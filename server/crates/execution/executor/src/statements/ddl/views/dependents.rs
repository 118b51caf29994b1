//! Keeps views working through schema changes, and reports those that a change breaks.

use std::collections::{BTreeMap, BTreeSet};

use kalam_engine::Catalog;
use kalam_link_core::ErrorCode;
use kalam_link_core::diagnostics::Severity;
use kalam_link_core::quote;
use kalam_model::{Field, Namespace, TableBinding, TableDef, TableId, ViewDef};
use kalam_query::read::{self, Planning};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_references::visit_table_references;
use kalam_query_runtime::names::visibility;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::ast::Query;

/// Binds a query to the current columns of each table that it names.
pub(super) fn bindings(
    catalog: &Catalog,
    query: &Query,
    namespace: &Namespace,
) -> Vec<TableBinding> {
    let named = visibility::named_relations(query, namespace);
    let tables = named.iter().filter_map(|id| catalog.table(id));
    tables.map(|table| TableBinding::new(&table.def)).collect()
}

/// Binds the views that still resolve the table's columns by name, so that they follow a rename.
pub(crate) async fn bind_to(env: &StatementEnv<'_>, table: &TableDef) -> Result<(), Error> {
    let engine = &env.state.engine;
    let names_table = |view: &ViewDef| {
        kalam_sql::parse_query(&view.query).is_ok_and(|query| {
            visibility::named_relations(&query, &view.id.namespace).contains(&table.id)
        })
    };
    let mut unbound = Vec::new();
    for view in engine.catalog().views() {
        if view.binding(&table.id).is_none() && names_table(view) {
            unbound.push(ViewDef::clone(view));
        }
    }
    for mut view in unbound {
        view.bindings.push(TableBinding::new(table));
        engine.put_view(view, true).await?;
    }
    Ok(())
}

/// Returns the other views that read one of the relations, directly or through views. The list ends with those that read
/// them directly.
pub(crate) fn readers_of(catalog: &Catalog, relations: &BTreeSet<TableId>) -> Vec<TableId> {
    let mut direct_readers = BTreeMap::<TableId, Vec<&TableId>>::new();
    for view in catalog.views() {
        let Ok(mut query) = kalam_sql::parse_query(&view.query) else {
            continue;
        };
        visit_table_references(&mut query, |name, _| {
            if let Some(source) = visibility::relation_id(name, &view.id.namespace) {
                direct_readers.entry(source).or_default().push(&view.id);
            }
        });
    }
    let mut seen = BTreeSet::from_iter(relations);
    let (mut found, mut next) = (Vec::from_iter(relations), 0);
    while let Some(source) = found.get(next).copied() {
        let readers = direct_readers.get(source).into_iter().flatten().copied();
        found.extend(readers.filter(|view| seen.insert(*view)));
        next += 1;
    }
    found
        .into_iter()
        .skip(relations.len())
        .rev()
        .cloned()
        .collect()
}

/// Adds a warning to the result of a schema change for each dependent view that can no longer be read.
pub(crate) async fn report(
    env: &StatementEnv<'_>,
    mut result: StatementResult,
    is_changed: &(dyn Fn(&TableId) -> bool + Sync),
) -> StatementResult {
    let catalog = env.state.engine.catalog();
    let dependents = Vec::from_iter(
        (catalog
            .views()
            .filter(|view| uses(&catalog, view, is_changed)))
        .cloned(),
    );
    for view in dependents {
        // The change is committed, so an error here is a warning.
        let problem = match fields(env, &view.id).await {
            Ok(_) => continue,
            Err(Error::BrokenView { cause, .. }) => format!("is broken: {cause}"),
            Err(error) if error.code() == ErrorCode::InvalidSql => format!("is broken: {error}"),
            Err(error) => format!("was not checked: {error}"),
        };
        result.notify(Severity::Warning, format!("view `{}` {problem}", view.id));
    }
    result
}

/// Returns whether a view reads a changed relation or calls a changed function, directly or through views.
pub(crate) fn uses(
    catalog: &Catalog,
    view: &ViewDef,
    is_changed: &dyn Fn(&TableId) -> bool,
) -> bool {
    let query = kalam_sql::parse_query(&view.query).ok();
    query
        .and_then(|query| visibility::sources(catalog, &query, &view.id.namespace))
        .is_some_and(|sources| sources.iter().any(is_changed))
        || called_functions(catalog, &view.id)
            .into_iter()
            .any(is_changed)
}

/// Returns the stored functions that a view calls, directly or through views.
fn called_functions<'c>(catalog: &'c Catalog, view: &TableId) -> Vec<&'c TableId> {
    let views = visibility::views_with_calls(catalog, [view]).unwrap_or_default();
    let written = views.into_iter().filter_map(|view| view.written.as_ref());
    Vec::from_iter(written.flat_map(|written| &written.calls))
}

/// Returns the result columns of a view, without running it.
pub(crate) async fn fields(env: &StatementEnv<'_>, view: &TableId) -> Result<Vec<Field>, Error> {
    // Planning does not look the functions up.
    let catalog = env.state.engine.catalog();
    for id in called_functions(&catalog, view) {
        if catalog.routine(id).is_none() {
            return Err(Error::FunctionNotFound {
                name: id.to_string(),
                suggestion: None,
            });
        }
    }
    let query = format!(
        "SELECT * FROM {}",
        quote::qualified(view.namespace.as_str(), &view.name)
    );
    let query = kalam_sql::parse_query(&query)?;
    read::describe(env, &query, Planning::Complete).await
}
