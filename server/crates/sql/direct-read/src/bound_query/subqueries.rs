//! Passes outer values to a block's subqueries, and keeps their results. A subquery is identified by its index in the block.

use std::cmp::Ordering;
use std::ops::Range;

use kalam_link_core::{SeqId, Value};
use kalam_model::{Restriction, Row, TableDef};
use kalam_sql::Error;
use kalam_sql::expr_tree::{Node, equal_to_one_of};

use super::{BoundQuery, Rows};
use crate::{Formula, Relation, Subquery, SubqueryKind};

impl Subquery {
    /// Returns whether its rows are needed before the block reads any row.
    pub(super) const fn is_run_first(&self) -> bool {
        !self.is_correlated && matches!(self.kind, SubqueryKind::Source | SubqueryKind::In)
    }
}

impl<'a> BoundQuery<'a> {
    /// Returns the subqueries to run after the values of the first stage, and before any row is read.
    pub fn first_subqueries(&self) -> impl Iterator<Item = usize> + use<'a> {
        let subqueries = self.block.subqueries.iter().enumerate();
        subqueries.filter_map(|(index, subquery)| subquery.is_run_first().then_some(index))
    }

    /// Returns whether a subquery must run for each working row.
    #[must_use]
    pub fn is_correlated(&self, subquery: usize) -> bool {
        self.block.subqueries[subquery].is_correlated
    }

    /// Prepares a subquery to run for `row`, and returns it. Returns `None` if its last result still applies.
    pub fn start_subquery(
        &mut self,
        subquery: usize,
        seq: SeqId,
        row: &Row,
    ) -> Result<Option<&mut BoundQuery<'a>>, Error> {
        for (position, value) in &self.block.subqueries[subquery].block.captures {
            let value = self.copy(self.eval(value, seq, row)?)?;
            self.subqueries[subquery].outer[*position] = value;
        }
        let inner = &mut self.subqueries[subquery];
        Ok((inner.is_repeated() || inner.result.is_none()).then_some(inner))
    }

    /// Computes a subquery's result from its final working rows. It is sorted if its rows are looked up by value.
    pub fn finish_subquery(&mut self, subquery: usize, rows: Rows) -> Result<(), Error> {
        let inner = &mut self.subqueries[subquery];
        let output = |(seq, row): (_, Row)| inner.outputs(seq, &row).map(Row);
        let mut result = rows
            .into_iter()
            .map(output)
            .collect::<Result<Vec<_>, _>>()?;
        let key = if let SubqueryKind::In = self.block.subqueries[subquery].kind {
            Some(0)
        } else {
            let mut sources = self.block.sources.iter();
            let source = sources.find(|source| source.relation == Relation::Subquery(subquery));
            source.and_then(|source| Some(source.key.first()?.0))
        };
        if let Some(column) = key {
            result.sort_by(|a, b| order(&a.0[column], &b.0[column]));
        }
        inner.result = Some(result);
        Ok(())
    }

    /// Returns the rows of a subquery's last run.
    #[must_use]
    pub fn subquery_rows(&self, subquery: usize) -> &[Row] {
        self.subqueries[subquery]
            .result
            .as_deref()
            .unwrap_or_default()
    }

    /// Returns the indexes of a subquery's rows that may match `row`. `source` is the subquery's position in the join order.
    #[must_use]
    pub fn subquery_candidates(
        &self,
        source: usize,
        subquery: usize,
        seq: SeqId,
        row: &Row,
    ) -> Range<usize> {
        let rows = self.subquery_rows(subquery);
        match (
            &self.block.sources[source].key[..],
            self.join_key(source, seq, row),
        ) {
            ([(column, _)], Ok(Some(key))) => {
                let start = rows.partition_point(|own| order(&own.0[*column], &key[0]).is_lt());
                let end = rows.partition_point(|own| order(&own.0[*column], &key[0]).is_le());
                start..end
            }
            (_, Ok(None)) => 0..0,
            _ => 0..rows.len(),
        }
    }

    /// Returns the restrictions that conditions of the form `column IN (uncorrelated subquery)` place on the first table.
    /// Of a row, only the first column is restricted.
    pub(super) fn subquery_restrictions(&self, table: &TableDef) -> Vec<Restriction> {
        let mut found = Vec::new();
        for value in &self.block.computed {
            if let Formula::Subquery(index) = value.formula
                && let Some(operand) = self.block.subqueries[index].operands.first()
                && !self.is_correlated(index)
                && let Node::Column(column) = self.exprs[operand.0].node
                && column < table.columns.len()
                && (self.block.filter.iter()).any(|id| self.exprs[id.0].is_at(value.position))
            {
                let values = self
                    .subquery_rows(index)
                    .iter()
                    .map(|row| Some(row.0[0].clone()));
                found.extend(Restriction::all(table, column, |data_type| {
                    equal_to_one_of(values, data_type)
                }));
            }
        }
        found
    }
}

/// Orders the values of one column, with NULL last.
fn order(a: &Value, b: &Value) -> Ordering {
    a.compare(b).unwrap_or(Ordering::Equal)
}
