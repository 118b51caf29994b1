//! Plans the operators that DataFusion lacks as calls of shared functions: those on JSON, and the multiplication and
//! division of intervals.

use datafusion::common::{Column, DFSchema, Result, plan_err};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr, ExprSchemable as _, Operator, lit};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use kalam_link_core::DataType;
use kalam_sql::functions::{Type, operators};
use kalam_store::arrow_types::SEQ_COLUMN;

use super::columns::type_of;
use super::{call_by_name, holds_json, scalar_function};

/// The name of the operator that stands for the whole row of the table that its left operand names. Only an operator
/// gives an expression planner access to the columns in scope.
pub(crate) const WHOLE_ROW: &str = "whole row";

/// The start of the name of a column that is added to a subquery only to sort by it. It is not part of the whole row.
pub(crate) const SORT_KEY_PREFIX: &str = "hidden sort key ";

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
            Op::Custom(name) if name == WHOLE_ROW => {
                return whole_row(&expr.left, schema).map(PlannerResult::Planned);
            }
            Op::Multiply | Op::Divide => (ty(&expr.left), ty(&expr.right)),
            Op::Minus if holds_json(&expr.left, schema) => {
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

/// Returns the row of a table as a JSON object. A column with the table's name takes precedence, as in PostgreSQL.
fn whole_row(table: &Expr, schema: &DFSchema) -> Result<Expr> {
    let table = table
        .as_literal()
        .and_then(|name| name.try_as_str()?)
        .unwrap_or_default();
    if let Some(column) = schema.columns_with_unqualified_name(table).pop() {
        return Ok(Expr::Column(column));
    }
    let mut arguments = Vec::new();
    for (qualifier, field) in schema.iter() {
        let is_hidden = field.name() == SEQ_COLUMN || field.name().starts_with(SORT_KEY_PREFIX);
        if qualifier.is_some_and(|own| own.table() == table) && !is_hidden {
            let column = Column::new(qualifier.cloned(), field.name());
            arguments.extend([lit(field.name().as_str()), Expr::Column(column)]);
        }
    }
    if arguments.is_empty() {
        return plan_err!(
            "the row of `{table}` cannot be used in a subquery: list its columns in json_build_object"
        );
    }
    Ok(call_by_name("json_build_row", arguments))
}
