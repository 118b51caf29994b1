//! Names for subqueries and result columns that have none.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, Ident, Query, Select, SelectItem, SetExpr, TableAlias, TableFactor, Visit as _, VisitMut,
    Visitor, VisitorMut,
};
use kalam_sql::plain::NAME_CHARS_MAX;

use crate::common::identifiers::folded;

/// Names the subqueries after FROM that have none. DataFusion 55 takes equal projections that follow directly upon each
/// other for one, so that `SELECT i + 1 AS i FROM (SELECT i + 1 AS i FROM …)` would add 1 only once; a name keeps them
/// apart.
pub fn name_subqueries(query: &mut Query) {
    struct Names(usize);
    impl VisitorMut for Names {
        type Break = ();
        fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
            if let TableFactor::Derived {
                alias: alias @ None,
                ..
            } = factor
            {
                self.0 += 1;
                *alias = Some(TableAlias {
                    explicit: true,
                    name: Ident::new(format!("_subquery_{}", self.0)),
                    columns: Vec::new(),
                    at: None,
                });
            }
            ControlFlow::Continue(())
        }
    }
    let _ = VisitMut::visit(query, &mut Names(0));
}

/// Names the result columns, also of subqueries, that would have the name of another, which the planner refuses: those that
/// repeat one before them, and those that ask a subquery, since its text is no part of the planner's names.
pub(super) fn tell_columns_apart(query: &mut Query) {
    struct Numbers;
    impl VisitorMut for Numbers {
        type Break = ();
        // Before what is inside, which is part of the name.
        fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
            let mut uses = BTreeMap::new();
            for item in &mut select.projection {
                let Some((expr, name)) = unnamed(item) else {
                    continue;
                };
                let uses = uses.entry(name.clone()).or_insert(0);
                if *uses > 0 {
                    *item = named(expr.clone(), format!("{name}:{uses}"));
                } else if asks_query(expr) {
                    *item = named(expr.clone(), name);
                }
                *uses += 1;
            }
            ControlFlow::Continue(())
        }
    }
    let _ = VisitMut::visit(query, &mut Numbers);
}

/// Gives each result column without a name its text as name.
pub(super) fn name_columns(body: &mut SetExpr) {
    let select = match body {
        SetExpr::Select(select) => select,
        SetExpr::SetOperation { left, .. } => return name_columns(left),
        SetExpr::Query(query) => return name_columns(&mut query.body),
        _ => return,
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

fn named(expr: Expr, name: String) -> SelectItem {
    SelectItem::ExprWithAlias {
        expr,
        alias: Ident::with_quote('"', name),
    }
}

/// A result column without a name, and its text, if that can be the name.
fn unnamed(item: &SelectItem) -> Option<(&Expr, String)> {
    let SelectItem::UnnamedExpr(expr) = item else {
        return None;
    };
    let mut name = Name::default();
    let written = match expr {
        Expr::Identifier(column) => name.write_str(&folded(column)),
        _ => write!(name, "{expr}"),
    };
    let is_name = match written {
        Ok(()) => !mentions_unnest(expr),
        Err(_) => asks_query(expr),
    };
    is_name.then_some((expr, name.0))
}

/// The beginning of a text. It fails when that is full, so that subqueries inside of each other are not written again with
/// each level.
#[derive(Default)]
struct Name(String);

impl Write for Name {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.push_str(text);
        let Some((end, _)) = self.0.char_indices().nth(NAME_CHARS_MAX) else {
            return Ok(());
        };
        self.0.truncate(end);
        Err(fmt::Error)
    }
}

fn asks_query(expr: &Expr) -> bool {
    struct Queries;
    impl Visitor for Queries {
        type Break = ();
        fn pre_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
            ControlFlow::Break(())
        }
    }
    expr.visit(&mut Queries).is_break()
}

/// `unnest` of a struct gives several columns, which cannot share a name.
fn mentions_unnest(expr: &Expr) -> bool {
    struct Unnest;
    impl Visitor for Unnest {
        type Break = ();
        fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
            match expr {
                Expr::Function(function)
                    if function.name.to_string().eq_ignore_ascii_case("unnest") =>
                {
                    ControlFlow::Break(())
                }
                _ => ControlFlow::Continue(()),
            }
        }
    }
    expr.visit(&mut Unnest).is_break()
}
