//! Replaces `LIMIT 1` by DISTINCT in a LATERAL subquery that selects only constants, and so tests whether a row exists.
//!
//! DataFusion 56 cannot turn a subquery with a limit into a join:
//! `SELECT id FROM t, LATERAL (SELECT 1 FROM u WHERE u.t_id = t.id LIMIT 1) s`.

use kalam_sql::ast::{
    Distinct, Expr, LimitClause, Query, SelectItem, SetExpr, Value, ValueWithSpan,
};

pub(crate) fn limit_to_distinct(subquery: &mut Query) {
    let is_constant = |item: &SelectItem| {
        matches!(
            item,
            SelectItem::UnnamedExpr(Expr::Value(_))
                | SelectItem::ExprWithAlias {
                    expr: Expr::Value(_),
                    ..
                }
        )
    };
    if let Some(LimitClause::LimitOffset {
        limit:
            Some(Expr::Value(ValueWithSpan {
                value: Value::Number(count, _),
                ..
            })),
        offset: None,
        ..
    }) = &subquery.limit_clause
        && count == "1"
        && subquery.order_by.is_none()
        && let SetExpr::Select(select) = &mut *subquery.body
        && select.projection.iter().all(is_constant)
    {
        select.distinct = Some(Distinct::Distinct);
        subquery.limit_clause = None;
    }
}
