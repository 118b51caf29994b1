//! Rewrites the JSON aggregates. `json_agg(x)` becomes `array_agg` over the JSON form of `x`, so it supports ORDER BY,
//! FILTER and OVER, and its memory is accounted for.

use datafusion::sql::sqlparser::ast::{
    DataType, DuplicateTreatment, Expr, FunctionArguments, SelectItem, SetExpr,
};

use super::expression_builders::{as_json, call, call_parts, collect, take};

pub(super) const JSON_AGGREGATES: [&str; 4] = [
    "json_agg",
    "jsonb_agg",
    "json_object_agg",
    "jsonb_object_agg",
];

/// Returns whether `expr` is a rewritten JSON aggregate, or a subquery that selects one.
pub(super) fn is_json_aggregate(expr: &mut Expr) -> bool {
    match expr {
        Expr::Nested(inner)
        | Expr::Cast {
            expr: inner,
            data_type: DataType::JSON,
            ..
        } => is_json_aggregate(inner),
        Expr::Subquery(query) => match &mut *query.body {
            SetExpr::Select(select) => match &mut select.projection[..] {
                [SelectItem::UnnamedExpr(only) | SelectItem::ExprWithAlias { expr: only, .. }] => {
                    is_json_aggregate(only)
                }
                _ => false,
            },
            _ => false,
        },
        _ => call_parts(expr).is_some_and(|(name, mut arguments)| {
            match (name.as_str(), &mut arguments[..]) {
                ("to_jsonb", [inner]) => is_json_aggregate(inner),
                _ => matches!(name.as_str(), "list_to_json_array" | "list_to_json_object"),
            }
        }),
    }
}

/// Rewrites `array_agg(x)` as the argument of a JSON function. A list does not record that its elements are JSON, so they
/// are converted before they are collected.
pub(super) fn rewrite_list(argument: &mut Expr) {
    if call_parts(argument)
        .is_some_and(|(name, arguments)| name == "array_agg" && arguments.len() == 1)
    {
        rewrite(argument, "array_agg");
    }
}

pub(super) fn rewrite(expr: &mut Expr, name: &str) {
    let arguments =
        call_parts(expr).map(|(_, arguments)| arguments.into_iter().map(take).collect());
    let (Some(arguments), Expr::Function(function)) = (arguments, &mut *expr) else {
        return;
    };
    let (is_object, is_jsonb) = (name.contains("object"), name.starts_with("jsonb"));
    let (item, joiner) = match (is_object, is_jsonb) {
        (true, _) => ("json_build_object", "list_to_json_object"),
        (false, true) => ("to_jsonb", "list_to_json_array"),
        (false, false) if name == "array_agg" => ("to_json", "list_to_compact_json_array"),
        (false, false) => ("to_json", "list_to_json_array"),
    };
    let mut item = call(item, arguments);
    if !is_object
        && let FunctionArguments::List(list) = &function.args
        && list.duplicate_treatment == Some(DuplicateTreatment::Distinct)
    {
        item = call("json_sort_key", vec![item]);
    }
    collect(function, item);
    *expr = as_json(call(joiner, vec![take(expr)]));
    if is_object && is_jsonb {
        *expr = call("to_jsonb", vec![take(expr)]);
    }
}
