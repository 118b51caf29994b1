//! Plans subscripts and the containment operators on arrays. In DataFusion, a negative subscript counts from the end,
//! and an array can contain NULL in the sense of `@>`.

use std::mem::take;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _};
use arrow::datatypes::{DataType as ArrowType, Int64Type};
use datafusion::common::{DFSchema, Result, ScalarValue, plan_err};
use datafusion::functions_nested::array_has::{array_has_all_udf, array_has_any_udf};
use datafusion::functions_nested::expr_fn::{array_compact, array_element};
use datafusion::logical_expr::planner::{
    ExprPlanner, PlannerResult, RawBinaryExpr, RawFieldAccessExpr,
};
use datafusion::logical_expr::{Expr, ExprSchemable as _, GetFieldAccess, lit};
use datafusion::sql::sqlparser::ast::BinaryOperator::{ArrowAt, AtArrow, PGOverlap};

use super::arrays::corrected;
use super::scalar_function::{Kernel, single_argument, strict_cast};

/// The expression planner for arrays. It must come before DataFusion's planners.
#[derive(Debug)]
pub(super) struct ArrayOperators;

impl ExprPlanner for ArrayOperators {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        let has_arrays = || is_array(&expr.left, schema) && is_array(&expr.right, schema);
        if !(matches!(expr.op, AtArrow | ArrowAt | PGOverlap) && has_arrays()) {
            return Ok(PlannerResult::Original(expr));
        }
        let (whole, part) = if expr.op == AtArrow {
            (expr.left, expr.right)
        } else {
            (expr.right, expr.left)
        };
        let test = corrected(if expr.op == PGOverlap {
            array_has_any_udf()
        } else {
            array_has_all_udf()
        });
        Ok(PlannerResult::Planned(
            test.call(vec![array_compact(whole), part]),
        ))
    }

    fn plan_field_access(
        &self,
        mut access: RawFieldAccessExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawFieldAccessExpr>> {
        match &mut access.field_access {
            GetFieldAccess::ListIndex { key } if is_array(&access.expr, schema) => {
                // DataFusion turns `(array_agg(x))[n]` into `nth_value`, which needs less memory but ignores DISTINCT.
                let is_distinct =
                    matches!(&access.expr, Expr::AggregateFunction(call) if call.params.distinct);
                if is_distinct || !is_positive(key) {
                    return Ok(PlannerResult::Planned(array_element(
                        access.expr,
                        subscript(key),
                    )));
                }
            }
            // PostgreSQL has no strides.
            GetFieldAccess::ListRange {
                start,
                stop,
                stride,
            } if **stride == lit(1_i64) => {
                **start = subscript(start);
                **stop = subscript(stop);
            }
            _ => {}
        }
        Ok(PlannerResult::Original(access))
    }
}

fn is_array(expr: &Expr, schema: &DFSchema) -> bool {
    matches!(expr.get_type(schema), Ok(ArrowType::List(_)))
}

fn is_positive(index: &Expr) -> bool {
    matches!(index.as_literal(), Some(ScalarValue::Int64(Some(1..))))
}

fn subscript(index: &mut Expr) -> Expr {
    if is_positive(index) {
        take(index)
    } else {
        Subscript.call(vec![take(index)])
    }
}

/// The function that replaces a negative subscript with 0, which is before the first element.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Subscript;

impl Kernel for Subscript {
    fn name(&self) -> &'static str {
        "subscript"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        match single_argument(types, self)? {
            own if own.is_integer() || own.is_null() => Ok(ArrowType::Int64),
            _ => plan_err!("an array subscript must be an integer"),
        }
    }

    fn compute(&self, columns: &[ArrayRef], result: &ArrowType) -> Result<ArrayRef> {
        let indexes = strict_cast(&columns[0], result)?;
        let indexes = indexes.as_primitive::<Int64Type>();
        Ok(Arc::new(
            indexes.unary::<_, Int64Type>(|index| index.max(0)),
        ))
    }
}
