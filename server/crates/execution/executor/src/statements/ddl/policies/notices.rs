//! The notices about subqueries that are slow, or that see more or fewer rows than their author may expect.

use std::collections::BTreeSet;

use kalam_engine::Catalog;
use kalam_model::{MemberLookup, Policy, PolicyPurpose, TableDef};
use kalam_policy::is_scan;

use super::definition::missing_index;
use super::negated_subqueries::{
    always_satisfied, has_false_filter, is_unreadable, unreadable_tables,
};

/// Returns the notices for a changed policy of `table`, and for the policies that read `table`. `changed` is `None` after a
/// DROP, and `names_mode` says whether the statement has `security_invoker`.
pub(super) fn after_change(
    catalog: &Catalog,
    table: &TableDef,
    changed: Option<&Policy>,
    names_mode: bool,
) -> BTreeSet<String> {
    let mut notices = BTreeSet::new();
    let affects_reads =
        changed.is_none_or(|policy| policy.condition(PolicyPurpose::Read).is_some());
    for owner in catalog.tables().map(|owner| &*owner.def) {
        for policy in owner.each_policy() {
            let is_changed = owner.number == table.number && changed == Some(policy);
            let read = policy
                .member_queries()
                .filter_map(|query| catalog.table_by_number(query.table));
            let read = read
                .filter(|inner| is_changed || (affects_reads && inner.def.number == table.number));
            let has_mode = if is_changed {
                names_mode
            } else {
                policy.expansion.security_invoker.is_some()
            };
            for inner in read.map(|inner| &*inner.def) {
                let subject = subquery_of(policy, owner);
                if policy.expansion.is_invoker() {
                    notices.extend(scan(catalog, policy, owner));
                    notices.extend(no_rows(&subject, policy, inner));
                } else if !has_mode && !inner.read_policies().any(|own| std::ptr::eq(own, policy)) {
                    notices.extend(bypass(&subject, inner));
                }
            }
        }
    }
    notices.extend(changed.and_then(|policy| scan(catalog, policy, table)));
    notices
}

/// Returns the warnings about the policies that allow more or less than their text suggests.
pub(super) fn warnings(catalog: &Catalog) -> BTreeSet<String> {
    let mut warnings = BTreeSet::new();
    for table in catalog.tables().map(|table| &table.def) {
        warnings.extend(catalog.closed_policies(table));
        for policy in table.each_policy().filter(|one| is_open(one)) {
            let subject = format!("policy '{}' on `{}`", policy.name, table.id);
            for inner in unreadable_tables(catalog, policy) {
                warnings.insert(format!("in {subject}, {}", always_satisfied(inner)));
            }
        }
    }
    warnings
}

fn is_open(policy: &Policy) -> bool {
    policy.conditions().all(|own| own.closed_table.is_none())
}

fn subquery_of(policy: &Policy, owner: &TableDef) -> String {
    format!("a subquery of policy '{}' on `{}`", policy.name, owner.id)
}

fn scan(catalog: &Catalog, policy: &Policy, owner: &TableDef) -> Option<String> {
    let advice = missing_index(catalog, policy, MemberLookup::Nested).map(|(table, column)| {
        format!("neither the primary key of `{table}` nor an index begins with '{column}': CREATE INDEX ON {table} ({column})")
    });
    let reason = advice.or_else(|| {
        let query = policy.member_queries().find(|query| is_scan(query))?;
        Some(format!(
            "it can find rows of `{}` that do not depend on the user",
            query.table_id
        ))
    })?;
    let subject = subquery_of(policy, owner);
    Some(format!("{subject} scans its table, because {reason}"))
}

fn no_rows(subject: &str, policy: &Policy, inner: &TableDef) -> Option<String> {
    let mut queries = policy.member_queries();
    // A closed policy has its own warning.
    let is_empty =
        is_open(policy) && queries.any(|query| query.reads(inner) && has_false_filter(query));
    (is_empty && is_unreadable(inner) && policy.expansion.tables.contains(&inner.id)).then(|| {
        format!("{subject} finds no rows, because users cannot read `{}`: add a SELECT policy, or use a SECURITY DEFINER function", inner.id)
    })
}

fn bypass(subject: &str, inner: &TableDef) -> Option<String> {
    let hides_rows = inner
        .conditions(PolicyPurpose::Read)
        .any(|condition| !condition.root.is_empty());
    hides_rows.then(|| {
        format!("{subject} bypasses the SELECT policies of `{}`: choose WITH (security_invoker = true) to apply them, or false to keep this", inner.id)
    })
}
