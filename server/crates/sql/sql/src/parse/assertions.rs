//! Rejects `assert_true` where a query can leave it unevaluated, because such an assertion would always pass.

use std::ops::ControlFlow;

use sqlparser::ast::{Expr, Query, TableFactor, Visit, Visitor};

use crate::error::Error;
use crate::query_allowlist::{finish, flow, folded_parts};
use crate::token_reader::{ASSERT_TRUE, TokenReader};
use crate::walk;

/// Checks the syntax tree of a query or a write.
pub(super) fn check_statement(input: &TokenReader<'_>, tree: &impl Visit) -> Result<(), Error> {
    if !input.summary.has_assertion {
        return Ok(());
    }
    finish(walk::visit(tree, &mut PlacementCheck))
}

/// Fails if a query, of which the reader computes only the columns that it needs, has an assertion.
pub fn check_source(query: &Query) -> Result<(), Error> {
    let is_assertion = |expr: &Expr| {
        matches!(expr, Expr::Function(call) if folded_parts(&call.name)
            .is_ok_and(|parts| parts.last().is_some_and(|name| name == ASSERT_TRUE)))
    };
    if walk::any_expression(query, is_assertion) {
        return Err(Error::unsupported_with_hint(
            "`assert_true` in a view, in WITH, in EXISTS or in a subquery in FROM",
            "unused columns are not computed there, so call it in the outermost query",
        ));
    }
    Ok(())
}

struct PlacementCheck;

impl Visitor for PlacementCheck {
    type Break = Error;

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<Error> {
        let mut ctes = query.with.iter().flat_map(|with| &with.cte_tables);
        flow(ctes.try_for_each(|cte| check_source(&cte.query)))
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<Error> {
        match factor {
            TableFactor::Derived { subquery, .. } => flow(check_source(subquery)),
            _ => ControlFlow::Continue(()),
        }
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Error> {
        match expr {
            Expr::Exists { subquery, .. } => flow(check_source(subquery)),
            _ => ControlFlow::Continue(()),
        }
    }
}
