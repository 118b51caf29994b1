//! `avg`. For a DECIMAL with more than 34 digits, DataFusion 56 returns a 256-bit decimal, which KalamDB has no type for.

use std::sync::Arc;

use arrow::datatypes::{
    DECIMAL128_MAX_PRECISION, DECIMAL128_MAX_SCALE, DataType as ArrowType, FieldRef,
};
use datafusion::common::Result;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, GroupsAccumulator, ReversedUDAF,
};

use crate::common::udf::forward_to_inner;

/// DataFusion's `avg`, with a result of at most 38 digits.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Average {
    pub inner: Arc<AggregateUDF>,
}

impl AggregateUDFImpl for Average {
    forward_to_inner!(name, aliases, signature, coerce_types);

    fn return_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        Ok(match (types, self.inner.return_type(types)?) {
            ([ArrowType::Decimal128(..)], ArrowType::Decimal256(_, scale)) => {
                ArrowType::Decimal128(DECIMAL128_MAX_PRECISION, scale.min(DECIMAL128_MAX_SCALE))
            }
            (_, other) => other,
        })
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        self.inner.state_fields(args)
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        self.inner.order_sensitivity()
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        ReversedUDAF::Identical
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        self.inner.accumulator(args)
    }

    fn create_sliding_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn Accumulator>> {
        self.inner.create_sliding_accumulator(args)
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool {
        self.inner.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        self.inner.create_groups_accumulator(args)
    }
}
