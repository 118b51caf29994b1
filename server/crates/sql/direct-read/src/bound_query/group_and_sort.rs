//! Groups, sorts and limits the working rows that have passed the filter.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use kalam_link_core::{BytesEncoding, SeqId, Value, append_cell};
use kalam_model::{OrderColumn, Row};
use kalam_sql::Error;

use super::{BoundQuery, NearestRows, Rows};
use crate::aggregate::{Accumulator, Aggregate};
use crate::{AggregateCall, ExprId, GroupKeys};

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

/// A working row with the index of its group.
type GroupedRow = (usize, SeqId, Row);

impl BoundQuery<'_> {
    /// Replaces the rows by their groups, if the block aggregates. The groups are in the order of their first rows, so that
    /// the replay of a transaction gets the same result.
    pub fn group(&self, rows: Rows) -> Result<Rows, Error> {
        let Some(grouping) = &self.block.grouping else {
            return Ok(rows);
        };
        let (mut rows, count) = match &grouping.keys.compared[..] {
            [] => (
                Vec::from_iter(rows.into_iter().map(|(seq, row)| (0, seq, row))),
                1,
            ),
            keys => self.assign_groups(keys, rows)?,
        };
        let mut results = Vec::with_capacity(grouping.aggregates.len());
        for (call, _) in &grouping.aggregates {
            results.push(self.aggregate(call, &rows, count)?.into_iter());
        }
        if rows.is_empty() && count == 1 {
            rows.push((0, SeqId::ZERO, Row(Vec::new())));
        }
        let mut grouped = self.one_row_per_group(&grouping.keys, rows)?;
        for (_, row) in &mut grouped {
            row.0.resize(self.block.width, Value::Null);
            for ((_, position), results) in grouping.aggregates.iter().zip(&mut results) {
                row.0[*position] = results.next().map_or(Value::Null, Accumulator::finish);
            }
        }
        Ok(grouped)
    }

    /// Applies HAVING, the window functions, ORDER BY, DISTINCT, OFFSET and LIMIT. Rows that nothing sorts keep their order.
    pub fn sort_and_limit(&self, mut rows: Rows) -> Result<Rows, Error> {
        let block = self.block;
        if let Some(grouping) = &block.grouping {
            self.retain(&grouping.having, &mut rows)?;
        }
        if !block.windows.is_empty() {
            rows = self.compute_windows(rows)?;
        }
        // Equal rows are interchangeable, so they need not be sorted.
        let is_distinct_first = block.distinct.values == block.outputs;
        if is_distinct_first {
            rows = self.distinct(rows)?;
        }
        let distances = usize::from(self.store_distances(&mut rows)?);
        for (position, value) in &block.order_values[distances..] {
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
        if !block.distinct.values.is_empty() && !is_distinct_first {
            rows = self.distinct(rows)?;
        }
        rows.truncate(self.end);
        rows.drain(..self.offset.min(rows.len()));
        Ok(rows)
    }

    /// Computes the first sort value if it is the distance to one vector, which is quicker for many rows together.
    fn store_distances(&self, rows: &mut Rows) -> Result<bool, Error> {
        let Some(NearestRows {
            column,
            metric,
            vector,
            ..
        }) = self.sort_distance()
        else {
            return Ok(false);
        };
        let query = Vec::from_iter(vector.iter().copied().map(f64::from));
        let mut vectors = Vec::with_capacity(rows.len());
        for (_, row) in &*rows {
            if let Some(Value::Embedding(own)) = row.0.get(column) {
                vectors.push(&own[..]);
            }
        }
        self.budget.spend(vectors.len() * size_of_val(vector))?;
        let mut distances = metric.to_each_of(&vectors, &query).into_iter();
        for (_, row) in rows {
            let has_vector = matches!(row.0.get(column), Some(Value::Embedding(_)));
            let distance = has_vector.then(|| distances.next()).flatten().flatten();
            self.store(
                row,
                self.block.order[0].column,
                distance.map_or(Value::Null, Value::Double),
            );
        }
        Ok(true)
    }

    fn distinct(&self, rows: Rows) -> Result<Rows, Error> {
        let keys = &self.block.distinct;
        self.one_row_per_group(keys, self.assign_groups(&keys.compared, rows)?.0)
    }

    /// Returns the first row of each group, or the one with the least [documents](GroupKeys::documents).
    fn one_row_per_group(&self, keys: &GroupKeys, rows: Vec<GroupedRow>) -> Result<Rows, Error> {
        if keys.documents.is_empty() {
            return Ok(first_rows(rows));
        }
        let documents = |seq, row: &Row| self.eval_all(&keys.documents, seq, row).map(GroupKey);
        let mut chosen = Rows::new();
        for (group, seq, row) in rows {
            match chosen.get_mut(group) {
                None => chosen.push((seq, row)),
                Some(least) => {
                    if documents(seq, &row)? < documents(least.0, &least.1)? {
                        *least = (seq, row);
                    }
                }
            }
        }
        Ok(chosen)
    }

    /// Numbers the groups of rows with equal keys in the order of their first rows. Also returns their count.
    fn assign_groups(
        &self,
        keys: &[ExprId],
        rows: Rows,
    ) -> Result<(Vec<GroupedRow>, usize), Error> {
        let (mut grouped, mut groups) = (
            Vec::<GroupedRow>::with_capacity(rows.len()),
            BTreeMap::new(),
        );
        let mut key = GroupKey(Vec::new());
        for (seq, row) in rows {
            // The rows of a join come in runs of one group.
            if let Some(&(group, last_seq, ref last_row)) = grouped.last()
                && self.has_equal_keys(keys, (seq, &row), (last_seq, last_row))
            {
                grouped.push((group, seq, row));
                continue;
            }
            key.0.clear();
            for id in keys {
                key.0
                    .push(self.copy(self.eval(&self.exprs[id.0], seq, &row)?)?);
            }
            let group = groups.get(&key).copied().unwrap_or(groups.len());
            if group == groups.len() {
                groups.insert(GroupKey(std::mem::take(&mut key.0)), group);
            }
            grouped.push((group, seq, row));
        }
        Ok((grouped, groups.len()))
    }

    /// Returns true if two rows have equal keys, and that is quick to see.
    fn has_equal_keys(&self, keys: &[ExprId], a: (SeqId, &Row), b: (SeqId, &Row)) -> bool {
        let (a, b) = (self.row_values(a.0, a.1), self.row_values(b.0, b.1));
        keys.iter().map(|id| &self.exprs[id.0]).all(|key| {
            let own = key.fixed_size_value(&a);
            own.is_some() && own == key.fixed_size_value(&b)
        })
    }

    /// Computes an aggregate for each of `count` groups.
    fn aggregate(
        &self,
        call: &AggregateCall,
        rows: &[GroupedRow],
        count: usize,
    ) -> Result<Vec<Accumulator>, Error> {
        let mut input = Vec::with_capacity(rows.len());
        for grouped @ (_, seq, row) in rows {
            if self.holds(&call.filter, *seq, row)? {
                input.push(grouped);
            }
        }
        if !call.order.is_empty() {
            let mut keyed = Vec::with_capacity(input.len());
            for own in input {
                keyed.push((self.eval_all(&call.order_values, own.1, &own.2)?, own));
            }
            keyed.sort_by(|(a, _), (b, _)| compare_by(&call.order, a, b));
            input = Vec::from_iter(keyed.into_iter().map(|(_, own)| own));
        }
        let mut accumulators = Vec::from_iter((0..count).map(|_| Accumulator::new(call.function)));
        let mut seen = BTreeSet::new();
        for (group, seq, row) in input {
            let value = self.input(call, *seq, row)?;
            if !call.is_distinct || seen.insert((*group, GroupKey(vec![self.copy(value.clone())?])))
            {
                self.accumulate(call, &value, (*seq, row), &mut accumulators[*group])?;
            }
        }
        Ok(accumulators)
    }

    /// Returns the value that a row contributes to an aggregate.
    #[inline(always)]
    pub(super) fn input<'r>(
        &'r self,
        call: &AggregateCall,
        seq: SeqId,
        row: &'r Row,
    ) -> Result<Cow<'r, Value>, Error> {
        match call.function {
            Aggregate::ArrayAgg => self.array_cell(call, seq, row).map(Cow::Owned),
            _ => self.eval(&self.exprs[call.argument.0], seq, row),
        }
    }

    /// Adds the [input](Self::input) of a row to an aggregate.
    #[inline]
    pub(super) fn accumulate(
        &self,
        call: &AggregateCall,
        value: &Value,
        (seq, row): (SeqId, &Row),
        accumulator: &mut Accumulator,
    ) -> Result<(), Error> {
        let separator = call
            .separator
            .map(|id| self.eval(&self.exprs[id.0], seq, row))
            .transpose()?;
        let separator = match separator.as_deref() {
            Some(Value::Text(text)) => text,
            _ => "",
        };
        // A constant is free to evaluate, but is copied into the result.
        self.budget.spend(value.heap_bytes() + separator.len())?;
        accumulator.add(value, separator)
    }

    /// Returns the wire form of the element, or of the inner array, that a row adds to `array_agg`.
    fn array_cell(&self, call: &AggregateCall, seq: SeqId, row: &Row) -> Result<Value, Error> {
        let bytes = if call.is_result {
            self.array_bytes
        } else {
            BytesEncoding::Array
        };
        let append = |id: ExprId, cell: &mut Vec<u8>| {
            let value = self.eval(&self.exprs[id.0], seq, row)?;
            append_cell(&bytes.apply(&value), cell);
            Ok::<_, Error>(())
        };
        let mut cell = Vec::new();
        for element in &call.elements {
            cell.push(if cell.is_empty() { b'[' } else { b',' });
            append(*element, &mut cell)?;
            if cell.len() > kalam_sql::TEXT_BYTES_MAX {
                return Err(Error::ResultTooLarge {
                    function: "array_agg",
                });
            }
        }
        if cell.is_empty() {
            append(call.argument, &mut cell)?;
        } else {
            cell.push(b']');
        }
        Ok(Value::Json(
            String::from_utf8(cell).expect("cells are UTF-8"),
        ))
    }
}

/// Returns the first row of each group.
fn first_rows(rows: Vec<GroupedRow>) -> Rows {
    let mut first = Vec::new();
    for (group, seq, row) in rows {
        if group == first.len() {
            first.push((seq, row));
        }
    }
    first
}

pub(super) fn compare_by(order: &[OrderColumn], a: &[Value], b: &[Value]) -> Ordering {
    let mut orders = order.iter().map(|term| term.compare(a, b));
    (orders.find(|order| order.is_ne())).unwrap_or(Ordering::Equal)
}
