//! Makes `SELECT json_agg(t) FROM (SELECT … ORDER BY …) t` keep the subquery's order, as PostgreSQL does. DataFusion
//! ignores the order of a subquery, so the aggregate gets an ORDER BY of its own.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArgumentClause, FunctionArgumentList, FunctionArguments, OrderByExpr,
    OrderByKind, Query, Select, SelectItem, SetExpr, TableFactor, Value, VisitorMut,
};
use kalam_sql::walk;

use super::from_sources::{columns_of, name_of, quoted};
use super::json_aggregates::JSON_AGGREGATES;
use crate::common::identifiers::folded_name;
use crate::semantics::functions::shared::SORT_KEY_PREFIX;

/// Adds the order to the JSON aggregates of `select`, if its only source is a sorted subquery.
pub(super) fn keep_in_json_aggregates(select: &mut Select) {
    let [from] = &mut select.from[..] else {
        return;
    };
    let TableFactor::Derived {
        subquery,
        alias: Some(alias),
        ..
    } = &mut from.relation
    else {
        return;
    };
    if !from.joins.is_empty() || !alias.columns.is_empty() || subquery.order_by.is_none() {
        return;
    }
    let mut has_aggregate = false;
    visit_unordered(&mut select.projection, |_| has_aggregate = true);
    if has_aggregate && let Some(keys) = sort_columns(subquery) {
        visit_unordered(&mut select.projection, |call| {
            call.clauses
                .push(FunctionArgumentClause::OrderBy(keys.clone()));
        });
    }
}

/// Returns the sort keys of a subquery as names of its columns. A key that it does not select becomes a hidden column.
fn sort_columns(query: &mut Query) -> Option<Vec<OrderByExpr>> {
    let OrderByKind::Expressions(keys) = &query.order_by.as_ref()?.kind else {
        return None;
    };
    // A key is copied, so nested subqueries in keys would grow exponentially.
    if keys.iter().any(|key| has_subquery(&key.expr)) {
        return None;
    }
    let (mut keys, columns) = (keys.clone(), columns_of(query, None));
    for (index, key) in keys.iter_mut().enumerate() {
        let is_selected = |select: &Select, name: &str| {
            select
                .projection
                .iter()
                .filter_map(name_of)
                .any(|own| own == name)
        };
        let name = match (&key.expr, &mut *query.body) {
            (Expr::Value(position), _) => match &position.value {
                Value::Number(digits, _) => columns
                    .as_ref()?
                    .get(digits.parse::<usize>().ok()?.checked_sub(1)?)?
                    .clone(),
                _ => return None,
            },
            (Expr::Identifier(name), SetExpr::Select(select))
                if is_selected(select, &folded_name(name)) =>
            {
                folded_name(name)
            }
            (expr, SetExpr::Select(select)) => {
                let name = format!("{SORT_KEY_PREFIX}{index}");
                let (expr, alias) = (expr.clone(), quoted(&name));
                select
                    .projection
                    .push(SelectItem::ExprWithAlias { expr, alias });
                name
            }
            (Expr::Identifier(name), _) => folded_name(name),
            _ => return None,
        };
        key.expr = Expr::Identifier(quoted(&name));
    }
    Some(keys)
}

fn has_subquery(expr: &Expr) -> bool {
    let found = walk::expressions(expr, |part| match part {
        Expr::Subquery(_) | Expr::InSubquery { .. } | Expr::Exists { .. } => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}

/// Calls `visit` for each JSON aggregate outside of subqueries that has no ORDER BY, DISTINCT or OVER.
fn visit_unordered(items: &mut [SelectItem], visit: impl FnMut(&mut FunctionArgumentList)) {
    let mut visitor = UnorderedAggregates { visit, depth: 0 };
    for item in items {
        let _ = walk::visit_mut(item, &mut visitor);
    }
}

/// The visitor of [`visit_unordered`].
struct UnorderedAggregates<F> {
    visit: F,
    /// The number of enclosing subqueries.
    depth: usize,
}

impl<F: FnMut(&mut FunctionArgumentList)> VisitorMut for UnorderedAggregates<F> {
    type Break = ();

    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let (0, Expr::Function(function)) = (self.depth, expr)
            && let Some(name) = function.name.0.last().and_then(|name| name.as_ident())
            && JSON_AGGREGATES.contains(&folded_name(name).as_str())
            && function.over.is_none()
            && let FunctionArguments::List(list) = &mut function.args
            && list.clauses.is_empty()
            && list.duplicate_treatment.is_none()
        {
            (self.visit)(list);
        }
        ControlFlow::Continue(())
    }
}
