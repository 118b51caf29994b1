//! Accounts for the results of aggregates that are used as window functions, while the results are produced.
//!
//! Such an aggregate returns a value for each row: `max(body) OVER ()` creates one copy of a string per row.
//!
//! The wrapper takes a `FILTER` condition as its last argument. Otherwise it could not know how many rows receive the
//! value, and the memory of the condition itself would not be accounted for.

use std::borrow::Cow;
use std::mem;
use std::sync::Arc;

use arrow::array::ArrayRef;
use arrow::compute::filter;
use arrow::datatypes::{DataType as ArrowType, FieldRef};
use datafusion::common::cast::as_boolean_array;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Result, ScalarValue};
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Expr, ReversedUDAF, SetMonotonicity, Signature,
    WindowFunctionDefinition,
};

use super::batch_bytes::value_sizes::value_bytes;
use super::{cancellation, memory};

/// Aggregates whose results have a variable size.
const GROWING: [&str; 5] = ["any_value", "array_agg", "max", "min", "string_agg"];

/// Aggregates that scan their whole frame for each row, as DISTINCT aggregates do. They are wrapped so that they can be
/// cancelled.
const SLOW: [&str; 6] = [
    "approx_distinct",
    "approx_median",
    "approx_percentile_cont",
    "approx_percentile_cont_with_weight",
    "median",
    "percentile_cont",
];

/// The number of result bytes that may accumulate before memory is reserved for them.
const BYTES_COUNTED_MIN: usize = 64 << 10;

/// Wraps a window aggregate if it is slow, or if its results or the values in its condition can be large.
pub(crate) fn track_window_aggregate(mut call: Box<WindowFunction>) -> Transformed<Expr> {
    let aggregate = match &call.fun {
        WindowFunctionDefinition::AggregateUDF(aggregate)
            if !aggregate.inner().is::<TrackedAggregate>()
                && (GROWING.contains(&aggregate.name())
                    || SLOW.contains(&aggregate.name())
                    || call.params.distinct
                    || call.params.filter.as_deref().is_some_and(computes_values)) =>
        {
            Arc::clone(aggregate)
        }
        _ => return Transformed::no(Expr::WindowFunction(call)),
    };
    let condition = call.params.filter.take();
    let frame = &call.params.window_frame;
    let tracked = TrackedAggregate {
        signature: Signature::user_defined(aggregate.signature().volatility),
        inner: aggregate,
        is_filtered: condition.is_some(),
        is_constant: frame.start_bound.is_unbounded() && frame.end_bound.is_unbounded(),
    };
    call.params
        .args
        .extend(condition.map(|condition| *condition));
    let tracked = Arc::new(AggregateUDF::new_from_impl(tracked));
    call.fun = WindowFunctionDefinition::AggregateUDF(tracked);
    Transformed::yes(Expr::WindowFunction(call))
}

/// Returns whether `condition` computes values, instead of only comparing columns with constants.
fn computes_values(condition: &Expr) -> bool {
    let computes = condition.exists(|part| {
        Ok(matches!(
            part,
            Expr::Case(_) | Expr::ScalarFunction(_) | Expr::ScalarSubquery(_)
        ))
    });
    computes.unwrap_or(true)
}

/// A wrapper around an aggregate function that reserves memory for its results and checks for cancellation.
#[derive(Debug, PartialEq, Eq, Hash)]
struct TrackedAggregate {
    inner: Arc<AggregateUDF>,
    signature: Signature,
    /// Whether a FILTER condition follows the arguments of `inner`.
    is_filtered: bool,
    /// Whether all rows of a window partition receive the same value.
    is_constant: bool,
}

impl TrackedAggregate {
    /// Returns the arguments of `inner`, without the condition.
    fn inner_arguments<'a, T>(&self, arguments: &'a [T]) -> &'a [T] {
        match arguments.split_last() {
            Some((_condition, own)) if self.is_filtered => own,
            _ => arguments,
        }
    }

    fn inner_accumulator_args<'a>(&self, args: AccumulatorArgs<'a>) -> AccumulatorArgs<'a> {
        AccumulatorArgs {
            exprs: self.inner_arguments(args.exprs),
            expr_fields: self.inner_arguments(args.expr_fields),
            ..args
        }
    }

    fn tracked(&self, inner: Box<dyn Accumulator>) -> Box<dyn Accumulator> {
        Box::new(TrackedAccumulator {
            inner,
            is_filtered: self.is_filtered,
            is_constant: self.is_constant,
            rows: 1,
            memory: memory::empty_reservation(),
            uncounted: 0,
        })
    }
}

