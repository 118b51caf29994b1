//! Clears the bytes that an Arrow array stores for its NULLs.
//!
//! Arrow leaves these bytes unspecified. The Parquet reader leaves the values of other rows in them, which can be rows
//! that a policy hides. An Arrow result would send those bytes to the client (I16).

use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, new_null_array};
use arrow::compute::interleave;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;

/// Returns an equal array that stores zeros for its NULLs.
pub(super) fn clear_null_slots(array: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    // The reader stores no bytes for a NULL of variable length.
    let has_variable_length = matches!(array.data_type(), DataType::Utf8 | DataType::Binary);
    if array.null_count() == 0 || has_variable_length {
        return Ok(Arc::clone(array));
    }
    // `zip` would only mark the NULLs, and keep their bytes.
    let null = new_null_array(array.data_type(), 1);
    let source = |row| {
        if array.is_valid(row) {
            (0, row)
        } else {
            (1, 0)
        }
    };
    interleave(
        &[array.as_ref(), null.as_ref()],
        &Vec::from_iter((0..array.len()).map(source)),
    )
}

#[cfg(test)]
mod tests {
    use arrow::array::{AsArray as _, BooleanArray, Int32Array};
    use arrow::buffer::NullBuffer;
    use arrow::datatypes::Int32Type;

    use super::*;

    #[test]
    fn i16_nulls_keep_no_value() {
        let nulls = || Some(NullBuffer::from(vec![false, true, false]));
        let numbers: ArrayRef = Arc::new(Int32Array::new(vec![7, 8, 9].into(), nulls()));
        let cleared = clear_null_slots(&numbers).unwrap();
        assert_eq!(&cleared, &numbers);
        assert_eq!(**cleared.as_primitive::<Int32Type>().values(), [0, 8, 0]);

        let flags: ArrayRef = Arc::new(BooleanArray::new(vec![true; 3].into(), nulls()));
        let cleared = clear_null_slots(&flags).unwrap();
        assert_eq!(&cleared, &flags);
        assert_eq!(cleared.as_boolean().values().count_set_bits(), 1);
    }
}
