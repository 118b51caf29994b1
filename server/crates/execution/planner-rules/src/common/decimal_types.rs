//! Converts between Arrow's numeric types and the precision and scale of a decimal.

use arrow::datatypes::DataType as ArrowType;
use kalam_arrow_results::wire_type_of;
use kalam_segment::arrow_types::arrow_type;
use kalam_sql::decimal_arithmetic::PrecisionScale;

/// Returns the decimal type that can hold every value of an integer or decimal type.
pub(crate) fn digits_of(data_type: &ArrowType) -> Option<PrecisionScale> {
    PrecisionScale::of_type(wire_type_of(data_type))
}

pub(crate) fn decimal_type(digits: PrecisionScale) -> ArrowType {
    arrow_type(digits.data_type())
}
