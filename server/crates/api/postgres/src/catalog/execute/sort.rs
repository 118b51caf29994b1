//! Orders rows for ORDER BY, in queries, aggregates and windows.

use std::cmp::Ordering;

use crate::catalog::value::Value;

/// One ORDER BY item, whose value is a column of the sorted rows.
pub(crate) struct SortKey {
    pub column: usize,
    pub is_descending: bool,
    pub has_nulls_first: bool,
}

pub(crate) fn compare(keys: &[SortKey], left: &[Value], right: &[Value]) -> Ordering {
    for key in keys {
        let (left, right) = (&left[key.column], &right[key.column]);
        let is_reversed = if left.is_null() || right.is_null() {
            key.has_nulls_first
        } else {
            key.is_descending
        };
        match left.cmp(right) {
            Ordering::Equal => {}
            order if is_reversed => return order.reverse(),
            order => return order,
        }
    }
    Ordering::Equal
}
