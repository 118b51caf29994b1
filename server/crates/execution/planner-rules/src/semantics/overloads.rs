//! Lets a function that DataFusion has take the further argument types that it has in PostgreSQL, as in `avg(interval)`.
//!
//! DataFusion checks its own signature as soon as it needs the type of a call, which is before type resolution replaces the
//! function. It shows only operators to an expression planner, so these calls are first wrapped in a marker operator.
//!
//! The operand of a minus sign gets a marker too. DataFusion rejects `-rank() OVER ()`, because its ranks are unsigned.

use std::ops::ControlFlow;

use arrow::datatypes::DataType as ArrowType;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr, ExprSchemable as _, WindowFunctionDefinition, cast};
use kalam_arrow_results::is_time_span;
use kalam_sql::ast::{self, BinaryOperator, UnaryOperator};
use kalam_sql::walk;

use super::functions::aggregates::correct_for_intervals;
use super::functions::shared::resolve_call;
use super::syntax::expression_builders::{binary, take};
use crate::common::identifiers::unqualified_name;

const MARKER: &str = "may be overloaded";

const SIGN_MARKER: &str = "may be unsigned";

/// The functions other than `substr`, which has its own syntax.
const OVERLOADED: [&str; 5] = [
    "avg",
    "bit_length",
    "date_trunc",
    "make_time",
    "regexp_instr",
];

/// Wraps the calls and operands that [`Overloads`] must see.
pub(super) fn mark_overloads(query: &mut ast::Query) {
    let _ = walk::expressions_mut(query, |expr| {
        let is_marked = match &*expr {
            ast::Expr::Function(call) => {
                unqualified_name(&call.name).is_some_and(|name| OVERLOADED.contains(&&*name))
            }
            other => matches!(other, ast::Expr::Substring { .. }),
        };
        if is_marked {
            mark(expr, MARKER);
        } else if let ast::Expr::UnaryOp {
            op: UnaryOperator::Minus,
            expr: operand,
        } = expr
            && may_be_unsigned(operand)
        {
            mark(operand, SIGN_MARKER);
        }
        ControlFlow::<()>::Continue(())
    });
}

fn mark(expr: &mut ast::Expr, marker: &str) {
    let marker = BinaryOperator::Custom(marker.to_owned());
    *expr = binary(take(expr), marker, ast::Expr::value(ast::Value::Null));
}

fn may_be_unsigned(expr: &ast::Expr) -> bool {
    match expr {
        ast::Expr::Nested(inner) => may_be_unsigned(inner),
        ast::Expr::Value(_) | ast::Expr::Interval(_) | ast::Expr::UnaryOp { .. } => false,
        _ => true,
    }
}

/// The expression planner that removes the markers.
#[derive(Debug)]
pub(super) struct Overloads;

impl ExprPlanner for Overloads {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        if matches!(&expr.op, BinaryOperator::Custom(name) if name == SIGN_MARKER) {
            let operand = match expr.left.get_type(schema) {
                Ok(own) if own.is_unsigned_integer() => cast(expr.left, ArrowType::Int64),
                _ => expr.left,
            };
            return Ok(PlannerResult::Planned(operand));
        }
        if !matches!(&expr.op, BinaryOperator::Custom(name) if name == MARKER) {
            return Ok(PlannerResult::Original(expr));
        }
        let mut call = expr.left;
        if call.get_type(schema).is_err() {
            overload(&mut call, schema);
        }
        Ok(PlannerResult::Planned(call))
    }
}

fn overload(expr: &mut Expr, schema: &DFSchema) {
    let (function, arguments) = match expr {
        Expr::ScalarFunction(call) => {
            if let Some(shared) = resolve_call(call, |_| false, schema) {
                *expr = shared;
            }
            return;
        }
        Expr::AggregateFunction(call) => (&mut call.func, &call.params.args),
        Expr::WindowFunction(call) => match &mut call.fun {
            WindowFunctionDefinition::AggregateUDF(function) => (function, &call.params.args),
            WindowFunctionDefinition::WindowUDF(_) => return,
        },
        _ => return,
    };
    if matches!(&arguments[..], [only] if only.get_type(schema).is_ok_and(|own| is_time_span(&own)))
    {
        correct_for_intervals(function);
    }
}
