//! Numeric casts that round as PostgreSQL does.
//!
//! Arrow truncates the fraction when it casts to an integer, and it converts between floats and decimals with an
//! inexact multiplication.
//!
//! DataFusion also removes a cast from a column that is compared with a constant, and casts the constant instead. That
//! is wrong for a cast that rounds: `CAST(1.4 AS BIGINT) = 1` is true, but `1.4 = 1.000` is not. The optimizer leaves
//! function calls in place, so these casts become calls.

use std::fmt::{Display, LowerExp};
use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, AsArray as _, Decimal128Array, Float64Array};
use arrow::compute::cast;
use arrow::datatypes::{
    ArrowPrimitiveType, DECIMAL128_MAX_PRECISION, DataType as ArrowType, Decimal128Type,
    Float32Type, Float64Type,
};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{Expr, ExprSchemable as _};
use kalam_link_core::Decimal;
use kalam_sql::decimal_arithmetic::{self, PrecisionScale};

use super::checked_arithmetic::is_float;
use super::functions::decimal_arithmetic::decimal_of;
use super::functions::round_to_even::RoundToEven;
use super::functions::scalar_function::{Kernel, sql_error, strict_cast};
use crate::common::decimal_types::{decimal_type, digits_of};

/// Replaces a cast that may round with a function call. Returns any other expression unchanged.
pub(super) fn cast_as_call(expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    let (input, target, failure) = match &expr {
        Expr::Cast(cast) => (&cast.expr, cast.field.data_type(), OnCastFailure::Error),
        Expr::TryCast(cast) => (&cast.expr, cast.field.data_type(), OnCastFailure::Null),
        _ => return Transformed::no(expr),
    };
    if !input.get_type(schema).is_ok_and(|own| rounds(&own, target)) {
        return Transformed::no(expr);
    }
    let cast = RoundingCast {
        target: target.clone(),
        failure,
    };
    Transformed::yes(cast.call(vec![Expr::clone(input)]))
}

fn rounds(from: &ArrowType, to: &ArrowType) -> bool {
    match (from, to) {
        (ArrowType::Decimal128(_, scale), ArrowType::Decimal128(_, kept)) => kept < scale,
        (ArrowType::Decimal128(_, scale @ 0..), _) => {
            is_float(to) || (*scale > 0 && to.is_integer())
        }
        _ => is_float(from) && digits_of(to).is_some(),
    }
}

/// The outcome for a value that the target type cannot hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum OnCastFailure {
    /// An error, as for CAST.
    Error,
    /// NULL, as for TRY_CAST.
    Null,
}

/// The function that replaces a cast that may round.
#[derive(Debug, PartialEq, Eq, Hash)]
struct RoundingCast {
    target: ArrowType,
    failure: OnCastFailure,
}

impl Kernel for RoundingCast {
    fn name(&self) -> &'static str {
        "rounding_cast"
    }

    fn result_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(self.target.clone())
    }

    fn may_return_null(&self) -> bool {
        self.failure == OnCastFailure::Null
    }

    fn compute(&self, columns: &[ArrayRef], target: &ArrowType) -> Result<ArrayRef> {
        let numbers = &columns[0];
        let rounded: ArrayRef = match (numbers.data_type(), digits_of(target)) {
            (ArrowType::Decimal128(_, scale), None) => {
                let nearest =
                    |unscaled| decimal_of(unscaled, *scale).map(decimal_arithmetic::to_double);
                let doubles: Float64Array = numbers
                    .as_primitive::<Decimal128Type>()
                    .try_unary(nearest)
                    .map_err(sql_error)?;
                Arc::new(doubles)
            }
            (ArrowType::Decimal128(..), _) if target.is_integer() => {
                strict_cast(numbers, &ArrowType::Decimal128(DECIMAL128_MAX_PRECISION, 0))?
            }
            _ if target.is_integer() => RoundToEven.compute(columns, &ArrowType::Float64)?,
            (ArrowType::Float32, Some(digits)) => {
                self.floats_to_decimals::<Float32Type>(numbers, digits)?
            }
            (ArrowType::Float64, Some(digits)) => {
                self.floats_to_decimals::<Float64Type>(numbers, digits)?
            }
            _ => Arc::clone(numbers),
        };
        match self.failure {
            OnCastFailure::Error => strict_cast(&rounded, target),
            OnCastFailure::Null => Ok(cast(&rounded, target)?),
        }
    }
}

impl RoundingCast {
    fn floats_to_decimals<T>(&self, floats: &ArrayRef, digits: PrecisionScale) -> Result<ArrayRef>
    where
        T: ArrowPrimitiveType<Native: LowerExp + Display>,
    {
        let floats = floats.as_primitive::<T>();
        let nearest = |float| decimal_arithmetic::from_float(float, digits).map(Decimal::unscaled);
        let numbers: Decimal128Array = match self.failure {
            OnCastFailure::Error => floats.try_unary(nearest).map_err(sql_error)?,
            OnCastFailure::Null => floats.unary_opt(|float| nearest(float).ok()),
        };
        Ok(Arc::new(numbers.with_data_type(decimal_type(digits))))
    }
}
