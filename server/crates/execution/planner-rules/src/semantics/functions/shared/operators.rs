//! Plans the operators that DataFusion lacks as calls of shared functions: those on JSON, and the multiplication and
//! division of intervals.

use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr, ExprSchemable as _, Operator};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use kalam_link_core::DataType;
use kalam_sql::functions::{Type, operators};

use super::columns::type_of;
use super::{holds_json, scalar_function};

/// The expression planner for these operators.
#[derive(Debug)]
pub(crate) struct SharedOperators;

impl ExprPlanner for SharedOperators {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        use BinaryOperator as Op;
        let ty = |side: &Expr| {
            // A product of an interval would be a call, and computing the type of a long chain of operators is slow.
            if matches!(side, Expr::BinaryExpr(inner) if matches!(inner.op, Operator::Multiply | Operator::Divide))
            {
                return Type::Unknown;
            }
            let field = side.to_field(schema).ok();
            field
                .and_then(|(_, field)| type_of(&field))
                .unwrap_or(Type::Unknown)
        };
        let (left, right) = match &expr.op {
            Op::Multiply | Op::Divide => (ty(&expr.left), ty(&expr.right)),
            Op::Minus if will_hold_json(&expr.left, schema) => {
                (Type::Of(DataType::Json), Type::Unknown)
            }
            Op::HashArrow
            | Op::HashLongArrow
            | Op::HashMinus
            | Op::AtArrow
            | Op::ArrowAt
            | Op::Question
            | Op::QuestionPipe
            | Op::QuestionAnd => (Type::Unknown, Type::Unknown),
            _ => return Ok(PlannerResult::Original(expr)),
        };
        Ok(match operators::binary(&expr.op, left, right) {
            Some(function) => {
                PlannerResult::Planned(scalar_function(function).call(vec![expr.left, expr.right]))
            }
            None => PlannerResult::Original(expr),
        })
    }
}

/// Also recognises `j || …`, which becomes JSON only when its types are resolved.
fn will_hold_json(expr: &Expr, schema: &DFSchema) -> bool {
    match expr {
        Expr::BinaryExpr(binary) if binary.op == Operator::StringConcat => {
            will_hold_json(&binary.right, schema) || will_hold_json(&binary.left, schema)
        }
        _ => holds_json(expr, schema),
    }
}
