//! Rewrites a test of a value from the user's own row, such as `(SELECT role FROM profiles WHERE id = CURRENT_USER()) = 'admin'`,
//! to EXISTS. Without such a row, the test is NULL and EXISTS is false, so the two are equivalent only outside NOT, or
//! below IS TRUE. Also rewrites `(SELECT count(*) …) > 0`.

use kalam_sql::expr_tree::simple_call;
use kalam_sql::query_shape::QueryShape;
use kalam_sql::walk;
use kalam_sql::{Error, balanced};
use sqlparser::ast::{self, BinaryOperator, Expr, SelectItem, SetExpr};
use std::ops::ControlFlow;

use crate::condition::ConditionContext;
use crate::row_filter::AliasedTable;
use crate::terms::Term;

/// Returns the expression that a scalar subquery selects.
#[must_use]
pub fn selected_value(expr: &Expr) -> Option<&Expr> {
    let Expr::Subquery(query) = expr else {
        return None;
    };
    match &query.body.as_select()?.projection[..] {
        [SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }] => Some(expr),
        _ => None,
    }
}

/// Returns whether an expression is `(SELECT count(*) …)`.
#[must_use]
pub fn is_row_count(expr: &Expr) -> bool {
    selected_value(expr).is_some_and(|value| {
        ["count(*)", "count(1)"].contains(&&*value.to_string().to_ascii_lowercase())
    })
}

pub(crate) fn rewrite<E: From<Error>>(
    condition: &mut Expr,
    context: &ConditionContext<'_, E>,
) -> Result<(), E> {
    let flow = walk::expressions_mut(condition, |expr| {
        if let Some(new) =
            exact_form(expr, context).map_or_else(ControlFlow::Break, ControlFlow::Continue)?
        {
            *expr = Expr::Nested(Box::new(new));
        }
        ControlFlow::Continue(())
    });
    flow.break_value()
        .map_or_else(|| rewrite_tests(condition, context), Err)
}

/// Returns an equivalent with EXISTS for a test that is never NULL.
fn exact_form<E: From<Error>>(
    expr: &Expr,
    context: &ConditionContext<'_, E>,
) -> Result<Option<Expr>, E> {
    let (mut test, is_negated) = match expr {
        Expr::IsTrue(test) => (Expr::clone(test), false),
        Expr::IsNotTrue(test) => (Expr::clone(test), true),
        Expr::IsNull(value) => (Expr::IsNotNull(value.clone()), true),
        Expr::IsNotNull(_) => (expr.clone(), false),
        Expr::Function(call)
            if let Some((name, arguments)) = simple_call(call)
                && name == "coalesce"
                && let [test, fallback] = arguments[..]
                && fallback.to_string() == "false" =>
        {
            (test.clone(), false)
        }
        Expr::BinaryOp { left, op, right }
            if let [
                Term {
                    expr: count @ Expr::Subquery(query),
                    ..
                },
            ] = Term::of(left).conjuncts()[..]
                && is_row_count(count) =>
        {
            let mut subquery = query.clone();
            let (SetExpr::Select(select), None) = (&mut *subquery.body, &subquery.limit_clause)
            else {
                return Ok(None);
            };
            select.projection = vec![SelectItem::UnnamedExpr(kalam_sql::parse_expr("1")?)];
            let has_one_row = select.having.is_none() && select.group_by.to_string() == "GROUP BY ";
            match &*format!("{op} {right}") {
                test @ ("> 0" | ">= 1" | "<> 0" | "= 0") if has_one_row => (
                    Expr::Exists {
                        subquery,
                        negated: false,
                    },
                    test == "= 0",
                ),
                _ => return Ok(None),
            }
        }
        _ => return Ok(None),
    };
    if !Term::of(&test).has_subquery() {
        return Ok(None);
    }
    rewrite_tests(&mut test, context)?;
    let negate = |test| Expr::UnaryOp {
        op: ast::UnaryOperator::Not,
        expr: Box::new(Expr::Nested(Box::new(test))),
    };
    Ok(without_nulls(test).map(|test| if is_negated { negate(test) } else { test }))
}

