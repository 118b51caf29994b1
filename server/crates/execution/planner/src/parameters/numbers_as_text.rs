//! Binds a numeric parameter as its digits where it is combined with TEXT, as in `coalesce(name, $1)`. DataFusion infers no
//! type there, and would convert the TEXT to a number. Other uses of the same parameter stay numbers.

use std::iter::once;

use arrow::datatypes::DataType as ArrowType;
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable as _, LogicalPlan, Subquery, lit};
use kalam_link_core::statements::parameter_number;
use kalam_planner_rules::{CHOICE_FUNCTIONS, is_comparison};
use serde_json::Value as Json;

/// The functions whose arguments are elements or arrays of one type.
const ARRAY_FUNCTIONS: [&str; 9] = [
    "make_array",
    "array_append",
    "array_prepend",
    "array_concat",
    "array_has",
    "array_has_all",
    "array_has_any",
    "array_remove",
    "array_replace",
];

/// The functions whose result has only the elements that their arguments provide.
const ARRAY_WRAPPERS: [&str; 3] = ["make_array", "array_compact", "list_argument"];

/// `params` has the value of each placeholder of the plan.
pub(super) fn bind(plan: LogicalPlan, params: &[&Json]) -> Result<LogicalPlan> {
    if !params.iter().any(|json| json.is_number()) {
        return Ok(plan);
    }
    let bound = plan.transform_up_with_subqueries(|node| {
        let is_candidate = |part: &Expr| {
            let mut operands = with_elements(same_type_operands(part), params).into_iter();
            Ok(operands.any(|operand| digits(operand, params).is_some())
                || matches!(part, Expr::InSubquery(test) if selected_digits(&test.subquery, params).is_some()))
        };
        let mut has_candidate = false;
        node.apply_expressions(|expr| {
            has_candidate |= expr.exists(is_candidate)?;
            Ok(TreeNodeRecursion::Continue)
        })?;
        if !has_candidate {
            return Ok(Transformed::no(node));
        }
        let (schema, names) = (merge_schema(&node.inputs()), NamePreserver::new(&node));
        node.map_expressions(|expr| {
            let name = names.save(&expr);
            let bound = expr.transform_up(|part| bind_operands(part, &schema, params))?;
            Ok(bound.update_data(|expr| name.restore(expr)))
        })
    })?;
    Ok(bound.data)
}

fn bind_operands(whole: Expr, schema: &DFSchema, params: &[&Json]) -> Result<Transformed<Expr>> {
    if let Expr::InSubquery(test) = &whole
        && let Some(text) = selected_digits(&test.subquery, params)
        && test.expr.any_column_refs()
        && is_text(&test.expr, schema)
    {
        let compare = if test.negated { Expr::not_eq } else { Expr::eq };
        return Ok(Transformed::yes(compare((*test.expr).clone(), lit(text))));
    }
    let (numbers, mut others): (Vec<&Expr>, Vec<&Expr>) =
        with_elements(same_type_operands(&whole), params)
            .into_iter()
            .partition(|operand| digits(operand, params).is_some());
    others.retain(|operand| !matches!(operand, Expr::Literal(..) | Expr::Placeholder(_)));
    if numbers.is_empty() || others.is_empty() || !others.iter().all(|own| is_text(own, schema)) {
        return Ok(Transformed::no(whole));
    }
    replace_numbers(whole, params)
}

fn replace_numbers(whole: Expr, params: &[&Json]) -> Result<Transformed<Expr>> {
    whole.map_children(|operand| match digits(&operand, params) {
        Some(text) => Ok(Transformed::yes(lit(text))),
        None if wrapped(&operand).is_empty() => Ok(Transformed::no(operand)),
        None => replace_numbers(operand, params),
    })
}

/// Replaces each array that has a numeric parameter, such as `ARRAY[$1]`, with its elements.
fn with_elements<'a>(operands: Vec<&'a Expr>, params: &[&Json]) -> Vec<&'a Expr> {
    let mut all = Vec::with_capacity(operands.len());
    for operand in operands {
        let elements = with_elements(wrapped(operand).iter().collect(), params);
        if elements.iter().any(|own| digits(own, params).is_some()) {
            all.extend(elements);
        } else {
            all.push(operand);
        }
    }
    all
}

/// Returns the arguments of one of the [`ARRAY_WRAPPERS`].
fn wrapped(operand: &Expr) -> &[Expr] {
    match operand {
        Expr::ScalarFunction(call) if ARRAY_WRAPPERS.contains(&call.name()) => &call.args,
        _ => &[],
    }
}

/// Returns the operands of `whole` that must have the same type, unless DataFusion infers that type.
fn same_type_operands(whole: &Expr) -> Vec<&Expr> {
    match whole {
        Expr::BinaryExpr(test) if is_comparison(test.op) => {
            let sides = [&*test.left, &*test.right];
            // The comparisons that replace `$1 IN (name)` are made after the inference.
            let is_inferred = (sides.iter()).any(
                |own| matches!(own, Expr::Placeholder(parameter) if parameter.field.is_some()),
            );
            Vec::from_iter(sides.into_iter().filter(|_| !is_inferred))
        }
        Expr::Between(test) => vec![&*test.expr, &*test.low, &*test.high],
        Expr::InList(test) => once(&*test.expr).chain(&test.list).collect(),
        Expr::ScalarFunction(call)
            if CHOICE_FUNCTIONS.contains(&call.name())
                || ARRAY_FUNCTIONS.contains(&call.name()) =>
        {
            call.args.iter().collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the digits of an operand that is a numeric parameter, also in the form `(SELECT $1)`.
fn digits(operand: &Expr, params: &[&Json]) -> Option<String> {
    match operand {
        Expr::Placeholder(parameter) => {
            let json = params.get(parameter_number(&parameter.id)?.checked_sub(1)?)?;
            json.is_number().then(|| json.to_string())
        }
        Expr::ScalarSubquery(query) => selected_digits(query, params),
        _ => None,
    }
}

fn selected_digits(query: &Subquery, params: &[&Json]) -> Option<String> {
    let LogicalPlan::Projection(select) = &*query.subquery else {
        return None;
    };
    let has_one_row =
        matches!(&*select.input, LogicalPlan::EmptyRelation(own) if own.produce_one_row);
    digits(select.expr.first().filter(|_| has_one_row)?, params)
}

/// Returns whether an operand is TEXT or an array of TEXT. Until binding, a function of parameters alone has a default type.
fn is_text(operand: &Expr, schema: &DFSchema) -> bool {
    let has_parameter = operand.exists(|part| Ok(matches!(part, Expr::Placeholder(_))));
    let is_final = !has_parameter.unwrap_or(true) || operand.any_column_refs();
    is_final
        && match operand.get_type(schema) {
            Ok(ArrowType::List(item)) => item.data_type().is_string(),
            other => other.is_ok_and(|own| own.is_string()),
        }
}
