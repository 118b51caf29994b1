//! Generates names for unnamed subqueries and result columns.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, Ident, Query, Select, SelectItem, SelectItemQualifiedWildcardKind, SetExpr, TableFactor,
    VisitorMut,
};
use kalam_sql::column_names::{contains_subquery, postgres_name, select_list, written_name};
use kalam_sql::from_items::joins_by_name;
use kalam_sql::{fold, walk};

use super::from_clause::{factors, qualifier};
use super::group_by_key::reference;
use super::order_by_names::{resolve_unnamed_columns, terms};
use super::whole_rows::json_row_names;
use crate::common::identifiers::unqualified_name;
use crate::common::plan_inspection::contains_expr;

/// Names the result columns that would otherwise get duplicate names, which DataFusion rejects. It also does so in
/// subqueries.
///
/// These are columns that repeat an earlier one or one of a wildcard, and columns that contain a subquery, because
/// DataFusion leaves the text of a subquery out of the names that it generates. It also leaves out casts, as in
/// `SELECT 1, 1::numeric`.
pub(super) fn disambiguate_columns(query: &mut Query) {
    struct Numbers;
    impl VisitorMut for Numbers {
        type Break = ();
        fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
            resolve_unnamed_columns(
                terms(&mut query.order_by, &mut None),
                select_list(&query.body),
            );
            ControlFlow::Continue(())
        }

        // This runs before nested queries are rewritten, because their original text is part of the name.
        fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
            resolve_unnamed_columns(terms(&mut None, &mut select.distinct), &select.projection);
            let is_in_wildcard = wildcard_columns(select);
            let mut literals = BTreeMap::<_, usize>::new();
            for item in &select.projection {
                if let SelectItem::UnnamedExpr(expr) = item
                    && let Some(literal) = literal_in_casts(expr)
                {
                    *literals.entry(literal).or_default() += 1;
                }
            }
            let casts_repeated_literal = |expr: &Expr| {
                !matches!(expr, Expr::Value(_))
                    && literal_in_casts(expr)
                        .is_some_and(|own| literals.get(&own).is_some_and(|count| *count > 1))
            };
            let mut uses = BTreeMap::new();
            for item in &mut select.projection {
                let Some((expr, name)) = unnamed(item) else {
                    continue;
                };
                let uses = uses
                    .entry(name.clone())
                    .or_insert(usize::from(is_in_wildcard(expr)));
                if *uses > 0 {
                    *item = named(expr.clone(), format!("{name}:{uses}"));
                } else if contains_subquery(expr) || casts_repeated_literal(expr) {
                    *item = named(expr.clone(), name);
                }
                *uses += 1;
            }
            ControlFlow::Continue(())
        }
    }
    let _ = walk::visit_mut(query, &mut Numbers);
}

/// Returns the text of a literal without its casts and parentheses.
fn literal_in_casts(mut expr: &Expr) -> Option<String> {
    while let Expr::Cast { expr: inner, .. } | Expr::Nested(inner) = expr {
        expr = inner;
    }
    matches!(expr, Expr::Value(_)).then(|| expr.to_string())
}

/// Returns a test for the columns that a wildcard of `select` already includes.
fn wildcard_columns(select: &mut Select) -> impl Fn(&Expr) -> bool + use<> {
    let joins_by_name = joins_by_name(select);
    let tables = Vec::from_iter(
        factors(&mut select.from)
            .iter()
            .map(|(factor, _)| qualifier(factor)),
    );
    let mut included = Vec::new();
    for item in &select.projection {
        let (names, options) = match item {
            // `*` has the merged column of USING, which may differ from both qualified columns.
            SelectItem::Wildcard(options) if joins_by_name => (vec![None], options),
            SelectItem::Wildcard(options) => (tables.clone(), options),
            SelectItem::QualifiedWildcard(
                SelectItemQualifiedWildcardKind::ObjectName(name),
                options,
            ) => (vec![unqualified_name(name)], options),
            _ => continue,
        };
        if options.opt_exclude.is_none() {
            included.extend(names);
        }
    }
    if !included.is_empty() && tables.iter().all(|table| included.contains(table)) {
        included.push(None);
    }
    move |expr| {
        reference(expr).is_some_and(|(table, name)| {
            !super::is_system_column(&name) && included.contains(&table)
        })
    }
}

