//! Finds the common type of several operands and casts them to it.

use arrow::datatypes::{DECIMAL256_MAX_PRECISION, DataType as ArrowType, TimeUnit};
use datafusion::common::tree_node::TreeNode as _;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::type_coercion::binary::type_union_coercion;
use kalam_arrow_results::{is_time_span, wire_type_of};
use kalam_link_core::{DataType, Decimal, Value};
use kalam_model::ColumnType;
use kalam_sql::DecimalRecovery;
use kalam_sql::decimal_arithmetic::PrecisionScale;
use kalam_sql::expr_tree::{Origin, exceeds_float, rounds_decimals_to_float};

use super::operand::Operand;
use super::{json_values, session_zone, untyped_operands};
use crate::common::decimal_types::{decimal_type, digits_of};
use crate::common::scalar_values::decimal_scalar;
use crate::semantics::functions::date_time::{INTERVAL, TIMESTAMP, ToInterval, time_type};
use crate::semantics::functions::scalar_function::{Kernel as _, sql_error};

/// The construct that combines the operands, which selects the coercion rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CoercionContext {
    Comparison,
    /// `+`, `-` and `*`.
    Arithmetic,
    /// `/` and `%`.
    Division,
    /// `coalesce`, similar functions, and VALUES. Strings are parsed as the type of the other operands.
    Choice,
    /// CASE and UNION. If any branch is a string that is no number, numbers are converted to strings.
    Branches,
}

