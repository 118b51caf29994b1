//! Compares intervals by their length.
//!
//! DataFusion compares months first, then days, then nanoseconds. 300 hours would be less than one day, and
//! `now() - created_at > INTERVAL '1 day'` would never be true. Here, as in PostgreSQL, a day has 24 hours and a month
//! has 30 days.

use std::sync::{Arc, LazyLock};

use arrow::array::{
    Array as _, ArrayRef, AsArray as _, Decimal128Array, IntervalMonthDayNanoArray,
};
use arrow::compute::cast;
use arrow::datatypes::{
    DECIMAL128_MAX_PRECISION, DataType as ArrowType, IntervalMonthDayNano, IntervalMonthDayNanoType,
};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::{InList, ScalarFunction};
use datafusion::logical_expr::{
    Between, BinaryExpr, ColumnarValue, Expr, ExprSchemable as _, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};

use super::functions::date_time::{INTERVAL, as_intervals};
use crate::common::plan_inspection::is_comparison;
use crate::common::udf::shaped_like;

/// Rewrites a comparison of intervals into a comparison of their lengths. Returns any other expression unchanged.
pub(super) fn compare_intervals_by_length(mut expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    let mut operands: Vec<&mut Expr> = match &mut expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_comparison(*op) => vec![left, right],
        Expr::Between(Between {
            expr, low, high, ..
        }) => vec![expr, low, high],
        Expr::InList(InList { expr, list, .. }) => {
            let mut operands = vec![&mut **expr];
            operands.extend(list);
            operands
        }
        _ => return Transformed::no(expr),
    };
    // After type coercion, all operands have the same type.
    let is_interval = has_interval_type(operands[0], schema);
    if is_interval {
        for operand in &mut operands {
            let interval = std::mem::take(*operand);
            **operand = LENGTH.call(vec![interval]);
        }
    }
    Transformed::new_transformed(expr, is_interval)
}

/// Returns the number by which an interval is compared, sorted and grouped.
pub(super) fn length_of(interval: Expr) -> Expr {
    LENGTH.call(vec![interval])
}

/// Returns the replacement of a call of `greatest` or `least` whose arguments have been coerced to intervals.
pub(super) fn choose_by_length(call: &ScalarFunction, schema: &DFSchema) -> Option<Expr> {
    let sign = match call.name() {
        "greatest" => -1,
        "least" => 1,
        _ => return None,
    };
    let signature = Signature::variadic_any(Volatility::Immutable);
    let function = ScalarUDF::new_from_impl(IntervalChoice { sign, signature });
    has_interval_type(call.args.first()?, schema).then(|| function.call(call.args.clone()))
}

pub(super) fn has_interval_type(expr: &Expr, schema: &DFSchema) -> bool {
    matches!(expr.get_type(schema), Ok(ArrowType::Interval(_)))
}

/// Returns whether a literal is an interval.
pub(super) const fn is_interval(value: &ScalarValue) -> bool {
    matches!(value, ScalarValue::IntervalMonthDayNano(_))
}

static LENGTH: LazyLock<ScalarUDF> = LazyLock::new(|| {
    ScalarUDF::new_from_impl(IntervalLength {
        signature: Signature::any(1, Volatility::Immutable),
    })
});

/// The function that returns the length of an interval in nanoseconds.
#[derive(Debug, PartialEq, Eq, Hash)]
struct IntervalLength {
    signature: Signature,
}

impl ScalarUDFImpl for IntervalLength {
    fn name(&self) -> &str {
        "interval_length"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::Decimal128(DECIMAL128_MAX_PRECISION, 0))
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        shaped_like(&args.args, lengths(&args.args[0].to_array(1)?)?)
    }
}

/// The function that returns the first of the shortest or longest intervals, and ignores NULL.
#[derive(Debug, PartialEq, Eq, Hash)]
struct IntervalChoice {
    /// 1 for the shortest, and -1 for the longest.
    sign: i128,
    signature: Signature,
}

impl ScalarUDFImpl for IntervalChoice {
    fn name(&self) -> &str {
        if self.sign > 0 {
            "shortest_interval"
        } else {
            "longest_interval"
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(INTERVAL)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = args
            .args
            .iter()
            .map(|value| as_intervals(&value.to_array(args.number_rows)?));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        let chosen = (0..args.number_rows).map(|row| {
            let values = columns
                .iter()
                .filter(|column| column.is_valid(row))
                .map(|column| column.value(row));
            values.min_by_key(|value| self.sign * nanoseconds(*value))
        });
        Ok(ColumnarValue::Array(Arc::new(
            chosen.collect::<IntervalMonthDayNanoArray>(),
        )))
    }
}

fn lengths(intervals: &ArrayRef) -> Result<ArrayRef> {
    // The optimizer probes predicates with all-NULL columns of type `Null`, so the argument must be cast.
    let intervals = cast(intervals, &INTERVAL)?;
    let intervals = intervals.as_primitive::<IntervalMonthDayNanoType>();
    let lengths: Decimal128Array = intervals.unary(nanoseconds);
    let lengths = lengths.with_precision_and_scale(DECIMAL128_MAX_PRECISION, 0)?;
    Ok(Arc::new(lengths))
}

fn nanoseconds(interval: IntervalMonthDayNano) -> i128 {
    const DAY: i128 = 24 * 60 * 60 * 1_000_000_000;
    let days = i128::from(interval.months) * 30 + i128::from(interval.days);
    days * DAY + i128::from(interval.nanoseconds)
}
