//! Rejects the BIGINT values that `avg` would round when it converts them to DOUBLE.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _};
use arrow::compute::{max, min};
use arrow::datatypes::{DataType as ArrowType, Int64Type};
use datafusion::common::Result;
use kalam_sql::expr_tree::exact_double;

use super::scalar_function::{Kernel, single_argument, sql_error};

/// The function that returns a BIGINT unchanged, or fails if a DOUBLE cannot hold it.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct FitsDouble;

impl Kernel for FitsDouble {
    fn name(&self) -> &'static str {
        "fits_double"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        single_argument(types, self).cloned()
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        if let Some(numbers) = columns[0].as_primitive_opt::<Int64Type>() {
            for extreme in [min(numbers), max(numbers)].into_iter().flatten() {
                exact_double(extreme, "avg").map_err(sql_error)?;
            }
        }
        Ok(Arc::clone(&columns[0]))
    }
}
