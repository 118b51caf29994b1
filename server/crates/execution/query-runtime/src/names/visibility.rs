//! Decides which tables and views a caller may see. All other names produce the same error (I8).

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use kalam_engine::Catalog;
use kalam_model::{Action, Caller, Namespace, TableId, TableKind, ViewDef};
use kalam_sql::text_search_call::searched_tables;
use kalam_sql::{ast, fold, walk};

use crate::error::Error;
use crate::system;
use kalam_model::name_suggestions::nearest;

/// The maximum nesting depth of views. A deeper view is treated as missing, which also stops recursion in a view that
/// reads itself.
pub const VIEW_DEPTH_MAX: usize = 16;

/// The maximum number of names that are compared to find a suggestion. Any further names in the catalog are never
/// suggested.
const SUGGESTIONS_COMPARED_MAX: usize = 10_000;

/// Returns `TABLE_NOT_FOUND` for a missing or hidden table, without revealing which of the two applies.
pub fn table_not_found(catalog: &Catalog, caller: &Caller, namespace: &str, name: &str) -> Error {
    let wanted = format!("{namespace}.{name}");
    let tables = catalog
        .tables()
        .filter(|table| caller.can_see(&table.def))
        .map(|table| &table.def.id);
    let views = catalog
        .views()
        .filter(|view| sees_view(catalog, caller, view))
        .map(|view| &view.id);
    let own = tables.chain(views).map(ToString::to_string);
    let system_tables =
        system::visible_names(caller).map(|(namespace, name)| format!("{namespace}.{name}"));
    let visible = Vec::from_iter(own.chain(system_tables).take(SUGGESTIONS_COMPARED_MAX));
    // A table with the name of a hidden system table is no substitute for it.
    let is_reserved = system::is_reserved(namespace);
    let mut namesakes = visible
        .iter()
        .filter(|other| !is_reserved && other.split_once('.').is_some_and(|(_, own)| own == name));
    // The caller may see an object with exactly this name that the statement cannot use. Suggesting it would not help.
    let suggestion = nearest(&wanted, namesakes.clone().cloned())
        .or_else(|| namesakes.next().cloned())
        .or_else(|| nearest(&wanted, visible.iter().cloned()))
        .filter(|found| *found != wanted);
    // Only the callers who may create tables see every namespace.
    let lacks_namespace = caller.may(Action::CreateTable(TableKind::User))
        && Namespace::new(namespace)
            .is_ok_and(|name| !name.is_reserved() && catalog.namespace(&name).is_none());
    let hint = match suggestion {
        Some(found) => Some(format!("did you mean `{found}`?")),
        None => lacks_namespace
            .then(|| format!("the namespace `{namespace}` does not exist: see SHOW NAMESPACES")),
    };
    Error::TableNotFound { name: wanted, hint }
}

/// Returns `NAMESPACE_NOT_FOUND`, with the most similar visible namespace as a suggestion.
pub fn namespace_not_found(
    catalog: &Catalog,
    name: &str,
    is_visible: impl Fn(&Namespace) -> bool,
) -> Error {
    let visible = catalog
        .namespaces()
        .take(SUGGESTIONS_COMPARED_MAX)
        .filter(|def| is_visible(&def.name));
    Error::NamespaceNotFound {
        name: name.to_owned(),
        suggestion: nearest(name, visible.map(|def| def.name.to_string())),
    }
}

/// Returns whether the caller may read everything that the view reads.
pub fn sees_view(catalog: &Catalog, caller: &Caller, view: &ViewDef) -> bool {
    let Ok(query) = kalam_sql::parse_query(&view.query) else {
        return false;
    };
    let sees = |id: &TableId| match catalog.table(id) {
        Some(table) => caller.can_see(&table.def),
        None if system::is_reserved(id.namespace.as_str()) => {
            system::sees(caller, id.namespace.as_str(), &id.name)
        }
        // The name is a nested view (whose tables are also in this set), a CTE, or a dropped table, which planning
        // reports.
        None => true,
    };
    sources(catalog, &query, &view.id.namespace).is_some_and(|read| read.iter().all(sees))
}

/// Fails if one of `relations` is a view that the caller cannot see.
pub fn check_views<'r>(
    catalog: &Catalog,
    caller: &Caller,
    relations: impl IntoIterator<Item = &'r TableId>,
) -> Result<(), Error> {
    let mut views = relations.into_iter().filter_map(|id| catalog.view(id));
    match views.find(|view| !sees_view(catalog, caller, view)) {
        Some(view) => Err(table_not_found(
            catalog,
            caller,
            view.id.namespace.as_str(),
            &view.id.name,
        )),
        None => Ok(()),
    }
}

/// Returns all relations that a query reads, directly or through views. Returns `None` if views are nested too deeply
/// or cannot be parsed.
pub fn sources(
    catalog: &Catalog,
    query: &impl ast::Visit,
    namespace: &Namespace,
) -> Option<BTreeSet<TableId>> {
    let mut all = BTreeSet::new();
    let mut level = named_relations(query, namespace);
    // Search breadth-first, so that a view that many other views read is visited only once per level.
    for _ in 0..VIEW_DEPTH_MAX {
        let mut next = BTreeSet::new();
        for view in level.iter().filter_map(|id| catalog.view(id)) {
            let query = kalam_sql::parse_query(&view.query).ok()?;
            next.extend(named_relations(&query, &view.id.namespace));
        }
        all.append(&mut level);
        if next.is_empty() {
            return Some(all);
        }
        level = next;
    }
    None
}

/// Returns the views among `relations` and below them, provided that one of them calls a stored function.
pub fn views_with_calls<'c, 'r>(
    catalog: &'c Catalog,
    relations: impl IntoIterator<Item = &'r TableId>,
) -> Option<Vec<&'c ViewDef>> {
    catalog.has_calling_views().then_some(())?;
    let mut all = BTreeSet::new();
    for view in relations.into_iter().filter_map(|id| catalog.view(id)) {
        let query = kalam_sql::parse_query(&view.query).ok()?;
        all.extend(sources(catalog, &query, &view.id.namespace)?);
        all.insert(view.id.clone());
    }
    let views = Vec::from_iter(all.iter().filter_map(|id| Some(&**catalog.view(id)?)));
    views
        .iter()
        .any(|view| view.written.is_some())
        .then_some(views)
}

/// Returns the tables and views that a query names directly.
pub fn named_relations(query: &impl ast::Visit, namespace: &Namespace) -> BTreeSet<TableId> {
    let names = relations(query);
    names
        .iter()
        .filter_map(|name| relation_id(name, namespace))
        .collect()
}

/// Returns every relation name in a FROM clause at any depth, including subqueries in expressions.
pub fn relations(query: &impl ast::Visit) -> Vec<ast::ObjectName> {
    let mut names = searched_tables(query);
    let _ = walk::relations(query, |name| {
        names.push(name.clone());
        ControlFlow::<()>::Continue(())
    });
    names
}

/// Resolves a relation name to a table id, or returns `None` if it is not a valid table name.
pub fn relation_id(name: &ast::ObjectName, namespace: &Namespace) -> Option<TableId> {
    let parts = name
        .0
        .iter()
        .map(|part| part.as_ident().map(fold))
        .collect::<Option<Vec<_>>>()?;
    match parts.as_slice() {
        [table] => TableId::new(namespace.clone(), table).ok(),
        [namespace, table] => TableId::new(Namespace::new(namespace).ok()?, table).ok(),
        _ => None,
    }
}
