//! Rewrites calls of PostgreSQL's functions that DataFusion can express with its own functions and operators.

use std::borrow::Cow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DataType, Expr, Function, Ident, OrderBySort, Value, WindowFrameBound,
    WindowType,
};
use kalam_sql::functions::syntax;
use kalam_sql::set_function::ROW_FUNCTIONS;
use kalam_sql::walk;

use super::expression_builders::{as_json, binary, call, call_parts, cast, collect, take};
use super::json_aggregates::{self, JSON_AGGREGATES, is_json_aggregate};
use super::whole_rows::takes_rows;
use crate::error::Error;

/// Returns whether `name` is a function that is not an aggregate, and that is rewritten instead of being registered.
#[must_use]
pub fn is_rewritten_scalar(name: &str) -> bool {
    matches!(name, "mod" | "ceiling" | "regexp_split_to_array") || ROW_FUNCTIONS.contains(&name)
}

/// Returns the names of all functions that are rewritten instead of being registered.
pub(crate) fn rewritten_names() -> impl Iterator<Item = &'static str> {
    let others = [
        "mod",
        "ceiling",
        "variance",
        "every",
        "mode",
        "regexp_split_to_array",
    ];
    others
        .into_iter()
        .chain(ROW_FUNCTIONS)
        .chain(JSON_AGGREGATES)
}

/// Rewrites one expression whose children have already been rewritten.
pub(super) fn rewrite(expr: &mut Expr) -> Result<(), Error> {
    if let Some((name, arguments)) = syntax::rewritten_call(expr) {
        let arguments = arguments.into_iter().map(Cow::into_owned).collect();
        *expr = call(name, arguments);
        return Ok(());
    }
    let Some((name, mut arguments)) = call_parts(expr) else {
        return Ok(());
    };
    match (name.as_str(), &mut arguments[..]) {
        ("mod", [left, right]) => *expr = binary(take(left), BinaryOperator::Modulo, take(right)),
        ("coalesce", [first, ..]) => {
            let is_json = is_json_aggregate(first);
            let choice = take(expr);
            *expr = if is_json { as_json(choice) } else { choice };
        }
        ("ceiling", _) => rename(expr, "ceil"),
        ("regexp_split_to_array", [_, _] | [_, _, _]) => {
            rename(expr, "regexp_split_to_json");
            *expr = call("json_array_to_text_list", vec![take(expr)]);
        }
        ("array_dims", [_]) => {
            rename(expr, "list_dims");
            let text = |text: &str| Expr::value(Value::SingleQuotedString(text.to_owned()));
            let lengths = call("array_to_string", vec![take(expr), text("][1:")]);
            let concat = |left, right| binary(left, BinaryOperator::StringConcat, right);
            *expr = Expr::Nested(Box::new(concat(concat(text("[1:"), lengths), text("]"))));
        }
        ("string_agg", [_, _]) => string_agg(expr),
        ("variance", _) => rename(expr, "var_samp"),
        ("every", _) => rename(expr, "bool_and"),
        ("mode", []) => mode(expr)?,
        ("json_agg" | "jsonb_agg", [_]) | ("json_object_agg" | "jsonb_object_agg", [_, _]) => {
            json_aggregates::rewrite(expr, &name)
        }
        ("mod" | "mode" | "regexp_split_to_array", _) => {
            return Err(argument_count(&name, arguments.len()));
        }
        _ if is_row_function(&name) => {
            let what = format!("`{name}` in this position");
            let hint =
                "call it in FROM or in the select list of a subquery, and use that column here";
            return Err(Error::unsupported_with_hint(what, hint));
        }
        _ if JSON_AGGREGATES.contains(&name.as_str()) => {
            return Err(argument_count(&name, arguments.len()));
        }
        (_, arguments) if takes_rows(&name) => {
            arguments
                .iter_mut()
                .for_each(|argument| json_aggregates::rewrite_list(argument));
        }
        _ => {}
    }
    Ok(())
}

fn argument_count(function: &str, given: usize) -> Error {
    let function = function.to_owned();
    kalam_sql::Error::ArgumentCount { function, given }.into()
}

fn rename(expr: &mut Expr, name: &str) {
    if let Expr::Function(function) = expr {
        function.name = Ident::new(name).into();
    }
}

/// Rewrites `string_agg` as `array_agg` if its delimiter reads a column or the start of its frame moves, which DataFusion rejects.
fn string_agg(expr: &mut Expr) {
    let is_sliding = matches!(expr, Expr::Function(Function { over: Some(WindowType::WindowSpec(window)), .. })
        if window.window_frame.as_ref().is_some_and(|frame| frame.start_bound != WindowFrameBound::Preceding(None)));
    let is_name = |part: &Expr| matches!(part, Expr::Identifier(_) | Expr::CompoundIdentifier(_));
    let Some((_, pair)) =
        call_parts(expr).filter(|(_, pair)| is_sliding || walk::any_expression(&*pair[1], is_name))
    else {
        return;
    };
    let pair = pair
        .into_iter()
        .map(|part| cast(take(part), DataType::Text))
        .collect();
    if let Expr::Function(function) = expr {
        collect(function, call("make_array", pair));
    }
    *expr = call("list_join_delimited", vec![take(expr)]);
}

/// Rewrites `mode() WITHIN GROUP (ORDER BY x)`.
fn mode(expr: &mut Expr) -> Result<(), Error> {
    let Expr::Function(function) = expr else {
        return Ok(());
    };
    let Ok([key]) = <[_; 1]>::try_from(std::mem::take(&mut function.within_group)) else {
        return Err(Error::Plan {
            message: "mode() needs WITHIN GROUP (ORDER BY …) with one sort key".to_owned(),
        });
    };
    let descending = Expr::value(Value::Boolean(key.options.sort == Some(OrderBySort::Desc)));
    collect(function, key.expr);
    *expr = call("array_most_frequent", vec![take(expr), descending]);
    Ok(())
}

pub(super) fn is_row_function(name: &str) -> bool {
    ROW_FUNCTIONS.contains(&name)
}
