//! Chooses the columns by which clients identify and sort the rows of a live query that is re-executed.
//!
//! | Query | Key |
//! |---|---|
//! | An aggregate without GROUP BY | None, because there is one row |
//! | GROUP BY | The grouped expressions |
//! | Tables, joined or not | Their primary keys, or `_seq` for STREAM tables, whose keys can repeat |
//! | Any other | All columns, and the number of the row among its duplicates |

use std::ops::ControlFlow;

use kalam_engine::Catalog;
use kalam_model::{Field, Namespace, OrderColumn, TableKind};
use kalam_query_runtime::Planner;
use kalam_query_runtime::names::visibility;
use kalam_sql::ast::{
    self, Distinct, Expr, GroupByExpr, Ident, OrderByExpr, OrderByKind, OrderByOptions,
    OrderBySort, Select, SetExpr, Visitor,
};
use kalam_sql::column_names::sorted_item;
use kalam_sql::from_items::{self, NamedItem};
use kalam_sql::query_shape::QueryShape;
use kalam_sql::set_function::ROW_FUNCTIONS;
use kalam_sql::text_search_call::TextSearchCall;
use kalam_sql::{fold, walk};
use kalam_store::arrow_types::SEQ_COLUMN;

use super::result_columns::ResultColumns;
use crate::prepared::direct_plan::DirectPlan;
use crate::request::statement_env::StatementEnv;

/// The identity and the order of a result's rows.
pub(super) struct RowIdentity {
    pub key: Vec<usize>,
    /// Whether several rows can have the same key, so that they must be numbered.
    pub is_numbered: bool,
    pub order_by: Vec<OrderColumn>,
}

impl RowIdentity {
    /// Returns the identity that numbers all rows in the order of the result. It is valid for any query, but one new
    /// row changes all later ones.
    pub(super) const fn by_position() -> Self {
        Self {
            key: Vec::new(),
            is_numbered: true,
            order_by: Vec::new(),
        }
    }
}

/// Adds the key and ORDER BY values that a valid query does not select to its select list. `fields` are its result
/// columns. Returns `None` if its order cannot be expressed by columns.
pub(super) fn add_columns(
    query: &mut ast::Query,
    fields: &[Field],
    direct: &DirectPlan,
    env: &StatementEnv<'_>,
) -> Option<RowIdentity> {
    let terms = match (query.order_by.as_ref().map(|by| &by.kind), &*query.body) {
        (Some(OrderByKind::Expressions(terms)), _) => terms.clone(),
        // A query in parentheses may have its own ORDER BY.
        (Some(OrderByKind::All(_)), _) | (None, SetExpr::Query(_)) => return None,
        (None, _) => Vec::new(),
    };
    // A simple query joins each row of its first table to at most one row of each other table.
    let keyed_tables = if direct.query.as_ref().is_ok_and(|query| query.is_simple) {
        1
    } else {
        usize::MAX
    };
    let primary_keys = primary_keys(query, keyed_tables, &env.catalog(), &env.namespace);
    let planner = &*env.state.runner.planner;
    let select = match &mut *query.body {
        SetExpr::Select(select) => Some(&mut **select),
        _ => None,
    };
    let names = fields.iter().map(|field| field.name.clone()).collect();
    let mut columns = ResultColumns::new(select, names);
    let mut order_by = Vec::new();
    for OrderByExpr { expr, options, .. } in &terms {
        let item = columns
            .select()
            .and_then(|select| sorted_item(&select.projection, expr));
        let expr = &item.map_or(expr, |(_, own)| own).clone();
        let found = columns.at_position(expr).or_else(|| columns.named(expr));
        let found = found.or_else(|| columns.selecting(expr));
        let is_descending = options.sort == Some(OrderBySort::Desc);
        order_by.push(OrderColumn {
            column: found.or_else(|| columns.add(expr, "_order"))?,
            is_descending,
            nulls_first: options.nulls_first.unwrap_or(is_descending),
        });
    }
    let Some((key, is_numbered)) = key_columns(&mut columns, primary_keys, planner) else {
        return Some(RowIdentity {
            key: (0..fields.len()).collect(),
            is_numbered: true,
            order_by,
        });
    };
    break_ties(query, &key, &order_by);
    Some(RowIdentity {
        key,
        is_numbered,
        order_by,
    })
}

