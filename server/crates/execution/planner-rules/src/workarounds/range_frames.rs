//! Corrects RANGE frames, which are the default for a window with ORDER BY.
//!
//! - In DataFusion 55, `rank() OVER (ORDER BY CAST('x' AS BYTEA))` fails, as it does for a TIME or a difference of timestamps.
//! - `count(*) OVER (ORDER BY a RANGE BETWEEN CURRENT ROW AND 2147483647 FOLLOWING)` includes the row in which `a` is
//!   NULL, because a bound that overflows the key's type counts as unbounded.
//! - An offset is rounded to the scale of a decimal key.

use arrow::datatypes::DataType as ArrowType;
use datafusion::common::DFSchema;
use datafusion::logical_expr::expr::WindowFunctionParams;
use datafusion::logical_expr::{
    ExprSchemable as _, WindowFrame, WindowFrameBound, WindowFrameUnits, cast,
};
use kalam_sql::decimal_arithmetic::PrecisionScale;

use crate::common::decimal_types::{decimal_type, digits_of};

/// Rewrites a RANGE frame that DataFusion cannot evaluate for the type of its first sort key.
pub(crate) fn correct_range_frame(window: &mut WindowFunctionParams, schema: &DFSchema) {
    let frame = &mut window.window_frame;
    let (WindowFrameUnits::Range, Some(key)) = (frame.units, window.order_by.first_mut()) else {
        return;
    };
    match (key.expr.get_type(schema), has_offset(frame)) {
        (Ok(ArrowType::Int16 | ArrowType::Int32), true) => {
            key.expr = cast(std::mem::take(&mut key.expr), ArrowType::Int64)
        }
        (Ok(own @ ArrowType::Decimal128(..)), true) => {
            let offsets = [&frame.start_bound, &frame.end_bound].map(offset_digits);
            if let Some(own) = digits_of(&own)
                && let Some(finest) = offsets.into_iter().flatten().max_by_key(|it| it.scale)
                && finest.scale > own.scale
            {
                key.expr = cast(
                    std::mem::take(&mut key.expr),
                    decimal_type(own.common(finest)),
                );
            }
        }
        (
            Ok(
                ArrowType::Binary
                | ArrowType::Time32(_)
                | ArrowType::Time64(_)
                | ArrowType::Duration(_),
            ),
            false,
        ) => {
            // Without an offset, both units select the same rows.
            frame.units = WindowFrameUnits::Groups;
        }
        _ => {}
    }
}

/// Returns whether a bound is at a distance from the current row, as `2 PRECEDING` is.
pub(crate) fn has_offset(frame: &WindowFrame) -> bool {
    [&frame.start_bound, &frame.end_bound]
        .into_iter()
        .any(|bound| !bound.is_unbounded() && *bound != WindowFrameBound::CurrentRow)
}

/// Returns the digits of a numeric offset, which is a string until DataFusion coerces it.
fn offset_digits(bound: &WindowFrameBound) -> Option<PrecisionScale> {
    let (WindowFrameBound::Preceding(offset) | WindowFrameBound::Following(offset)) = bound else {
        return None;
    };
    offset.try_as_str()??.parse().ok().map(PrecisionScale::of)
}
