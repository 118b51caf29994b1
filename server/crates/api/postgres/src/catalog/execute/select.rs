//! Runs the stages of one SELECT: join, grouping, windows, projection, sorting and DISTINCT.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::rc::Rc;

use super::aggregate::AggregateCall;
use super::join::Join;
use super::sort::{self, SortKey};
use super::{Execution, Slot};
use crate::catalog::Result;
use crate::catalog::compile::Scalar;
use crate::catalog::value::{Row, Rows, Value};

/// A compiled SELECT.
pub(crate) struct Select {
    pub join: Join,
    /// The GROUP BY expressions, or `None` if the query does not aggregate.
    pub group_keys: Option<Vec<Scalar>>,
    pub having: Option<Scalar>,
    pub calls: StagedCalls,
    /// The result columns, followed by the expressions that only ORDER BY and DISTINCT ON need.
    pub outputs: Vec<Scalar>,
    pub width: usize,
    pub order: Vec<SortKey>,
    /// The outputs that DISTINCT compares.
    pub distinct: Option<Vec<usize>>,
}

/// The calls that are computed before the projection, which reads their results from slots.
#[derive(Default)]
pub(crate) struct StagedCalls {
    pub aggregates: Vec<AggregateCall>,
    pub row_numbers: Vec<RowNumber>,
    /// The set-returning calls. Each evaluates to an array with one item per row.
    pub sets: Vec<(Slot, Scalar)>,
}

/// A call of the window function `row_number`.
pub(crate) struct RowNumber {
    pub slot: Slot,
    pub partition: Vec<Scalar>,
    pub sort_values: Vec<Scalar>,
    pub order: Vec<SortKey>,
}

/// An intermediate result. Each tuple has one row for each of the slots.
struct Tuples {
    slots: Vec<Slot>,
    list: Vec<Vec<Row>>,
}

impl Select {
    pub(crate) fn rows(&self, run: &mut Execution<'_>) -> Result<Rows> {
        let mut tuples = Tuples {
            slots: self.join.steps.iter().map(|step| step.slot).collect(),
            list: self.join.tuples(run)?,
        };
        if let Some(keys) = &self.group_keys {
            tuples = self.group(run, keys, &tuples)?;
        }
        for window in &self.calls.row_numbers {
            window.append_to(run, &mut tuples)?;
        }
        let mut rows = Vec::new();
        for tuple in &tuples.list {
            tuples.load(run, tuple);
            self.project(run, &mut rows)?;
        }
        rows.sort_by(|left, right| sort::compare(&self.order, left, right));
        if let Some(columns) = &self.distinct {
            let mut seen = HashSet::new();
            rows.retain(|row| {
                seen.insert(Row::from_iter(
                    columns.iter().map(|column| row[*column].clone()),
                ))
            });
        }
        for row in rows.iter_mut().filter(|row| row.len() > self.width) {
            *row = row[..self.width].into();
        }
        Ok(Rc::new(rows))
    }

    /// Returns the first tuple of each group, extended by the results of the aggregates.
    fn group(&self, run: &mut Execution<'_>, keys: &[Scalar], input: &Tuples) -> Result<Tuples> {
        let mut groups = BTreeMap::<Row, Vec<&Vec<Row>>>::new();
        if keys.is_empty() {
            groups.insert(Row::default(), Vec::new());
        }
        for tuple in &input.list {
            input.load(run, tuple);
            groups.entry(run.eval_row(keys)?).or_default().push(tuple);
        }
        let mut output = Tuples {
            slots: input.slots.clone(),
            list: Vec::new(),
        };
        output
            .slots
            .extend(self.calls.aggregates.iter().map(|call| call.slot));
        for members in groups.values() {
            let mut tuple = members.first().map_or_else(
                || vec![Row::default(); input.slots.len()],
                |first| first.to_vec(),
            );
            for call in &self.calls.aggregates {
                let mut inputs = Vec::new();
                for member in members {
                    input.load(run, member);
                    if run.satisfies(call.filter.as_slice())? {
                        inputs.push(run.eval_row(&call.inputs)?);
                    }
                }
                tuple.push(run.new_row(vec![call.finish(inputs)?])?);
            }
            output.load(run, &tuple);
            if run.satisfies(self.having.as_slice())? {
                output.list.push(tuple);
            }
        }
        Ok(output)
    }

    /// Adds the rows for the current tuple. Set-returning calls advance in lockstep, and NULL pads the shorter ones.
    fn project(&self, run: &mut Execution<'_>, rows: &mut Vec<Row>) -> Result<()> {
        let mut sets = Vec::new();
        for (slot, call) in &self.calls.sets {
            sets.push((*slot, call.eval(run)?));
        }
        let count = sets.iter().map(|(_, set)| set.items().len()).max();
        for index in 0..count.unwrap_or(1) {
            for (slot, set) in &sets {
                run.slots[*slot] = Row::from_iter(set.items().get(index).cloned());
            }
            rows.push(run.eval_row(&self.outputs)?);
        }
        Ok(())
    }
}

impl RowNumber {
    fn append_to(&self, run: &mut Execution<'_>, tuples: &mut Tuples) -> Result<()> {
        let mut entries = Vec::new();
        for (index, tuple) in tuples.list.iter().enumerate() {
            tuples.load(run, tuple);
            entries.push((
                run.eval_row(&self.sort_values)?,
                run.eval_row(&self.partition)?,
                index,
            ));
        }
        entries.sort_by(|left, right| sort::compare(&self.order, &left.0, &right.0));
        let mut counts = HashMap::new();
        for (_, partition, index) in entries {
            let count = counts.entry(partition).or_insert(0);
            *count += 1;
            tuples.list[index].push(run.new_row(vec![Value::Int(*count)])?);
        }
        tuples.slots.push(self.slot);
        Ok(())
    }
}

impl Tuples {
    fn load(&self, run: &mut Execution<'_>, tuple: &[Row]) {
        for (slot, row) in self.slots.iter().zip(tuple) {
            run.slots[*slot] = row.clone();
        }
    }
}

impl StagedCalls {
    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        let aggregates = self.aggregates.iter().map(|call| call.slot);
        let windows = self.row_numbers.iter().map(|call| call.slot);
        aggregates
            .chain(windows)
            .chain(self.sets.iter().map(|(slot, _)| *slot))
    }
}