/// Returns the key, and whether it might not be unique. Returns `None` if the query has no known key.
fn key_columns(
    columns: &mut ResultColumns<'_>,
    primary_keys: Option<Vec<Expr>>,
    planner: &dyn Planner,
) -> Option<(Vec<usize>, bool)> {
    let select = columns.select()?;
    let GroupByExpr::Expressions(groups, modifiers) = &select.group_by else {
        return None;
    };
    let calls = own_calls(select);
    let returns_rows = |name: &String| {
        name.starts_with("unnest")
            || name == "generate_series"
            || ROW_FUNCTIONS.contains(&name.as_str())
    };
    let is_set = |group: &Expr| {
        matches!(
            group,
            Expr::Rollup(_) | Expr::Cube(_) | Expr::GroupingSets(_) | Expr::Tuple(_)
        )
    };
    if !matches!(select.distinct, None | Some(Distinct::All))
        || calls.iter().any(returns_rows)
        || !modifiers.is_empty()
        || groups.iter().any(is_set)
    {
        return None;
    }
    // With an aggregate that the planner rewrites, adding the primary key makes the query invalid. Its row is then identified by
    // position.
    let is_aggregate =
        select.having.is_some() || calls.iter().any(|name| planner.is_aggregate(name));
    let exprs = if is_aggregate || !groups.is_empty() {
        groups.clone()
    } else {
        primary_keys?
    };
    let (mut key, mut is_numbered) = (Vec::new(), false);
    for expr in &exprs {
        let mut found = columns
            .at_position(expr)
            .or_else(|| columns.selecting(expr));
        if found.is_none() {
            found = columns.named(expr);
            // GROUP BY prefers a table's column to an alias with the same name.
            is_numbered |= found.is_some();
        }
        let column = found.or_else(|| columns.add(expr, "_key"))?;
        if !key.contains(&column) {
            key.push(column);
        }
    }
    Some((key, is_numbered))
}

/// Returns the primary key columns of the first `tables_max` items in FROM, or `None` if one of them is not a table.
fn primary_keys(
    query: &ast::Query,
    tables_max: usize,
    catalog: &Catalog,
    namespace: &Namespace,
) -> Option<Vec<Expr>> {
    let SetExpr::Select(select) = &*query.body else {
        return None;
    };
    let mut columns = Vec::new();
    for factor in from_items::items(select).take(tables_max) {
        let item = NamedItem::of(factor)
            .filter(|item| item.alias.is_none_or(|alias| alias.columns.is_empty()))?;
        let qualifier = item.qualifier();
        let id = match item.arguments {
            Some(_) => visibility::relation_id(&TextSearchCall::of(factor)?.relation(), namespace)?,
            None => visibility::relation_id(item.name, namespace)?,
        };
        let mut ctes = query.with.iter().flat_map(|with| &with.cte_tables);
        if ctes.any(|cte| fold(&cte.alias.name) == *id.name) {
            return None;
        }
        let table = &catalog.table(&id)?.def;
        let names = match table.kind {
            TableKind::Stream => vec![SEQ_COLUMN],
            _ => Vec::from_iter(
                table
                    .key_indexes()
                    .map(|at| table.columns[at].name.as_str()),
            ),
        };
        for name in names {
            let column = Ident::with_quote('"', name);
            let parts = qualifier.iter().cloned().chain([column]);
            columns.push(Expr::CompoundIdentifier(parts.collect()));
        }
    }
    Some(columns)
}

/// Appends the key to the ORDER BY of a query with LIMIT, so that every execution picks the same rows among ties. The
/// planner does that itself for a [`QueryShape`].
fn break_ties(query: &mut ast::Query, key: &[usize], order_by: &[OrderColumn]) {
    if query.limit_clause.is_none() || QueryShape::of(query).is_some() {
        return;
    }
    let Some(OrderByKind::Expressions(terms)) = query.order_by.as_mut().map(|by| &mut by.kind)
    else {
        return;
    };
    for column in key {
        if order_by.iter().all(|term| term.column != *column) {
            terms.push(OrderByExpr {
                expr: Expr::value(ast::Value::Number((column + 1).to_string(), false)),
                options: OrderByOptions::default(),
                with_fill: None,
            });
        }
    }
}

/// Returns the names of the functions that the select list calls outside of subqueries and without OVER.
fn own_calls(select: &Select) -> Vec<String> {
    #[derive(Default)]
    struct Calls {
        names: Vec<String>,
        subqueries: usize,
    }
    impl Visitor for Calls {
        type Break = ();

        fn pre_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
            self.subqueries += 1;
            ControlFlow::Continue(())
        }

        fn post_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
            self.subqueries -= 1;
            ControlFlow::Continue(())
        }

        fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
            if let (0, Expr::Function(function)) = (self.subqueries, expr)
                && function.over.is_none()
            {
                let name = function.name.0.last().and_then(|part| part.as_ident());
                self.names.extend(name.map(fold));
            }
            ControlFlow::Continue(())
        }
    }
    let mut calls = Calls::default();
    let _ = walk::visit(&select.projection, &mut calls);
    calls.names
}
