//! DataFusion rejects a projection in which two expressions have the same name, as in `SELECT a AS x, id AS x FROM t` and
//! `SELECT * FROM unnest(ARRAY[1], ARRAY[1])`. Such expressions get different names while the query is planned.

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;

use datafusion::common::{Column, Result};
use datafusion::logical_expr::{self, LogicalPlan, LogicalPlanBuilder};
use kalam_link_core::DataType;
use kalam_sql::ast::{Expr, Ident, Query, Select, SelectItem, SetExpr, TableFactor, VisitorMut};
use kalam_sql::column_names::postgres_name;
use kalam_sql::{fold, walk};

use super::RelationLookup;
use super::expression_builders::{call, call_parts, take};
use super::from_clause::factors;

/// The text between a repeated alias and its position in the select list.
const SEPARATOR: &str = "\0";

/// The most expressions with one name that are told apart. DataFusion rejects any further ones.
const REPETITIONS_MAX: usize = 16;

/// Numbers the aliases of a query's result that another result column has too.
pub(super) fn number_repeated_aliases<R: RelationLookup>(body: &mut SetExpr, relations: &R) {
    let select = match body {
        SetExpr::Select(select) => select,
        SetExpr::Query(query) => return number_repeated_aliases(&mut query.body, relations),
        SetExpr::SetOperation { left, right, .. } => {
            number_repeated_aliases(left, relations);
            return number_repeated_aliases(right, relations);
        }
        _ => return,
    };
    let is_named = |item: &&SelectItem| !matches!(item, SelectItem::UnnamedExpr(expr) if !matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_)));
    let mut names = Vec::from_iter(
        select
            .projection
            .iter()
            .filter(is_named)
            .filter_map(|item| postgres_name(item, |_| None)),
    );
    let has_alias = select
        .projection
        .iter()
        .any(|item| matches!(item, SelectItem::ExprWithAlias { .. }));
    let has_wildcard = select
        .projection
        .iter()
        .any(|item| matches!(item, SelectItem::Wildcard(options) if options.opt_exclude.is_none()));
    if has_alias && has_wildcard {
        for (factor, _) in factors(&mut select.from) {
            if let TableFactor::Table {
                name, args: None, ..
            } = factor
            {
                names.extend(relations.columns(name).into_iter().flatten().flatten());
            }
        }
    }
    let mut seen = BTreeSet::new();
    let repeated = BTreeSet::from_iter(names.iter().filter(|name| !seen.insert(*name)));
    for (position, item) in select.projection.iter_mut().enumerate() {
        if let SelectItem::ExprWithAlias { alias, .. } = item
            && repeated.contains(&fold(alias))
        {
            *alias = Ident::with_quote('"', numbered(&fold(alias), position));
        }
    }
}

/// Returns the name that a result column with a repeated alias has while the query is planned.
pub(super) fn numbered(alias: &str, position: usize) -> String {
    format!("{alias}{SEPARATOR}{position}")
}

/// Gives the numbered result columns their aliases back. Columns with different qualifiers can have the same name.
pub fn restore_repeated_aliases(plan: LogicalPlan) -> Result<LogicalPlan> {
    if !plan
        .schema()
        .fields()
        .iter()
        .any(|field| field.name().contains(SEPARATOR))
    {
        return Ok(plan);
    }
    let restore = |(position, column): (usize, Column)| {
        let name = column
            .name
            .split(SEPARATOR)
            .next()
            .unwrap_or_default()
            .to_owned();
        logical_expr::Expr::Column(column).alias_qualified(Some(format!("_{position}")), name)
    };
    let columns = Vec::from_iter(plan.schema().columns().into_iter().enumerate().map(restore));
    LogicalPlanBuilder::from(plan).project(columns)?.build()
}

/// Wraps each argument of `unnest` that repeats an earlier one in as many calls of `coalesce`.
pub(super) fn distinguish_unnest_arguments(query: &mut Query) {
    struct Arguments;

    impl VisitorMut for Arguments {
        type Break = ();

        fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
            let unnested = select.projection.iter_mut().filter_map(|item| match item {
                SelectItem::UnnamedExpr(expr) => {
                    call_parts(expr).filter(|call| call.0 == "unnest")?.1.pop()
                }
                _ => None,
            });
            distinguish(unnested);
            ControlFlow::Continue(())
        }

        fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
            if let TableFactor::UNNEST { array_exprs, .. } = factor {
                distinguish(array_exprs.iter_mut());
            }
            ControlFlow::Continue(())
        }
    }

    let _ = walk::visit_mut(query, &mut Arguments);
}

fn distinguish<'e>(arrays: impl Iterator<Item = &'e mut Expr>) {
    let mut uses = HashMap::<String, usize>::new();
    for array in arrays {
        let earlier = uses.entry(array.to_string()).or_default();
        wrap(array, *earlier);
        *earlier += 1;
    }
}

/// Returns the query with the different casts of one operand wrapped in different numbers of `coalesce` calls, or `None` if it
/// has no such cast. DataFusion omits casts from names, and so rejects `max(at::date)` beside `max(at)`.
#[must_use]
pub fn with_distinct_casts(query: &Query) -> Option<Query> {
    /// The number of enclosing casts, and the distinct casts of each operand.
    #[derive(Default)]
    struct Casts(usize, HashMap<String, Vec<String>>);

    impl VisitorMut for Casts {
        type Break = ();

        fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
            self.0 += usize::from(cast_operand(expr).is_some());
            ControlFlow::Continue(())
        }

        fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
            if let Some(operand) = cast_operand(expr) {
                self.0 -= 1;
                if self.0 == 0 {
                    let (seen, text) = (
                        self.1.entry(operand.to_string()).or_default(),
                        expr.to_string(),
                    );
                    let position = seen
                        .iter()
                        .position(|own| *own == text)
                        .unwrap_or(seen.len());
                    if position == seen.len() && position < REPETITIONS_MAX {
                        seen.push(text);
                    }
                    wrap(expr, position + 1);
                }
            }
            ControlFlow::Continue(())
        }
    }

    walk::any_expression(query, |part| cast_operand(part).is_some()).then(|| {
        let mut query = query.clone();
        let _ = walk::visit_mut(&mut query, &mut Casts::default());
        query
    })
}

/// Returns the operand of a cast that can be wrapped. A literal must stay one, and `coalesce` would return UUID and JSON as TEXT.
fn cast_operand(cast: &Expr) -> Option<&Expr> {
    let Expr::Cast { data_type, .. } = cast else {
        return None;
    };
    let mut operand = cast;
    while let Expr::Cast { expr, .. } | Expr::Nested(expr) = operand {
        operand = expr;
    }
    let is_hidden = matches!(
        kalam_sql::cast_type(data_type),
        Ok(DataType::Uuid | DataType::Json)
    );
    (!is_hidden && !matches!(operand, Expr::Value(_))).then_some(operand)
}

fn wrap(expr: &mut Expr, times: usize) {
    for _ in 0..REPETITIONS_MAX.min(times) {
        *expr = call("coalesce", vec![take(expr)]);
    }
}
