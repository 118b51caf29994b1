//! Resolves the calls of `all_users('ns.t')` in a query.
//!
//! A call is replaced by the name `_all_users.ns.t`, so that the later passes treat it like any other table. The
//! allow-list rejects names with three parts, so a query cannot spell that name itself.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{Ident, ObjectName, Query, TableFactor, VisitorMut};
use kalam_engine::{Catalog, Table};
use kalam_model::{Namespace, TableId};
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_sql::from_items;
use kalam_sql::parse::all_users::{ALL_USERS, called_table};
use kalam_sql::statement::TableRef;
use kalam_sql::walk;
use kalam_store::Reader as _;

use super::NameScope;

/// The first part of the name that replaces a call.
const MARKER: &str = "_all_users";

/// Checks the calls in `query`, replaces them, and records their tables in `scope`.
pub(super) fn replace(
    scope: &NameScope<'_>,
    namespace: &Namespace,
    query: &mut Query,
) -> Result<(), Error> {
    let flow = walk::visit_mut(query, &mut CallReplacer { scope, namespace });
    flow.break_value().map_or(Ok(()), Err)
}

/// Returns the table behind a name that [`replace`] has generated.
pub(super) fn table<'a>(catalog: &'a Catalog, parts: [&str; 3]) -> Option<&'a Arc<Table>> {
    let [MARKER, namespace, name] = parts else {
        return None;
    };
    catalog.table(&TableId::new(Namespace::new(namespace).ok()?, name).ok()?)
}

/// Works like [`table`], for a name in the syntax tree.
pub(super) fn named_table<'a>(catalog: &'a Catalog, name: &ObjectName) -> Option<&'a Arc<Table>> {
    let [marker, namespace, name] = name.0.as_slice() else {
        return None;
    };
    let parts = [marker.as_ident()?, namespace.as_ident()?, name.as_ident()?];
    table(catalog, parts.map(|part| part.value.as_str()))
}

/// The visitor that replaces the calls.
struct CallReplacer<'a> {
    scope: &'a NameScope<'a>,
    namespace: &'a Namespace,
}

impl CallReplacer<'_> {
    fn resolve(&self, reference: &TableRef) -> Result<TableId, Error> {
        let scope = self.scope;
        if !scope.caller.role.is_admin() || scope.caller.routine.is_some() {
            return Err(Error::PermissionDenied {
                action: "`all_users` requires the role dba or system".to_owned(),
            });
        }
        let table =
            table_lookup::per_user_table(&scope.catalog, scope.caller, self.namespace, reference)?;
        // The commit would have to carry one read for each account, and could not detect a new account. A schema
        // transaction locks the table instead.
        let log = scope.snapshot.read_log();
        if log.is_some_and(|log| log.tracks_everything()) && !scope.snapshot.is_private() {
            return Err(Error::Unsupported {
                what: "`all_users` in a transaction that is SERIALIZABLE or has used FOR UPDATE"
                    .to_owned(),
                hint: Some("use REPEATABLE READ, or run the query on its own".to_owned()),
            });
        }
        // Likewise, its reads cannot prove that a READ COMMITTED statement has missed no commit.
        if let Some(log) = log {
            drop(log.end_statement());
        }
        let id = table.def.id.clone();
        // The plan is not cached, so that every run is checked and audited.
        scope.sources.borrow_mut().has_rows = true;
        scope.all_users_tables.borrow_mut().insert(id.clone());
        Ok(id)
    }
}

impl VisitorMut for CallReplacer<'_> {
    type Break = Error;

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<Error> {
        let id = match called_table(factor) {
            None => return ControlFlow::Continue(()),
            Some(Ok(reference)) => self.resolve(&reference),
            Some(Err(error)) => Err(error.into()),
        };
        let id = match id {
            Ok(id) => id,
            Err(error) => return ControlFlow::Break(error),
        };
        replace_call(
            factor,
            &[MARKER, id.namespace.as_str(), &id.name],
            ALL_USERS,
        );
        ControlFlow::Continue(())
    }
}

/// Turns the call of a table function into a reference to a generated name. Its default alias is the function's name.
pub(super) fn replace_call(factor: &mut TableFactor, parts: &[&str], function: &str) {
    let name = Vec::from_iter(parts.iter().map(|part| Ident::with_quote('"', *part)));
    if let Some((own, alias, arguments)) = from_items::table_parts(factor) {
        (*own, *arguments) = (name.into(), None);
        alias.get_or_insert_with(|| from_items::alias(Ident::new(function)));
    }
}
