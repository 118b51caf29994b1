//! Arithmetic operators, `ceil` and `floor` for decimals.
//!
//! Arrow's kernels can return values with more digits than their type allows, and they truncate a quotient after four
//! additional digits.

use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, AsArray as _, Decimal128Array};
use arrow::compute::kernels::numeric;
use arrow::compute::try_binary;
use arrow::datatypes::{DataType as ArrowType, Decimal128Type};
use arrow::error::ArrowError;
use datafusion::common::{DFSchema, Result, plan_datafusion_err};
use datafusion::logical_expr::ExprSchemable as _;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use kalam_link_core::Decimal;
use kalam_sql::decimal_arithmetic::{self, Arithmetic, PrecisionScale, ROUNDED_SCALE_MIN};

use super::scalar_function::{Kernel, sql_error, strict_cast};
use crate::common::decimal_types::{decimal_type, digits_of};

/// Converts a value of an Arrow decimal column to a [`Decimal`].
pub(crate) fn decimal_of(unscaled: i128, scale: i8) -> Result<Decimal, kalam_sql::Error> {
    let number = u8::try_from(scale)
        .ok()
        .and_then(|scale| Decimal::new(unscaled, scale));
    number.ok_or(kalam_sql::Error::Overflow)
}

fn exact_digits(data_type: &ArrowType) -> Result<PrecisionScale> {
    // The optimizer probes predicates with all-NULL columns of type `Null`.
    let null_digits = data_type.is_null().then(|| PrecisionScale::of(0.into()));
    digits_of(data_type)
        .or(null_digits)
        .ok_or_else(|| plan_datafusion_err!("expected a DECIMAL, got {data_type}"))
}

/// Converts an integer or decimal column to decimals.
fn as_decimals(column: &ArrayRef) -> Result<Decimal128Array> {
    let own = decimal_type(exact_digits(column.data_type())?);
    Ok(strict_cast(column, &own)?
        .as_primitive::<Decimal128Type>()
        .clone())
}

/// An arithmetic operator between two decimals, or between a decimal and an integer.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct DecimalOperator(pub Arithmetic);

impl Kernel for DecimalOperator {
    fn name(&self) -> &'static str {
        match self.0 {
            Arithmetic::Add => "decimal_add",
            Arithmetic::Subtract => "decimal_subtract",
            Arithmetic::Multiply => "decimal_multiply",
            Arithmetic::Divide => "decimal_divide",
            Arithmetic::Remainder => "decimal_remainder",
        }
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        // A parameter turned out to be a DOUBLE. Type resolution will turn this call back into a plain operator.
        if types.iter().any(ArrowType::is_floating) {
            return Ok(ArrowType::Float64);
        }
        Ok(decimal_type(
            exact_digits(&types[0])?.result(self.0, exact_digits(&types[1])?),
        ))
    }

    fn compute(&self, columns: &[ArrayRef], result: &ArrowType) -> Result<ArrayRef> {
        let (left, right) = (as_decimals(&columns[0])?, as_decimals(&columns[1])?);
        // If the result type can hold every result, Arrow's kernels are exact, return the same type, and are faster.
        let fits = exact_digits(result)?.precision < Decimal::PRECISION_MAX;
        match self.0 {
            Arithmetic::Add if fits => return Ok(numeric::add(&left, &right)?),
            Arithmetic::Subtract if fits => return Ok(numeric::sub(&left, &right)?),
            Arithmetic::Multiply if fits => return Ok(numeric::mul(&left, &right)?),
            _ => {}
        }
        let (left_scale, right_scale, scale) =
            (left.scale(), right.scale(), exact_digits(result)?.scale);
        let one = |a, b| {
            decimal_arithmetic::compute(
                self.0,
                decimal_of(a, left_scale)?,
                decimal_of(b, right_scale)?,
                scale,
            )
        };
        let values: Decimal128Array = try_binary(&left, &right, |a, b| {
            one(a, b)
                .map(Decimal::unscaled)
                .map_err(|error| ArrowError::ComputeError(error.to_string()))
        })?;
        Ok(Arc::new(values.with_data_type(result.clone())))
    }
}

