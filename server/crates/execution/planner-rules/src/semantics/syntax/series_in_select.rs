//! Makes `generate_series` in a SELECT list return one row per value, as in PostgreSQL. DataFusion's version returns a
//! single list.
//!
//! Other functions that return rows, such as `json_array_elements`, are expanded in the same places.

use datafusion::sql::sqlparser::ast::{Expr, Select, SelectItem};

use super::expression_builders::{call, call_parts, take};
use super::function_calls::is_row_function;
use super::set_functions::rows_of;

/// Substrings of the names of functions that take a list. A series that is passed to one of them remains a list.
const LIST_FUNCTIONS: [&str; 9] = [
    "array",
    "list",
    "unnest",
    "cardinality",
    "empty",
    "flatten",
    "distance",
    "product",
    "map",
];

pub(super) fn expand_to_rows(select: &mut Select) {
    for item in &mut select.projection {
        if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item {
            unnest_series(expr);
        }
    }
}

fn unnest_series(expr: &mut Expr) {
    match expr {
        Expr::Nested(inner)
        | Expr::Cast { expr: inner, .. }
        | Expr::UnaryOp { expr: inner, .. }
        | Expr::Extract { expr: inner, .. }
        | Expr::AtTimeZone {
            timestamp: inner, ..
        } => unnest_series(inner),
        Expr::BinaryOp { left, right, .. }
            if !matches!(**left, Expr::Array(_)) && !matches!(**right, Expr::Array(_)) =>
        {
            unnest_series(left);
            unnest_series(right);
        }
        _ => match call_parts(expr) {
            Some((name, args)) if is_row_function(&name) => {
                *expr = rows_of(&name, args.into_iter().map(take).collect())
            }
            Some((name, args)) if name == "generate_series" && args.len() > 1 => {
                let values = call("series_values", args.into_iter().map(take).collect());
                *expr = call("unnest", vec![values]);
            }
            Some((name, args)) if !LIST_FUNCTIONS.iter().any(|part| name.contains(part)) => {
                args.into_iter().for_each(unnest_series)
            }
            _ => {}
        },
    }
}
