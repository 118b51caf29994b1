//! Shared parts of the implementations of DataFusion's function traits.

use arrow::array::ArrayRef;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::ColumnarValue;

/// Implements the listed methods of a scalar or aggregate function by calling those of `self.inner`. The calling
/// module imports `ArrowType` and DataFusion's `Result`.
macro_rules! forward_to_inner {
    (name) => {
        fn name(&self) -> &str {
            self.inner.name()
        }
    };
    (aliases) => {
        fn aliases(&self) -> &[String] {
            self.inner.aliases()
        }
    };
    (signature) => {
        fn signature(&self) -> &datafusion::logical_expr::Signature {
            self.inner.signature()
        }
    };
    (return_type) => {
        fn return_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
            self.inner.return_type(types)
        }
    };
    (coerce_types) => {
        fn coerce_types(&self, types: &[ArrowType]) -> Result<Vec<ArrowType>> {
            self.inner.coerce_types(types)
        }
    };
    ($first:ident, $($rest:ident),+) => {
        forward_to_inner!($first);
        $(forward_to_inner!($rest);)+
    };
}
pub(crate) use forward_to_inner;

/// Returns whether every argument has the same value in all rows.
pub(crate) fn all_scalars(arguments: &[ColumnarValue]) -> bool {
    arguments
        .iter()
        .all(|argument| matches!(argument, ColumnarValue::Scalar(_)))
}

/// Converts a function's result to a scalar if all of its arguments are scalars.
pub(crate) fn shaped_like(arguments: &[ColumnarValue], result: ArrayRef) -> Result<ColumnarValue> {
    if all_scalars(arguments) {
        return ScalarValue::try_from_array(&result, 0).map(ColumnarValue::Scalar);
    }
    Ok(ColumnarValue::Array(result))
}
