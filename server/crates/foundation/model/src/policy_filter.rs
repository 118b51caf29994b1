//! A table's policies, evaluated for one user and one operation, with the user's memberships as of one point in time
//! (I16). Columns are identified by their position in the table.

mod rule;
mod value_sets;

use kalam_link_core::Value;

pub use rule::{PolicyRule, RowPredicate, RuleRestrictions};
pub use value_sets::{LargeSet, LookupError, LookupKey, ValueSet};

use crate::column_restriction::Restriction;

/// The rows that policies allow one user at one point in time. A row is allowed if it satisfies any rule, so a filter
/// without rules allows nothing.
#[derive(Clone)]
pub struct PolicyFilter {
    rules: Vec<PolicyRule>,
    /// The columns that the rules read, in ascending order.
    columns: Vec<usize>,
    /// The name and the rules of each restrictive policy, for error messages. `rules` already includes them.
    restrictive: Vec<(String, Vec<PolicyRule>)>,
    /// The name of a policy that allows nothing until an administrator alters it, for error messages.
    closed_policy: Option<String>,
    /// The keys that nested subqueries looked up, in ascending order.
    lookups: Vec<LookupKey>,
    /// The memory of the memberships that the rules' tests hold, if any membership is not in a list or a large set.
    unlisted_bytes: Option<usize>,
}

impl PolicyFilter {
    /// Creates a filter. `columns` are the columns that the rules read.
    #[must_use]
    pub fn new(rules: Vec<PolicyRule>, mut columns: Vec<usize>) -> Self {
        columns.sort_unstable();
        columns.dedup();
        Self {
            rules,
            columns,
            restrictive: Vec::new(),
            closed_policy: None,
            lookups: Vec::new(),
            unlisted_bytes: None,
        }
    }

    /// Records the name and the rules of each restrictive policy that the filter's rules include.
    #[must_use]
    pub fn with_restrictive(mut self, restrictive: Vec<(String, Vec<PolicyRule>)>) -> Self {
        self.restrictive = restrictive;
        self
    }

    #[must_use]
    pub fn with_closed_policy(mut self, name: Option<String>) -> Self {
        self.closed_policy = name;
        self
    }

    #[must_use]
    pub fn closed_policy(&self) -> Option<&str> {
        self.closed_policy.as_deref()
    }

    /// Records the keys that nested subqueries looked up.
    #[must_use]
    pub fn with_lookups(mut self, mut lookups: Vec<LookupKey>) -> Self {
        lookups.sort_unstable();
        lookups.dedup();
        self.lookups = lookups;
        self
    }

    /// Records that the rules depend on memberships in other ways than through lists and large sets. Those memberships
    /// take `bytes` of memory.
    #[must_use]
    pub fn with_unlisted_memberships(mut self, bytes: Option<usize>) -> Self {
        self.unlisted_bytes = bytes;
        self
    }

    /// Returns whether the policies allow the row. `row` has an element for each column of the table, but only those in
    /// [`columns`](Self::columns) need real values.
    pub fn allows(&self, row: &[Value]) -> Result<bool, LookupError> {
        PolicyRule::any_allows(&self.rules, row)
    }

    /// Returns the name of a restrictive policy that the row does not satisfy.
    pub fn rejecting_policy(&self, row: &[Value]) -> Result<Option<&str>, LookupError> {
        for (name, rules) in &self.restrictive {
            if !PolicyRule::any_allows(rules, row)? {
                return Ok(Some(name.as_str()));
            }
        }
        Ok(None)
    }

    /// Returns the keys that nested subqueries looked up, in ascending order.
    #[must_use]
    pub fn lookups(&self) -> &[LookupKey] {
        &self.lookups
    }

    /// Returns whether a change to the rows with this key may change the filter.
    #[must_use]
    pub fn depends_on(&self, key: LookupKey) -> bool {
        [key, LookupKey::any(key.table)]
            .iter()
            .any(|key| self.lookups.binary_search(key).is_ok())
    }

    /// Returns the columns that the rules read, in ascending order.
    #[must_use]
    pub fn columns(&self) -> &[usize] {
        &self.columns
    }

    /// Returns the rules that a row can satisfy, which excludes rules with an empty list.
    pub fn rules(&self) -> impl Iterator<Item = &PolicyRule> {
        let has_values =
            |rule: &&PolicyRule| rule.lists.iter().all(|(_, set)| !set.values().is_empty());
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

    /// Restricts the filter to the rows that have `value`, which must not be NULL, in `column`. The memberships for
    /// other values then no longer matter. The large sets of that column become lists.
    pub fn restricted_to(&self, column: usize, value: &Value) -> Result<Self, LookupError> {
        let mut filter = self.clone();
        // Their large sets would keep a snapshot open.
        filter.restrictive.clear();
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
            if rule.lists.iter().all(|(listed, _)| *listed != column) {
                rule.lists
                    .push((column, ValueSet::new(vec![value.clone()])));
            }
        }
        Ok(filter)
    }

    /// Returns whether two filters for the same user and policies are known to allow the same rows, and depend on the
    /// same lookups. Only lists can be compared.
    #[must_use]
    pub fn has_same_lists(&self, other: &Self) -> bool {
        let lists = self.rules.iter().map(|rule| &rule.lists);
        self.has_only_lists()
            && other.has_only_lists()
            && self.lookups == other.lookups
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
        let restrictive = self.restrictive.iter().flat_map(|(_, rules)| rules);
        (self.rules.iter().chain(restrictive)).any(PolicyRule::has_large_sets)
    }

    /// Returns the memory used by the memberships, apart from large sets.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let lists: usize = self.rules.iter().map(PolicyRule::memory_bytes).sum();
        lists + size_of_val(self.lookups.as_slice()) + self.unlisted_bytes.unwrap_or(0)
    }

    fn has_only_lists(&self) -> bool {
        let is_flat =
            |rule: &PolicyRule| rule.large_sets.is_empty() && rule.alternatives.is_empty();
        self.unlisted_bytes.is_none() && self.rules.iter().all(is_flat)
    }
}

#[cfg(test)]
mod tests;
