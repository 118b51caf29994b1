//! Rounds floats to whole numbers, with ties going to the even number.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _};
use arrow::datatypes::{DataType as ArrowType, Float64Type};
use datafusion::common::Result;

use super::scalar_function::{Kernel, single_argument, strict_cast};

/// `round` for floats, which rounds ties to the even number, as in PostgreSQL.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct RoundToEven;

impl Kernel for RoundToEven {
    fn name(&self) -> &'static str {
        "round_to_even"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        single_argument(types, self).cloned()
    }

    fn compute(&self, columns: &[ArrayRef], result: &ArrowType) -> Result<ArrayRef> {
        let doubles = strict_cast(&columns[0], &ArrowType::Float64)?;
        let whole = doubles
            .as_primitive::<Float64Type>()
            .unary::<_, Float64Type>(f64::round_ties_even);
        strict_cast(&(Arc::new(whole) as ArrayRef), result)
    }
}
