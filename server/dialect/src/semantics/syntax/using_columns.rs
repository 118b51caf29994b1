//! Resolves unqualified references to USING columns.
//!
//! DataFusion resolves such a name to one of the two joined columns, which may be NULL after an outer join, or looks
//! for it in an outer query. This module replaces the name with the expression for the merged column.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, OrderBy, Query, Select, SelectItem, VisitMut, VisitorMut,
};

use super::from_sources::{Meaning, Part, meaning, name_of, quoted};
use crate::common::identifiers::folded;
use crate::error::Error;

/// Replaces the names in the clauses of a SELECT and in its ORDER BY.
pub(super) fn resolve_select(
    select: &mut Select,
    order_by: Option<&mut OrderBy>,
    parts: &[Part],
) -> Result<(), Error> {
    let shown = select.projection.iter().map(name_of).collect();
    // Join conditions were already resolved, each against the tables that it joins.
    let from = std::mem::take(&mut select.from);
    for item in &mut select.projection {
        name(item, parts)?;
    }
    resolve(select, parts)?;
    select.from = from;
    match (order_by, shown) {
        // In ORDER BY, the names of result columns take precedence.
        (Some(order_by), Some(shown)) => visit(order_by, parts, shown),
        _ => Ok(()),
    }
}

/// Resolves a result column that is a bare USING column, and keeps its name.
fn name(item: &mut SelectItem, parts: &[Part]) -> Result<(), Error> {
    let SelectItem::UnnamedExpr(Expr::Identifier(column)) = item else {
        return Ok(());
    };
    let name = folded(column);
    if let Some(value) = value(parts, &name)? {
        *item = shown(value.clone(), &name);
    }
    Ok(())
}

/// Returns `value` as a result column called `name`.
pub(super) fn shown(value: Expr, name: &str) -> SelectItem {
    match value {
        Expr::CompoundIdentifier(_) => SelectItem::UnnamedExpr(value),
        expr => SelectItem::ExprWithAlias {
            expr,
            alias: quoted(name),
        },
    }
}

/// Replaces the names in `node`, except in its subqueries, where they may refer to something else.
pub(super) fn resolve(node: &mut impl VisitMut, parts: &[Part]) -> Result<(), Error> {
    visit(node, parts, Vec::new())
}

fn visit(node: &mut impl VisitMut, parts: &[Part], kept: Vec<String>) -> Result<(), Error> {
    let mut names = Names {
        parts,
        kept,
        depth: 0,
    };
    match node.visit(&mut names) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(error) => Err(error),
    }
}

fn value<'a>(parts: &'a [Part], name: &str) -> Result<Option<&'a Expr>, Error> {
    match meaning(parts, name) {
        Meaning::Other => Ok(None),
        Meaning::Merged(value) => Ok(Some(value)),
        Meaning::Ambiguous => Err(Error::Plan {
            message: format!(
                "column reference `{name}` is ambiguous: qualify it with a table name"
            ),
        }),
    }
}

/// The visitor that replaces the names.
struct Names<'a> {
    parts: &'a [Part],
    /// The names that must not be replaced.
    kept: Vec<String>,
    /// The number of subqueries around the current expression.
    depth: usize,
}

impl VisitorMut for Names<'_> {
    type Break = Error;

    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<Error> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<Error> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        let Expr::Identifier(column) = expr else {
            return ControlFlow::Continue(());
        };
        let name = folded(column);
        if self.depth > 0 || self.kept.contains(&name) {
            return ControlFlow::Continue(());
        }
        match value(self.parts, &name) {
            Ok(None) => {}
            Ok(Some(value)) => *expr = value.clone(),
            Err(error) => return ControlFlow::Break(error),
        }
        ControlFlow::Continue(())
    }
}
