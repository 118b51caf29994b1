//! Estimates the size in bytes of values, rows and batches.
//!
//! The estimates are only as exact as a limit needs. The largest row may be smaller than its estimate, but never
//! larger.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray as _, GenericListArray, ListArray, OffsetSizeTrait, RecordBatch,
};
use arrow::datatypes::{DataType, Schema};
use datafusion::common::{Result, ScalarValue};

/// The assumed size of a value whose type has no fixed width and is not measured. Views and dictionary keys are copied
/// without the data that they refer to.
const DEFAULT_VALUE_BYTES: usize = 16;

/// Returns whether any column has a variable size, so that rows can be large.
pub(super) fn has_variable_size_rows(schema: &Schema) -> bool {
    let mut fields = schema.fields().iter();
    fields.any(|field| is_variable_size(field.data_type()))
}

/// Returns whether values of this type have a variable size, and so can be large.
pub(super) fn is_variable_size(data_type: &DataType) -> bool {
    !data_type.is_primitive() && !matches!(data_type, DataType::Boolean | DataType::Null)
}

/// Returns the total size of all rows.
pub(super) fn batch_bytes(batch: &RecordBatch) -> usize {
    columns_bytes(batch.columns())
}

pub(super) fn columns_bytes(columns: &[ArrayRef]) -> usize {
    let columns = columns.iter();
    columns.map(|column| total_bytes(column.as_ref())).sum()
}

/// Returns the size of a variable-size value, and 0 for any other value.
pub(crate) fn value_bytes(value: &ScalarValue) -> Result<usize> {
    Ok(match value {
        ScalarValue::Utf8(text) | ScalarValue::LargeUtf8(text) | ScalarValue::Utf8View(text) => {
            text.as_ref().map_or(0, String::len)
        }
        ScalarValue::Binary(bytes)
        | ScalarValue::LargeBinary(bytes)
        | ScalarValue::BinaryView(bytes) => bytes.as_ref().map_or(0, Vec::len),
        other if other.data_type().is_nested() => total_bytes(other.to_array()?.as_ref()),
        _ => 0,
    })
}

/// Returns an upper bound on the size of the largest row.
pub(super) fn row_bytes(batch: &RecordBatch) -> usize {
    let columns = batch.columns().iter();
    columns
        .map(|column| largest_value_bytes(column.as_ref()))
        .sum()
}

/// Returns an upper bound on the size of the largest value.
pub(super) fn largest_value_bytes(array: &dyn Array) -> usize {
    match array.data_type() {
        DataType::Utf8 => longest(array.as_string::<i32>().value_offsets()),
        DataType::LargeUtf8 => longest(array.as_string::<i64>().value_offsets()),
        DataType::Binary => longest(array.as_binary::<i32>().value_offsets()),
        DataType::LargeBinary => longest(array.as_binary::<i64>().value_offsets()),
        DataType::Struct(_) => {
            let columns = array.as_struct().columns().iter();
            columns
                .map(|column| largest_value_bytes(column.as_ref()))
                .sum()
        }
        other => match lists(array) {
            Some((longest, items)) => longest
                .saturating_mul(largest_value_bytes(items.as_ref()))
                .min(total_bytes(items.as_ref())),
            None => fixed_value_bytes(other),
        },
    }
}

/// Returns the total size of all values.
pub(super) fn total_bytes(array: &dyn Array) -> usize {
    match array.data_type() {
        DataType::Utf8 => span(array.as_string::<i32>().value_offsets()).1,
        DataType::LargeUtf8 => span(array.as_string::<i64>().value_offsets()).1,
        DataType::Binary => span(array.as_binary::<i32>().value_offsets()).1,
        DataType::LargeBinary => span(array.as_binary::<i64>().value_offsets()).1,
        DataType::Struct(_) => {
            let columns = array.as_struct().columns().iter();
            columns.map(|column| total_bytes(column.as_ref())).sum()
        }
        other => match lists(array) {
            Some((_, items)) => total_bytes(items.as_ref()),
            None => array.len() * fixed_value_bytes(other),
        },
    }
}

fn fixed_value_bytes(data_type: &DataType) -> usize {
    data_type.primitive_width().unwrap_or(DEFAULT_VALUE_BYTES)
}

/// Returns the length of the longest list and the elements of all lists, or `None` if the values are not lists.
pub(super) fn lists(array: &dyn Array) -> Option<(usize, ArrayRef)> {
    fn of<O: OffsetSizeTrait>(lists: &GenericListArray<O>) -> (usize, ArrayRef) {
        let (start, length) = span(lists.value_offsets());
        let items = lists.values().slice(start, length);
        (longest(lists.value_offsets()), items)
    }
    Some(match array.data_type() {
        DataType::List(_) => of(array.as_list::<i32>()),
        DataType::LargeList(_) => of(array.as_list::<i64>()),
        DataType::Map(..) => of(&ListArray::from(array.as_map().clone())),
        DataType::FixedSizeList(_, length) => {
            let items = Arc::clone(array.as_fixed_size_list().values());
            (usize::try_from(*length).unwrap_or(0), items)
        }
        _ => return None,
    })
}

fn longest<O: OffsetSizeTrait>(offsets: &[O]) -> usize {
    let lengths = offsets.windows(2).map(|pair| pair[1] - pair[0]);
    lengths.max().map_or(0, |length| length.as_usize())
}

/// Returns the offset of the first value and the total length of all values.
fn span<O: OffsetSizeTrait>(offsets: &[O]) -> (usize, usize) {
    match offsets {
        [first, .., last] => (first.as_usize(), (*last - *first).as_usize()),
        _ => (0, 0),
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Int64Array, StringArray};
    use arrow::buffer::OffsetBuffer;
    use arrow::datatypes::Field;

    use super::*;

    #[test]
    fn a_slice_of_an_array_counts_only_its_own_values() {
        let texts = StringArray::from(vec![Some("four"), None, Some("seven77"), Some("x")]);
        assert_eq!((largest_value_bytes(&texts), total_bytes(&texts)), (7, 12));
        let part = texts.slice(0, 2);
        assert_eq!((largest_value_bytes(&part), total_bytes(&part)), (4, 4));
        let item = Arc::new(Field::new("item", DataType::Utf8, true));
        let offsets = OffsetBuffer::from_lengths([1, 0, 3]);
        let lists = ListArray::new(item, offsets, Arc::new(texts), None);
        assert_eq!((largest_value_bytes(&lists), total_bytes(&lists)), (12, 12));
        assert_eq!(total_bytes(&lists.slice(0, 1)), 4);
        assert_eq!(largest_value_bytes(&Int64Array::from(vec![1, 2])), 8);
    }
}
