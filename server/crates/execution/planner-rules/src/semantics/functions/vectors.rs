//! Vector literals written as strings, and the operator `<=>` as pgvector's cosine distance.

use std::sync::Arc;

use arrow::array::{ArrayRef, Float32Builder, ListBuilder};
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::tree_node::TreeNode as _;
use datafusion::common::{DFSchema, Result, plan_err};
use datafusion::functions_nested::expr_fn::cosine_distance;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr, ExprSchemable as _};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use kalam_arrow_results::declared_type;
use kalam_model::DeclaredType;

use super::scalar_function::{Kernel, as_strings, sql_error};
use super::shared::holds_json;

/// The expression planner for `<=>` when an operand is a vector. For operands other than JSON, `<=>` remains DataFusion's
/// null-safe equality.
#[derive(Debug)]
pub(crate) struct CosineOperator;

impl ExprPlanner for CosineOperator {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        let is_unsized = |part: &Expr| {
            part.to_field(schema)
                .is_ok_and(|(_, field)| declared_type(&field) == Some(DeclaredType::Vector))
        };
        let is_embedding = |side: &Expr| match side.get_type(schema) {
            Ok(ArrowType::FixedSizeList(..)) => true,
            // This is the type of `$1::vector`, whose dimension is not known.
            Ok(ArrowType::List(item)) => *item.data_type() == ArrowType::Float32,
            // A VECTOR without a dimension is a string, and an expression such as `coalesce` loses the declared type.
            Ok(text) if text.is_string() => {
                side.exists(|part| Ok(is_unsized(part))).unwrap_or(false)
            }
            _ => false,
        };
        if expr.op != BinaryOperator::Spaceship {
            return Ok(PlannerResult::Original(expr));
        }
        if !is_embedding(&expr.left) && !is_embedding(&expr.right) {
            // A vector in a JSON column would be tested for equality, and a search would sort by that boolean.
            if holds_json(&expr.left, schema) || holds_json(&expr.right, schema) {
                return Err(sql_error(kalam_sql::Error::Invalid {
                    message: "the operator <=> does not accept JSON".to_owned(),
                    hint: Some("cast the value to EMBEDDING(n), or use IS NOT DISTINCT FROM"),
                }));
            }
            return Ok(PlannerResult::Original(expr));
        }
        let [left, right] = [expr.left, expr.right].map(|side| VectorArgument.call(vec![side]));
        Ok(PlannerResult::Planned(cosine_distance(left, right)))
    }
}

/// The function that parses a string such as `'[1, 0.5]'` into a vector.
///
/// Every vector argument is wrapped in it, because the type of a parameter is not yet known when a query is planned.
/// After type resolution, the call is removed from arguments that are already lists.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct VectorArgument;

impl Kernel for VectorArgument {
    fn name(&self) -> &'static str {
        "vector_argument"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        match types {
            [list] if list.is_list() => Ok(list.clone()),
            [text] if text.is_string() || text.is_null() => {
                Ok(ArrowType::new_list(ArrowType::Float32, true))
            }
            _ => plan_err!(
                "a vector must be an EMBEDDING, a list of numbers or a string such as '[1, 0.5]'"
            ),
        }
    }

    fn declared_result(&self, types: &[ArrowType]) -> Option<DeclaredType> {
        matches!(types, [text] if text.is_string()).then_some(DeclaredType::Vector)
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        if columns[0].data_type().is_list() {
            return Ok(Arc::clone(&columns[0]));
        }
        let mut vectors = ListBuilder::new(Float32Builder::new());
        for text in &as_strings(&columns[0])? {
            if let Some(text) = text {
                let floats = kalam_sql::parse_vector(text).map_err(sql_error)?;
                vectors.values().append_slice(&floats);
            }
            vectors.append(text.is_some());
        }
        Ok(Arc::new(vectors.finish()))
    }
}
