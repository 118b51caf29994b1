//! Adds the implicit casts without which DataFusion rejects an expression before its types are resolved:
//! `active = 'true'`, `at + '1 day'`, `id + '1'`, and `substr` with a SMALLINT.

use std::mem::take;

use arrow::array::ArrayRef;
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr, ExprSchemable as _, cast};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use kalam_sql::functions::Type;
use kalam_sql::functions::operators::is_interval_operand;

use super::functions::date_time::INTERVAL;
use super::functions::scalar_function::{Kernel, strict_cast};
use crate::common::wire_types::wire_type_of;

/// The expression planner that adds the casts. It must precede DataFusion's planners.
#[derive(Debug)]
pub(super) struct ImplicitCasts;

impl ExprPlanner for ImplicitCasts {
    fn plan_binary_op(
        &self,
        mut expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        if let Some(target) = literal_type(&expr.left, &expr.op, &expr.right, schema) {
            expr.left = cast(expr.left, target);
        } else if let Some(target) = literal_type(&expr.right, &expr.op, &expr.left, schema) {
            expr.right = cast(expr.right, target);
        }
        Ok(PlannerResult::Original(expr))
    }

    fn plan_substring(&self, mut args: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        for count in args.iter_mut().skip(1) {
            if !matches!(count, Expr::Literal(..) | Expr::Placeholder(_)) {
                *count = IntegerArgument.call(vec![take(count)]);
            }
        }
        Ok(PlannerResult::Original(args))
    }
}

/// Returns the type as which `operand` is read, if it is a string literal that needs a cast.
fn literal_type(
    operand: &Expr,
    op: &BinaryOperator,
    other: &Expr,
    schema: &DFSchema,
) -> Option<ArrowType> {
    use BinaryOperator as Op;
    let text = operand.as_literal()?.try_as_str()??;
    match op {
        Op::Eq | Op::NotEq => other
            .get_type(schema)
            .ok()
            .filter(|own| *own == ArrowType::Boolean),
        Op::Plus | Op::Minus | Op::Multiply | Op::Divide | Op::Modulo => {
            let other = match other.get_type(schema).ok()? {
                number if number.is_integer() || number.is_floating() => return Some(number),
                ArrowType::Interval(_) | ArrowType::Duration(_) => Type::Interval,
                own => Type::Of(wire_type_of(&own)),
            };
            is_interval_operand(op, text, other).then_some(INTERVAL)
        }
        _ => None,
    }
}

/// The function that widens any integer to BIGINT, and leaves other types unchanged.
#[derive(Debug, PartialEq, Eq, Hash)]
struct IntegerArgument;

impl Kernel for IntegerArgument {
    fn name(&self) -> &'static str {
        "integer_argument"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        Ok(match &types[0] {
            own if own.is_integer() => ArrowType::Int64,
            other => other.clone(),
        })
    }

    fn compute(&self, columns: &[ArrayRef], result: &ArrowType) -> Result<ArrayRef> {
        strict_cast(&columns[0], result)
    }
}
