//! `percentile_cont`. DataFusion truncates the weight of its interpolation to six digits, and so returns 289.9999 as the
//! 95th percentile of 100, 200 and 300.

use std::collections::VecDeque;
use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, AsArray as _, Float64Array};
use arrow::datatypes::{DataType as ArrowType, Float64Type};
use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::common::{Result, ScalarValue, plan_err};
use datafusion::logical_expr::Accumulator;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::physical_expr::expressions::Literal;

use crate::semantics::functions::scalar_function::strict_cast;

/// The accumulator of `percentile_cont`.
#[derive(Debug)]
pub(super) struct Percentile {
    /// The values other than NULL in their order of arrival, in which they also leave a window frame.
    values: VecDeque<f64>,
    fraction: Option<f64>,
    is_descending: bool,
    is_distinct: bool,
    /// The float type of the values and of the result.
    data_type: ArrowType,
}

impl Percentile {
    pub fn new(args: &AccumulatorArgs<'_>) -> Result<Self> {
        let fraction = match args.exprs[1].downcast_ref::<Literal>().map(Literal::value) {
            Some(ScalarValue::Float64(Some(fraction))) if (0.0..=1.0).contains(fraction) => {
                Some(*fraction)
            }
            Some(fraction) if fraction.is_null() => None,
            _ => {
                return plan_err!(
                    "the fraction of percentile_cont must be a constant between 0 and 1"
                );
            }
        };
        Ok(Self {
            values: VecDeque::new(),
            fraction,
            is_descending: args.order_bys.iter().any(|key| key.options.descending),
            is_distinct: args.is_distinct,
            data_type: args.return_field.data_type().clone(),
        })
    }

    fn interpolate(&self) -> Option<f64> {
        let order = |a: &f64, b: &f64| {
            if self.is_descending {
                b.total_cmp(a)
            } else {
                a.total_cmp(b)
            }
        };
        let mut values = Vec::from(self.values.clone());
        if self.is_distinct {
            values.sort_unstable_by(order);
            values.dedup_by_key(|value| value.to_bits());
        }
        let position = self.fraction? * values.len().checked_sub(1)? as f64;
        let (_, &mut first, following) = values.select_nth_unstable_by(position as usize, order);
        if position.fract() == 0.0 {
            return Some(first);
        }
        let second = following.iter().copied().min_by(order)?;
        Some(first + position.fract() * (second - first))
    }
}

impl Accumulator for Percentile {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let values = strict_cast(&values[0], &ArrowType::Float64)?;
        self.values
            .extend(values.as_primitive::<Float64Type>().iter().flatten());
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.values
            .drain(..values[0].len() - values[0].null_count());
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        ScalarValue::Float64(self.interpolate()).cast_to(&self.data_type)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let values = Vec::from(std::mem::take(&mut self.values));
        let values: ArrayRef = Arc::new(Float64Array::from(values));
        let list = SingleRowListArrayBuilder::new(strict_cast(&values, &self.data_type)?);
        // DataFusion's state also has the fraction.
        Ok(vec![
            list.build_list_scalar(),
            ScalarValue::Float64(self.fraction),
        ])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let mut lists = states[0].as_list::<i32>().iter().flatten();
        lists.try_for_each(|values| self.update_batch(&[values]))
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.values.capacity() * size_of::<f64>()
    }
}