/// Names each unnamed result column after its SQL text.
pub(super) fn name_columns(body: &mut SetExpr) {
    let Some(select) = first_select(body) else {
        return;
    };
    for item in &mut select.projection {
        let Some((expr, name)) = unnamed(item) else {
            continue;
        };
        if !matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_)) {
            *item = named(expr.clone(), name);
        }
    }
}

/// Gives PostgreSQL's names to the unnamed columns of the subqueries and CTEs whose whole rows become JSON, because these names
/// are the keys of the objects.
pub(super) fn name_json_keys(query: &mut Query) {
    struct Keys(BTreeSet<String>);

    impl VisitorMut for Keys {
        type Break = ();

        fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
            match factor {
                _ if qualifier(factor).is_none_or(|name| !self.0.contains(&name)) => {}
                TableFactor::Derived { subquery, .. } => name_as_postgres(&mut subquery.body),
                TableFactor::Table { name, .. } => self.0.extend(unqualified_name(name)),
                _ => {}
            }
            ControlFlow::Continue(())
        }

        fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
            for cte in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
                if self.0.contains(&fold(&cte.alias.name)) {
                    name_as_postgres(&mut cte.query.body);
                }
            }
            ControlFlow::Continue(())
        }
    }

    let rows = json_row_names(query);
    if !rows.is_empty() {
        let _ = walk::visit_mut(query, &mut Keys(rows));
    }
}

/// Returns the query with PostgreSQL's names for the unnamed columns of its subqueries and CTEs, as in
/// `SELECT count FROM (SELECT count(*) …)`. It is meant for a query that names a missing column, because these names would
/// change the result columns of a query that works without them.
#[must_use]
pub fn with_implied_names(query: &Query) -> Query {
    struct Names;

    impl VisitorMut for Names {
        type Break = ();

        fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
            if let TableFactor::Derived { subquery, .. } = factor {
                name_as_postgres(&mut subquery.body);
            }
            ControlFlow::Continue(())
        }

        fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
            for cte in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
                name_as_postgres(&mut cte.query.body);
            }
            ControlFlow::Continue(())
        }
    }

    let mut named = query.clone();
    let _ = walk::visit_mut(&mut named, &mut Names);
    named
}

/// Skips the columns whose names would not be unique, which DataFusion rejects.
fn name_as_postgres(body: &mut SetExpr) {
    let Some(select) = first_select(body) else {
        return;
    };
    let names = select
        .projection
        .iter()
        .map(|item| postgres_name(item, |_| None));
    let Some(names) = names.collect::<Option<Vec<_>>>() else {
        return;
    };
    let mut uses = BTreeMap::<_, usize>::new();
    for name in &names {
        *uses.entry(name).or_default() += 1;
    }
    for (item, name) in select.projection.iter_mut().zip(&names) {
        if let SelectItem::UnnamedExpr(expr) = item
            && reference(expr).is_none()
            && uses[name] == 1
        {
            *item = named(expr.clone(), name.clone());
        }
    }
}

fn first_select(body: &mut SetExpr) -> Option<&mut Select> {
    match body {
        SetExpr::Select(select) => Some(select),
        SetExpr::SetOperation { left, .. } => first_select(left),
        SetExpr::Query(query) => first_select(&mut query.body),
        _ => None,
    }
}

fn named(expr: Expr, name: String) -> SelectItem {
    SelectItem::ExprWithAlias {
        expr,
        alias: Ident::with_quote('"', name),
    }
}

/// Returns the expression and SQL text of an unnamed result column, if the text can serve as its name.
fn unnamed(item: &SelectItem) -> Option<(&Expr, String)> {
    let SelectItem::UnnamedExpr(expr) = item else {
        return None;
    };
    let name = match written_name(expr) {
        Ok(name) => (!mentions_unnest(expr)).then_some(name),
        Err(start) => contains_subquery(expr).then_some(start),
    };
    Some((expr, name?))
}

/// Returns whether `expr` calls `unnest`. Unnesting a struct produces several columns, which cannot share one name.
fn mentions_unnest(expr: &Expr) -> bool {
    contains_expr(expr, |part| match part {
        Expr::Function(function) => function.name.to_string().eq_ignore_ascii_case("unnest"),
        _ => false,
    })
}
