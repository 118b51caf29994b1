//! A table's policies, evaluated for one user and one operation, with the user's memberships as of one point in time
//! (I16). Columns are identified by their position in the table.

use std::cmp::Ordering;
use std::sync::Arc;

use kalam_link_core::{ErrorCode, Value};

use crate::column_restriction::{AllowedValues, Restriction};

/// The rows that policies allow one user at one point in time. A row is allowed if it satisfies any rule, so a filter
/// without rules allows nothing.
#[derive(Clone)]
pub struct PolicyFilter {
    rules: Vec<PolicyRule>,
    /// The columns that the rules read, in ascending order.
    columns: Vec<usize>,
}

/// A predicate over a row. It reads only the columns of its [`PolicyFilter`].
pub type RowPredicate = dyn Fn(&[Value]) -> bool + Send + Sync;

/// One condition of a policy, evaluated for a user. A row must satisfy all of its parts.
#[derive(Clone, Default)]
pub struct PolicyRule {
    /// Pairs of a column and the values that it may have.
    pub lists: Vec<(usize, ValueSet)>,
    /// The same for sets of values that are too large to list.
    pub large_sets: Vec<(usize, Arc<dyn LargeSet>)>,
    pub test: Option<Arc<RowPredicate>>,
    /// Restrictions that `test` implies in addition to `lists`. They only reduce the range to scan.
    pub bounds: Vec<Restriction>,
}

/// A sorted set of non-NULL values of one type. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ValueSet(Arc<[Value]>);

/// A set of values that can be tested but not listed. Other users may write a user's memberships, so their number must
/// not be limited.
pub trait LargeSet: Send + Sync {
    /// Returns whether the set contains the value. It never contains NULL.
    fn contains(&self, value: &Value) -> Result<bool, LookupError>;
}

/// The failure of a [`LargeSet`] that reads from storage.
#[derive(Debug, thiserror::Error)]
#[error("reading the user's memberships failed")]
pub struct LookupError {
    pub code: ErrorCode,
    pub source: Box<dyn std::error::Error + Send + Sync>,
}

/// The restrictions that locate the rows matching both a query's filter and one policy rule.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleRestrictions {
    /// The restrictions of the query's filter, combined with those of the rule.
    pub restrictions: Vec<Restriction>,
    /// The columns that the rule restricts.
    pub columns: Vec<usize>,
}

impl PolicyFilter {
    /// Creates a filter. `columns` are the columns that the rules read.
    #[must_use]
    pub fn new(rules: Vec<PolicyRule>, mut columns: Vec<usize>) -> Self {
        columns.sort_unstable();
        columns.dedup();
        Self { rules, columns }
    }

