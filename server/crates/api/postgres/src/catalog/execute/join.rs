//! Joins the items of a FROM clause with nested loops and hash lookups. `compile::join_order` plans the steps.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::rc::Rc;

use super::{Execution, Slot};
use crate::catalog::Result;
use crate::catalog::compile::{Plan, Scalar, cached};
use crate::catalog::value::{Row, Rows, Value};

/// A FROM clause with its WHERE condition.
pub(crate) struct Join {
    pub steps: Vec<Step>,
    /// The conditions that are checked once per complete row.
    pub filters: Vec<Scalar>,
}

/// The join of one FROM item to the items before it.
pub(crate) struct Step {
    pub slot: Slot,
    pub source: Plan,
    /// The expressions by which the source's rows are hashed.
    pub keys: Vec<Scalar>,
    /// The values to look up, one for each key.
    pub probes: Vec<Scalar>,
    /// The hash table, which all runs of a correlated subquery share.
    pub index: OnceCell<HashMap<Row, Rows>>,
    /// For a LEFT JOIN, the ON conditions that are not keys.
    pub outer_conditions: Option<Vec<Scalar>>,
    pub filters: Vec<Scalar>,
}

/// The position of one nested loop.
struct Cursor {
    candidates: Rows,
    next: usize,
    has_match: bool,
}

impl Join {
    /// Returns the joined tuples. A tuple has one row for each step.
    pub(crate) fn tuples(&self, run: &mut Execution<'_>) -> Result<Vec<Vec<Row>>> {
        let (mut tuples, mut cursors) = (Vec::new(), Vec::new());
        loop {
            if let Some(step) = self.steps.get(cursors.len()) {
                cursors.push((
                    step,
                    Cursor {
                        candidates: step.candidates(run)?,
                        next: 0,
                        has_match: false,
                    },
                ));
            } else if run.satisfies(&self.filters)? {
                run.charge_row(self.steps.len() * size_of::<Row>())?;
                let rows = self.steps.iter().map(|step| run.slots[step.slot].clone());
                tuples.push(rows.collect());
            }
            while let Some((step, cursor)) = cursors.last_mut()
                && !step.advance(run, cursor)?
            {
                cursors.pop();
            }
            if cursors.is_empty() {
                return Ok(tuples);
            }
        }
    }
}

impl Step {
    fn candidates(&self, run: &mut Execution<'_>) -> Result<Rows> {
        if self.keys.is_empty() {
            return self.source.rows(run);
        }
        let index = cached(&self.index, || self.build_index(run))?;
        Ok(index
            .get(run.eval_all(&self.probes)?.as_slice())
            .cloned()
            .unwrap_or_default())
    }

    fn build_index(&self, run: &mut Execution<'_>) -> Result<HashMap<Row, Rows>> {
        let mut index = HashMap::<Row, Rows>::new();
        for row in self.source.rows(run)?.iter() {
            run.slots[self.slot] = row.clone();
            let key = run.eval_row(&self.keys)?;
            if !key.contains(&Value::Null) {
                run.charge_row(size_of::<Vec<Row>>())?;
                Rc::make_mut(index.entry(key).or_default()).push(row.clone());
            }
        }
        Ok(index)
    }

    /// Puts the next matching row into the slot. Returns false if there is none.
    fn advance(&self, run: &mut Execution<'_>, cursor: &mut Cursor) -> Result<bool> {
        while let Some(row) = cursor.candidates.get(cursor.next) {
            run.tick(0)?;
            cursor.next += 1;
            run.slots[self.slot] = row.clone();
            if run.satisfies(self.outer_conditions.as_deref().unwrap_or_default())? {
                cursor.has_match = true;
                if run.satisfies(&self.filters)? {
                    return Ok(true);
                }
            }
        }
        if self.outer_conditions.is_none() || cursor.has_match {
            return Ok(false);
        }
        cursor.has_match = true;
        run.slots[self.slot] = Row::default();
        run.satisfies(&self.filters)
    }
}
