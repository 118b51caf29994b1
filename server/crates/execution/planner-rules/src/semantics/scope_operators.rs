//! Plans the internal operators that the syntax rewrites insert where the meaning of a name depends on the columns in
//! scope. Only an operator gives an expression planner access to those columns. The left operand is the name.

use std::sync::Arc;

use datafusion::common::{Column, DFSchema, Result, plan_err};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::utils::disjunction;
use datafusion::logical_expr::{Cast, Expr, ExprSchemable as _, lit, when};
use kalam_arrow_results::wire_type_of;
use kalam_link_core::DataType;
use kalam_segment::arrow_types::typed_field;
use kalam_sql::ast::BinaryOperator;

use super::functions::shared::call_by_name;

/// The row of the table `t` or `t.*`, as a JSON object. The right operand is true if an outer join can omit the row.
pub(super) const WHOLE_ROW: &str = "whole row";

/// Like [`WHOLE_ROW`], but with a constant instead of the object.
pub(super) const COUNTED_ROW: &str = "counted row";

/// The input column with the name if there is one, and otherwise the result column that the right operand names.
pub(super) const INPUT_OR_RESULT: &str = "input or result column";

/// The condition of a USING that was rewritten to ON. The left operand is the condition, which gets this name as its alias.
pub(super) const USING_CONDITION: &str = "condition of using";

/// The left operand, which is a column of a table, with its declared type even if USING has joined it to a wider one.
pub(super) const TABLE_COLUMN: &str = "column of a table";

/// Returns the name of the constant column that tells a missing row of `table` from a row of NULLs.
pub(super) fn row_marker(table: &str) -> String {
    format!("row of {table}")
}

/// The expression planner for these operators.
#[derive(Debug)]
pub(super) struct ScopeOperators;

impl ExprPlanner for ScopeOperators {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        let BinaryOperator::Custom(operator) = &expr.op else {
            return Ok(PlannerResult::Original(expr));
        };
        let name = text(&expr.left);
        let column = schema
            .qualified_field_with_unqualified_name(name)
            .map(Column::from);
        Ok(PlannerResult::Planned(match (operator.as_str(), column) {
            // A column takes precedence over a table with the same name, as in PostgreSQL.
            (INPUT_OR_RESULT | WHOLE_ROW | COUNTED_ROW, Ok(column))
                if column.relation.is_some() =>
            {
                Expr::Column(column)
            }
            (INPUT_OR_RESULT, _) => Expr::Column(Column::from_name(text(&expr.right))),
            (WHOLE_ROW | COUNTED_ROW, _) => {
                row(operator, name.trim_end_matches(".*"), &expr.right, schema)?
            }
            (USING_CONDITION, _) => expr.left.alias(USING_CONDITION),
            (TABLE_COLUMN, _) => match wire_type_of(&expr.left.get_type(schema)?) {
                own @ (DataType::SmallInt | DataType::Int) => cast(expr.left, own),
                _ => expr.left,
            },
            _ => return Ok(PlannerResult::Original(expr)),
        }))
    }
}

fn text(operand: &Expr) -> &str {
    operand
        .as_literal()
        .and_then(|text| text.try_as_str()?)
        .unwrap_or_default()
}

fn row(operator: &str, table: &str, is_optional: &Expr, schema: &DFSchema) -> Result<Expr> {
    let mut columns = schema.columns();
    columns.retain(|column| {
        !super::syntax::is_system_column(&column.name)
            && column
                .relation
                .as_ref()
                .is_some_and(|own| own.table() == table)
    });
    let Some(exists) = disjunction(
        columns
            .iter()
            .map(|column| Expr::Column(column.clone()).is_not_null()),
    ) else {
        return plan_err!(
            "the row of `{table}` cannot be used in a subquery: list its columns in json_build_object"
        );
    };
    let marker = row_marker(table);
    columns.retain(|column| column.name != marker);
    let is_optional = *is_optional == lit(true);
    if operator == COUNTED_ROW {
        return if is_optional {
            when(exists, lit(table)).end()
        } else {
            Ok(lit(table))
        };
    }
    let pairs = columns
        .into_iter()
        .flat_map(|column| [lit(column.name.as_str()), Expr::Column(column)]);
    let object = call_by_name("json_build_row", pairs.collect());
    if !is_optional {
        return Ok(object);
    }
    Ok(cast(when(exists, object).end()?, DataType::Json))
}

fn cast(value: Expr, data_type: DataType) -> Expr {
    let field = Arc::new(typed_field("", data_type, true));
    Expr::Cast(Cast::new_from_field(Box::new(value), field))
}
