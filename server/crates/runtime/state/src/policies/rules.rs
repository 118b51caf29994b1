//! Turns the conditions of policies into rules for one user, given the results of their subqueries.

use std::sync::Arc;

use kalam_model::{
    AllowedValues, Condition, Conjunction, DataType, LargeSet, LookupKey, MemberOperator,
    MemberQuery, Membership, PolicyFilter, PolicyPurpose, PolicyRule, RowFilter, SeqId, TableDef,
    Timestamp, UserId, Value, ValueSet,
};
use kalam_sql::Predicate;
use kalam_store::Snapshot;

use super::memberships::{MemberSet, Members, Subquery, is_list};
use crate::catalog::Catalog;

/// A builder for the rules of one user in one snapshot.
pub(super) struct RuleBuilder<'a> {
    pub user: &'a UserId,
    /// The user's verified address, if a condition needs it.
    pub email: Option<&'a str>,
    /// The time of the statement, or `None` for reads, whose policies cannot use it.
    pub now: Option<Timestamp>,
    pub snapshot: &'a Snapshot,
    /// The names of the policies that allow no row, because an upgrade has changed their meaning.
    pub closed: &'a [String],
    /// The results of the subqueries that have run.
    pub results: Vec<(&'a Membership, Arc<Members>)>,
}

/// The table whose rows a conjunction tests.
#[derive(Clone, Copy)]
struct Target<'a> {
    table: &'a TableDef,
    /// The outcome of a filter that raises an error for a row. The error itself would reveal the row (I16).
    on_error: bool,
}

/// Returns the subqueries of a condition, each after the subqueries within it. Returns `None` if a table or a column is
/// missing, as after `--recover`.
pub(super) fn subqueries<'a>(
    catalog: &'a Catalog,
    owner: &TableDef,
    condition: &'a Conjunction,
) -> Option<Vec<Subquery<'a>>> {
    let mut found = Vec::new();
    for check in condition.checks() {
        let query = &check.query;
        let table = &**catalog.table_by_number(query.table)?;
        if !query.reads(&table.def) {
            return None;
        }
        let mut selected = Vec::with_capacity(query.selected.len());
        for (id, compared) in query.selected.iter().zip(&check.columns) {
            selected.push((
                table.def.position_of(*id)?,
                owner.column(*compared)?.data_type,
            ));
        }
        found.extend(subqueries(catalog, &table.def, &query.filter)?);
        found.push(Subquery {
            check,
            table,
            lookup_column: table.def.position_of(query.lookup_column)?,
            selected,
        });
    }
    Some(found)
}

