//! Corrects the aggregates whose results in DataFusion differ from PostgreSQL's.
//!
//! DataFusion's accumulators for GROUP BY are used only for variances. Avoiding them corrects `corr`, whose formula for groups
//! loses all precision on large values that are close together, such as timestamps.

mod average;
mod distinct_rows;
mod float_extremes;
mod intervals;
mod percentile;
mod sliding_frame;
mod sorted_distinct;

use std::cmp::Ordering;
use std::sync::Arc;

use arrow::array::ArrayRef;
use arrow::datatypes::{DataType as ArrowType, FieldRef, Schema};
use datafusion::common::{Result, ScalarValue, not_impl_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, GroupsAccumulator};
use datafusion::physical_expr::PhysicalExpr;

use crate::common::udf::forward_to_inner;
use average::Average;
use distinct_rows::DistinctRows;
use float_extremes::FloatExtremes;
use intervals::IntervalAggregate;
use percentile::Percentile;
use sliding_frame::SlidingFrame;
use sorted_distinct::SortedDistinct;
pub(crate) use sorted_distinct::sort_distinct_values;

/// Wraps `function` if every call of it needs a correction, and returns any other function unchanged.
pub(super) fn corrected(function: Arc<AggregateUDF>) -> Arc<AggregateUDF> {
    if function.name() == "avg" {
        return Arc::new(AggregateUDF::new_from_impl(Average { inner: function }));
    }
    if function.name() == "percentile_cont"
        || takes_pairs(function.name())
        || is_population_spread(function.name())
    {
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

/// Wraps `min` and `max` of floats outside a window, and a standard deviation with DISTINCT.
pub(crate) fn correct_in_groups(
    function: &mut Arc<AggregateUDF>,
    argument: &ArrowType,
    is_distinct: bool,
) {
    let name = function.name();
    if (matches!(name, "min" | "max") && argument.is_floating())
        || (is_distinct && lacks_distinct(name))
    {
        *function = wrapped(Arc::clone(function));
    }
}

/// Replaces an aggregate whose argument is an interval, if we have our own version of it.
pub(crate) fn correct_for_intervals(function: &mut Arc<AggregateUDF>) {
    if let Some(own) = IntervalAggregate::named(function.name()) {
        *function = wrapped(own);
    }
}

fn wrapped(inner: Arc<AggregateUDF>) -> Arc<AggregateUDF> {
    if inner.inner().is::<CorrectedAggregate>() {
        return inner;
    }
    Arc::new(AggregateUDF::new_from_impl(CorrectedAggregate { inner }))
}

fn lacks_distinct(name: &str) -> bool {
    takes_pairs(name) || name.starts_with("stddev") || is_population_spread(name)
}

fn collects_values(name: &str) -> bool {
    matches!(name, "array_agg" | "string_agg")
}

fn is_population_spread(name: &str) -> bool {
    matches!(name, "var_pop" | "stddev_pop")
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
        match args.is_distinct && lacks_distinct(self.name()) {
            true => Ok(DistinctRows::state_fields(args.name)),
            false if args.is_distinct && collects_values(self.name()) => {
                Ok(SortedDistinct::state_fields(args.name))
            }
            false => self.inner.state_fields(args),
        }
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        // `SortedDistinct` receives the sort keys, but needs no sorted input.
        if collects_values(self.name()) {
            return AggregateOrderSensitivity::Beneficial;
        }
        self.inner.order_sensitivity()
    }

    fn with_beneficial_ordering(
        self: Arc<Self>,
        _: bool,
    ) -> Result<Option<Arc<dyn AggregateUDFImpl>>> {
        Ok(Some(self as Arc<dyn AggregateUDFImpl>))
    }

    fn is_descending(&self) -> Option<bool> {
        self.inner.inner().is_descending()
    }

    fn supports_within_group_clause(&self) -> bool {
        self.inner.supports_within_group_clause()
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        match self.name() {
            name if args.is_distinct && lacks_distinct(name) => Ok(Box::new(DistinctRows::new(
                AggregateCall::new(self.clone(), &args),
            ))),
            "percentile_cont" if !args.expr_fields[0].data_type().is_null() => {
                Ok(Box::new(Percentile::new(&args)?))
            }
            name if args.is_distinct && collects_values(name) => {
                let call = AggregateCall::new(self.clone(), &args);
                Ok(Box::new(SortedDistinct::new(call, &args)?))
            }
            "regr_r2" => Ok(Box::new(SpecialCase(
                self.inner.accumulator(args)?,
                horizontal_line,
            ))),
            name if is_population_spread(name) => Ok(Box::new(SpecialCase(
                self.inner.accumulator(args)?,
                undefined_spread,
            ))),
            _ => self.inner.accumulator(args),
        }
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool {
        (matches!(self.name(), "min" | "max") && args.return_type().is_floating())
            || (is_population_spread(self.name()) && !args.is_distinct)
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        if is_population_spread(self.name()) {
            return self.inner.create_groups_accumulator(args);
        }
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
            name if args.is_distinct && lacks_distinct(name) => {
                not_impl_err!(
                    "DISTINCT in `{name}` over a window frame whose start moves is not supported"
                )
            }
            _ if args.is_distinct => self.inner.create_sliding_accumulator(args),
            _ => Ok(Box::new(SlidingFrame::new(self.clone(), &args)?)),
        }
    }
}

/// The result of `regr_r2` for a horizontal line. It is a perfect fit, for which DataFusion returns NULL.
fn horizontal_line(state: &[ScalarValue]) -> Option<f64> {
    let zero = ScalarValue::from(0.0_f64);
    matches!(state, [_, _, _, x_squares, y_squares, _] if *x_squares != zero && *y_squares == zero)
        .then_some(1.0)
}

/// The variance of values that are not all finite. DataFusion returns 0 for a single such value.
fn undefined_spread(state: &[ScalarValue]) -> Option<f64> {
    matches!(state, [_, _, ScalarValue::Float64(Some(squares))] if squares.is_nan())
        .then_some(f64::NAN)
}

/// An accumulator, with a function that replaces its result for some states.
#[derive(Debug)]
struct SpecialCase(Box<dyn Accumulator>, fn(&[ScalarValue]) -> Option<f64>);

impl Accumulator for SpecialCase {
    fn evaluate(&mut self) -> Result<ScalarValue> {
        match (self.1)(&self.0.state()?) {
            Some(result) => Ok(result.into()),
            None => self.0.evaluate(),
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

/// An aggregate with its arguments, from which empty accumulators are created.
#[derive(Debug)]
struct AggregateCall {
    function: CorrectedAggregate,
    result: FieldRef,
    schema: Schema,
    ignore_nulls: bool,
    arguments: Vec<Arc<dyn PhysicalExpr>>,
    argument_fields: Vec<FieldRef>,
}

impl AggregateCall {
    fn new(function: CorrectedAggregate, args: &AccumulatorArgs<'_>) -> Self {
        Self {
            function,
            result: Arc::clone(&args.return_field),
            schema: args.schema.clone(),
            ignore_nulls: args.ignore_nulls,
            arguments: args.exprs.to_vec(),
            argument_fields: args.expr_fields.to_vec(),
        }
    }

    fn accumulator(&self) -> Result<Box<dyn Accumulator>> {
        self.function.accumulator(AccumulatorArgs {
            return_field: Arc::clone(&self.result),
            schema: &self.schema,
            ignore_nulls: self.ignore_nulls,
            order_bys: &[],
            is_reversed: false,
            name: self.function.name(),
            is_distinct: false,
            exprs: &self.arguments,
            expr_fields: &self.argument_fields,
        })
    }
}
