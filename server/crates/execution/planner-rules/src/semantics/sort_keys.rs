//! Corrects the keys by which intervals and arrays are sorted, and by which a call partitions or counts intervals.

use std::mem::take;

use datafusion::common::DFSchema;
use datafusion::logical_expr::expr::Sort;
use datafusion::logical_expr::{Expr, ExprSchemable as _, WindowFrameUnits};

use super::interval_comparison::{has_interval_type, length_of};
use crate::workarounds::range_frames::has_offset;

/// Sorts intervals by their lengths, and makes NULL the greatest element of an array.
pub(super) fn correct_sort_keys(keys: &mut Vec<Sort>, schema: &DFSchema) {
    for mut key in take(keys) {
        use_length(&mut key.expr, schema);
        // Arrow applies NULLS FIRST and NULLS LAST to the elements too, so a separate key places a NULL array.
        if key.asc == key.nulls_first && key.expr.get_type(schema).is_ok_and(|own| own.is_list()) {
            keys.push(Sort::new(
                key.expr.clone().unalias().is_null(),
                !key.nulls_first,
                false,
            ));
            key.nulls_first = !key.asc;
        }
        keys.push(key);
    }
}

/// Corrects the keys of an aggregate or a window function.
pub(super) fn correct_call_keys(expr: &mut Expr, schema: &DFSchema) {
    match expr {
        Expr::AggregateFunction(call) if call.params.distinct && call.func.name() == "count" => {
            call.params
                .args
                .iter_mut()
                .for_each(|value| use_length(value, schema));
        }
        Expr::AggregateFunction(call) => correct_sort_keys(&mut call.params.order_by, schema),
        Expr::WindowFunction(call) => {
            let params = &mut call.params;
            params
                .partition_by
                .iter_mut()
                .for_each(|value| use_length(value, schema));
            // The offset of a RANGE frame is added to the sort key, which must then stay an interval.
            if params.window_frame.units != WindowFrameUnits::Range
                || !has_offset(&params.window_frame)
            {
                correct_sort_keys(&mut params.order_by, schema);
            }
        }
        _ => {}
    }
}

/// Replaces a key with its length, if it is an interval.
pub(super) fn use_length(key: &mut Expr, schema: &DFSchema) {
    if has_interval_type(key, schema) {
        *key = length_of(take(key).unalias());
    }
}
