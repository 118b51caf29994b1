//! Compares, sorts and groups JSON by value. DataFusion sees strings, for which `10` is less than `9` and `[1, 2]` differs
//! from `[1,2]`, so each such use of a JSON value is replaced with its order key. Intervals are grouped in the same way.

use std::mem::take;
use std::sync::Arc;

use arrow::datatypes::DataType as ArrowType;
use datafusion::common::tree_node::TreeNode as _;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::functions_aggregate::expr_fn::min;
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{Aggregate, Distinct, Expr, LogicalPlan, Projection, ident, lit};
use kalam_arrow_results::wire_type;
use kalam_link_core::DataType;
use kalam_sql::expr_tree::Origin;
use kalam_sql::functions::enums::ENUM_POSITION;
use kalam_sql::functions::{JSON_ORDER_KEY, json_choice};

use super::operand::{Operand, TypeInfo};
use crate::error::Error;
use crate::semantics::enum_order::SELECTORS;
use crate::semantics::functions::shared::{choices, holds_json, scalar_function};
use crate::semantics::interval_comparison::length_of;
use crate::semantics::numeric_casts::OnCastFailure;
use crate::semantics::uuid_json_casts::validating_cast;

/// Returns whether a resolved plan sorts rows by a JSON value or an enum, whose order is not that of its text.
#[must_use]
pub fn sorts_json(plan: &LogicalPlan) -> bool {
    let found = plan.exists(|node| {
        let terms = match node {
            LogicalPlan::Sort(sort) => &sort.expr[..],
            LogicalPlan::Distinct(Distinct::On(on)) => on.sort_expr.as_deref().unwrap_or_default(),
            _ => &[],
        };
        let is_position = |key: &Expr| matches!(key, Expr::ScalarFunction(call) if call.name() == ENUM_POSITION.name());
Ok(terms.iter().any(|term| is_order_key(&term.expr) || is_position(&term.expr)))
    });
    found.expect("the visitor does not fail")
}

fn is_order_key(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if call.name() == JSON_ORDER_KEY.name())
}

/// Returns whether a string expression holds JSON. `inherited` is the origin of its column, subquery or operands.
pub(super) fn is_json(expr: &Expr, inherited: Option<Origin>, schema: &DFSchema) -> bool {
    match expr {
        Expr::Literal(..) => false,
        Expr::Alias(_) => inherited == Some(Origin::Json),
        Expr::Column(_) | Expr::OuterReferenceColumn(..) | Expr::ScalarSubquery(_)
            if inherited == Some(Origin::Json) =>
        {
            true
        }
        _ => holds_json(expr, schema),
    }
}

/// Returns whether an expression returns one of its operands that hold JSON, or an element of one, as in `(array_agg(tags))[1]`.
pub(super) fn selects_json(expr: &Expr, parts: &[TypeInfo]) -> bool {
    let is_json = |part: &TypeInfo| part.origin <= Origin::Json;
    let selects = |name: &str| SELECTORS.contains(&name) && parts.first().is_some_and(is_json);
    match (choices(expr), expr) {
        (Some(choices), _) => {
            let mut pairs = choices.iter().zip(parts);
            parts.iter().any(is_json)
                && pairs.all(|(choice, part)| is_json(part) || matches!(choice, Expr::Literal(..)))
        }
        (_, Expr::ScalarFunction(call)) => selects(call.name()),
        (_, Expr::AggregateFunction(call)) => selects(call.func.name()),
        (_, Expr::WindowFunction(call)) => selects(call.fun.name()),
        _ => false,
    }
}

/// Returns whether the strings of a list hold JSON. `inherited` is as in [`is_json`].
pub(super) fn is_json_list(expr: &Expr, inherited: Option<Origin>, parts: &[TypeInfo]) -> bool {
    let has_list = parts.iter().any(|part| part.origin == Origin::JsonList);
    let converts = matches!(expr, Expr::ScalarFunction(call) if call.name() != "make_array");
    inherited.is_some_and(|origin| has_list || (!converts && origin <= Origin::Json))
}

