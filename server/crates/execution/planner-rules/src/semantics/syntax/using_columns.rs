//! Resolves unqualified references to USING columns.
//!
//! DataFusion resolves such a name to one of the two joined columns, which may be NULL after an outer join, or looks
//! for it in an outer query. This module replaces the name with the expression for the merged column.

use datafusion::sql::sqlparser::ast::{Expr, OrderBy, Select, SelectItem, VisitMut};
use kalam_sql::fold;

use super::expression_builders::visit_own_expressions;
use super::from_sources::{FromPart, UsingResolution, name_of, quoted, resolve_name};
use super::order_by_names::terms;
use crate::error::Error;
use crate::limits::plan_size::CopyBudget;

/// Replaces the names in the clauses of a SELECT and in its ORDER BY.
pub(super) fn resolve_select(
    select: &mut Select,
    order_by: &mut Option<OrderBy>,
    parts: &[FromPart],
    copies: &CopyBudget,
) -> Result<(), Error> {
    let result_names: Option<Vec<_>> = select.projection.iter().map(name_of).collect();
    // Join conditions were already resolved, each against the tables that it joins.
    let from = std::mem::take(&mut select.from);
    for item in &mut select.projection {
        resolve_result_column(item, parts, copies)?;
    }
    resolve(select, parts, copies)?;
    select.from = from;
    // A bare name in ORDER BY refers to a result column, if there is one.
    let is_result = |name| {
        result_names
            .as_ref()
            .is_none_or(|names| names.contains(&name))
    };
    for term in terms(order_by, &mut None) {
        if !matches!(term, Expr::Identifier(name) if is_result(fold(name))) {
            resolve(term, parts, copies)?;
        }
    }
    Ok(())
}

/// Resolves a result column that is a bare USING column, and keeps its name.
fn resolve_result_column(
    item: &mut SelectItem,
    parts: &[FromPart],
    copies: &CopyBudget,
) -> Result<(), Error> {
    let SelectItem::UnnamedExpr(Expr::Identifier(column)) = item else {
        return Ok(());
    };
    let name = fold(column);
    if let Some(value) = value(parts, &name)? {
        *item = result_column(copies.copy(value)?, &name);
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
pub(super) fn resolve(
    node: &mut impl VisitMut,
    parts: &[FromPart],
    copies: &CopyBudget,
) -> Result<(), Error> {
    visit_own_expressions(node, |expr| {
        if let Expr::Identifier(column) = expr
            && let Some(value) = value(parts, &fold(column))?
        {
            *expr = copies.copy(value)?;
        }
        Ok(())
    })
}

fn value<'a>(parts: &'a [FromPart], name: &str) -> Result<Option<&'a Expr>, Error> {
    match resolve_name(parts, name) {
        UsingResolution::Other => Ok(None),
        UsingResolution::Merged(value) => Ok(Some(value)),
        UsingResolution::Ambiguous => Err(Error::Sql(kalam_sql::Error::AmbiguousColumn {
            column: name.to_string(),
        })),
    }
}
