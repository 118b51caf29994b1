//! Restores the usual form of the SQL that PostgreSQL prints for views, defaults and constraints.

use sqlparser::ast::{
    BinaryOperator as Operator, DataType, Expr, Ident, TableFactor, TableWithJoins, Value,
};

use super::single_part;
use crate::parse::extension;
use crate::token_reader::fold;

/// Rewrites `(a JOIN b) JOIN c` to `a JOIN b JOIN c`.
pub(super) fn flatten_joins(from: &mut TableWithJoins) {
    while let TableFactor::NestedJoin {
        table_with_joins: inner,
        alias: None,
    } = &mut from.relation
    {
        from.joins.splice(..0, inner.joins.drain(..));
        from.relation = inner.relation.clone();
    }
}

/// Rewrites `~~` to LIKE, and `x::bpchar` and `NULL::varchar(n)` to casts to TEXT. Removes the schema from the function of
/// an extension.
pub(super) fn restore(expr: &mut Expr) {
    match expr {
        Expr::Function(call) => {
            if let [_, name] = &call.name.0[..]
                && let Some(name) = name.as_ident().map(fold)
                && extension::FUNCTIONS.contains(&name.as_str())
            {
                call.name = Ident::new(name).into();
            }
        }
        Expr::BinaryOp {
            left,
            op:
                op @ (Operator::PGLikeMatch
                | Operator::PGNotLikeMatch
                | Operator::PGILikeMatch
                | Operator::PGNotILikeMatch),
            right,
        } => {
            let [text, pattern] = [left, right]
                .map(|operand| std::mem::replace(operand, Box::new(Expr::value(Value::Null))));
            let negated = matches!(op, Operator::PGNotLikeMatch | Operator::PGNotILikeMatch);
            let like = if matches!(op, Operator::PGLikeMatch | Operator::PGNotLikeMatch) {
                Expr::Like {
                    negated,
                    any: false,
                    expr: text,
                    pattern,
                    escape_char: None,
                }
            } else {
                Expr::ILike {
                    negated,
                    any: false,
                    expr: text,
                    pattern,
                    escape_char: None,
                }
            };
            *expr = Expr::Nested(Box::new(like));
        }
        Expr::Cast {
            expr: operand,
            data_type,
            ..
        } => {
            let is_text = match &*data_type {
                DataType::Custom(name, length) => {
                    length.is_empty()
                        && single_part(name).is_some_and(|name| fold(name) == "bpchar")
                }
                DataType::CharacterVarying(Some(_)) | DataType::Character(Some(_)) => {
                    matches!(&**operand, Expr::Value(literal) if literal.value == Value::Null)
                }
                _ => false,
            };
            if is_text {
                *data_type = DataType::Text;
            }
        }
        _ => {}
    }
}
