//! Helper functions that make DataFusion's SQL planner treat a decimal as a float.

use std::sync::Arc;

use arrow::array::ArrayRef;
use arrow::datatypes::{DataType as ArrowType, FieldRef};
use datafusion::common::Result;

use super::scalar_function::{Kernel, single_argument, strict_cast};

/// `float8(x)`, which wraps a literal whose type is DOUBLE. DataFusion would otherwise parse the literal as a decimal.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Float8;

impl Kernel for Float8 {
    fn name(&self) -> &'static str {
        "float8"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        single_argument(types, self).map(|_| ArrowType::Float64)
    }

    fn compute(&self, columns: &[ArrayRef], result: &ArrowType) -> Result<ArrayRef> {
        strict_cast(&columns[0], result)
    }
}

/// A temporary wrapper around the arguments of list functions, which type resolution removes.
///
/// DataFusion checks these arguments while it plans the SQL. It rejects an element whose precision or scale differs
/// from that of the list, as in `array_append([1.25], 1.5)`.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct ListArgument;

impl Kernel for ListArgument {
    fn name(&self) -> &'static str {
        "list_argument"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        single_argument(types, self).map(without_decimals)
    }

    fn compute(&self, columns: &[ArrayRef], result: &ArrowType) -> Result<ArrayRef> {
        strict_cast(&columns[0], result)
    }
}

/// Returns the type with every decimal in it replaced by DOUBLE.
pub(crate) fn without_decimals(data_type: &ArrowType) -> ArrowType {
    let part = |field: &FieldRef| {
        Arc::new(
            field
                .as_ref()
                .clone()
                .with_data_type(without_decimals(field.data_type())),
        )
    };
    match data_type {
        ArrowType::Decimal128(..) => ArrowType::Float64,
        ArrowType::List(item) => ArrowType::List(part(item)),
        ArrowType::Struct(fields) => ArrowType::Struct(fields.iter().map(part).collect()),
        other => other.clone(),
    }
}
