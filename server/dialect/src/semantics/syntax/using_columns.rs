//! Resolves unqualified references to USING columns.
//!
//! DataFusion resolves such a name to one of the two joined columns, which may be NULL after an outer join, or looks
//! for it in an outer query. This module replaces the name with the expression for the merged column.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, OrderBy, Query, Select, SelectItem, VisitMut, VisitorMut,
};
use kalam_sql::walk;

use super::from_sources::{FromPart, UsingResolution, name_of, quoted, resolve_name};
use crate::common::identifiers::folded_name;
use crate::error::Error;

/// Replaces the names in the clauses of a SELECT and in its ORDER BY.
pub(super) fn resolve_select(
    select: &mut Select,
    order_by: Option<&mut OrderBy>,
    parts: &[FromPart],
) -> Result<(), Error> {
    let result_names = select.projection.iter().map(name_of).collect();
    // Join conditions were already resolved, each against the tables that it joins.
    let from = std::mem::take(&mut select.from);
    for item in &mut select.projection {
        resolve_result_column(item, parts)?;
    }
    resolve(select, parts)?;
    select.from = from;
    match (order_by, result_names) {
        // In ORDER BY, the names of result columns take precedence.
        (Some(order_by), Some(result_names)) => visit(order_by, parts, result_names),
        _ => Ok(()),
    }
}

/// Resolves a result column that is a bare USING column, and keeps its name.
fn resolve_result_column(item: &mut SelectItem, parts: &[FromPart]) -> Result<(), Error> {
    let SelectItem::UnnamedExpr(Expr::Identifier(column)) = item else {
        return Ok(());
    };
    let name = folded_name(column);
    if let Some(value) = value(parts, &name)? {
        *item = result_column(value.clone(), &name);
    }
    Ok(())
}

/// Returns `value` as a result column called `name`.
pub(super) fn result_column(value: Expr, name: &str) -> SelectItem {
    match value {
        Expr::CompoundIdentifier(_) => SelectItem::UnnamedExpr(value),
        expr => SelectItem::ExprWithAlias {
            expr,
            alias: quoted(name),
        },
    }
}

/// Replaces the names in `node`, except in its subqueries, where they may refer to something else.
pub(super) fn resolve(node: &mut impl VisitMut, parts: &[FromPart]) -> Result<(), Error> {
    visit(node, parts, Vec::new())
}

fn visit(node: &mut impl VisitMut, parts: &[FromPart], kept: Vec<String>) -> Result<(), Error> {
    let mut names = UsingColumnResolver {
        parts,
        kept,
        depth: 0,
    };
    match walk::visit_mut(node, &mut names) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(error) => Err(error),
    }
}

fn value<'a>(parts: &'a [FromPart], name: &str) -> Result<Option<&'a Expr>, Error> {
    match resolve_name(parts, name) {
        UsingResolution::Other => Ok(None),
        UsingResolution::Merged(value) => Ok(Some(value)),
        UsingResolution::Ambiguous => Err(Error::Plan {
            message: format!(
                "column reference `{name}` is ambiguous: qualify it with a table name"
            ),
        }),
    }
}

/// The visitor that replaces the names.
struct UsingColumnResolver<'a> {
    parts: &'a [FromPart],
    /// The names that must not be replaced.
    kept: Vec<String>,
    /// The number of subqueries around the current expression.
    depth: usize,
}

impl VisitorMut for UsingColumnResolver<'_> {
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
        let name = folded_name(column);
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
