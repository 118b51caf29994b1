//! The rows of a table that its policies allow one user for one purpose, with that user's memberships as they were at one
//! moment (I16). Columns are positions in the table.

use std::cmp::Ordering;
use std::sync::Arc;

use kalam_link_core::Value;

use crate::restriction::{Allowed, Restriction};

/// Admits the rows that fulfil one of its rules; without rules, none.
#[derive(Clone)]
pub struct Permit {
    rules: Vec<Rule>,
    /// All that the rules look at, in rising order.
    columns: Vec<usize>,
}

/// Judges a row, of which it needs only the columns of its permit.
pub type RowTest = dyn Fn(&[Value]) -> bool + Send + Sync;

/// One condition of a policy. Every part must hold.
#[derive(Clone, Default)]
pub struct Rule {
    /// The column has one of the values.
    pub lists: Vec<(usize, ValueSet)>,
    pub test: Option<Arc<RowTest>>,
    /// What follows from `test` besides lists. Narrows what is read.
    pub bounds: Vec<Restriction>,
}

/// Values of one type without NULL, each once and in order. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ValueSet(Arc<[Value]>);

/// Where a filter finds its rows among those of one rule.
#[derive(Clone, Debug, PartialEq)]
pub struct Narrowed {
    /// The filter's and the rule's.
    pub restrictions: Vec<Restriction>,
    /// The columns that the rule restricts.
    pub columns: Vec<usize>,
}

impl Permit {
    /// `columns` are those that the rules look at.
    #[must_use]
    pub fn new(rules: Vec<Rule>, mut columns: Vec<usize>) -> Self {
        columns.sort_unstable();
        columns.dedup();
        Self { rules, columns }
    }

    /// `row` has a place for each column of the table; only [`columns`](Self::columns) need their values.
    #[must_use]
    pub fn admits(&self, row: &[Value]) -> bool {
        self.rules.iter().any(|rule| rule.admits(row))
    }

    /// In rising order.
    #[must_use]
    pub fn columns(&self) -> &[usize] {
        &self.columns
    }

    /// The rules that a row can fulfil.
    pub fn rules(&self) -> impl Iterator<Item = &Rule> {
        let has_values = |rule: &&Rule| rule.lists.iter().all(|(_, set)| !set.0.is_empty());
        self.rules.iter().filter(has_values)
    }

    /// Whether a rule has a list for the column, even an empty one.
    #[must_use]
    pub fn lists(&self, column: usize) -> bool {
        let mut lists = self.rules.iter().flat_map(|rule| &rule.lists);
        lists.any(|(listed, _)| *listed == column)
    }

    /// The same for a reader of rows that all have this value in the column.
    #[must_use]
    pub fn only(&self, column: usize, value: &Value) -> Self {
        let mut permit = self.clone();
        for (listed, set) in permit.rules.iter_mut().flat_map(|rule| &mut rule.lists) {
            if *listed == column {
                *set = ValueSet::new(set.among(std::slice::from_ref(value)));
            }
        }
        permit
    }

    /// Of two permits of the same user and policies: whether they admit the same rows.
    #[must_use]
    pub fn has_same_lists(&self, other: &Self) -> bool {
        let lists = self.rules.iter().map(|rule| &rule.lists);
        lists.eq(other.rules.iter().map(|rule| &rule.lists))
    }

    /// Every admitted row that passes a filter with these restrictions lies within one of the results.
    #[must_use]
    pub fn narrow(&self, restrictions: &[Restriction]) -> Vec<Narrowed> {
        let mut found: Vec<Narrowed> = Vec::new();
        for new in self.rules().filter_map(|rule| rule.narrow(restrictions)) {
            if !found.iter().any(|known| known.covers(&new)) {
                found.retain(|known| !new.covers(known));
                found.push(new);
            }
        }
        found
    }

    /// Memory that its lists occupy.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let lists = self.rules.iter().flat_map(|rule| &rule.lists);
        lists.map(|(_, set)| set.memory_bytes()).sum()
    }
}

impl Rule {
    fn admits(&self, row: &[Value]) -> bool {
        let is_listed = |(column, set): &(usize, ValueSet)| set.contains(&row[*column]);
        self.lists.iter().all(is_listed) && self.test.as_ref().is_none_or(|test| test(row))
    }

    /// `None` if no row fulfils both.
    fn narrow(&self, given: &[Restriction]) -> Option<Narrowed> {
        let mut restrictions = [given, &self.bounds].concat();
        for (column, set) in &self.lists {
            let values = Restriction::values(&restrictions, *column)
                .map_or_else(|| set.0.to_vec(), |named| set.among(named));
            if values.is_empty() {
                return None;
            }
            restrictions
                .retain(|one| one.column != *column || !matches!(one.allowed, Allowed::OneOf(_)));
            restrictions.push(Restriction {
                column: *column,
                allowed: Allowed::OneOf(values),
            });
        }
        let listed = self.lists.iter().map(|(column, _)| *column);
        Some(Narrowed {
            restrictions,
            columns: listed
                .chain(self.bounds.iter().map(|bound| bound.column))
                .collect(),
        })
    }
}

impl Narrowed {
    fn covers(&self, other: &Self) -> bool {
        self.restrictions
            .iter()
            .all(|one| other.restrictions.contains(one))
    }
}

impl ValueSet {
    /// NULL is left out: it equals nothing.
    #[must_use]
    pub fn new(mut values: Vec<Value>) -> Self {
        values.retain(|value| !value.is_null());
        values.sort_by(order);
        values.dedup();
        Self(values.into())
    }

    #[must_use]
    pub fn values(&self) -> &[Value] {
        &self.0
    }

    #[must_use]
    pub fn contains(&self, value: &Value) -> bool {
        self.0.binary_search_by(|known| order(known, value)).is_ok()
    }

    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.0) + self.0.iter().map(Value::heap_bytes).sum::<usize>()
    }

    fn among(&self, values: &[Value]) -> Vec<Value> {
        let known = values.iter().filter(|value| self.contains(value));
        known.cloned().collect()
    }
}

/// Values of different types are never equal.
fn order(a: &Value, b: &Value) -> Ordering {
    a.compare(b).unwrap_or(Ordering::Less)
}

#[cfg(test)]
mod tests;