/// Casts the operands to their common type.
pub(super) fn unify(operands: &mut [Operand<'_>], context: CoercionContext) -> Result<()> {
    match context {
        CoercionContext::Comparison => {
            untyped_operands::type_compared(operands)?;
            json_values::compare_by_value(operands);
        }
        CoercionContext::Choice => untyped_operands::type_alternatives(operands)?,
        CoercionContext::Branches => {
            untyped_operands::type_alternatives(operands)?;
            untyped_operands::read_numbers(operands);
        }
        CoercionContext::Arithmetic | CoercionContext::Division => {}
    }
    if !matches!(
        context,
        CoercionContext::Arithmetic | CoercionContext::Division
    ) {
        session_zone::unify_instants(operands)?;
    }
    if any(operands, |own| *own == ArrowType::Binary) {
        strings_to_bytes(operands)?;
    }
    if context != CoercionContext::Comparison {
        widen_numbers(operands, context);
    } else if any(operands, |own| *own == ArrowType::Float32) {
        widen_large_integers(operands);
    }
    if operands.iter().any(Operand::is_decimal) {
        constants_to_decimals(operands, context)?;
        unify_numbers(operands, context);
    }
    if any(operands, ArrowType::is_temporal) {
        if context == CoercionContext::Comparison {
            reject_time_with_number(operands)?;
            reject_offsets(operands)?;
        }
        unify_times(operands, context);
    }
    // Until its own coercion has run, DataFusion assumes that all branches have the type of the first.
    if context == CoercionContext::Branches && !any(operands, ArrowType::is_nested) {
        let mut types = operands.iter().map(Operand::data_type);
        if let Some(common) = types.try_fold(ArrowType::Null, |common, own| {
            type_union_coercion(&common, own)
        }) {
            cast_each(operands, |own| !own.is_null(), &common);
        }
    }
    Ok(())
}

/// Works like [`unify`] for operands of which one is returned without being compared in another type.
pub(super) fn unify_alternatives(
    operands: &mut [Operand<'_>],
    context: CoercionContext,
) -> Result<()> {
    if rounds_decimals_to_float(operands.iter().map(|own| wire_type_of(own.data_type()))) {
        for decimal in operands.iter_mut().filter(|own| own.is_decimal()) {
            for step in [ArrowType::Float64, ArrowType::Float32, ArrowType::Float64] {
                decimal.cast(&step);
            }
        }
        if any(operands, |own| *own == ArrowType::Float64) {
            cast_each(operands, ArrowType::is_numeric, &ArrowType::Float64);
        }
    }
    unify(operands, context)
}

/// Rounds the constants in the IN list of a FLOAT to that type. As in PostgreSQL, a single constant is compared as by `=`.
/// The elements of an array are rounded only if one of them is a FLOAT.
pub(super) fn round_constants(list: &mut [Operand<'_>], was_array: bool) {
    let reads_row = |part: &Expr| {
        Ok(matches!(
            part,
            Expr::Column(_) | Expr::OuterReferenceColumn(..) | Expr::ScalarSubquery(_)
        ))
    };
    let constants = list.iter_mut();
    let constants =
        Vec::from_iter(constants.filter(|own| matches!(own.expr.exists(reads_row), Ok(false))));
    let types = constants.iter().map(|own| wire_type_of(own.data_type()));
    if constants.len() > 1
        && rounds_decimals_to_float(types.chain((!was_array).then_some(DataType::Float)))
    {
        for number in constants {
            if number.is_decimal() || number.data_type().is_integer() {
                number.cast(&ArrowType::Float64);
                number.cast(&ArrowType::Float32);
            }
        }
    }
}

fn any(operands: &[Operand<'_>], matches: impl Fn(&ArrowType) -> bool) -> bool {
    operands.iter().map(Operand::data_type).any(matches)
}

pub(super) fn cast_each(
    operands: &mut [Operand<'_>],
    matches: impl Fn(&ArrowType) -> bool,
    target: &ArrowType,
) {
    for operand in operands
        .iter_mut()
        .filter(|operand| matches(operand.data_type()))
    {
        operand.cast(target);
    }
}

/// Reads string literals in the text format of `bytea`.
fn strings_to_bytes(operands: &mut [Operand<'_>]) -> Result<()> {
    for operand in operands {
        if let Some(text) = operand.text().filter(|text| text.contains('\\')) {
            let bytes = kalam_sql::bytea::decode(text).map_err(sql_error)?;
            operand.replace(ScalarValue::Binary(Some(bytes)));
        }
    }
    Ok(())
}

/// Prevents two of DataFusion's coercions. It would combine the unsigned result of `row_number()` or `cardinality` with a
/// BIGINT as decimals, and compute a FLOAT and an integer with 32 bits.
fn widen_numbers(operands: &mut [Operand<'_>], context: CoercionContext) {
    for operand in operands.iter_mut() {
        // An unsigned literal is beyond the range of BIGINT.
        if operand.data_type().is_unsigned_integer() && operand.expr.as_literal().is_none() {
            operand.cast(&ArrowType::Int64);
        }
    }
    if matches!(
        context,
        CoercionContext::Arithmetic | CoercionContext::Division
    ) && any(operands, |own| *own == ArrowType::Float32)
        && any(operands, ArrowType::is_integer)
    {
        cast_each(operands, ArrowType::is_numeric, &ArrowType::Float64);
    }
}

/// Prevents DataFusion from rounding an integer that is compared with a FLOAT to 32 bits.
fn widen_large_integers(operands: &mut [Operand<'_>]) {
    for operand in operands {
        let constant = match operand.expr.as_literal() {
            Some(ScalarValue::Int64(number)) => *number,
            _ => None,
        };
        if exceeds_float(wire_type_of(operand.data_type()), constant) {
            operand.cast(&ArrowType::Float64);
        }
    }
}

/// Converts strings, parameters and literals with an exponent to decimals with exactly the digits that were written.
fn constants_to_decimals(operands: &mut [Operand<'_>], context: CoercionContext) -> Result<()> {
    let is_declared = operands.iter().any(Operand::is_declared_decimal);
    for operand in operands {
        let number = match operand.expr.as_literal() {
            Some(ScalarValue::Float64(Some(float)))
                if is_declared && context != CoercionContext::Division =>
            {
                match kalam_sql::recover_decimal(*float) {
                    DecimalRecovery::Exact(number, _) => Some(number),
                    DecimalRecovery::Rounded if context == CoercionContext::Comparison => {
                        return Err(sql_error(kalam_sql::Error::Invalid {
                            message: format!(
                                "the number {float} has more than 15 digits and cannot be compared exactly with a DECIMAL"
                            ),
                            hint: Some("pass the number as a string: '12345678901234567.89'"),
                        }));
                    }
                    DecimalRecovery::Rounded | DecimalRecovery::Float => None,
                }
            }
            _ if context == CoercionContext::Branches => None,
            _ => operand.text().and_then(|text| text.trim().parse().ok()),
        };
        if let Some(number) = number {
            operand.replace(decimal_scalar(number));
        }
    }
    Ok(())
}

/// Unifies numeric operands, at least one of which is a decimal.
fn unify_numbers(operands: &mut [Operand<'_>], context: CoercionContext) {
    // A string that is cast to the type of `0.5` would be rounded to one fractional digit.
    let reads_text = matches!(
        context,
        CoercionContext::Comparison | CoercionContext::Choice
    );
    let is_inexact = |own: &ArrowType| own.is_floating() || (reads_text && own.is_string());
    if any(operands, is_inexact) {
        return cast_each(
            operands,
            |own| own.is_numeric() || is_inexact(own),
            &ArrowType::Float64,
        );
    }
    let digits = || {
        operands
            .iter()
            .filter_map(|operand| digits_of(operand.data_type()))
    };
    let common = match context {
        CoercionContext::Arithmetic | CoercionContext::Division => None,
        CoercionContext::Choice | CoercionContext::Branches => {
            digits().reduce(PrecisionScale::common).map(decimal_type)
        }
        CoercionContext::Comparison => {
            let (whole, scale) = digits().fold((0, 0), |(whole, scale), own| {
                (own.integer_digits().max(whole), own.scale.max(scale))
            });
            (whole + scale > Decimal::PRECISION_MAX)
                .then_some(ArrowType::Decimal256(DECIMAL256_MAX_PRECISION, scale as i8))
        }
    };
    if let Some(common) = common {
        cast_each(operands, |own| digits_of(own).is_some(), &common);
    }
}

fn reject_time_with_number(operands: &[Operand<'_>]) -> Result<()> {
    let is_time = |own: &&ArrowType| own.is_temporal() && !is_time_span(own);
    match operands.iter().map(Operand::data_type).find(is_time) {
        Some(time) if any(operands, ArrowType::is_numeric) => {
            Err(sql_error(kalam_sql::Error::Invalid {
                message: format!("a {} cannot be compared with a number", wire_type_of(time)),
                hint: Some("write dates and times in quotes: '2026-01-31'"),
            }))
        }
        _ => Ok(()),
    }
}

/// Rejects the strings with an offset that are compared with a TIMESTAMP, unless an operand denotes an instant.
fn reject_offsets(operands: &[Operand<'_>]) -> Result<()> {
    let is_instant = |own: &Operand<'_>| {
        own.typed.origin == Origin::Instant
            || matches!(own.data_type(), ArrowType::Timestamp(_, Some(_)))
    };
    if operands.iter().any(is_instant)
        || !any(operands, |own| matches!(own, ArrowType::Timestamp(..)))
    {
        return Ok(());
    }
    let mut texts = operands.iter().filter_map(Operand::text);
    texts
        .try_for_each(kalam_sql::reject_offset)
        .map_err(sql_error)
}

fn unify_times(operands: &mut [Operand<'_>], context: CoercionContext) {
    let is_date = |own: &ArrowType| *own == ArrowType::Date32;
    if any(operands, is_time_span) {
        if context == CoercionContext::Arithmetic {
            cast_each(operands, is_date, &TIMESTAMP);
        }
        if any(operands, |own| matches!(own, ArrowType::Interval(_))) {
            operands.iter_mut().for_each(as_interval);
        }
        return;
    }
    let mut types = operands.iter().map(Operand::data_type);
    let Some(target) = types
        .find(|own| matches!(own, ArrowType::Timestamp(..)))
        .map(time_type)
    else {
        return;
    };
    for operand in operands {
        match (operand.text(), operand.data_type()) {
            (_, ArrowType::Timestamp(TimeUnit::Microsecond, _)) => {}
            // Formats that KalamDB does not parse, such as those with nanoseconds, are left to DataFusion.
            (Some(text), _) => {
                if let Ok(Value::DateTime(micros)) = kalam_sql::coerce(
                    Value::Text(text.to_owned()),
                    &ColumnType::from(DataType::DateTime).column(""),
                ) {
                    operand.replace(ScalarValue::TimestampMicrosecond(Some(micros), None));
                    operand.cast(&target);
                } else if context == CoercionContext::Choice {
                    operand.cast(&target);
                }
            }
            (_, ArrowType::Timestamp(..) | ArrowType::Date32 | ArrowType::Utf8) => {
                operand.cast(&target)
            }
            _ => {}
        }
    }
}

/// Converts the difference of two timestamps to an interval. Arrow's cast fails beyond 292 years.
pub(super) fn as_interval(operand: &mut Operand<'_>) {
    if matches!(operand.data_type(), ArrowType::Duration(_)) {
        operand.wrap(INTERVAL, |difference| ToInterval.call(vec![difference]));
    }
}
