//! Passes outer values to a block's subqueries, and turns their results into values. A subquery is identified by its
//! index in the block.

use std::cmp::Ordering;

use kalam_link_core::{SeqId, Value};
use kalam_model::{Restriction, Row, TableDef};

use super::{BoundQuery, Rows, needs_planner};
use crate::column_restrictions::equal_to_one_of;
use crate::error::Error;
use crate::eval::compare::compare;
use crate::expr::Node;
use crate::plain_query::{Stage, SubqueryKind};

impl<'a> BoundQuery<'a> {
    #[must_use]
    pub const fn subquery_count(&self) -> usize {
        self.subqueries.len()
    }

    /// Returns whether a subquery must run for each working row. Otherwise it runs once, before the block reads any row.
    #[must_use]
    pub fn is_correlated(&self, subquery: usize) -> bool {
        self.block.subqueries[subquery].is_correlated
    }

    /// Returns the stage before which [`store_subquery`](Self::store_subquery) must be called.
    #[must_use]
    pub fn stage_of(&self, subquery: usize) -> Option<Stage> {
        self.block.subqueries[subquery].stage
    }

    /// Prepares a subquery to run for `row`, and returns it.
    pub fn start_subquery(
        &mut self,
        subquery: usize,
        seq: SeqId,
        row: &Row,
    ) -> Result<&mut BoundQuery<'a>, Error> {
        for (position, value) in &self.block.subqueries[subquery].block.captures {
            let value = self.copy(self.eval(value, seq, row)?)?;
            self.subqueries[subquery].outer[*position] = value;
        }
        Ok(&mut self.subqueries[subquery])
    }

    /// Computes a subquery's result from its final working rows.
    pub fn finish_subquery(&mut self, subquery: usize, rows: &Rows) -> Result<(), Error> {
        let inner = &mut self.subqueries[subquery];
        let output =
            |(seq, row): &(_, Row)| inner.eval_all(&inner.block.outputs, *seq, row).map(Row);
        inner.result = rows.iter().map(output).collect::<Result<_, _>>()?;
        if let SubqueryKind::In(_) = self.block.subqueries[subquery].kind {
            (inner.result).sort_by(|a, b| a.0[0].compare(&b.0[0]).unwrap_or(Ordering::Equal));
        }
        Ok(())
    }

    /// Returns the rows of a subquery's last run.
    #[must_use]
    pub fn subquery_rows(&self, subquery: usize) -> &[Row] {
        &self.subqueries[subquery].result
    }

    /// Stores the value of a subquery's last run in `row`, or in the outer row if it is the same for all rows.
    pub fn store_subquery(&mut self, index: usize, seq: SeqId, row: &mut Row) -> Result<(), Error> {
        let subquery = &self.block.subqueries[index];
        let value = match (subquery.kind, self.subquery_rows(index)) {
            (SubqueryKind::Exists, rows) => Value::Boolean(!rows.is_empty()),
            (SubqueryKind::Scalar, []) => Value::Null,
            (SubqueryKind::Scalar, [only]) => only.0[0].clone(),
            (SubqueryKind::In(operand), rows) => {
                is_in(&*self.eval(&self.exprs[operand.0], seq, row)?, rows)
            }
            (SubqueryKind::Scalar | SubqueryKind::Source, _) => {
                return Err(needs_planner("a subquery with several rows"));
            }
        };
        match subquery.stage {
            Some(Stage::Start) => self.outer[subquery.position] = value,
            _ => self.store(row, subquery.position, value),
        }
        Ok(())
    }

    /// Returns the restrictions that conditions of the form `column IN (uncorrelated subquery)` place on the first table.
    pub(super) fn subquery_restrictions(&self, table: &TableDef) -> Vec<Restriction> {
        let mut found = Vec::new();
        for (subquery, inner) in self.block.subqueries.iter().zip(&self.subqueries) {
            let mut conditions = self.block.filter.iter().map(|id| &self.exprs[id.0].node);
            if let (SubqueryKind::In(operand), false) = (subquery.kind, subquery.is_correlated)
                && let Node::Column(column) = self.exprs[operand.0].node
                && column < table.columns.len()
                && conditions
                    .any(|node| matches!(node, Node::Column(own) if *own == subquery.position))
            {
                let values = inner.result.iter().map(|row| Some(row.0[0].clone()));
                found.extend(Restriction::all(table, column, |data_type| {
                    equal_to_one_of(values, data_type)
                }));
            }
        }
        found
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
