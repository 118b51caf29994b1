//! Rejects the casts to REAL and DOUBLE that overflow or underflow, for which Arrow returns infinity or zero.

use std::mem::take;

use arrow::array::{ArrayRef, AsArray as _, BooleanArray};
use arrow::compute::nullif;
use arrow::datatypes::{DataType as ArrowType, Float64Type};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{Expr, ExprSchemable as _};
use kalam_arrow_results::wire_type_of;
use kalam_sql::float_range::{exceeds_real, text_exceeds};

use super::checked_arithmetic::is_float;
use super::functions::scalar_function::{Kernel, as_strings, sql_error};
use super::numeric_casts::OnCastFailure;

/// Checks the input of a cast that may overflow or underflow. Returns any other expression unchanged.
pub(super) fn check_range(mut expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    let (input, target, failure) = match &mut expr {
        Expr::Cast(cast) => (
            &mut *cast.expr,
            cast.field.data_type(),
            OnCastFailure::Error,
        ),
        Expr::TryCast(cast) => (&mut *cast.expr, cast.field.data_type(), OnCastFailure::Null),
        _ => return Transformed::no(expr),
    };
    let narrows = |own: ArrowType| {
        own.is_string() || (own == ArrowType::Float64 && *target == ArrowType::Float32)
    };
    let is_needed = is_float(target)
        && match input.as_literal().and_then(|own| own.try_as_str()) {
            Some(text) => text.is_some_and(|text| text_exceeds(text, wire_type_of(target))),
            None => input.get_type(schema).is_ok_and(narrows),
        };
    if is_needed {
        let target = target.clone();
        *input = WithinRange { target, failure }.call(vec![take(input)]);
    }
    Transformed::new_transformed(expr, is_needed)
}

/// The function that returns its argument, if `target` can represent it.
#[derive(Debug, PartialEq, Eq, Hash)]
struct WithinRange {
    target: ArrowType,
    failure: OnCastFailure,
}

impl Kernel for WithinRange {
    fn name(&self) -> &'static str {
        "within_float_range"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        Ok(types[0].clone())
    }

    fn may_return_null(&self) -> bool {
        self.failure == OnCastFailure::Null
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        let (column, target) = (&columns[0], wire_type_of(&self.target));
        let exceeding = match column.as_primitive_opt::<Float64Type>() {
            Some(numbers) => BooleanArray::from_unary(numbers, exceeds_real),
            None => {
                BooleanArray::from_unary(&as_strings(column)?, |text| text_exceeds(text, target))
            }
        };
        match self.failure {
            _ if exceeding.true_count() == 0 => Ok(ArrayRef::clone(column)),
            OnCastFailure::Error => Err(sql_error(kalam_sql::Error::out_of_range(target))),
            OnCastFailure::Null => Ok(nullif(column.as_ref(), &exceeding)?),
        }
    }
}
