//! Resolves unqualified references to USING columns.
//!
//! DataFusion resolves such a name to one of the two joined columns, which may be NULL after an outer join, or looks
//! for it in an outer query. This module replaces the name with the expression for the merged column.

use datafusion::sql::sqlparser::ast::{Expr, OrderBy, Select, SelectItem, VisitMut};
use kalam_sql::fold;

use super::expression_builders::visit_own_expressions;
use super::from_sources::{FromPart, merged_value, name_of, quoted};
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
    let has_wildcard =
        (select.projection.iter()).any(|item| matches!(item, SelectItem::Wildcard(_)));
    for term in terms(order_by, &mut None) {
        match term {
            // `*` returns every column that has the name.
            Expr::Identifier(name) if has_wildcard => {
                merged_value(parts, &fold(name))?;
            }
            Expr::Identifier(name) if is_result(fold(name)) => {}
            _ => resolve(term, parts, copies)?,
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
    if let Some(value) = merged_value(parts, &name)? {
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
            && let Some(value) = merged_value(parts, &fold(column))?
        {
            *expr = copies.copy(value)?;
        }
        Ok(())
    })
}
