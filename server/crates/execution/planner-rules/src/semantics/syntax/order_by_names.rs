//! Resolves the names in ORDER BY and DISTINCT ON as PostgreSQL does: a bare name is a result column, but a name inside
//! an expression is an input column.
//!
//! DataFusion prefers the result column in both cases, and cannot sort by an input column that has the name of a result
//! column. Such a result column therefore has a temporary name until the rows are sorted.

use std::collections::{BTreeMap, BTreeSet};

use kalam_sql::ast::{
    Distinct, Expr, GroupByExpr, OrderBy, OrderByKind, PipeOperator, Query, Select, SelectItem,
    SetExpr, Value, WildcardAdditionalOptions,
};
use kalam_sql::column_names::sorted_item;
use kalam_sql::fold;

use super::RelationLookup;
use super::expression_builders::{scope_operator, visit_own_expressions};
use super::from_sources::{name_of, quoted};
use super::group_by_key::{expression_of, is_aggregate, reference};
use crate::error::Error;
use crate::limits::plan_size::CopyBudget;
use crate::semantics::scope_operators::INPUT_OR_RESULT;

/// Resolves `ORDER BY count` after `SELECT count(*)`, and `ORDER BY id` after `SELECT id::text`. It must run before the
/// result columns get generated names.
pub(super) fn resolve_unnamed_columns(terms: Vec<&mut Expr>, items: &[SelectItem]) {
    for term in terms {
        if let Some((at, expr)) = sorted_item(items, term) {
            // After a wildcard, the position of a result column is not known.
            *term = match items[..at].iter().all(|item| expression_of(item).is_some()) {
                true => Expr::value(Value::Number((at + 1).to_string(), false)),
                false => expr.clone(),
            };
        }
    }
}

/// Replaces each position in DISTINCT ON with its result column. DataFusion takes the number for a constant.
pub(super) fn resolve_distinct_positions(
    select: &mut Select,
    copies: &CopyBudget,
) -> Result<(), Error> {
    for term in terms(&mut None, &mut select.distinct) {
        if let Expr::Value(value) = term
            && let Value::Number(digits, _) = &value.value
        {
            let index = digits
                .parse::<usize>()
                .ok()
                .and_then(|position| position.checked_sub(1));
            let column = index
                .and_then(|index| select.projection.iter().map_while(expression_of).nth(index));
            let message = format!(
                "DISTINCT ON position {digits} is not in the select list, or is not before `*`"
            );
            *term = copies.copy(column.ok_or(Error::Plan { message })?)?;
        }
    }
    Ok(())
}

/// Lets sort expressions read the input columns that result columns hide.
pub(super) fn prefer_input_columns(
    query: &mut Query,
    relations: &impl RelationLookup,
) -> Result<(), Error> {
    let (SetExpr::Select(select), order_by) = (&mut *query.body, &mut query.order_by) else {
        return Ok(());
    };
    let names = contested_names(select, order_by)?;
    // After DISTINCT, only the result columns are left. Next to `*`, an alias cannot repeat an input column.
    if names.is_empty()
        || select.distinct == Some(Distinct::Distinct)
        || select
            .projection
            .iter()
            .any(|item| matches!(item, SelectItem::Wildcard(_)))
    {
        return Ok(());
    }
    let contested = |expr: &Expr| match reference(expr) {
        Some((None, name)) if names.contains(&name) => Some(name),
        _ => None,
    };
    let prefer_input = |expr: &mut Expr| {
        if let Some(name) = contested(expr) {
            *expr = scope_operator(
                INPUT_OR_RESULT,
                &name,
                Value::SingleQuotedString(temporary(&name)),
            );
        }
        Ok(())
    };
    let groups = groups(select, relations)?;
    for term in terms(order_by, &mut select.distinct) {
        let is_bare = contested(term).is_some();
        visit_own_expressions(term, |part| match is_aggregate(part, relations) {
            true => visit_own_expressions(part, prefer_input),
            false => Ok(()),
        })?;
        visit_own_expressions(term, |part| {
            let is_ungrouped = groups.as_ref().is_some_and(|groups| !groups.contains(part));
            if let Some(name) = contested(part).filter(|_| is_bare || is_ungrouped) {
                *part = Expr::Identifier(quoted(&temporary(&name)));
            }
            prefer_input(part)
        })?;
    }
    visit_own_expressions(&mut select.group_by, prefer_input)?;
    visit_own_expressions(&mut select.having, prefer_input)?;
    visit_own_expressions(&mut select.qualify, prefer_input)?;
    let exprs = Vec::from_iter(
        select
            .projection
            .iter_mut()
            .map(|item| rename(item, &names)),
    );
    query.pipe_operators.push(PipeOperator::Select { exprs });
    Ok(())
}

