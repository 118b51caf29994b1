//! Keeps the provisional sequence numbers of a transaction's rows out of its queries.
//!
//! A primary key lookup checks each row that it finds. Any other query is rejected if it names `_seq` and reads a table
//! that the transaction has written.

use std::ops::ControlFlow;

use kalam_model::TableId;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::visibility;
use kalam_sql::ast::{self, Visitor};
use kalam_sql::from_items::has_join;
use kalam_sql::{fold, walk};
use kalam_store::Slice;
use sqlparser::tokenizer::Span;

use crate::prepared::row_projection::SEQ;
use crate::request::statement_env::StatementEnv;

/// Fails if the query could use the `_seq` of a pending row, directly or through a view.
pub(crate) fn check(env: &StatementEnv<'_>, query: &ast::Query) -> Result<(), Error> {
    if !env.has_pending_writes && !env.state.engine.is_private() {
        return Ok(());
    }
    let view = env.read_view();
    let catalog = &view.catalog;
    let sources = visibility::sources(catalog, query, &env.namespace).unwrap_or_default();
    let is_written = |id: &TableId| {
        catalog.table(id).is_some_and(|table| {
            let scope = env.caller.may_read(&table.def);
            scope.is_ok_and(|scope| {
                view.snapshot
                    .has_pending_writes(&Slice::new(table.def.number, &scope))
            })
        })
    };
    let is_view_with_seq = |id: &TableId| {
        catalog.view(id).is_some_and(|view| {
            visibility::sees_view(catalog, env.caller, view)
                && kalam_sql::parse_query(&view.query).is_ok_and(|query| names_seq(&query))
        })
    };
    if sources.iter().any(is_written) && (names_seq(query) || sources.iter().any(is_view_with_seq))
    {
        return Err(Error::pending_seq());
    }
    Ok(())
}

/// Returns whether the SQL text of the query names `_seq`, in an expression or in the USING list of a join.
fn names_seq(query: &ast::Query) -> bool {
    walk::visit(query, &mut SeqSearch).is_break()
}

/// A visitor that stops at the first `_seq`.
struct SeqSearch;

impl Visitor for SeqSearch {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
        let column = match expr {
            ast::Expr::Identifier(ident) => Some(ident),
            ast::Expr::CompoundIdentifier(parts) => parts.last(),
            _ => None,
        };
        if column.is_some_and(is_seq) {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &ast::Select) -> ControlFlow<()> {
        let uses_seq = |constraint: &ast::JoinConstraint| match constraint {
            ast::JoinConstraint::Using(columns) => columns
                .iter()
                .filter_map(|name| name.0.last()?.as_ident())
                .any(is_seq),
            _ => false,
        };
        if has_join(&select.from, &uses_seq) {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }
}

/// The server adds `_seq` to the query that finds the rows of an UPDATE or DELETE, but that identifier has no position
/// in a text.
fn is_seq(ident: &ast::Ident) -> bool {
    ident.span != Span::empty() && fold(ident) == SEQ
}
