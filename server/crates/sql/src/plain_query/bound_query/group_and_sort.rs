//! Groups, sorts and limits the working rows that have passed the filter.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use kalam_link_core::{SeqId, Value};
use kalam_model::{OrderColumn, Row};

use super::{BoundQuery, Rows};
use crate::error::Error;
use crate::plain_query::aggregate::Accumulator;
use crate::plain_query::{AggregateCall, ExprId};

/// The values by which rows are grouped. All NULLs are equal.
#[derive(PartialEq, Eq)]
struct GroupKey(Vec<Value>);

impl Ord for GroupKey {
    fn cmp(&self, other: &Self) -> Ordering {
        let mut orders = self
            .0
            .iter()
            .zip(&other.0)
            .filter_map(|(a, b)| a.compare(b));
        (orders.find(|order| order.is_ne())).unwrap_or(Ordering::Equal)
    }
}

impl PartialOrd for GroupKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl BoundQuery<'_> {
    /// Replaces the rows by their groups, if the block aggregates. The groups are in the order of their first rows, so that
    /// the replay of a transaction gets the same result.
    pub fn group(&self, rows: Rows) -> Result<Rows, Error> {
        let Some(grouping) = &self.block.grouping else {
            return Ok(rows);
        };
        let groups = match &grouping.keys[..] {
            [] => vec![rows],
            keys => self.partition(keys, rows)?,
        };
        let mut grouped = Vec::with_capacity(groups.len());
        for rows in groups {
            let results = (grouping.aggregates.iter()).map(|call| self.aggregate(call, &rows));
            let results = results.collect::<Result<Vec<_>, _>>()?;
            let (seq, mut row) =
                (rows.into_iter().next()).unwrap_or((SeqId::ZERO, Row(Vec::new())));
            row.0.resize(self.block.width, Value::Null);
            for (call, result) in grouping.aggregates.iter().zip(results) {
                row.0[call.position] = result;
            }
            grouped.push((seq, row));
        }
        Ok(grouped)
    }

    /// Applies HAVING, ORDER BY, DISTINCT, OFFSET and LIMIT. Without ORDER BY, the order of the rows is preserved.
    pub fn sort_and_limit(&self, mut rows: Rows) -> Result<Rows, Error> {
        let block = self.block;
        if let Some(grouping) = &block.grouping {
            self.retain(&grouping.having, &mut rows)?;
        }
        for (position, value) in &block.order_values {
            for (seq, row) in &mut rows {
                let value = self.copy(self.eval(&self.exprs[value.0], *seq, row)?)?;
                self.store(row, *position, value);
            }
        }
        if !block.order.is_empty() {
            rows.sort_by(|(a_seq, a), (b_seq, b)| {
                compare_by(&block.order, &a.0, &b.0).then(a_seq.cmp(b_seq))
            });
        }
        if !block.distinct.is_empty() {
            let groups = self.partition(&block.distinct, rows)?.into_iter();
            rows = Vec::from_iter(groups.filter_map(|group| group.into_iter().next()));
        }
        rows.truncate(self.end);
        rows.drain(..self.offset.min(rows.len()));
        Ok(rows)
    }

    /// Splits rows into groups with equal keys, and keeps their order.
    fn partition(&self, keys: &[ExprId], rows: Rows) -> Result<Vec<Rows>, Error> {
        let (mut groups, mut indexes) = (Vec::<Rows>::new(), BTreeMap::new());
        for (seq, row) in rows {
            let key = GroupKey(self.eval_all(keys, seq, &row)?);
            let index = *indexes.entry(key).or_insert(groups.len());
            if index == groups.len() {
                groups.push(Vec::new());
            }
            groups[index].push((seq, row));
        }
        Ok(groups)
    }

    fn aggregate(&self, call: &AggregateCall, rows: &Rows) -> Result<Value, Error> {
        let mut input = Vec::with_capacity(rows.len());
        for (seq, row) in rows {
            if self.holds(&call.filter, *seq, row)? {
                input.push((self.eval_all(&call.order_values, *seq, row)?, *seq, row));
            }
        }
        if !call.order.is_empty() {
            input.sort_by(|(a, ..), (b, ..)| compare_by(&call.order, a, b));
        }
        let (mut accumulator, mut seen) = (Accumulator::new(call.function), BTreeSet::new());
        for (_, seq, row) in input {
            let eval = |id: ExprId| self.eval(&self.exprs[id.0], seq, row);
            let (value, separator) = (eval(call.argument)?, call.separator.map(eval).transpose()?);
            let separator = match separator.as_deref() {
                Some(Value::Text(text)) => text,
                _ => "",
            };
            // A constant is free to evaluate, but is copied into the result.
            self.budget.spend(value.heap_bytes() + separator.len())?;
            if !call.is_distinct || seen.insert(GroupKey(vec![value.clone().into_owned()])) {
                accumulator.add(&value, separator)?;
            }
        }
        Ok(accumulator.finish())
    }
}

fn compare_by(order: &[OrderColumn], a: &[Value], b: &[Value]) -> Ordering {
    let mut orders = order.iter().map(|term| term.compare(a, b));
    (orders.find(|order| order.is_ne())).unwrap_or(Ordering::Equal)
}
