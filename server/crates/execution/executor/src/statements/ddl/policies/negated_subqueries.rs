//! Protects lists of bans. A subquery below NOT that can find no row allows every user, so its table must stay readable,
//! and its policies must not hide the rows that the subquery asks for.

use kalam_engine::Catalog;
use kalam_model::{AccessLevel, Condition, MemberQuery, Policy, TableDef};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::ast::{self, BinaryOperator, Expr};

/// Rejects a new policy with a negated subquery on a table that users cannot read.
pub(super) fn check_new(env: &StatementEnv<'_>, policy: &Policy) -> Result<(), Error> {
    let catalog = env.catalog();
    let rejected = unreadable_tables(&catalog, policy).next();
    match rejected {
        Some(private) => Err(kalam_sql::Error::invalid_with_hint(
            always_satisfied(private),
            "add WITH (security_invoker = false), or create the table's SELECT policy first",
        )
        .into()),
        None => Ok(()),
    }
}

/// Rejects a condition in which other policies have changed a negated subquery. `asked` is the condition without those policies. The
/// compiler drops the terms that a subquery implies, so a policy that shows users their own rows changes nothing.
pub(super) fn check_complete(
    catalog: &Catalog,
    asked: &Condition,
    applied: &Condition,
) -> Result<(), Error> {
    for query in asked.member_queries().filter(|query| query.is_negated) {
        // The other checks report a table without readable rows.
        let table = catalog.table_by_number(query.table);
        let is_void = table.is_some_and(|table| is_unreadable(&table.def))
            && (applied.member_queries())
                .any(|own| own.table == query.table && has_false_filter(own));
        if !is_void && !applied.member_queries().any(|own| own == query) {
            return Err(kalam_sql::Error::invalid_with_hint(
                format!(
                    "the SELECT policies of `{}` can hide rows from the negated subquery on it, which would then allow access",
                    query.table_id
                ),
                "add WITH (security_invoker = false) so that the subquery sees all rows, or security_invoker = true to ignore hidden rows",
            )
            .into());
        }
    }
    Ok(())
}

/// Rejects a change from `stored` to `next` after which a negated subquery of an existing policy finds no rows.
pub(crate) fn check_change(stored: &Catalog, next: &Catalog) -> Result<(), Error> {
    let is_void =
        |catalog: &Catalog, policy: &Policy| unreadable_tables(catalog, policy).next().is_some();
    for old_table in stored.tables() {
        let table = next
            .table_by_number(old_table.def.number)
            .ok_or(Error::Conflict)?;
        for policy in table.def.each_policy() {
            let Some(unreadable) = unreadable_tables(next, policy).next() else {
                continue;
            };
            let was_effective = old_table.def.each_policy().any(|old| {
                old.name == policy.name
                    && old.expansion.security_invoker == policy.expansion.security_invoker
                    && !is_void(stored, old)
            });
            // A nested policy with such a subquery is checked by itself, unless it has less protection than this one.
            let mut inner = policy
                .expansion
                .tables
                .iter()
                .filter_map(|id| next.table(id));
            let is_inherited = inner.any(|inner| {
                (inner.def.read_policies())
                    .filter(|own| own.expansion.is_default || !policy.expansion.is_default)
                    .any(|own| !std::ptr::eq(own, policy) && is_void(next, own))
            });
            if was_effective && !is_inherited {
                return Err(kalam_sql::Error::invalid_with_hint(
                    format!(
                        "the statement would break policy '{}' on `{}`: {}",
                        policy.name,
                        table.def.id,
                        always_satisfied(unreadable)
                    ),
                    "keep a SELECT policy on the table, read it in a SECURITY DEFINER function, or first alter that policy WITH (security_invoker = false)",
                )
                .into());
            }
        }
    }
    Ok(())
}

/// Returns the tables in which a negated subquery of the policy finds no rows, because users cannot read them.
pub(super) fn unreadable_tables<'a>(
    catalog: &'a Catalog,
    policy: &'a Policy,
) -> impl Iterator<Item = &'a TableDef> {
    policy.member_queries().filter_map(move |query| {
        let def = &*catalog.table_by_number(query.table)?.def;
        let applies_policies = policy.expansion.tables.contains(&def.id);
        (query.is_negated && applies_policies && is_unreadable(def) && has_false_filter(query))
            .then_some(def)
    })
}

pub(super) fn is_unreadable(table: &TableDef) -> bool {
    match table.policies {
        Some(_) => table.read_policies().all(|one| one.is_restrictive),
        None => table.options.access_level != AccessLevel::Public,
    }
}

pub(super) fn always_satisfied(table: &TableDef) -> String {
    format!(
        "users cannot read `{}`, so the negated subquery on it is always satisfied",
        table.id
    )
}

/// Returns whether the expansion has added FALSE to a subquery. Another subquery on the same table may bypass its policies.
pub(super) fn has_false_filter(query: &MemberQuery) -> bool {
    let filter = query.filter.filter.as_ref();
    filter
        .is_some_and(|filter| kalam_sql::parse_expr(&filter.sql).is_ok_and(|expr| is_false(&expr)))
}

fn is_false(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_false(inner),
        Expr::BinaryOp {
            left,
            op: BinaryOperator::And,
            right,
        } => is_false(left) || is_false(right),
        Expr::Value(value) => value.value == ast::Value::Boolean(false),
        _ => false,
    }
}
