//! Functions of floats, and those by which the planner takes a number for one.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _};
use arrow::datatypes::{DataType as ArrowType, FieldRef, Float64Type};
use datafusion::common::{Result, plan_err};

use super::kernel::{Kernel, converted};

/// `float8(x)`, as which a number with an exponent reaches the planner: it would read a decimal.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Float8;

impl Kernel for Float8 {
    fn name(&self) -> &'static str {
        "float8"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        only(types, self).map(|_| ArrowType::Float64)
    }

    fn compute(&self, columns: &[ArrayRef], result: &ArrowType) -> Result<ArrayRef> {
        converted(&columns[0], result)
    }
}

/// Stands around the arguments of functions of lists until the types of a plan are settled. DataFusion checks them earlier,
/// and refuses an item with other digits than its list: `array_append([1.25], 1.5)`.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct ListArgument;

impl Kernel for ListArgument {
    fn name(&self) -> &'static str {
        "list_argument"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        only(types, self).map(without_decimals)
    }

    fn compute(&self, columns: &[ArrayRef], result: &ArrowType) -> Result<ArrayRef> {
        converted(&columns[0], result)
    }
}

/// The type with a DOUBLE in the place of each decimal.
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

/// `round` of a float: halves go to the even number, as in PostgreSQL.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct RoundToEven;

impl Kernel for RoundToEven {
    fn name(&self) -> &'static str {
        "round_to_even"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        only(types, self).cloned()
    }

    fn compute(&self, columns: &[ArrayRef], result: &ArrowType) -> Result<ArrayRef> {
        let doubles = converted(&columns[0], &ArrowType::Float64)?;
        let whole = doubles
            .as_primitive::<Float64Type>()
            .unary::<_, Float64Type>(f64::round_ties_even);
        converted(&(Arc::new(whole) as ArrayRef), result)
    }
}

fn only<'a>(types: &'a [ArrowType], function: &impl Kernel) -> Result<&'a ArrowType> {
    match types {
        [only] => Ok(only),
        _ => plan_err!("{} takes one argument", function.name()),
    }
}