/// Returns a condition that is false where `test` is NULL, unless that needs IS TRUE above a subquery.
fn without_nulls(test: Expr) -> Option<Expr> {
    let operand =
        |operand: Box<Expr>| Some(Box::new(Expr::Nested(Box::new(without_nulls(*operand)?))));
    match test {
        _ if !Term::of(&test).has_subquery() => {
            Some(Expr::IsTrue(Box::new(Expr::Nested(Box::new(test)))))
        }
        Expr::Nested(inner) => without_nulls(*inner),
        Expr::BinaryOp {
            left,
            op: op @ (BinaryOperator::And | BinaryOperator::Or),
            right,
        } => Some(Expr::BinaryOp {
            left: operand(left)?,
            op,
            right: operand(right)?,
        }),
        _ => matches!(
            Term::of(&test).conjuncts()[..],
            [Term {
                expr: Expr::Exists { .. },
                ..
            }]
        )
        .then_some(test),
    }
}

/// Rewrites the operands of the ANDs and ORs at the top of a condition.
fn rewrite_tests<E: From<Error>>(
    condition: &mut Expr,
    context: &ConditionContext<'_, E>,
) -> Result<(), E> {
    match condition {
        Expr::Nested(inner) => return rewrite_tests(inner, context),
        Expr::BinaryOp {
            left,
            op: BinaryOperator::And | BinaryOperator::Or,
            right,
        } => {
            return rewrite_tests(left, context).and_then(|()| rewrite_tests(right, context));
        }
        _ => {}
    }
    let mut test = condition.clone();
    let Some(operand) = tested_subquery(&mut test) else {
        return Ok(());
    };
    let Some(value) = selected_value(operand).cloned() else {
        return Ok(());
    };
    let Expr::Subquery(mut query) = std::mem::replace(operand, Expr::Nested(Box::new(value)))
    else {
        return Ok(());
    };
    query
        .limit_clause
        .take_if(|limit| limit.to_string().trim() == "LIMIT 1");
    if selects_own_row(&query, context)?
        && let SetExpr::Select(select) = &mut *query.body
    {
        let terms = select
            .selection
            .take()
            .into_iter()
            .chain([test])
            .map(|term| Expr::Nested(Box::new(term)));
        select.selection = Some(balanced(terms.collect(), &BinaryOperator::And));
        *condition = Expr::Exists {
            subquery: query,
            negated: false,
        };
    }
    Ok(())
}

/// Returns the scalar subquery of a test that is not true if the subquery is NULL.
fn tested_subquery(test: &mut Expr) -> Option<&mut Expr> {
    use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    match test {
        Expr::Subquery(_) => Some(test),
        Expr::BinaryOp {
            left,
            op: Eq | NotEq | Lt | LtEq | Gt | GtEq,
            right,
        } => tested_subquery(left).or_else(|| tested_subquery(right)),
        Expr::Nested(inner)
        | Expr::IsNotNull(inner)
        | Expr::Cast { expr: inner, .. }
        | Expr::InList { expr: inner, .. }
        | Expr::AnyOp { left: inner, .. } => tested_subquery(inner),
        _ => None,
    }
}

/// Returns whether a query has at most one row, because it compares its table's whole key with the user.
fn selects_own_row<E: From<Error>>(
    query: &ast::Query,
    context: &ConditionContext<'_, E>,
) -> Result<bool, E> {
    let tables = QueryShape::of(query).map_or_else(Vec::new, |shape| shape.tables);
    let ([(table, alias)], Some(filter)) = (
        &tables[..],
        query
            .body
            .as_select()
            .and_then(|select| select.selection.as_ref()),
    ) else {
        return Ok(false);
    };
    let table = (context.find_table)(table)?;
    let own = AliasedTable {
        table: &table,
        alias: alias.as_deref(),
    };
    Ok(Term::of(filter).conjuncts().into_iter().any(|term| {
        own.user_column(term)
            .is_some_and(|column| table.primary_key == [column.id])
    }))
}
