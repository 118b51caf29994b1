//! A SUM of integers and decimals that fails on overflow. DataFusion's SUM wraps around.
//!
//! Values are accumulated in a decimal type that no realistic number of rows can overflow. Only the final sum is
//! checked against the result type.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray};
use arrow::compute::{CastOptions, cast, cast_with_options};
use arrow::datatypes::{
    DECIMAL128_MAX_PRECISION, DECIMAL256_MAX_PRECISION, DataType as ArrowType, Field, FieldRef,
};
use datafusion::common::{Result, ScalarValue, not_impl_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, ReversedUDAF,
    SetMonotonicity,
};

use crate::common::udf::forward_to_inner;
use crate::error::Error;

/// Wraps `function` if it is SUM, and returns any other function unchanged.
pub(super) fn checked(function: Arc<AggregateUDF>) -> Arc<AggregateUDF> {
    if function.name() != "sum" {
        return function;
    }
    Arc::new(AggregateUDF::new_from_impl(CheckedSum { inner: function }))
}

/// DataFusion's SUM, evaluated in a wider type.
#[derive(Debug, PartialEq, Eq, Hash)]
struct CheckedSum {
    inner: Arc<AggregateUDF>,
}

/// Returns the wider type in which to accumulate a sum of type `result`, or `None` if DataFusion's own accumulator is
/// sufficient.
fn accumulation_type(result: &FieldRef) -> Option<ArrowType> {
    match result.data_type() {
        ArrowType::Int64 | ArrowType::UInt64 => {
            Some(ArrowType::Decimal128(DECIMAL128_MAX_PRECISION, 0))
        }
        // A sum with a lower precision already has room for ten billion rows.
        ArrowType::Decimal128(DECIMAL128_MAX_PRECISION, scale) => {
            Some(ArrowType::Decimal256(DECIMAL256_MAX_PRECISION, *scale))
        }
        _ => None,
    }
}

fn with_type(field: &FieldRef, data_type: &ArrowType) -> FieldRef {
    Arc::new(Field::new(
        field.name(),
        data_type.clone(),
        field.is_nullable(),
    ))
}

fn with_types(fields: &[FieldRef], data_type: &ArrowType) -> Vec<FieldRef> {
    let fields = fields.iter();
    fields.map(|field| with_type(field, data_type)).collect()
}

/// Returns `args` adapted to input values of type `exact`, which `fields` describe.
fn exact_args<'a>(
    args: AccumulatorArgs<'a>,
    fields: &'a [FieldRef],
    exact: &ArrowType,
) -> AccumulatorArgs<'a> {
    AccumulatorArgs {
        return_field: with_type(&args.return_field, exact),
        expr_fields: fields,
        ..args
    }
}

impl AggregateUDFImpl for CheckedSum {
    forward_to_inner!(signature, return_type, coerce_types);

    fn name(&self) -> &str {
        "sum"
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        let Some(exact) = accumulation_type(&args.return_field) else {
            return self.inner.accumulator(args);
        };
        let result = args.return_field.data_type().clone();
        let fields = with_types(args.expr_fields, &exact);
        Ok(Box::new(CheckedAccumulator {
            inner: self.inner.accumulator(exact_args(args, &fields, &exact))?,
            exact,
            result,
        }))
    }

    fn create_sliding_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn Accumulator>> {
        // DataFusion has a sliding sum of distinct values only for 64-bit integers, where it wraps around.
        if args.is_distinct {
            return not_impl_err!(
                "DISTINCT in `sum` over a window frame whose start moves is not supported"
            );
        }
        let Some(exact) = accumulation_type(&args.return_field) else {
            return self.inner.create_sliding_accumulator(args);
        };
        let result = args.return_field.data_type().clone();
        let fields = with_types(args.expr_fields, &exact);
        let args = exact_args(args, &fields, &exact);
        Ok(Box::new(CheckedAccumulator {
            inner: self.inner.create_sliding_accumulator(args)?,
            exact,
            result,
        }))
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        let Some(exact) = accumulation_type(&args.return_field) else {
            return self.inner.state_fields(args);
        };
        let fields = with_types(args.input_fields, &exact);
        let return_field = with_type(&args.return_field, &exact);
        self.inner.state_fields(StateFieldsArgs {
            input_fields: &fields,
            return_field,
            ..args
        })
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool {
        self.inner.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        let Some(exact) = accumulation_type(&args.return_field) else {
            return self.inner.create_groups_accumulator(args);
        };
        let result = args.return_field.data_type().clone();
        let fields = with_types(args.expr_fields, &exact);
        let args = exact_args(args, &fields, &exact);
        Ok(Box::new(CheckedGroupsAccumulator {
            inner: self.inner.create_groups_accumulator(args)?,
            exact,
            result,
        }))
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        ReversedUDAF::Identical
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }

    fn set_monotonicity(&self, data_type: &ArrowType) -> SetMonotonicity {
        self.inner.inner().set_monotonicity(data_type)
    }
}

fn cast_all(values: &[ArrayRef], exact: &ArrowType) -> Result<Vec<ArrayRef>> {
    Ok(values
        .iter()
        .map(|values| cast(values, exact))
        .collect::<std::result::Result<_, _>>()?)
}

/// Casts sums to the result type, and fails if one does not fit.
fn narrowed(sums: &ArrayRef, result: &ArrowType) -> Result<ArrayRef> {
    let checked = CastOptions {
        safe: false,
        ..CastOptions::default()
    };
    cast_with_options(sums, result, &checked).map_err(|_| Error::SumOverflow.external())
}

/// An accumulator that sums in the type `exact` and casts the total to `result`.
#[derive(Debug)]
struct CheckedAccumulator {
    inner: Box<dyn Accumulator>,
    exact: ArrowType,
    result: ArrowType,
}

impl Accumulator for CheckedAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.inner.update_batch(&cast_all(values, &self.exact)?)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let sum = self.inner.evaluate()?.to_array()?;
        ScalarValue::try_from_array(&narrowed(&sum, &self.result)?, 0)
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
        self.inner.retract_batch(&cast_all(values, &self.exact)?)
    }

    fn supports_retract_batch(&self) -> bool {
        self.inner.supports_retract_batch()
    }
}

/// The GROUP BY counterpart of [`CheckedAccumulator`].
struct CheckedGroupsAccumulator {
    inner: Box<dyn GroupsAccumulator>,
    exact: ArrowType,
    result: ArrowType,
}

impl GroupsAccumulator for CheckedGroupsAccumulator {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        filter: Option<&BooleanArray>,
        groups: usize,
    ) -> Result<()> {
        self.inner.update_batch(
            &cast_all(values, &self.exact)?,
            group_indices,
            filter,
            groups,
        )
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        narrowed(&self.inner.evaluate(emit_to)?, &self.result)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        self.inner.state(emit_to)
    }

    fn merge_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        groups: usize,
    ) -> Result<()> {
        self.inner.merge_batch(values, group_indices, groups)
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        filter: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        self.inner
            .convert_to_state(&cast_all(values, &self.exact)?, filter)
    }

    fn size(&self) -> usize {
        self.inner.size()
    }
}
