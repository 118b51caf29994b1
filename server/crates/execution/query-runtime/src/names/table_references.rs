//! Finds the names in FROM clauses that refer to tables and views, as opposed to CTEs and table functions.

use std::convert::Infallible;
use std::ops::ControlFlow;

use kalam_sql::ast::{ObjectName, Query, TableAlias, TableFactor, VisitorMut};
use kalam_sql::cte_scopes::CteScopes;
use kalam_sql::{from_items, walk};

/// Calls `visit` with the name and alias of each table or view that a query reads directly, at any depth.
pub fn visit_table_references(
    query: &mut Query,
    visit: impl FnMut(&mut ObjectName, &mut Option<TableAlias>),
) {
    let scopes = CteScopes::default();
    let _ = walk::visit_mut(query, &mut TableReferences { scopes, visit });
}

struct TableReferences<F> {
    scopes: CteScopes<()>,
    visit: F,
}

impl<F: FnMut(&mut ObjectName, &mut Option<TableAlias>)> VisitorMut for TableReferences<F> {
    type Break = Infallible;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Infallible> {
        self.scopes.enter(query, |_| ());
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<Infallible> {
        self.scopes.leave();
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<Infallible> {
        if let Some((name, alias, None)) = from_items::table_parts(factor)
            && self.scopes.find(name).is_none()
        {
            (self.visit)(name, alias);
        }
        ControlFlow::Continue(())
    }
}
