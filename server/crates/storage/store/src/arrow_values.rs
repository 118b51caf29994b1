//! Converts the columns of segments to values.

use arrow::array::{Array as _, ArrayRef};
use kalam_link_core::{DataType, Value};
pub use kalam_segment::arrow_values::{InvalidArrowValue, ValueReader, value_reader};

use crate::error::Error;

/// Iterates over the values of a column that was read from a segment.
pub fn stored_values(
    data_type: DataType,
    column: &ArrayRef,
) -> impl Iterator<Item = Result<Value, Error>> {
    let read = value_reader(data_type, column);
    (0..column.len()).map(move |row| {
        if column.is_null(row) {
            return Ok(Value::Null);
        }
        read(row).map_err(|_| Error::corrupt("segment", "a value does not match its column type"))
    })
}

#[cfg(test)]
mod tests {
    use crate::arrow_types::{arrow_type, data_type_of, typed_field};
    use crate::testing::TYPES;

    #[test]
    fn every_type_round_trips_through_a_field() {
        for data_type in TYPES {
            let field = typed_field("c", data_type, true);
            assert_eq!(data_type_of(&field), Some(data_type));
            assert_eq!(*field.data_type(), arrow_type(data_type));
        }
    }
}
