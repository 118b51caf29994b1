//! The rules of a policy filter. A condition is evaluated to a list of rules, of which a row must satisfy one. Each
//! rule can use its own key or index, so an AND over ORs is multiplied out.

use std::sync::Arc;

use kalam_link_core::Value;

use super::value_sets::{LargeSet, LookupError, ValueSet};
use crate::column_restriction::{AllowedValues, Restriction};

/// The maximum number of rules in a list. A larger condition is still evaluated, but its ORs use no index.
const RULES_MAX: usize = 64;

/// A predicate over a row. It reads only the columns of its [`PolicyFilter`](super::PolicyFilter).
pub type RowPredicate = dyn Fn(&[Value]) -> bool + Send + Sync;

/// One way to satisfy a table's policies, evaluated for a user. A row must satisfy all of its parts.
#[derive(Clone, Default)]
pub struct PolicyRule {
    /// Pairs of a column and the values that it may have.
    pub lists: Vec<(usize, ValueSet)>,
    /// The same for sets of values that are too large to list.
    pub large_sets: Vec<(usize, Arc<dyn LargeSet>)>,
    pub tests: Vec<Arc<RowPredicate>>,
    /// The ORs that were not multiplied out. A row must satisfy one rule of each.
    pub alternatives: Vec<Vec<PolicyRule>>,
    /// Restrictions that `tests` imply in addition to `lists`. They only reduce the range to scan.
    pub bounds: Vec<Restriction>,
}

/// The restrictions that locate the rows matching both a query's filter and one policy rule.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleRestrictions {
    /// The restrictions of the query's filter, combined with those of the rule.
    pub restrictions: Vec<Restriction>,
    /// The columns that the rule restricts.
    pub columns: Vec<usize>,
}

impl PolicyRule {
    /// Combines lists of rules with OR.
    #[must_use]
    pub fn any(operands: Vec<Vec<Self>>) -> Vec<Self> {
        let rules = Vec::from_iter(operands.into_iter().flatten());
        if rules.len() <= RULES_MAX {
            return rules;
        }
        vec![Self::one_of(rules)]
    }

    /// Combines lists of rules with AND.
    #[must_use]
    pub fn all(mut operands: Vec<Vec<Self>>) -> Vec<Self> {
        if operands.len() == 1 {
            return operands.swap_remove(0);
        }
        let count = (operands.iter().map(Vec::len)).fold(1, usize::saturating_mul);
        if count == 0 {
            return Vec::new();
        }
        // Copying `alternatives` into several rules would make nested conditions grow exponentially.
        let multiplies = count <= RULES_MAX
            && (operands.iter().flatten()).all(|rule| rule.alternatives.is_empty());
        let mut rules = vec![Self::default()];
        for mut operand in operands {
            if operand.len() > 1 && !multiplies {
                operand = vec![Self::one_of(operand)];
            }
            rules = (rules.iter())
                .flat_map(|left| operand.iter().map(move |right| left.and(right)))
                .collect();
        }
        rules
    }

    /// Returns the values that `column` can have in a row that satisfies one of the rules, or `None` if the rules do
    /// not list them.
    #[must_use]
    pub fn listed_values(rules: &[Self], column: usize) -> Option<ValueSet> {
        let mut values = Vec::new();
        for rule in rules {
            let lists = rule.lists.iter().filter(|(listed, _)| *listed == column);
            let nested = rule.alternatives.iter();
            let sets = (lists.map(|(_, set)| set.clone()))
                .chain(nested.filter_map(|rules| Self::listed_values(rules, column)));
            values.extend_from_slice(sets.min_by_key(|set| set.values().len())?.values());
        }
        Some(ValueSet::new(values))
    }

    /// Returns whether a row satisfies one of the rules.
    pub fn any_allows(rules: &[Self], row: &[Value]) -> Result<bool, LookupError> {
        // A row that a cheap rule allows needs no lookup. The rules keep the order of their policies, because
        // `has_same_lists` compares them by position.
        let cheap = rules.iter().filter(|rule| rule.large_sets.is_empty());
        let costly = rules.iter().filter(|rule| !rule.large_sets.is_empty());
        for rule in cheap.chain(costly) {
            if rule.allows(row)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn has_large_sets(&self) -> bool {
        !self.large_sets.is_empty() || self.alternatives.iter().flatten().any(Self::has_large_sets)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let lists = self.lists.iter().map(|(_, set)| set.memory_bytes());
        let nested = self.alternatives.iter().flatten().map(Self::memory_bytes);
        lists.chain(nested).sum()
    }

    fn one_of(rules: Vec<Self>) -> Self {
        Self {
            alternatives: vec![rules],
            ..Self::default()
        }
    }

    fn and(&self, other: &Self) -> Self {
        Self {
            lists: [&self.lists[..], &other.lists[..]].concat(),
            large_sets: [&self.large_sets[..], &other.large_sets[..]].concat(),
            tests: [&self.tests[..], &other.tests[..]].concat(),
            alternatives: [&self.alternatives[..], &other.alternatives[..]].concat(),
            bounds: [&self.bounds[..], &other.bounds[..]].concat(),
        }
    }

    fn allows(&self, row: &[Value]) -> Result<bool, LookupError> {
        let is_listed = |(column, set): &(usize, ValueSet)| set.contains(&row[*column]);
        if !self.lists.iter().all(is_listed) || !self.tests.iter().all(|test| test(row)) {
            return Ok(false);
        }
        for (column, set) in &self.large_sets {
            if !set.contains(&row[*column])? {
                return Ok(false);
            }
        }
        for rules in &self.alternatives {
            if !Self::any_allows(rules, row)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Combines the rule with a query's restrictions. Returns `None` if no row can satisfy both.
    pub(super) fn narrow(&self, query_restrictions: &[Restriction]) -> Option<RuleRestrictions> {
        let mut narrowed = RuleRestrictions {
            restrictions: [query_restrictions, &self.bounds].concat(),
            columns: self.bounds.iter().map(|bound| bound.column).collect(),
        };
        for (column, set) in &self.lists {
            let values = Restriction::values(&narrowed.restrictions, *column)
                .map_or_else(|| set.values().to_vec(), |named| set.intersect(named));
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

    pub(super) fn covers(&self, other: &Self) -> bool {
        self.restrictions
            .iter()
            .all(|one| other.restrictions.contains(one))
    }
}