/// Replaces compared strings with their order keys, if one of them holds JSON.
pub(super) fn compare_by_value(operands: &mut [Operand<'_>]) {
    if are_compared_as_json(operands.iter().map(|operand| &*operand.typed)) {
        for operand in operands {
            operand.typed.origin = Origin::Plain;
            operand.wrap(ArrowType::Utf8, order_key);
        }
    }
}

/// Rejects the aggregates of JSON that PostgreSQL lacks and DataFusion would compute from the text.
pub(super) fn check_aggregate(expr: &Expr, parts: &[TypeInfo]) -> Result<()> {
    let (name, is_distinct_window) = match expr {
        Expr::AggregateFunction(call) => (call.func.name(), false),
        Expr::WindowFunction(call) => (call.fun.name(), call.params.distinct),
        _ => return Ok(()),
    };
    let (what, hint) = match name {
        _ if parts.first().is_none_or(|own| own.origin != Origin::Json) => return Ok(()),
        "min" | "max" => (
            format!("`{name}` of JSON"),
            "cast the value, as in max((j ->> 'n')::numeric) or max(j::text), or use any_value(j)",
        ),
        "array_agg" | "string_agg" if is_distinct_window => (
            "collecting DISTINCT values as JSON in a window".to_owned(),
            "compute the aggregate with GROUP BY, and join its result",
        ),
        _ => return Ok(()),
    };
    Err(Error::unsupported_with_hint(what, hint).external())
}

/// Rewrites the JSON values that a function call compares, sorts or partitions by. `parts` describes all of its children.
pub(super) fn resolve_call_keys(expr: &mut Expr, parts: &[TypeInfo]) {
    let (keys, first): (Vec<&mut Expr>, usize) = match expr {
        Expr::ScalarFunction(call) if are_compared_as_json(parts.iter()) => {
            if let Some(choice) = json_choice(call.name()) {
                call.func = Arc::new(scalar_function(choice));
            }
            return;
        }
        Expr::AggregateFunction(call)
            if counts_distinct(call.func.name(), call.params.distinct) =>
        {
            (call.params.args.iter_mut().collect(), 0)
        }
        Expr::AggregateFunction(call) => {
            let first = parts.len() - call.params.order_by.len();
            (
                call.params
                    .order_by
                    .iter_mut()
                    .map(|term| &mut term.expr)
                    .collect(),
                first,
            )
        }
        Expr::WindowFunction(call) => {
            let first = match counts_distinct(call.fun.name(), call.params.distinct) {
                true => 0,
                false => call.params.args.len(),
            };
            let params = &mut call.params;
            let order = params.order_by.iter_mut().map(|term| &mut term.expr);
            let keys = params.args[first..]
                .iter_mut()
                .chain(&mut params.partition_by);
            (keys.chain(order).collect(), first)
        }
        _ => return,
    };
    for (key, typed) in keys.into_iter().zip(&parts[first..]) {
        if typed.origin == Origin::Json {
            *key = order_key(take(key));
        }
    }
}

fn counts_distinct(function: &str, is_distinct: bool) -> bool {
    function == "approx_distinct" || (is_distinct && function == "count")
}

/// Rewrites the JSON values that a plan node sorts or groups by. `json` has the node's expressions that hold JSON, and
/// `origins` describes its output.
pub(super) fn resolve_node_keys(
    mut plan: LogicalPlan,
    json: &[Expr],
    origins: &[Origin],
) -> Result<LogicalPlan> {
    let keys: Vec<&mut Expr> = match &mut plan {
        LogicalPlan::Sort(sort) => sort.expr.iter_mut().map(|term| &mut term.expr).collect(),
        LogicalPlan::Distinct(Distinct::On(on)) => {
            let order = on.sort_expr.iter_mut().flatten().map(|term| &mut term.expr);
            on.on_expr.iter_mut().chain(order).collect()
        }
        LogicalPlan::Distinct(Distinct::All(input)) if has_keys(input.schema(), origins) => {
            let columns = input.schema().columns().into_iter().map(Expr::Column);
            return group_by_value(
                Aggregate::try_new(Arc::clone(input), columns.collect(), Vec::new())?,
                origins,
            );
        }
        LogicalPlan::Aggregate(aggregate) => {
            let key_count = grouping_set_to_exprlist(&aggregate.group_expr)?.len();
            if has_keys(&aggregate.schema, &origins[..key_count]) {
                return group_by_value(aggregate.clone(), origins);
            }
            Vec::new()
        }
        _ => Vec::new(),
    };
    for key in keys {
        let value = key.clone().unalias();
        if json.contains(&value) {
            *key = order_key(value);
        }
    }
    Ok(plan)
}

/// Returns the function that computes the key of a column whose equal values can differ: JSON, or an interval.
fn key_function(schema: &DFSchema, origins: &[Origin], index: usize) -> Option<fn(Expr) -> Expr> {
    match (origins[index], schema.field(index).data_type()) {
        (Origin::Json, _) => Some(order_key),
        (_, ArrowType::Interval(_)) => Some(length_of),
        _ => None,
    }
}

fn has_keys(schema: &DFSchema, origins: &[Origin]) -> bool {
    (0..origins.len()).any(|index| key_function(schema, origins, index).is_some())
}

/// Groups by the keys of the JSON values and intervals. Each group returns the smallest of its forms, so that the result does not
/// depend on the order of the rows.
fn group_by_value(mut aggregate: Aggregate, origins: &[Origin]) -> Result<LogicalPlan> {
    if matches!(aggregate.group_expr[..], [Expr::GroupingSet(_)]) {
        let what = "JSON or an interval in ROLLUP, CUBE or GROUPING SETS";
        let hint = "cast the value to TEXT, or combine one query per grouping with UNION ALL";
        return Err(Error::unsupported_with_hint(what, hint).external());
    }
    // The output has only one column for a repeated key.
    let keys = grouping_set_to_exprlist(&aggregate.group_expr)?;
    aggregate.group_expr = keys.into_iter().cloned().collect();
    let mut outputs = Vec::from_iter(aggregate.schema.columns().into_iter().map(Expr::Column));
    // `grouping` would not find a replaced key. Without grouping sets, its result is 0.
    for (index, call) in (aggregate.group_expr.len()..).zip(take(&mut aggregate.aggr_expr)) {
        if is_grouping_of(&call, &aggregate.group_expr) {
            let (table, field) = aggregate.schema.qualified_field(index);
            let zero = lit(ScalarValue::new_zero(field.data_type())?);
            outputs[index] = zero.alias_qualified(table.cloned(), field.name());
        } else {
            aggregate.aggr_expr.push(call);
        }
    }
    for (index, key) in aggregate.group_expr.iter_mut().enumerate() {
        let Some(key_of) = key_function(&aggregate.schema, origins, index) else {
            continue;
        };
        let (value, name) = (take(key).unalias(), format!("_json_text_{index}"));
        *key = key_of(value.clone()).alias(format!("_json_key_{index}"));
        aggregate.aggr_expr.push(min(value).alias(&name));
        let (table, field) = aggregate.schema.qualified_field(index);
        let output = match wire_type(field) {
            own @ (DataType::Json | DataType::File) => {
                validating_cast(ident(name), own, OnCastFailure::Error)
            }
            _ => ident(name),
        };
        outputs[index] = output.alias_qualified(table.cloned(), field.name());
    }
    let grouped = Aggregate::try_new(aggregate.input, aggregate.group_expr, aggregate.aggr_expr)?;
    Projection::try_new(outputs, Arc::new(LogicalPlan::Aggregate(grouped)))
        .map(LogicalPlan::Projection)
}

/// Returns whether an aggregate is a valid call of `grouping`, whose arguments must be keys.
fn is_grouping_of(aggregate: &Expr, keys: &[Expr]) -> bool {
    let is_key = |argument: &Expr| keys.iter().any(|key| key.clone().unalias() == *argument);
    matches!(aggregate.clone().unalias(), Expr::AggregateFunction(call)
        if call.func.name() == "grouping" && call.params.args.iter().all(is_key))
}

fn are_compared_as_json<'a>(mut operands: impl Iterator<Item = &'a TypeInfo> + Clone) -> bool {
    operands.clone().any(|typed| typed.origin == Origin::Json)
        && operands.all(|typed| typed.data_type.is_string() || typed.data_type.is_null())
}

fn order_key(value: Expr) -> Expr {
    scalar_function(&JSON_ORDER_KEY).call(vec![value])
}
