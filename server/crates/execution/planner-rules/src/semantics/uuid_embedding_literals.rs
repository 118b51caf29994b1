//! Normalizes string literals that are compared or combined with UUID and EMBEDDING columns.
//!
//! DataFusion sees a UUID as a lower-case string. Without this pass, a comparison with an upper-case UUID would
//! silently be false. The pass also replaces casts to UUID, JSON and EMBEDDING with functions that validate their
//! input.

use arrow::datatypes::Field as ArrowField;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{DFSchema, DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    Between, BinaryExpr, Cast, Expr, ExprSchemable as _, LogicalPlan, TryCast,
};
use kalam_arrow_results::wire_type;
use kalam_link_core::DataType;
use kalam_link_core::Value;
use kalam_link_core::cell::{UuidText, parse_uuid, value_from_cell};

use super::functions::scalar_function::{Kernel as _, sql_error};
use super::functions::vectors::VectorArgument;
use super::numeric_casts::OnCastFailure;
use super::uuid_json_casts::validating_cast;
use crate::common::plan_inspection::is_comparison;
use crate::common::preserve_column_names::rewrite_expressions;
use crate::common::scalar_values::embedding_scalar;
use crate::limits::cancellation;

/// Functions that return one of their arguments.
pub const CHOICE_FUNCTIONS: [&str; 5] = ["coalesce", "nullif", "nvl", "greatest", "least"];

/// The maximum number of characters of a malformed string that an error quotes.
const SHOWN_CHARS_MAX: usize = 60;

/// The longest IN list whose parameters are compared one by one, each in its own type. A longer list becomes a list of
/// literals when its parameters are bound.
const COMPARED_PARAMETERS_MAX: usize = 100;

/// Rewrites the literals of a plan whose types are not resolved yet.
pub fn normalize_literals(plan: LogicalPlan) -> Result<LogicalPlan> {
    Ok(plan.transform_up_with_subqueries(rewrite_node)?.data)
}

fn rewrite_node(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    if plan.inputs().is_empty() && !matches!(plan, LogicalPlan::Values(_)) {
        return Ok(Transformed::no(plan));
    }
    cancellation::check()?;
    let schema = merge_schema(&plan.inputs());
    let plan = rewrite_expressions(plan, |expr| {
        expr.transform_up(|part| rewrite(part, &schema))
    })?;
    if plan.transformed {
        plan.map_data(LogicalPlan::recompute_schema)
    } else {
        Ok(plan)
    }
}

fn rewrite(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    cancellation::check()?;
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_comparison(op) => {
            let (mut left, mut right) = (left, right);
            let changed = normalize_literal(&mut left, &right, schema)?
                | normalize_literal(&mut right, &left, schema)?;
            let expr = Expr::BinaryExpr(BinaryExpr { left, op, right });
            Ok(Transformed::new_transformed(expr, changed))
        }
        Expr::InList(InList {
            expr,
            mut list,
            negated,
        }) => {
            let mut changed = false;
            for item in &mut list {
                changed |= normalize_literal(item, &expr, schema)?;
            }
            let is_constant = |item: &Expr| match item {
                Expr::Placeholder(_) => list.len() > COMPARED_PARAMETERS_MAX,
                other => matches!(other, Expr::Literal(..)),
            };
            if !list.iter().all(is_constant) {
                return Ok(Transformed::yes(one_of(&expr, list, negated)));
            }
            Ok(Transformed::new_transformed(
                Expr::InList(InList {
                    expr,
                    list,
                    negated,
                }),
                changed,
            ))
        }
        Expr::Between(Between {
            expr,
            negated,
            mut low,
            mut high,
        }) => {
            let changed = normalize_literal(&mut low, &expr, schema)?
                | normalize_literal(&mut high, &expr, schema)?;
            Ok(Transformed::new_transformed(
                Expr::Between(Between {
                    expr,
                    negated,
                    low,
                    high,
                }),
                changed,
            ))
        }
        Expr::ScalarFunction(mut call) if CHOICE_FUNCTIONS.contains(&call.name()) => {
            let mut operands: Vec<&mut Expr> = call.args.iter_mut().collect();
            let changed = normalize_alternatives(&mut operands, schema)?;
            Ok(Transformed::new_transformed(
                Expr::ScalarFunction(call),
                changed,
            ))
        }
        Expr::Case(mut case) => {
            let results = case.when_then_expr.iter_mut().map(|(_, then)| &mut **then);
            let mut operands: Vec<&mut Expr> =
                results.chain(case.else_expr.as_deref_mut()).collect();
            let changed = normalize_alternatives(&mut operands, schema)?;
            Ok(Transformed::new_transformed(Expr::Case(case), changed))
        }
        Expr::Cast(Cast { expr, field }) if needs_validation(&expr, &field, schema) => {
            let text = validating_cast(*expr, wire_type(&field), OnCastFailure::Error);
            Ok(Transformed::yes(text))
        }
        Expr::Cast(Cast { expr, field })
            if matches!(wire_type(&field), DataType::Embedding(_))
                && expr.get_type(schema).is_ok_and(|own| own.is_string()) =>
        {
            let expr = Box::new(VectorArgument.call(vec![*expr]));
            Ok(Transformed::yes(Expr::Cast(Cast { expr, field })))
        }
        Expr::TryCast(TryCast { expr, field }) if needs_validation(&expr, &field, schema) => {
            let text = validating_cast(*expr, wire_type(&field), OnCastFailure::Null);
            Ok(Transformed::yes(text))
        }
        other => Ok(Transformed::no(other)),
    }
}

