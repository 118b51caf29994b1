//! Adds the implicit casts without which DataFusion rejects an expression before its types are resolved:
//! `active = 'true'`, `at + '1 day'`, `id + '1'`, and `substr` with a SMALLINT.

use std::mem::take;

use arrow::array::ArrayRef;
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr, ExprSchemable as _, cast, lit};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use kalam_arrow_results::wire_type_of;
use kalam_sql::functions::Type;
use kalam_sql::functions::operators::is_interval_operand;

use super::functions::date_time::INTERVAL;
use super::functions::scalar_function::{Kernel, strict_cast};
use crate::common::scalar_values::decimal_scalar;
use crate::limits::cancellation;

/// The expression planner that adds the casts. It must precede DataFusion's planners.
#[derive(Debug)]
pub(super) struct ImplicitCasts;

impl ExprPlanner for ImplicitCasts {
    fn plan_binary_op(
        &self,
        mut expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        // DataFusion calls this for every operator, and does not check for cancellation itself.
        cancellation::check()?;
        if let Some(typed) = typed_literal(&expr.left, &expr.op, &expr.right, schema) {
            expr.left = typed;
        } else if let Some(typed) = typed_literal(&expr.right, &expr.op, &expr.left, schema) {
            expr.right = typed;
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

/// Returns the replacement of `operand`, if it is a literal that takes its type from the operator and the `other` operand.
fn typed_literal(
    operand: &Expr,
    op: &BinaryOperator,
    other: &Expr,
    schema: &DFSchema,
) -> Option<Expr> {
    use BinaryOperator as Op;
    let other_type = || other.get_type(schema).ok();
    if *op == Op::StringConcat && matches!(operand, Expr::Literal(ScalarValue::Null, _)) {
        let is_printed =
            |own: ArrowType| own.is_null() || own.is_primitive() || own == ArrowType::Boolean;
        return other_type()
            .is_some_and(is_printed)
            .then(|| lit(ScalarValue::Utf8(None)));
    }
    let text = operand.as_literal()?.try_as_str()??;
    match op {
        Op::Eq | Op::NotEq | Op::Lt | Op::LtEq | Op::Gt | Op::GtEq => match other_type()? {
            ArrowType::Boolean => Some(cast(lit(text), ArrowType::Boolean)),
            ArrowType::Interval(_) | ArrowType::Duration(_) => Some(cast(lit(text), INTERVAL)),
            _ => None,
        },
        Op::StringConcat if text.starts_with("\\x") && other_type()? == ArrowType::Binary => {
            kalam_sql::bytea::parse(text).map(|bytes| lit(ScalarValue::Binary(Some(bytes))))
        }
        Op::Plus | Op::Minus | Op::Multiply | Op::Divide | Op::Modulo => {
            arithmetic_operand(text, op, other_type()?)
        }
        _ => None,
    }
}

fn arithmetic_operand(text: &str, op: &BinaryOperator, other: ArrowType) -> Option<Expr> {
    let other_type = match &other {
        ArrowType::Decimal128(..) => return Some(lit(decimal_scalar(text.trim().parse().ok()?))),
        ArrowType::Interval(_) | ArrowType::Duration(_) => Type::Interval,
        own => Type::Of(wire_type_of(own)),
    };
    if is_interval_operand(op, text, other_type) {
        return Some(cast(lit(text), INTERVAL));
    }
    let has_same_type = other.is_numeric() || (other.is_temporal() && *op == BinaryOperator::Minus);
    has_same_type.then(|| cast(lit(text), other))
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
