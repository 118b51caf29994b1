//! Corrects the aggregates whose results in DataFusion differ from PostgreSQL's.
//!
//! DataFusion's accumulators for GROUP BY are never used here. That alone corrects `corr`, whose formula for groups
//! loses all precision on large values that are close together, such as timestamps.

mod float_extremes;
mod percentile;
mod sliding_frame;

use std::cmp::Ordering;
use std::sync::Arc;

use arrow::array::ArrayRef;
use arrow::datatypes::{DataType as ArrowType, FieldRef};
use datafusion::common::{Result, ScalarValue, not_impl_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, GroupsAccumulator};

use crate::common::udf::forward_to_inner;
use float_extremes::FloatExtremes;
use percentile::Percentile;
use sliding_frame::SlidingFrame;

/// Wraps `function` if every call of it needs a correction, and returns any other function unchanged.
pub(super) fn corrected(function: Arc<AggregateUDF>) -> Arc<AggregateUDF> {
    if function.name() == "percentile_cont" || takes_pairs(function.name()) {
        return wrapped(function);
    }
    function
}

/// Wraps the aggregate of a window call if DataFusion cannot remove a row from its frame exactly.
pub(crate) fn correct_in_window(function: &mut Arc<AggregateUDF>, argument: &ArrowType) {
    let is_inexact = match function.name() {
        "sum" | "avg" => argument.is_floating(),
        "var" | "var_pop" | "stddev" | "stddev_pop" | "bool_and" | "bool_or" | "bit_and"
        | "bit_or" | "bit_xor" => true,
        _ => false,
    };
    if is_inexact {
        *function = wrapped(Arc::clone(function));
    }
}

/// Wraps `min` and `max` of floats outside a window.
pub(crate) fn correct_in_groups(function: &mut Arc<AggregateUDF>, argument: &ArrowType) {
    if matches!(function.name(), "min" | "max") && argument.is_floating() {
        *function = wrapped(Arc::clone(function));
    }
}

fn wrapped(inner: Arc<AggregateUDF>) -> Arc<AggregateUDF> {
    if inner.inner().is::<CorrectedAggregate>() {
        return inner;
    }
    Arc::new(AggregateUDF::new_from_impl(CorrectedAggregate { inner }))
}

fn takes_pairs(name: &str) -> bool {
    name == "corr" || name.starts_with("covar_") || name.starts_with("regr_")
}

/// An aggregate with DataFusion's signature and state, and our accumulators.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct CorrectedAggregate {
    inner: Arc<AggregateUDF>,
}

impl AggregateUDFImpl for CorrectedAggregate {
    forward_to_inner!(name, aliases, signature, coerce_types, return_type);

    fn default_value(&self, data_type: &ArrowType) -> Result<ScalarValue> {
        self.inner.default_value(data_type)
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        self.inner.state_fields(args)
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        self.inner.order_sensitivity()
    }

    fn is_descending(&self) -> Option<bool> {
        self.inner.inner().is_descending()
    }

    fn supports_within_group_clause(&self) -> bool {
        self.inner.supports_within_group_clause()
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        match self.name() {
            // DataFusion would ignore the clause.
            name if args.is_distinct && takes_pairs(name) => {
                not_impl_err!("DISTINCT of `{name}` is not supported")
            }
            "percentile_cont" if !args.expr_fields[0].data_type().is_null() => {
                Ok(Box::new(Percentile::new(&args)?))
            }
            "regr_r2" => Ok(Box::new(RSquared(self.inner.accumulator(args)?))),
            _ => self.inner.accumulator(args),
        }
    }

    fn groups_accumulator_supported(&self, _: AccumulatorArgs<'_>) -> bool {
        matches!(self.name(), "min" | "max")
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        let wanted = if self.name() == "min" {
            Ordering::Less
        } else {
            Ordering::Greater
        };
        Ok(Box::new(FloatExtremes::new(
            wanted,
            args.return_type().clone(),
        )))
    }

    fn create_sliding_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn Accumulator>> {
        match self.name() {
            "percentile_cont" => self.accumulator(args),
            name if args.is_distinct && !takes_pairs(name) => {
                self.inner.create_sliding_accumulator(args)
            }
            _ => Ok(Box::new(SlidingFrame::new(self.clone(), &args)?)),
        }
    }
}

/// The accumulator of `regr_r2`. A horizontal line is a perfect fit, for which DataFusion returns NULL.
#[derive(Debug)]
struct RSquared(Box<dyn Accumulator>);

impl Accumulator for RSquared {
    fn evaluate(&mut self) -> Result<ScalarValue> {
        let zero = ScalarValue::from(0.0_f64);
        match &self.0.state()?[..] {
            [_, _, _, x_squares, y_squares, _] if *x_squares != zero && *y_squares == zero => {
                Ok(1.0_f64.into())
            }
            _ => self.0.evaluate(),
        }
    }

    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.update_batch(values)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.0.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.0.merge_batch(states)
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.0.size()
    }
}