impl AggregateUDFImpl for TrackedAggregate {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        self.inner.return_type(self.inner_arguments(types))
    }

    fn return_field(&self, fields: &[FieldRef]) -> Result<FieldRef> {
        self.inner.return_field(self.inner_arguments(fields))
    }

    /// Keeps the types, because they were coerced before this wrapper replaced `inner`.
    fn coerce_types(&self, types: &[ArrowType]) -> Result<Vec<ArrowType>> {
        Ok(types.to_vec())
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        let inner = self.inner.accumulator(self.inner_accumulator_args(args))?;
        Ok(self.tracked(inner))
    }

    fn create_sliding_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn Accumulator>> {
        let inner = self
            .inner
            .create_sliding_accumulator(self.inner_accumulator_args(args))?;
        Ok(self.tracked(inner))
    }

    /// Keeps DataFusion from evaluating `array_agg` and `string_agg` over rows in the opposite order, which reverses their
    /// results: `SELECT array_agg(id) OVER (ORDER BY id), rank() OVER (ORDER BY id DESC) FROM t`.
    fn reverse_expr(&self) -> ReversedUDAF {
        match self.inner.reverse_udf() {
            ReversedUDAF::Reversed(_) => ReversedUDAF::NotSupported,
            other => other,
        }
    }

    fn default_value(&self, data_type: &ArrowType) -> Result<ScalarValue> {
        self.inner.default_value(data_type)
    }

    fn set_monotonicity(&self, data_type: &ArrowType) -> SetMonotonicity {
        self.inner.inner().set_monotonicity(data_type)
    }
}

/// The accumulator of a [`TrackedAggregate`].
#[derive(Debug)]
struct TrackedAccumulator {
    inner: Box<dyn Accumulator>,
    is_filtered: bool,
    is_constant: bool,
    /// The number of rows that receive the next result.
    rows: usize,
    /// The reservation for all results so far, or `None` on threads that do not run queries.
    memory: Option<MemoryReservation>,
    /// The size of the results that have not been added to `memory` yet.
    uncounted: usize,
}

impl TrackedAccumulator {
    /// Returns the arguments of the rows that satisfy the condition.
    fn filtered_arguments<'a>(&self, values: &'a [ArrayRef]) -> Result<Cow<'a, [ArrayRef]>> {
        let Some((condition, arguments)) = values.split_last().filter(|_| self.is_filtered) else {
            return Ok(Cow::Borrowed(values));
        };
        let condition = as_boolean_array(condition)?;
        let filtered = arguments
            .iter()
            .map(|argument| filter(argument, condition))
            .collect::<std::result::Result<Vec<_>, _>>()?;
        Ok(Cow::Owned(filtered))
    }
}

impl Accumulator for TrackedAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        if self.is_constant {
            // With an unbounded frame, all rows of a window partition arrive in one call.
            self.rows = values.first().map_or(0, |argument| argument.len());
        }
        let filtered = self.filtered_arguments(values)?;
        self.inner.update_batch(&filtered)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        cancellation::check()?;
        let value = self.inner.evaluate()?;
        // Results exist twice while they are copied into a column.
        let bytes = value_bytes(&value)?.saturating_mul(2 * self.rows);
        self.uncounted = self.uncounted.saturating_add(bytes);
        if let Some(memory) = &self.memory
            && self.uncounted >= BYTES_COUNTED_MIN
        {
            memory.try_grow(mem::take(&mut self.uncounted))?;
        }
        Ok(value)
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.inner.size()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.inner.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.inner.merge_batch(states)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let filtered = self.filtered_arguments(values)?;
        self.inner.retract_batch(&filtered)
    }

    fn supports_retract_batch(&self) -> bool {
        self.inner.supports_retract_batch()
    }
}
