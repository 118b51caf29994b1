//! Lets a query that groups by a table's primary key use the other columns of that table, as PostgreSQL does. The key
//! determines those columns, so adding them to GROUP BY changes no group.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, GroupByExpr, ObjectName, OrderBy, Query, Select, SelectItem,
    SelectItemQualifiedWildcardKind, TableFactor, Value, Visitor,
};
use kalam_sql::{fold, walk};

use super::CteScopes;
use super::RelationLookup;
use super::from_sources::quoted;
use super::ignored_clauses::FunctionKind;
use crate::common::identifiers::unqualified_name;

/// A column as a query names it: an optional table, and the column's name.
pub(super) type Reference = (Option<String>, String);

/// Adds to GROUP BY the columns that a grouped primary key determines and that `select` uses outside of aggregates.
pub(super) fn add_dependent_columns<R: RelationLookup>(
    select: &mut Select,
    order_by: Option<&OrderBy>,
    relations: &R,
    scopes: &CteScopes,
) -> Result<(), R::Error> {
    let Some(grouped) = grouped_columns(select) else {
        return Ok(());
    };
    let used = UsedColumns::of(select, order_by, relations);
    let mut added = Vec::new();
    for (name, table) in tables(select).filter(|(name, _)| scopes.find(name).is_none()) {
        let is_in = |references: &BTreeSet<Reference>, column: &String| {
            references.contains(&(Some(table.clone()), column.clone()))
                || references.contains(&(None, column.clone()))
        };
        let key = relations.unique_key(name);
        if !key.is_some_and(|key| key.iter().all(|column| is_in(&grouped, column))) {
            continue;
        }
        let uses_all =
            used.wildcards.contains(&None) || used.wildcards.contains(&Some(table.clone()));
        for column in relations.columns(name)?.unwrap_or_default() {
            if (uses_all || is_in(&used.columns, &column)) && !is_in(&grouped, &column) {
                let parts = vec![quoted(&table), quoted(&column)];
                added.push(Expr::CompoundIdentifier(parts));
            }
        }
    }
    if let GroupByExpr::Expressions(terms, _) = &mut select.group_by {
        terms.append(&mut added);
    }
    Ok(())
}

/// Returns the columns that every group is grouped by, or `None` if there are none.
fn grouped_columns(select: &Select) -> Option<BTreeSet<Reference>> {
    let GroupByExpr::Expressions(terms, _) = &select.group_by else {
        return None;
    };
    // In a grouping set, a column is NULL in the groups that leave it out, even if the key determines it.
    let is_set = |term: &Expr| {
        matches!(
            term,
            Expr::Rollup(_) | Expr::Cube(_) | Expr::GroupingSets(_)
        )
    };
    if terms.is_empty() || terms.iter().any(is_set) {
        return None;
    }
    let aliases = aliases(select);
    // After a wildcard, the position of a result column is not known.
    let items = select.projection.iter().map_while(expression_of);
    let items = Vec::from_iter(items);
    let grouped = terms.iter().filter_map(|term| match term {
        Expr::Value(value) => match &value.value {
            Value::Number(digits, _) => {
                reference(items.get(digits.parse::<usize>().ok()?.checked_sub(1)?)?)
            }
            _ => None,
        },
        _ => reference(term).filter(|(table, name)| table.is_some() || !aliases.contains(name)),
    });
    Some(BTreeSet::from_iter(grouped)).filter(|grouped| !grouped.is_empty())
}

pub(super) fn expression_of(item: &SelectItem) -> Option<&Expr> {
    match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    }
}

/// Returns the aliases of result columns, except those that repeat the name of their column.
fn aliases(select: &Select) -> BTreeSet<String> {
    let alias_of = |item: &SelectItem| match item {
        SelectItem::ExprWithAlias { expr, alias } => {
            Some(fold(alias)).filter(|alias| reference(expr).is_none_or(|(_, name)| name != *alias))
        }
        _ => None,
    };
    select.projection.iter().filter_map(alias_of).collect()
}

pub(super) fn reference(expr: &Expr) -> Option<Reference> {
    match expr {
        Expr::Identifier(name) => Some((None, fold(name))),
        Expr::CompoundIdentifier(parts) => match parts.as_slice() {
            [.., table, name] => Some((Some(fold(table)), fold(name))),
            _ => None,
        },
        _ => None,
    }
}

/// Returns the named relations of the FROM clause, each with the qualifier of its columns.
fn tables(select: &Select) -> impl Iterator<Item = (&ObjectName, String)> {
    let factors = select.from.iter().flat_map(|from| {
        std::iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation))
    });
    factors.filter_map(|factor| match factor {
        TableFactor::Table {
            name,
            alias,
            args: None,
            ..
        } => match alias {
            None => Some((name, unqualified_name(name)?)),
            Some(alias) if alias.columns.is_empty() => Some((name, fold(&alias.name))),
            Some(_) => None,
        },
        _ => None,
    })
}

/// A visitor that collects the columns outside of aggregates and subqueries.
struct UsedColumns<'a, R> {
    relations: &'a R,
    columns: BTreeSet<Reference>,
    /// The table of each wildcard, which is `None` for `*`.
    wildcards: BTreeSet<Option<String>>,
    /// The names that refer to result columns in the current clause.
    aliases: BTreeSet<String>,
    /// The number of enclosing aggregates and subqueries.
    depth: usize,
}

impl<'a, R: RelationLookup> UsedColumns<'a, R> {
    fn of(select: &Select, order_by: Option<&OrderBy>, relations: &'a R) -> Self {
        let wildcards = select.projection.iter().filter_map(|item| match item {
            SelectItem::Wildcard(_) => Some(None),
            SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                Some(Some(unqualified_name(name)?))
            }
            _ => None,
        });
        let mut used = Self {
            relations,
            columns: BTreeSet::new(),
            wildcards: wildcards.collect(),
            aliases: BTreeSet::new(),
            depth: 0,
        };
        let _ = walk::visit(&select.projection, &mut used);
        used.aliases = aliases(select);
        let _ = walk::visit(&select.having, &mut used);
        if let Some(order_by) = order_by {
            let _ = walk::visit(order_by, &mut used);
        }
        used
    }
}

pub(super) fn is_aggregate(expr: &Expr, relations: &impl RelationLookup) -> bool {
    let Expr::Function(function) = expr else {
        return false;
    };
    function.over.is_none()
        && unqualified_name(&function.name)
            .is_some_and(|name| relations.function_kind(&name) != FunctionKind::Scalar)
}

impl<R: RelationLookup> Visitor for UsedColumns<'_, R> {
    type Break = ();

    fn pre_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.depth += usize::from(is_aggregate(expr, self.relations));
        if self.depth == 0
            && let Some((table, name)) = reference(expr)
            && (table.is_some() || !self.aliases.contains(&name))
        {
            self.columns.insert((table, name));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.depth -= usize::from(is_aggregate(expr, self.relations));
        ControlFlow::Continue(())
    }
}
