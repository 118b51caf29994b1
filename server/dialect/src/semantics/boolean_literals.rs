//! Lets a boolean be compared with a string literal, as in `active = 'true'`. DataFusion rejects the comparison.

use std::mem::take;

use arrow::datatypes::DataType as ArrowType;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr, ExprSchemable as _, cast};
use datafusion::sql::sqlparser::ast::BinaryOperator;

/// The expression planner that casts the literal.
#[derive(Debug)]
pub(super) struct BooleanLiterals;

impl ExprPlanner for BooleanLiterals {
    fn plan_binary_op(
        &self,
        mut expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        if matches!(expr.op, BinaryOperator::Eq | BinaryOperator::NotEq) {
            cast_if_compared_with_boolean(&mut expr.left, &expr.right, schema);
            cast_if_compared_with_boolean(&mut expr.right, &expr.left, schema);
        }
        Ok(PlannerResult::Original(expr))
    }
}

fn cast_if_compared_with_boolean(operand: &mut Expr, other: &Expr, schema: &DFSchema) {
    if matches!(operand, Expr::Literal(ScalarValue::Utf8(_), _))
        && other
            .get_type(schema)
            .is_ok_and(|own| own == ArrowType::Boolean)
    {
        *operand = cast(take(operand), ArrowType::Boolean);
    }
}