    /// Returns whether the policies allow the row. `row` has an element for each column of the table, but only those in
    /// [`columns`](Self::columns) need real values.
    pub fn allows(&self, row: &[Value]) -> Result<bool, LookupError> {
        // A row that a cheap rule allows needs no lookup. The rules keep the order of their policies, because
        // `has_same_lists` compares them by position.
        let cheap = self.rules.iter().filter(|rule| rule.large_sets.is_empty());
        let costly = self.rules.iter().filter(|rule| !rule.large_sets.is_empty());
        for rule in cheap.chain(costly) {
            if rule.allows(row)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the columns that the rules read, in ascending order.
    #[must_use]
    pub fn columns(&self) -> &[usize] {
        &self.columns
    }

    /// Returns the rules that a row can satisfy, which excludes rules with an empty list.
    pub fn rules(&self) -> impl Iterator<Item = &PolicyRule> {
        let has_values = |rule: &&PolicyRule| rule.lists.iter().all(|(_, set)| !set.0.is_empty());
        self.rules.iter().filter(has_values)
    }

    /// Returns whether any rule has a list or a large set of values for the column, even an empty one.
    #[must_use]
    pub fn has_list_for(&self, column: usize) -> bool {
        self.rules.iter().any(|rule| {
            rule.lists.iter().any(|(listed, _)| *listed == column)
                || rule.large_sets.iter().any(|(listed, _)| *listed == column)
        })
    }

    /// Specializes the filter for a reader whose rows all have `value` in `column`. The large sets of that column
    /// become lists.
    pub fn restricted_to(&self, column: usize, value: &Value) -> Result<Self, LookupError> {
        let mut filter = self.clone();
        for rule in &mut filter.rules {
            for (listed, set) in &mut rule.lists {
                if *listed == column {
                    *set = ValueSet::new(set.intersect(std::slice::from_ref(value)));
                }
            }
            for (_, set) in rule
                .large_sets
                .extract_if(.., |(listed, _)| *listed == column)
            {
                let values = Vec::from_iter(set.contains(value)?.then(|| value.clone()));
                rule.lists.push((column, ValueSet::new(values)));
            }
        }
        Ok(filter)
    }

    /// Returns whether two filters for the same user and policies are known to allow the same rows. Large sets cannot
    /// be compared.
    #[must_use]
    pub fn has_same_lists(&self, other: &Self) -> bool {
        let lists = self.rules.iter().map(|rule| &rule.lists);
        !self.has_large_sets()
            && !other.has_large_sets()
            && lists.eq(other.rules.iter().map(|rule| &rule.lists))
    }

    /// Combines a query's restrictions with each rule. Every allowed row that matches the query is covered by one of
    /// the results.
    #[must_use]
    pub fn narrow(&self, restrictions: &[Restriction]) -> Vec<RuleRestrictions> {
        let mut found: Vec<RuleRestrictions> = Vec::new();
        for new in self.rules().filter_map(|rule| rule.narrow(restrictions)) {
            if !found.iter().any(|known| known.covers(&new)) {
                found.retain(|known| !new.covers(known));
                found.push(new);
            }
        }
        found
    }

    #[must_use]
    pub fn has_large_sets(&self) -> bool {
        self.rules.iter().any(|rule| !rule.large_sets.is_empty())
    }

    /// Returns the memory used by the value lists.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let lists = self.rules.iter().flat_map(|rule| &rule.lists);
        lists.map(|(_, set)| set.memory_bytes()).sum()
    }
}

impl PolicyRule {
    fn allows(&self, row: &[Value]) -> Result<bool, LookupError> {
        let is_listed = |(column, set): &(usize, ValueSet)| set.contains(&row[*column]);
        if !self.lists.iter().all(is_listed) || self.test.as_ref().is_some_and(|test| !test(row)) {
            return Ok(false);
        }
        for (column, set) in &self.large_sets {
            if !set.contains(&row[*column])? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Combines the rule with a query's restrictions. Returns `None` if no row can satisfy both.
    fn narrow(&self, query_restrictions: &[Restriction]) -> Option<RuleRestrictions> {
        let mut narrowed = RuleRestrictions {
            restrictions: [query_restrictions, &self.bounds].concat(),
            columns: self.bounds.iter().map(|bound| bound.column).collect(),
        };
        for (column, set) in &self.lists {
            let values = Restriction::values(&narrowed.restrictions, *column)
                .map_or_else(|| set.0.to_vec(), |named| set.intersect(named));
            narrowed.limit_to(*column, values)?;
        }
        for (column, set) in &self.large_sets {
            if let Some(named) = Restriction::values(&narrowed.restrictions, *column) {
                // A value whose lookup fails stays a candidate, so that the check of its rows reports the error.
                let mut values = named.to_vec();
                values.retain(|value| set.contains(value).unwrap_or(true));
                narrowed.limit_to(*column, values)?;
            }
        }
        Some(narrowed)
    }
}

impl RuleRestrictions {
    /// Replaces the lists of values for a column. Returns `None` if there are no values.
    fn limit_to(&mut self, column: usize, values: Vec<Value>) -> Option<()> {
        if values.is_empty() {
            return None;
        }
        self.restrictions
            .retain(|one| one.column != column || !matches!(one.allowed, AllowedValues::OneOf(_)));
        self.restrictions.push(Restriction {
            column,
            allowed: AllowedValues::OneOf(values),
        });
        self.columns.push(column);
        Some(())
    }

    fn covers(&self, other: &Self) -> bool {
        self.restrictions
            .iter()
            .all(|one| other.restrictions.contains(one))
    }
}

impl ValueSet {
    /// Creates a set. NULL is dropped, because it equals no value.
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

    fn intersect(&self, values: &[Value]) -> Vec<Value> {
        let known = values.iter().filter(|value| self.contains(value));
        known.cloned().collect()
    }
}

/// Orders values for a set. Values of different types are never equal.
fn order(a: &Value, b: &Value) -> Ordering {
    a.compare(b).unwrap_or(Ordering::Less)
}

#[cfg(test)]
mod tests;