/// Returns whether a cast to the type of `target` must be replaced by a validating function.
fn needs_validation(expr: &Expr, target: &ArrowField, schema: &DFSchema) -> bool {
    let (is_string, target) = (target.data_type().is_string(), wire_type(target));
    is_string
        && matches!(target, DataType::Uuid | DataType::Json)
        && column_type(expr, schema) != Some(target)
}

/// Returns the same error that evaluation without the planner returns for a malformed value.
pub(super) fn invalid(text: &str, data_type: DataType) -> DataFusionError {
    let shown = text.chars().take(SHOWN_CHARS_MAX).collect();
    sql_error(kalam_sql::Error::InvalidValue { shown, data_type })
}

/// Normalizes the literals among alternatives, such as the arguments of `coalesce`, to the type of the other
/// alternatives.
fn normalize_alternatives(operands: &mut [&mut Expr], schema: &DFSchema) -> Result<bool> {
    let typed = operands
        .iter()
        .find(|operand| column_type(operand, schema).is_some_and(needs_normalization))
        .map(|operand| (**operand).clone());
    let Some(typed) = typed else {
        return Ok(false);
    };
    let mut changed = false;
    for operand in operands {
        if matches!(operand, Expr::Literal(ScalarValue::Utf8(Some(_)), _)) {
            changed |= normalize_literal(operand, &typed, schema)?;
        }
    }
    Ok(changed)
}

/// Returns whether a string must be normalized to represent a value of this type.
fn needs_normalization(data_type: DataType) -> bool {
    matches!(data_type, DataType::Uuid | DataType::Embedding(_))
}

/// Rewrites an `IN` list with non-literal items into comparisons, because DataFusion can overlook that an item is NULL.
fn one_of(expr: &Expr, list: Vec<Expr>, negated: bool) -> Expr {
    let mut tests = Vec::from_iter(list.into_iter().map(|item| expr.clone().eq(item)));
    // The tree is balanced, because planning a chain takes quadratic time.
    while tests.len() > 1 {
        let mut rest = std::mem::take(&mut tests).into_iter();
        while let Some(left) = rest.next() {
            tests.push(rest.next().into_iter().fold(left, Expr::or));
        }
    }
    let any = tests
        .pop()
        .unwrap_or_else(|| datafusion::prelude::lit(false));
    if negated { !any } else { any }
}

/// Normalizes the literal `expr` to the type of `other`, and returns whether it did.
fn normalize_literal(expr: &mut Expr, other: &Expr, schema: &DFSchema) -> Result<bool> {
    let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = expr else {
        return Ok(false);
    };
    let normalized = match column_type(other, schema) {
        Some(DataType::Uuid) => match parse_uuid(text) {
            Some(bytes) => ScalarValue::Utf8(Some(UuidText(&bytes).to_string())),
            None => return Err(invalid(text, DataType::Uuid)),
        },
        Some(data_type @ DataType::Embedding(_)) => {
            match value_from_cell(&serde_json::Value::String(text.clone()), data_type) {
                Ok(Value::Embedding(floats)) => embedding_scalar(&floats),
                _ => return Err(invalid(text, data_type)),
            }
        }
        _ => return Ok(false),
    };
    *expr = Expr::Literal(normalized, None);
    Ok(true)
}

/// Returns the KalamDB type of `expr` if it returns the values of a column, possibly through an alias or as one of
/// several alternatives.
fn column_type(expr: &Expr, schema: &DFSchema) -> Option<DataType> {
    // These expressions have the type of their operands, but their fields lack the metadata.
    let among = |operands: &mut dyn Iterator<Item = &Expr>| {
        operands
            .filter_map(|operand| column_type(operand, schema))
            .find(|data_type| needs_normalization(*data_type))
    };
    match expr {
        Expr::ScalarFunction(call) if CHOICE_FUNCTIONS.contains(&call.name()) => {
            among(&mut call.args.iter())
        }
        Expr::Case(case) => {
            let results = case.when_then_expr.iter().map(|(_, then)| &**then);
            among(&mut results.chain(case.else_expr.as_deref()))
        }
        Expr::Column(_)
        | Expr::Alias(_)
        | Expr::Cast(_)
        | Expr::ScalarFunction(_)
        | Expr::ScalarSubquery(_) => {
            let (_, field) = expr.to_field(schema).ok()?;
            Some(wire_type(&field).value_type())
        }
        _ => None,
    }
}
