//! Rewrites a test of a value from the user's own row, such as `(SELECT role FROM profiles WHERE id = CURRENT_USER()) = 'admin'`,
//! to EXISTS. Without such a row, the test is NULL and EXISTS is false, so the two are equivalent only outside NOT.

use kalam_sql::query_shape::QueryShape;
use kalam_sql::{Error, balanced};
use sqlparser::ast::{self, BinaryOperator, Expr, SelectItem, SetExpr};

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

/// Rewrites the operands of the ANDs and ORs at the top of a condition.
pub(crate) fn rewrite<E: From<Error>>(
    condition: &mut Expr,
    context: &ConditionContext<'_, E>,
) -> Result<(), E> {
    match condition {
        Expr::Nested(inner) => return rewrite(inner, context),
        Expr::BinaryOp {
            left,
            op: BinaryOperator::And | BinaryOperator::Or,
            right,
        } => {
            return rewrite(left, context).and_then(|()| rewrite(right, context));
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