/// A product or quotient that a recursive query rounds to 18 decimal places in each iteration. It fails if the rounding leaves
/// three digits or fewer, because a shrinking value would then become 0, or stop shrinking.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct RecursiveProduct(pub Arithmetic);

impl RecursiveProduct {
    pub const DIGITS: PrecisionScale = PrecisionScale {
        precision: Decimal::PRECISION_MAX,
        scale: ROUNDED_SCALE_MIN,
    };

    fn unscaled(&self, left: Decimal, right: Decimal) -> Result<i128, kalam_sql::Error> {
        const PADDING: i128 = 10_i128.pow((Decimal::PRECISION_MAX - ROUNDED_SCALE_MIN) as u32);
        let at_scale =
            |scale| decimal_arithmetic::compute(self.0, left, right, scale).map(Decimal::unscaled);
        let rounded = at_scale(ROUNDED_SCALE_MIN)?;
        if rounded.abs() < 1000 && at_scale(Decimal::PRECISION_MAX)? != rounded * PADDING {
            return Err(kalam_sql::Error::argument(format!(
                "a value of the recursive query is too small for {ROUNDED_SCALE_MIN} decimal places: cast its initial value to DOUBLE"
            )));
        }
        Ok(rounded)
    }
}

impl Kernel for RecursiveProduct {
    fn name(&self) -> &'static str {
        DecimalOperator(self.0).name()
    }

    fn result_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(decimal_type(Self::DIGITS))
    }

    fn compute(&self, columns: &[ArrayRef], result: &ArrowType) -> Result<ArrayRef> {
        let (left, right) = (as_decimals(&columns[0])?, as_decimals(&columns[1])?);
        let one = |(a, b): (i128, i128)| {
            self.unscaled(decimal_of(a, left.scale())?, decimal_of(b, right.scale())?)
        };
        let values = (left.iter().zip(right.iter()))
            .map(|(a, b)| a.zip(b).map(one).transpose())
            .collect::<Result<Decimal128Array, kalam_sql::Error>>()
            .map_err(sql_error)?;
        Ok(Arc::new(values.with_data_type(result.clone())))
    }
}

/// The planner for products and quotients of decimals whose scales are so large that DataFusion finds no result type.
#[derive(Debug)]
pub(crate) struct LargeScalePlanner;

impl ExprPlanner for LargeScalePlanner {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        // A parameter gets the type of the other operand, in which case DataFusion doubles the scale.
        const SCALE_MAX: i8 = 19;
        let operator = match expr.op {
            BinaryOperator::Multiply => Arithmetic::Multiply,
            BinaryOperator::Divide => Arithmetic::Divide,
            _ => return Ok(PlannerResult::Original(expr)),
        };
        if let Ok(ArrowType::Decimal128(_, right)) = expr.right.get_type(schema)
            && let Ok(ArrowType::Decimal128(_, left)) = expr.left.get_type(schema)
            && left + right > SCALE_MAX
        {
            return Ok(PlannerResult::Planned(
                DecimalOperator(operator).call(vec![expr.left, expr.right]),
            ));
        }
        Ok(PlannerResult::Original(expr))
    }
}

/// `ceil` and `floor` of a decimal, with a result type that is wide enough for the rounded value.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) enum DecimalRounding {
    Ceil,
    Floor,
}

impl Kernel for DecimalRounding {
    fn name(&self) -> &'static str {
        match self {
            Self::Ceil => "ceil",
            Self::Floor => "floor",
        }
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        let digits = exact_digits(&types[0])?;
        Ok(ArrowType::Decimal128(
            digits.integer_digits() + u8::from(digits.scale > 0),
            0,
        ))
    }

    fn compute(&self, columns: &[ArrayRef], result: &ArrowType) -> Result<ArrayRef> {
        let numbers = as_decimals(&columns[0])?;
        let one = 10_i128.pow(numbers.scale().unsigned_abs().into());
        let whole: Decimal128Array = numbers.unary(|number| {
            number.div_euclid(one) + i128::from(*self == Self::Ceil && number % one != 0)
        });
        Ok(Arc::new(whole.with_data_type(result.clone())))
    }
}
