//! Which names a caller may know, and the one answer for all others (I8).

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{self, Visitor};
use kalam_dialect::folded;
use kalam_engine::Catalog;
use kalam_model::{Caller, Namespace, TableId, ViewDef};

use crate::error::Error;
use crate::error::name_suggestions::nearest;
use crate::system;

/// Views on views on views: deeper ones count as missing, which also ends those that name themselves.
pub(crate) const VIEW_DEPTH_MAX: usize = 16;

/// Names that may be suggested are compared one by one: a larger catalog gives no hint.
const SUGGESTIONS_COMPARED_MAX: usize = 10_000;

/// TABLE_NOT_FOUND for a table that is missing or hidden: the answer does not tell which.
pub(crate) fn table_not_found(
    catalog: &Catalog,
    caller: &Caller,
    namespace: &str,
    name: &str,
) -> Error {
    let wanted = format!("{namespace}.{name}");
    let tables = catalog
        .tables()
        .filter(|table| caller.sees(&table.def))
        .map(|table| &table.def.id);
    let views = catalog
        .views()
        .filter(|view| sees_view(catalog, caller, view))
        .map(|view| &view.id);
    let own = tables.chain(views).map(ToString::to_string);
    let servers =
        system::visible_names(caller).map(|(namespace, name)| format!("{namespace}.{name}"));
    // What the caller sees under this very name is nothing that the statement can use.
    let suggestion = nearest(&wanted, own.chain(servers).take(SUGGESTIONS_COMPARED_MAX))
        .filter(|found| *found != wanted);
    Error::TableNotFound {
        name: wanted,
        suggestion,
    }
}

/// Whether the caller may read everything that the view reads.
pub(crate) fn sees_view(catalog: &Catalog, caller: &Caller, view: &ViewDef) -> bool {
    let Ok(query) = kalam_sql::parse_query(&view.query) else {
        return false;
    };
    let sees = |id: &TableId| match catalog.table(id) {
        Some(table) => caller.sees(&table.def),
        None if system::is_server_name(id.namespace.as_str(), &id.name) => {
            system::sees(caller, id.namespace.as_str(), &id.name)
        }
        // A view, whose tables are here too; a CTE of a query; or a table that was dropped, which the query itself says.
        None => true,
    };
    sources(catalog, &query, &view.id.namespace).is_some_and(|read| read.iter().all(sees))
}

/// All that a query reads, also through views. `None` if views nest too deep or cannot be read.
pub(crate) fn sources(
    catalog: &Catalog,
    query: &ast::Query,
    namespace: &Namespace,
) -> Option<BTreeSet<TableId>> {
    let mut all = BTreeSet::new();
    let mut level = named_relations(query, namespace);
    // Level by level, so that a view that many others read is looked at once in each.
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

/// The tables and views that a query names itself.
pub(crate) fn named_relations(query: &ast::Query, namespace: &Namespace) -> BTreeSet<TableId> {
    let names = relations(query);
    names
        .iter()
        .filter_map(|name| relation_id(name, namespace))
        .collect()
}

/// Every name after FROM, at any depth, also inside expressions.
pub(crate) fn relations(query: &impl ast::Visit) -> Vec<ast::ObjectName> {
    struct Relations(Vec<ast::ObjectName>);
    impl Visitor for Relations {
        type Break = ();
        fn pre_visit_relation(&mut self, relation: &ast::ObjectName) -> ControlFlow<()> {
            self.0.push(relation.clone());
            ControlFlow::Continue(())
        }
    }
    let mut relations = Relations(Vec::new());
    let _ = query.visit(&mut relations);
    relations.0
}

/// The table that a name means, if it can mean one.
pub(crate) fn relation_id(name: &ast::ObjectName, namespace: &Namespace) -> Option<TableId> {
    let parts = name
        .0
        .iter()
        .map(|part| part.as_ident().map(folded))
        .collect::<Option<Vec<_>>>()?;
    match parts.as_slice() {
        [table] => TableId::new(namespace.clone(), table).ok(),
        [namespace, table] => TableId::new(Namespace::new(namespace).ok()?, table).ok(),
        _ => None,
    }
}
