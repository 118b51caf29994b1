//! DISTINCT for the statistical aggregates, which take one or two DOUBLE arguments. DataFusion rejects or ignores it.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, Float64Array};
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef, Float64Type};
use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::Accumulator;

use super::AggregateCall;
use crate::semantics::functions::scalar_function::strict_cast;

/// The accumulator that collects the distinct rows, and passes them to the aggregate at the end.
#[derive(Debug)]
pub(super) struct DistinctRows {
    call: AggregateCall,
    /// The bits of the first and the last argument.
    rows: BTreeSet<[u64; 2]>,
}

impl DistinctRows {
    pub const fn new(call: AggregateCall) -> Self {
        Self {
            call,
            rows: BTreeSet::new(),
        }
    }

    pub fn state_fields(name: &str) -> Vec<FieldRef> {
        let list = ArrowType::new_list(ArrowType::Float64, true);
        Vec::from(
            ["first", "last"]
                .map(|part| Field::new(format!("{name}[{part}]"), list.clone(), true).into()),
        )
    }

    fn columns(&self) -> [ArrayRef; 2] {
        [0, 1].map(|index| {
            Arc::new(Float64Array::from_iter_values(
                self.rows.iter().map(|row| f64::from_bits(row[index])),
            )) as _
        })
    }
}

impl Accumulator for DistinctRows {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let first = strict_cast(&values[0], &ArrowType::Float64)?;
        let last = strict_cast(&values[values.len() - 1], &ArrowType::Float64)?;
        let rows = first
            .as_primitive::<Float64Type>()
            .iter()
            .zip(last.as_primitive::<Float64Type>());
        self.rows
            .extend(rows.filter_map(|(first, last)| Some([first?.to_bits(), last?.to_bits()])));
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let lists = states[0]
            .as_list::<i32>()
            .iter()
            .zip(states[1].as_list::<i32>().iter());
        lists
            .filter_map(|(first, last)| Some([first?, last?]))
            .try_for_each(|columns| self.update_batch(&columns))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(self
            .columns()
            .map(|column| SingleRowListArrayBuilder::new(column).build_list_scalar())
            .into())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mut total = self.call.accumulator()?;
        total.update_batch(&self.columns()[..self.call.arguments.len()])?;
        total.evaluate()
    }

    fn size(&self) -> usize {
        // The nodes of the tree are at least half full.
        size_of_val(self) + 2 * self.rows.len() * size_of::<[u64; 2]>()
    }
}
