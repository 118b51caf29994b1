//! Joins and filters working rows. A source is identified by its position in the join order.

use kalam_link_core::{DataType, SeqId, Value};
use kalam_model::{Restriction, Row, TableDef};
use kalam_sql::Error;
use kalam_sql::expr_tree::{KeyPart, Node, RestrictionExtractor, TypedNode, equal_key};
use kalam_sql::query_shape::JoinKind;

use super::{BoundQuery, Rows, needs_planner};
use crate::ExprId;

impl BoundQuery<'_> {
    /// Applies the conditions that read only the first source to its rows. `constant_columns` has a bit for each column in
    /// which the rows are equal. A condition on only those columns is evaluated once, on the first row.
    pub fn filter_first_source(&self, rows: &mut Rows, constant_columns: u64) -> Result<(), Error> {
        let conditions = &self.block.sources[0].filter;
        let [(seq, first), _, _, ..] = &rows[..] else {
            return self.retain(conditions, rows);
        };
        let varies = |node: &Node| match node {
            Node::Column(at) => *at >= 64 || constant_columns >> at & 1 == 0,
            Node::Seq => true,
            _ => false,
        };
        let is_settled = |id: &ExprId| {
            !self.exprs[id.0].contains(&varies) && self.holds(&[*id], *seq, first) == Ok(true)
        };
        let open = Vec::from_iter(conditions.iter().copied().filter(|id| !is_settled(id)));
        self.retain(&open, rows)
    }

    /// Applies the conditions that read subqueries to fully joined rows.
    pub fn filter_joined(&self, rows: &mut Rows) -> Result<(), Error> {
        self.retain(&self.block.filter, rows)
    }

    /// Returns the restrictions on a source's table. `row` contains the columns of the preceding sources.
    #[must_use]
    pub fn restrictions(
        &self,
        source: usize,
        table: &TableDef,
        seq: SeqId,
        row: &Row,
    ) -> Vec<Restriction> {
        let extractor = RestrictionExtractor {
            table,
            known: self.row_values(seq, row),
            budget: &self.budget,
        };
        let (own, mut found) = (&self.block.sources[source], Vec::new());
        let mut add = |conditions: &[ExprId]| {
            for id in conditions {
                let mut own = extractor.condition(&self.exprs[id.0]);
                if found.is_empty() {
                    found = own;
                } else {
                    found.append(&mut own);
                }
            }
        };
        add(&own.on);
        // A row that a later condition discards still keeps a left join, or a later full join, from padding.
        let last_full = self.block.last_full_join(self.block.sources.len());
        if own.kind == JoinKind::Inner && last_full < Some(source) {
            (self.block.sources[source..].iter()).for_each(|later| add(&later.filter));
            add(&self.block.filter);
        }
        found
    }

    /// Returns the key to look up in a source that is joined by key, or `None` if no row can match. `row`
    /// contains the columns of the preceding sources.
    pub fn join_key(
        &self,
        source: usize,
        seq: SeqId,
        row: &Row,
    ) -> Result<Option<Vec<Value>>, Error> {
        let part = |(value, data_type): &(TypedNode, DataType)| match equal_key(
            self.eval(value, seq, row)?.into_owned(),
            *data_type,
        ) {
            KeyPart::Equals(value) => Ok(Some(value)),
            KeyPart::Never => Ok(None),
            KeyPart::NeedsScan => Err(needs_planner("the key")),
        };
        self.join_keys[source - 1].iter().map(part).collect()
    }

    /// Returns the rows that a full join adds for the rows of its subquery that match none of `rows`.
    pub fn unmatched_rows(
        &self,
        source: usize,
        subquery: usize,
        rows: &Rows,
    ) -> Result<Rows, Error> {
        let (own, candidates) = (&self.block.sources[source], self.subquery_rows(subquery));
        let mut is_matched = vec![false; candidates.len()];
        for (seq, row) in rows {
            let mut joined = row.clone();
            for index in self.subquery_candidates(source, subquery, *seq, row) {
                self.budget.spend(candidates[index].memory_bytes())?;
                joined.0.truncate(own.columns.start);
                joined.0.extend_from_slice(&candidates[index].0);
                is_matched[index] |= self.holds(&own.on, *seq, &joined)?;
            }
        }
        let mut unmatched = Vec::new();
        for (candidate, _) in candidates
            .iter()
            .zip(is_matched)
            .filter(|(_, is_matched)| !is_matched)
        {
            let padding = std::iter::repeat_n(Value::Null, own.columns.start);
            let row = Row(padding.chain(candidate.0.iter().cloned()).collect());
            self.budget.spend(row.memory_bytes())?;
            unmatched.push((SeqId::ZERO, row));
        }
        self.retain(&own.filter, &mut unmatched)?;
        Ok(unmatched)
    }

    /// Joins `row` to each of a source's `candidates` that matches it, and appends the results to `joined`. Their memory is
    /// subtracted from `bytes_left`, and the call fails when that reaches 0.
    pub fn join<'c>(
        &self,
        source: usize,
        (seq, mut row): (SeqId, Row),
        candidates: impl Iterator<Item = &'c Row>,
        joined: &mut Rows,
        bytes_left: &mut usize,
    ) -> Result<(), Error> {
        let source = &self.block.sources[source];
        let mut keep = |row: Row| {
            *bytes_left = bytes_left.saturating_sub(row.memory_bytes());
            if *bytes_left == 0 {
                return Err(needs_planner("this many joined rows"));
            }
            joined.push((seq, row));
            Ok(())
        };
        row.0
            .reserve_exact(source.columns.end.saturating_sub(row.0.len()));
        let (mut candidates, mut has_match) = (candidates.peekable(), false);
        while let Some(candidate) = candidates.next() {
            self.budget.spend(candidate.memory_bytes())?;
            row.0.extend_from_slice(&candidate.0);
            if self.holds(&source.on, seq, &row)? {
                has_match = true;
                match self.holds(&source.filter, seq, &row)? {
                    true if candidates.peek().is_none() => return keep(row),
                    true => keep(row.clone())?,
                    false => {}
                }
            }
            row.0.truncate(source.columns.start);
        }
        if source.kind != JoinKind::Inner && !has_match {
            row.0.resize(source.columns.end, Value::Null);
            if self.holds(&source.filter, seq, &row)? {
                keep(row)?;
            }
        }
        Ok(())
    }
}
