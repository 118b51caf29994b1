//! Computes the values of a block's subqueries and merged outputs. A value is identified by its index in the block.

use std::cmp::Ordering;

use kalam_link_core::{SeqId, Value};
use kalam_model::Row;
use kalam_sql::Error;
use kalam_sql::expr_tree::{FAILED, compare};

use super::BoundQuery;
use crate::{Formula, Stage, SubqueryKind};

/// The time that comparing two values takes, relative to scanning one byte.
const COMPARISON_COST: usize = 32;

impl<'a> BoundQuery<'a> {
    /// Returns the values to compute before a stage, in order. Each comes with the subquery to run first, if there is one.
    pub fn values_of(
        &self,
        stage: Stage,
    ) -> impl Iterator<Item = (usize, Option<usize>)> + use<'a> {
        let block = self.block;
        let values = (block.computed.iter().enumerate())
            .filter(move |(_, value)| value.stage == Some(stage));
        values.map(move |(index, value)| match value.formula {
            Formula::Subquery(own) if !block.subqueries[own].is_run_first() => (index, Some(own)),
            _ => (index, None),
        })
    }

    /// Stores a value in `row`, or in the outer row if it is the same for all rows. Returns its size.
    pub fn store_value(&mut self, index: usize, seq: SeqId, row: &mut Row) -> Result<usize, Error> {
        let value = match self.block.computed[index].formula {
            Formula::Expr(id) => self.eval(&self.exprs[id.0], seq, row)?.into_owned(),
            Formula::Subquery(subquery) => self.subquery_value(subquery, seq, row)?,
        };
        let bytes = value.heap_bytes();
        self.set_value(index, row, value);
        Ok(bytes)
    }

    /// Marks a value as failed, so that an expression fails if it reads the value. Returns false if the sort order reads it.
    pub fn store_failure(&mut self, index: usize, row: &mut Row) -> bool {
        self.set_value(index, row, FAILED);
        let value = &self.block.computed[index];
        value.stage == Some(Stage::Start)
            || self
                .block
                .order
                .iter()
                .all(|term| term.column != value.position)
    }

    fn set_value(&mut self, index: usize, row: &mut Row, value: Value) {
        let computed = &self.block.computed[index];
        match computed.stage {
            Some(Stage::Start) => self.outer[computed.position] = value,
            _ => self.store(row, computed.position, value),
        }
    }

    /// Returns the value of a subquery's last run.
    fn subquery_value(&self, index: usize, seq: SeqId, row: &Row) -> Result<Value, Error> {
        Ok(
            match (self.block.subqueries[index].kind, self.subquery_rows(index)) {
                (SubqueryKind::Exists, rows) => Value::Boolean(!rows.is_empty()),
                (SubqueryKind::In, rows) => match &self.block.subqueries[index].operands[..] {
                    [only] => is_in(&*self.eval(&self.exprs[only.0], seq, row)?, rows),
                    several => self.is_row_in(&self.eval_all(several, seq, row)?, rows)?,
                },
                (SubqueryKind::Scalar | SubqueryKind::Source, []) => Value::Null,
                (SubqueryKind::Scalar | SubqueryKind::Source, [only]) => only.0[0].clone(),
                (SubqueryKind::Scalar | SubqueryKind::Source, _) => return Err(Error::SeveralRows),
            },
        )
    }

    /// Evaluates `(values) IN (rows)`. The result is NULL if a row differs from the values only where one of them is NULL.
    fn is_row_in(&self, values: &[Value], rows: &[Row]) -> Result<Value, Error> {
        let cost = |value: &Value| COMPARISON_COST + value.heap_bytes();
        let row_cost: usize = values.iter().map(cost).sum();
        self.budget.spend(row_cost.saturating_mul(rows.len()))?;
        let mut result = Value::Boolean(false);
        for row in rows {
            let orders = || (row.0.iter().zip(values)).map(|(a, b)| compare(a, b).ok().flatten());
            if orders().flatten().all(Ordering::is_eq) {
                if orders().all(|order| order.is_some()) {
                    return Ok(Value::Boolean(true));
                }
                result = Value::Null;
            }
        }
        Ok(result)
    }
}

/// Evaluates `value IN (rows)`. The rows are sorted, with NULL last.
fn is_in(value: &Value, rows: &[Row]) -> Value {
    let order = |row: &Row| (compare(&row.0[0], value).ok().flatten()).unwrap_or(Ordering::Greater);
    match rows.last() {
        None => Value::Boolean(false),
        Some(_) if rows.binary_search_by(order).is_ok() => Value::Boolean(true),
        Some(last) if value.is_null() || last.0[0].is_null() => Value::Null,
        Some(_) => Value::Boolean(false),
    }
}
