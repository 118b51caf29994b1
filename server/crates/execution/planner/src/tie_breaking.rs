//! Breaks ORDER BY ties by primary key in queries with a LIMIT.
//!
//! Live queries use the same order. A page therefore has the same rows each time, and with OFFSET no row is repeated or
//! skipped between pages.

use datafusion::sql::sqlparser::ast::{
    self, Expr, Ident, ObjectName, OrderByExpr, OrderByKind, OrderByOptions, Query, Select,
    SelectItem, SetExpr,
};
use kalam_planner_rules::{FunctionKind, contains_expr, unqualified_name};
use kalam_sql::column_names::sorted_item;
use kalam_sql::fold;
use kalam_sql::from_items::{self, NamedItem};
use kalam_sql::query_shape::QueryShape;

use super::filter_pushdown::SEQ_COLUMN;

/// Appends the primary key of the first table to the ORDER BY of a [`QueryShape`] that has a LIMIT. `key_of` returns the
/// primary key columns of a table.
pub(crate) fn break_ties<'a>(
    query: &mut Query,
    key_of: impl FnOnce(&ObjectName) -> Option<Vec<&'a str>>,
    kind_of: impl Fn(&str) -> FunctionKind,
) {
    if query.limit_clause.is_none() || QueryShape::of(query).is_none() {
        return;
    }
    let (SetExpr::Select(select), Some(order_by)) = (&*query.body, &mut query.order_by) else {
        return;
    };
    let OrderByKind::Expressions(terms) = &mut order_by.kind else {
        return;
    };
    let Some(first) = from_items::items(select).next().and_then(NamedItem::of) else {
        return;
    };
    let Some(mut key) = key_of(first.name) else {
        return;
    };
    let qualifier = first.qualifier();
    if has_aggregate(&select.projection, &kind_of) || has_aggregate(&*terms, &kind_of) {
        return;
    }
    let named = terms
        .iter()
        .filter_map(|term| column_of(&term.expr, select, &qualifier))
        .collect::<Vec<_>>();
    if named.iter().any(|name| name == SEQ_COLUMN) {
        return;
    }
    if key.is_empty() {
        key.push(SEQ_COLUMN);
    }
    if key.iter().any(|column| is_renamed(select, column)) {
        return;
    }
    key.retain(|column| !named.iter().any(|name| name == column));
    terms.extend(
        key.into_iter()
            .map(|column| order_by_column(&qualifier, column)),
    );
}

/// Returns whether the expressions contain an aggregate function.
fn has_aggregate(expressions: &impl ast::Visit, kind_of: &impl Fn(&str) -> FunctionKind) -> bool {
    contains_expr(expressions, |expr| {
        let Expr::Function(function) = expr else {
            return false;
        };
        let kind = unqualified_name(&function.name).map(|name| kind_of(&name));
        function.over.is_none() && kind != Some(FunctionKind::Scalar)
    })
}

/// Returns the table column that an ORDER BY term refers to, if it is one.
fn column_of(term: &Expr, select: &Select, qualifier: &[Ident]) -> Option<String> {
    match term {
        _ if sorted_item(&select.projection, term).is_some() => None,
        Expr::Identifier(name) if select.from[0].joins.is_empty() => {
            Some(fold(name)).filter(|name| !is_renamed(select, name))
        }
        Expr::CompoundIdentifier(parts) => match &parts[..] {
            [.., table, name] if Some(fold(table)) == qualifier.last().map(fold) => {
                Some(fold(name))
            }
            _ => None,
        },
        _ => None,
    }
}

/// Returns whether a result column is aliased to `column`. The planner then cannot order by the table column with that
/// name.
fn is_renamed(select: &Select, column: &str) -> bool {
    select.projection.iter().any(
        |item| matches!(item, SelectItem::ExprWithAlias { alias, .. } if fold(alias) == column),
    )
}

fn order_by_column(qualifier: &[Ident], column: &str) -> OrderByExpr {
    let column = Ident::with_quote('"', column);
    let parts = qualifier.iter().cloned().chain([column]).collect();
    OrderByExpr {
        expr: Expr::CompoundIdentifier(parts),
        options: OrderByOptions::default(),
        with_fill: None,
    }
}
