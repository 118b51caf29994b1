//! Rewrites the operators and casts of PostgreSQL's text search to calls. A `tsvector` and a `tsquery` are TEXT, so an operand's
//! type is recognized by the function that returns it.

use sqlparser::ast::{self, BinaryOperator, DataType, Expr, Ident};

use super::single_part;
use crate::functions::tsearch::{CONCAT, VECTOR_FUNCTIONS};
use crate::parser_dialect::call;
use crate::scalar_functions::simple_call;
use crate::token_reader::fold;
use crate::type_names::is_tsvector;

const QUERY_FUNCTIONS: [&str; 7] = [
    "to_tsquery",
    "plainto_tsquery",
    "phraseto_tsquery",
    "websearch_to_tsquery",
    "tsqueryin",
    "tsquery_and",
    "tsquery_or",
];

pub(super) fn is_query_function(name: &str) -> bool {
    QUERY_FUNCTIONS.contains(&name)
}

/// Rewrites an expression whose operands are already rewritten.
pub(super) fn rewrite(expr: &mut Expr) {
    let (name, operands) = match expr {
        Expr::BinaryOp {
            left,
            op:
                op @ (BinaryOperator::AtAt | BinaryOperator::StringConcat | BinaryOperator::PGOverlap),
            right,
        } => {
            let has = |functions: &[&str]| calls(left, functions) || calls(right, functions);
            match op {
                BinaryOperator::AtAt
                    if calls(left, &QUERY_FUNCTIONS) || calls(right, &VECTOR_FUNCTIONS) =>
                {
                    ("ts_match_vq", vec![right, left])
                }
                BinaryOperator::AtAt => ("ts_match_vq", vec![left, right]),
                BinaryOperator::StringConcat if has(&VECTOR_FUNCTIONS) => {
                    (CONCAT, vec![left, right])
                }
                BinaryOperator::StringConcat if has(&QUERY_FUNCTIONS) => {
                    ("tsquery_or", vec![left, right])
                }
                BinaryOperator::PGOverlap if has(&QUERY_FUNCTIONS) => {
                    ("tsquery_and", vec![left, right])
                }
                _ => return,
            }
        }
        Expr::Cast {
            expr,
            data_type: DataType::TsQuery,
            ..
        } => ("tsqueryin", vec![expr]),
        Expr::Cast {
            expr, data_type, ..
        } if is_tsvector(data_type) => ("tsvectorin", vec![expr]),
        Expr::Cast {
            expr: operand,
            data_type,
            ..
        } => {
            let DataType::Custom(name, _) = data_type else {
                return;
            };
            match single_part(name).map(fold).as_deref() {
                Some("tsquery") => ("tsqueryin", vec![operand]),
                // PostgreSQL prints the weight of `setweight` with a cast to "char".
                Some("regconfig" | "regdictionary" | "char") => return *data_type = DataType::Text,
                _ => return,
            }
        }
        _ => return,
    };
    let arguments = operands
        .into_iter()
        .map(|operand| std::mem::replace(&mut **operand, Expr::value(ast::Value::Null)));
    *expr = Expr::Function(call(Ident::new(name).into(), arguments.collect()));
}

fn calls(expr: &Expr, functions: &[&str]) -> bool {
    match expr {
        Expr::Nested(inner) => calls(inner, functions),
        Expr::Function(function) => {
            simple_call(function).is_some_and(|(name, _)| functions.contains(&&*name))
        }
        _ => false,
    }
}
