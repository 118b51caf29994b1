//! Finds the tables and views of a query, and rejects a query whose result can change without a write to them. Such a
//! query can neither be live nor use the result cache. A query of a STREAM table can be live, because its feed has a timer.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use kalam_engine::Catalog;
use kalam_engine::live::QuerySources;
use kalam_model::{Caller, Namespace, TableId, TableKind};
use kalam_sql::ast;
use kalam_sql::text_search_call::searched_tables;

use crate::error::Error;
use crate::names::table_references::visit_table_references;
use crate::names::visibility;
use crate::system;

/// Returns the sources of a query. Its unqualified names resolve in `namespace`.
pub fn resolve(
    catalog: &Catalog,
    caller: &Caller,
    namespace: &Namespace,
    query: &ast::Query,
) -> Result<QuerySources, Error> {
    let ids = named(query.clone(), namespace)?;
    // This comes first, so that no other error reveals a hidden table or view (I8).
    if let Some(id) = ids.iter().find(|id| !is_visible(catalog, caller, id)) {
        let (namespace, name) = (id.namespace.as_str(), &id.name);
        return Err(visibility::table_not_found(
            catalog, caller, namespace, name,
        ));
    }
    expand(catalog, query, ids)
}

/// Like [`resolve`], without checking permissions. Returns `None` if the query is rejected or reads a STREAM table.
pub fn resolve_for_any_caller(
    catalog: &Catalog,
    namespace: &Namespace,
    query: &ast::Query,
) -> Option<QuerySources> {
    // The result of a search also depends on the language of its index.
    if !searched_tables(query).is_empty() {
        return None;
    }
    // This includes tables with the name of a CTE, which DataFusion reads in the first term of a recursive CTE.
    let ids = visibility::sources(catalog, query, namespace)?;
    let sources = expand(catalog, query, Vec::from_iter(ids)).ok()?;
    let has_stream = sources
        .tables
        .iter()
        .any(|def| def.kind == TableKind::Stream);
    (!has_stream).then_some(sources)
}

/// Looks up the tables and views that `query` names, and those that the views name.
fn expand(catalog: &Catalog, query: &ast::Query, ids: Vec<TableId>) -> Result<QuerySources, Error> {
    let mut pending = VecDeque::from(ids);
    let (mut sources, mut seen) = (QuerySources::default(), BTreeSet::new());
    check_functions(query, &mut sources)?;
    while let Some(id) = pending.pop_front() {
        if !seen.insert(id.clone()) {
            continue;
        }
        if system::is_reserved(id.namespace.as_str()) {
            return Err(not_live(&id));
        }
        // Planning reports a view that names a missing table.
        if let Some(table) = catalog.table(&id) {
            sources.tables.push(Arc::clone(&table.def));
        } else if let Some(view) = catalog.view(&id) {
            let query = kalam_sql::parse_query(&view.query)?;
            check_functions(&query, &mut sources)?;
            pending.extend(named(*query, &view.id.namespace)?);
            sources.views.push(Arc::clone(view));
        }
    }
    Ok(sources)
}

/// Returns the tables and views that a query names or searches. CTEs are left out.
fn named(mut query: ast::Query, namespace: &Namespace) -> Result<Vec<TableId>, Error> {
    let mut names = searched_tables(&query);
    visit_table_references(&mut query, |name, _| names.push(name.clone()));
    let id = |name: &ast::ObjectName| {
        visibility::relation_id(name, namespace).ok_or_else(|| Error::TableNotFound {
            name: name.to_string(),
            hint: None,
        })
    };
    names.iter().map(id).collect()
}

fn is_visible(catalog: &Catalog, caller: &Caller, id: &TableId) -> bool {
    match (catalog.table(id), catalog.view(id)) {
        (Some(table), _) => caller.can_see(&table.def),
        (None, Some(view)) => visibility::sees_view(catalog, caller, view),
        (None, None) => system::sees(caller, id.namespace.as_str(), &id.name),
    }
}

fn check_functions(query: &ast::Query, sources: &mut QuerySources) -> Result<(), Error> {
    // A match in a string or a name only keeps users from sharing the feed.
    let text = query.to_string().to_ascii_lowercase();
    sources.uses_current_user |= text.contains("current_user");
    Ok(kalam_sql::check_deterministic(query)?)
}

/// Returns the error for a system table, whose rows change without a write.
fn not_live(id: &TableId) -> Error {
    Error::Sql(kalam_sql::Error::Invalid {
        message: format!("the system table `{id}` can only be live in a simple query"),
        hint: Some(
            "select from that table alone, without aggregates, views or subqueries, and use only row expressions",
        ),
    })
}