impl RuleBuilder<'_> {
    /// Combines the policies that apply to `purpose`. No row satisfies a check whose subquery has not run.
    pub(super) fn policy_filter(&self, table: &TableDef, purpose: PolicyPurpose) -> PolicyFilter {
        let target = Target {
            table,
            on_error: false,
        };
        let (mut permissive, mut restrictive) = (Vec::new(), Vec::new());
        for policy in table.each_policy() {
            let Some(condition) = policy.condition(purpose) else {
                continue;
            };
            let rules = match self.closed.contains(&policy.name) {
                true => Vec::new(),
                false => self.conjunction(target, &condition.root),
            };
            if policy.is_restrictive {
                restrictive.push((policy.name.clone(), rules));
            } else {
                permissive.push(rules);
            }
        }
        let mut operands = vec![PolicyRule::any(permissive)];
        operands.extend(restrictive.iter().map(|(_, rules)| rules.clone()));
        let mut rules = PolicyRule::all(operands);
        // A change finds its subscribers by the first list of each rule, and a boolean hardly tells them apart.
        for rule in &mut rules {
            (rule.lists)
                .sort_by_key(|(column, _)| table.columns[*column].data_type == DataType::Boolean);
        }
        let columns = table.conditions(purpose).flat_map(Condition::columns);
        let columns = columns.filter_map(|id| table.position_of(id)).collect();
        let results = self.results.iter();
        let lookups = results.clone().flat_map(|(_, members)| &members.lookups);
        let unlisted = results.filter(|(check, _)| !is_list(check));
        let unlisted = unlisted.map(|(_, members)| members.tuples.memory_bytes());
        PolicyFilter::new(rules, columns)
            .with_restrictive(restrictive)
            .with_closed_policy(self.closed.first().cloned())
            .with_lookups(lookups.copied().collect())
            .with_unlisted_memberships(unlisted.reduce(usize::saturating_add))
    }

    /// Returns the rules for the filter of a subquery. The subqueries within it must have run.
    pub(super) fn filter_of(&self, subquery: &Subquery<'_>) -> Vec<PolicyRule> {
        let query = &subquery.check.query;
        let target = Target {
            table: &subquery.table.def,
            on_error: query.is_negated,
        };
        self.conjunction(target, &query.filter)
    }

    /// Returns the keys that the subqueries within `query` have looked up.
    pub(super) fn lookups_within(&self, query: &MemberQuery) -> Vec<LookupKey> {
        let checks = query.filter.checks().into_iter();
        let results = checks.filter_map(|check| self.result_of(check));
        results
            .flat_map(|members| &members.lookups)
            .copied()
            .collect()
    }

    fn result_of(&self, check: &Membership) -> Option<&Arc<Members>> {
        let mut results = self.results.iter();
        let (_, members) = results.find(|(known, _)| std::ptr::eq(*known, check))?;
        Some(members)
    }

    fn conjunction(&self, target: Target<'_>, parts: &Conjunction) -> Vec<PolicyRule> {
        let mut operands = Vec::new();
        for check in &parts.memberships {
            operands.push(Vec::from_iter(self.membership(target.table, check)));
        }
        if let Some(filter) = &parts.filter {
            operands.push(Vec::from_iter(self.row_filter(target, filter)));
        }
        for either in &parts.alternatives {
            let either = either.iter().map(|one| self.conjunction(target, one));
            operands.push(PolicyRule::any(either.collect()));
        }
        PolicyRule::all(operands)
    }

    /// Returns the rule for a membership check, or `None` if no row can satisfy the check.
    fn membership(&self, table: &TableDef, check: &Membership) -> Option<PolicyRule> {
        let members = Arc::clone(self.result_of(check)?);
        let columns = check.columns.iter().map(|id| table.position_of(*id));
        let columns: Vec<usize> = columns.collect::<Option<_>>()?;
        let (operator, mut rule) = (check.operator, PolicyRule::default());
        if columns.is_empty() {
            return (members.has_rows == (operator == MemberOperator::Exists)).then_some(rule);
        }
        for (&column, set) in columns.iter().zip(&members.columns) {
            match set {
                MemberSet::Listed(values) => rule.lists.push((column, values.clone())),
                MemberSet::Hashed(set) => {
                    let set: Arc<dyn LargeSet> = set.clone();
                    rule.large_sets.push((column, set));
                }
                MemberSet::Stored(keys) => {
                    let set = Arc::clone(keys).in_snapshot(self.snapshot);
                    rule.large_sets.push((column, set));
                }
            }
        }
        if !is_list(check) {
            rule.tests.push(Arc::new(move |row: &[Value]| {
                let values = Vec::from_iter(columns.iter().map(|column| &row[*column]));
                let is_found = members.tuples.contains_tuple(&values);
                match operator {
                    MemberOperator::Exists => is_found,
                    MemberOperator::NotExists => !is_found,
                    MemberOperator::NotIn => {
                        !members.has_rows || !(is_found || members.has_null || values[0].is_null())
                    }
                }
            }));
        }
        Some(rule)
    }

    /// Returns the rule for a row filter, or `None` if no row can satisfy the filter.
    fn row_filter(&self, target: Target<'_>, filter: &RowFilter) -> Option<PolicyRule> {
        let (Target { table, on_error }, mut rule) = (target, PolicyRule::default());
        let bound = kalam_sql::parse_expr(&filter.sql)
            .map(|expr| {
                if filter.uses_email {
                    kalam_sql::parse::policy::with_email(expr, self.email)
                } else {
                    expr
                }
            })
            .and_then(|expr| Predicate::bind_policy(&expr, table, None, self.user, self.now));
        let Ok(predicate) = bound else {
            return on_error.then_some(rule);
        };
        // A row that raises an error need not satisfy the restrictions.
        let restrictions = if on_error {
            Vec::new()
        } else {
            predicate.restrictions(table)
        };
        for restriction in restrictions {
            match restriction.allowed {
                AllowedValues::OneOf(values) if !values.iter().any(|value| value.is_null()) => {
                    rule.lists.push((restriction.column, ValueSet::new(values)));
                }
                _ => rule.bounds.push(restriction),
            }
        }
        rule.tests.push(Arc::new(move |row: &[Value]| {
            predicate.matches(row, SeqId::ZERO).unwrap_or(on_error)
        }));
        Some(rule)
    }
}
