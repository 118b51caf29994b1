//! `min` and `max` of floats with GROUP BY. DataFusion starts each group at the largest finite number, so the minimum
//! of Infinity is 1.8e308, and a NaN makes it forget the earlier values.

use std::cmp::Ordering;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, BooleanArray, Float64Array};
use arrow::compute::nullif;
use arrow::datatypes::{DataType as ArrowType, Float64Type};
use datafusion::common::Result;
use datafusion::logical_expr::{EmitTo, GroupsAccumulator};

use crate::semantics::functions::scalar_function::strict_cast;

/// The least or greatest value of each group. NaN is greater than every number.
pub(super) struct FloatExtremes {
    extremes: Vec<Option<f64>>,
    /// The result of a comparison for which a value replaces the extreme of its group.
    wanted: Ordering,
    data_type: ArrowType,
}

impl FloatExtremes {
    pub const fn new(wanted: Ordering, data_type: ArrowType) -> Self {
        Self {
            extremes: Vec::new(),
            wanted,
            data_type,
        }
    }
}

impl GroupsAccumulator for FloatExtremes {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        filter: Option<&BooleanArray>,
        groups: usize,
    ) -> Result<()> {
        let states = self.convert_to_state(values, filter)?;
        self.merge_batch(&states, group_indices, groups)
    }

    fn merge_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        groups: usize,
    ) -> Result<()> {
        self.extremes.resize(groups, None);
        let values = strict_cast(&values[0], &ArrowType::Float64)?;
        for (value, &group) in values
            .as_primitive::<Float64Type>()
            .iter()
            .zip(group_indices)
        {
            if let Some(value) = value
                && self.extremes[group].is_none_or(|known| value.total_cmp(&known) == self.wanted)
            {
                self.extremes[group] = Some(value);
            }
        }
        Ok(())
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        filter: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        let Some(filter) = filter else {
            return Ok(vec![Arc::clone(&values[0])]);
        };
        let is_skipped: BooleanArray = filter.iter().map(|kept| Some(kept != Some(true))).collect();
        Ok(vec![nullif(&values[0], &is_skipped)?])
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let extremes: ArrayRef =
            Arc::new(Float64Array::from(emit_to.take_needed(&mut self.extremes)));
        strict_cast(&extremes, &self.data_type)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(vec![self.evaluate(emit_to)?])
    }

    fn size(&self) -> usize {
        self.extremes.capacity() * size_of::<Option<f64>>()
    }
}
