//! The operator `||` on JSON values, which DataFusion would concatenate as strings. It follows the rules that
//! `kalam_sql` applies to expressions that run without the planner.

use std::mem::take;

use arrow::array::ArrayRef;
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable as _, Operator};
use kalam_arrow_results::wire_type;
use kalam_link_core::DataType;

use super::functions::scalar_function::{Kernel, as_strings, collect_strings, sql_error};
use super::numeric_casts::OnCastFailure;
use super::uuid_json_casts::validating_cast;

/// Returns the call that replaces `binary`, if `binary` concatenates JSON. One operand must hold JSON. The
/// other may also be a literal or a bound parameter that holds valid JSON.
pub(super) fn json_concat(
    binary: &mut BinaryExpr,
    holds_json: [bool; 2],
    schema: &DFSchema,
) -> Option<Expr> {
    if binary.op != Operator::StringConcat {
        return None;
    }
    let BinaryExpr { left, right, .. } = binary;
    let left_is_json =
        holds_json[0] || is_json(left, schema) || is_json_column_with_default(left, schema);
    let concatenates = match (left_is_json, holds_json[1] || is_json(right, schema)) {
        (true, true) => true,
        (true, false) => is_json_literal(right),
        (false, true) => is_json_literal(left),
        (false, false) => false,
    };
    concatenates.then(|| {
        let merged = JsonConcat.call(vec![take(&mut **left), take(&mut **right)]);
        validating_cast(merged, DataType::Json, OnCastFailure::Error)
    })
}

fn is_json(expr: &Expr, schema: &DFSchema) -> bool {
    // Operators never return JSON, and computing the type of a long chain of operators is slow.
    !matches!(expr, Expr::BinaryExpr(_) | Expr::Literal(..))
        && expr
            .to_field(schema)
            .is_ok_and(|(_, field)| wire_type(&field).value_type() == DataType::Json)
}

fn is_json_column_with_default(expr: &Expr, schema: &DFSchema) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if call.name() == "coalesce"
        && matches!(&call.args[..], [column @ Expr::Column(_), _, ..] if is_json(column, schema)))
}

fn is_json_literal(expr: &Expr) -> bool {
    let text = expr.as_literal().and_then(|value| value.try_as_str()?);
    text.is_some_and(|text| kalam_sql::check_json(text).is_ok())
}

/// The function that merges two JSON values.
#[derive(Debug, PartialEq, Eq, Hash)]
struct JsonConcat;

impl Kernel for JsonConcat {
    fn name(&self) -> &'static str {
        "json_concat"
    }

    fn result_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::Utf8)
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        let (left, right) = (as_strings(&columns[0])?, as_strings(&columns[1])?);
        let merged = left.iter().zip(&right).map(|(left, right)| {
            let [left, right] = [left?, right?].map(kalam_sql::replace_unpaired_surrogates);
            Some(kalam_sql::json_concat(&left, &right).map_err(sql_error))
        });
        collect_strings(merged, self.name())
    }
}