/// Returns the terms of ORDER BY and DISTINCT ON, without their parentheses.
pub(super) fn terms<'a>(
    order_by: &'a mut Option<OrderBy>,
    distinct: &'a mut Option<Distinct>,
) -> Vec<&'a mut Expr> {
    fn unnested(expr: &mut Expr) -> &mut Expr {
        match expr {
            Expr::Nested(inner) => unnested(inner),
            _ => expr,
        }
    }
    let mut terms = Vec::new();
    if let Some(OrderBy {
        kind: OrderByKind::Expressions(keys),
        ..
    }) = order_by
    {
        terms.extend(keys.iter_mut().map(|key| unnested(&mut key.expr)));
    }
    if let Some(Distinct::On(keys)) = distinct {
        terms.extend(keys.iter_mut().map(unnested));
    }
    terms
}

/// Returns the aliases that a sort expression may use for an input column. A term that repeats a result column is
/// replaced with that column's alias instead.
fn contested_names(
    select: &mut Select,
    order_by: &mut Option<OrderBy>,
) -> Result<BTreeSet<String>, Error> {
    let aliases = BTreeMap::from_iter(select.projection.iter().filter_map(|item| match item {
        SelectItem::ExprWithAlias { expr, alias } => Some((fold(alias), expr)),
        _ => None,
    }));
    let mut names = BTreeSet::new();
    for term in terms(order_by, &mut select.distinct) {
        let mut used = BTreeSet::new();
        visit_own_expressions(term, |part| {
            if let Some((table, name)) = reference(part)
                && let Some(aliased) = aliases.get(&name)
                && !reference(aliased).is_some_and(|own| {
                    own.1 == name && (own.0 == table || own.0.is_none() || table.is_none())
                })
            {
                used.insert(name);
            }
            Ok(())
        })?;
        if used.is_empty() || matches!(term, Expr::Identifier(_)) {
            continue;
        }
        match aliases.iter().find(|(_, aliased)| ***aliased == *term) {
            Some((alias, _)) => *term = Expr::Identifier(quoted(alias)),
            None => names.append(&mut used),
        }
    }
    Ok(names)
}

/// Returns the terms of GROUP BY, or `None` if the query does not aggregate.
fn groups(
    select: &mut Select,
    relations: &impl RelationLookup,
) -> Result<Option<Vec<Expr>>, Error> {
    let mut has_aggregate = false;
    visit_own_expressions(&mut select.projection, |part| {
        has_aggregate |= is_aggregate(part, relations);
        Ok(())
    })?;
    Ok(match &select.group_by {
        GroupByExpr::Expressions(terms, _) => {
            (has_aggregate || !terms.is_empty()).then(|| terms.clone())
        }
        GroupByExpr::All(_) => Some(Vec::new()),
    })
}

fn temporary(name: &str) -> String {
    format!("result column {name}")
}

/// Gives `item` its temporary name, if it needs one. Returns the item that selects it under its final name.
fn rename(item: &mut SelectItem, contested: &BTreeSet<String>) -> SelectItem {
    if let SelectItem::QualifiedWildcard(table, _) = item {
        return SelectItem::QualifiedWildcard(table.clone(), WildcardAdditionalOptions::default());
    }
    let (Some(name), Some(expr)) = (name_of(item), expression_of(item).cloned()) else {
        return item.clone();
    };
    if matches!(item, SelectItem::UnnamedExpr(_)) && reference(&expr).is_some() {
        return item.clone();
    }
    let alias = quoted(&if contested.contains(&name) {
        temporary(&name)
    } else {
        name.clone()
    });
    let column = Expr::Identifier(alias.clone());
    *item = SelectItem::ExprWithAlias { expr, alias };
    SelectItem::ExprWithAlias {
        expr: column,
        alias: quoted(&name),
    }
}
