//! Computes the rows of set-returning functions and of VALUES.

use std::cmp::Ordering;

use kalam_functions::compare::integer;
use kalam_functions::library::Interval;
use kalam_link_core::{SeqId, Value};
use kalam_model::Row;
use kalam_sql::Error;
use kalam_sql::set_function::ELEMENT_COST;

use super::{BoundQuery, needs_planner};
use crate::{ExprId, FunctionColumn, SetFunction};

impl BoundQuery<'_> {
    /// Returns the rows of a set-returning function. `row` contains the columns of the preceding sources.
    pub fn function_rows(&self, function: usize, seq: SeqId, row: &Row) -> Result<Vec<Row>, Error> {
        let eval = |id: &ExprId| self.eval(&self.exprs[id.0], seq, row);
        match &self.block.functions[function] {
            SetFunction::Elements(columns) => self.element_rows(columns, seq, row),
            SetFunction::Series {
                bounds: [start, stop],
                step,
            } => {
                let step = step.as_ref().map(eval).transpose()?;
                let step = step.as_deref().unwrap_or(&Value::BigInt(1));
                self.series(&*eval(start)?, &*eval(stop)?, step)
            }
            SetFunction::Values(rows) => {
                let values = |cells: &Vec<ExprId>| self.eval_all(cells, seq, row).map(Row);
                rows.iter().map(values).collect()
            }
        }
    }

    fn element_rows(
        &self,
        columns: &[FunctionColumn],
        seq: SeqId,
        row: &Row,
    ) -> Result<Vec<Row>, Error> {
        let mut rows = Vec::new();
        for column in columns {
            let array = self.eval(&self.exprs[column.array.0], seq, row)?;
            let values = column
                .elements
                .read(&array, column.data_type, &self.budget)?;
            rows.resize_with(values.len(), || Row(Vec::with_capacity(columns.len())));
            for (row, value) in rows.iter_mut().zip(values) {
                row.0.push(value);
            }
        }
        Ok(rows)
    }

    fn series(&self, start: &Value, stop: &Value, step: &Value) -> Result<Vec<Row>, Error> {
        use Value::{Bytes, DateTime, Null, Timestamp};
        match (start, stop, step) {
            (Null, ..) | (_, Null, _) | (.., Null) => Ok(Vec::new()),
            (Timestamp(start), Timestamp(stop), Bytes(step)) => {
                self.times(*start, *stop, step, Timestamp)
            }
            (DateTime(start), DateTime(stop), Bytes(step)) => {
                self.times(*start, *stop, step, DateTime)
            }
            _ => match [start, stop, step].map(integer) {
                [Some(start), Some(stop), Some(step)] => self.integers(start, stop, step),
                _ => Err(needs_planner("this series")),
            },
        }
    }

    fn integers(&self, start: i64, stop: i64, step: i64) -> Result<Vec<Row>, Error> {
        if start.cmp(&stop) == direction(step.into())? {
            return Ok(Vec::new());
        }
        let steps = usize::try_from(start.abs_diff(stop) / step.unsigned_abs());
        let count = steps.unwrap_or(usize::MAX).saturating_add(1);
        self.budget.spend(count.saturating_mul(ELEMENT_COST))?;
        let numbers = std::iter::successors(Some(start), |number| number.checked_add(step));
        Ok(Vec::from_iter(
            numbers
                .take(count)
                .map(|number| Row(vec![Value::BigInt(number)])),
        ))
    }

    fn times(
        &self,
        start: i64,
        stop: i64,
        step: &[u8],
        value: fn(i64) -> Value,
    ) -> Result<Vec<Row>, Error> {
        let step = Interval::unpack(step).expect("the step is an interval");
        let (direction, mut rows, mut next) = (direction(step.length())?, Vec::new(), start);
        while next.cmp(&stop) != direction {
            self.budget.spend(ELEMENT_COST)?;
            rows.push(Row(vec![value(next)]));
            next = step.added_to(next)?;
        }
        Ok(rows)
    }
}

/// Returns how a value beyond the end of a series compares with that end.
fn direction(step: i128) -> Result<Ordering, Error> {
    let direction = Some(step.cmp(&0)).filter(|own| own.is_ne());
    direction.ok_or_else(|| Error::argument("the step of generate_series cannot be zero"))
}
