//! Orders the policies of a dump so that each one is accepted, and no prefix of the dump allows more than the whole.

use kalam_model::{Policy, PolicyCommand, PolicyPurpose, TableDef};

type TablePolicy<'a> = (&'a TableDef, &'a Policy);

/// Returns the policies of the tables, each after its prerequisites.
pub(super) fn sorted<'a>(tables: &[&'a TableDef]) -> Vec<TablePolicy<'a>> {
    let mut all: Vec<TablePolicy<'a>> = Vec::new();
    for &def in tables {
        all.extend(def.each_policy().map(|policy| (def, policy)));
    }
    all.sort_by_key(|&(def, policy)| (!policy.is_restrictive, &def.id, &policy.name));
    let mut pending = Vec::from_iter(all.into_iter().map(Some));
    let mut sorted = Vec::new();
    for at in 0..pending.len() {
        add(at, &mut pending, &mut sorted);
    }
    sorted
}

/// Adds a pending policy after the restrictive policies that limit it, and after those that fill its negated subqueries.
fn add<'a>(at: usize, pending: &mut [Option<TablePolicy<'a>>], sorted: &mut Vec<TablePolicy<'a>>) {
    let Some((def, policy)) = pending[at].take() else {
        return;
    };
    let has_negation = policy.member_queries().any(|query| query.is_negated);
    let is_prerequisite = |(table, other): TablePolicy<'_>| {
        let overlaps = other.command == policy.command
            || [other.command, policy.command].contains(&PolicyCommand::All);
        let is_read = policy.expansion.tables.contains(&table.id)
            && other.condition(PolicyPurpose::Read).is_some();
        (has_negation && is_read)
            || (table.id == def.id && other.is_restrictive && !policy.is_restrictive && overlaps)
    };
    for other in 0..pending.len() {
        if pending[other].is_some_and(is_prerequisite) {
            add(other, pending, sorted);
        }
    }
    sorted.push((def, policy));
}
