//! Protects lists of bans. A subquery below NOT that can find no row allows every user, so its table must stay readable,
//! and its policies must not hide the rows that the subquery asks for.

use kalam_engine::Catalog;
use kalam_model::{
    AccessLevel, Condition, MemberQuery, Policy, PolicyExpansion, TableDef, TableId,
};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::ast::{self, BinaryOperator, Expr};

/// Rejects a new policy with a negated subquery on a table that users cannot read. The listener accepts the policy, because
/// `pg_dump` may create that table's SELECT policy later. Until then, [`closing_table`] closes the policy.
pub(super) fn check_new(env: &StatementEnv<'_>, policy: &Policy) -> Result<(), Error> {
    let catalog = env.catalog();
    let may_wait = policy.expansion.is_default && env.meta.settings.is_postgres_listener;
    let rejected = unreadable_tables(&catalog, policy).find(|_| !may_wait);
    match rejected {
        Some(private) => Err(kalam_sql::Error::invalid_with_hint(
            always_satisfied(private),
            "add WITH (security_invoker = false), or create the table's SELECT policy first",
        )
        .into()),
        None => Ok(()),
    }
}

/// Returns the table whose missing SELECT policy closes a condition, because a negated subquery on it would allow every user.
/// The subquery belongs to a policy without a named mode: the condition's own, or one that it includes.
pub(super) fn closing_table(
    catalog: &Catalog,
    expansion: &PolicyExpansion,
    condition: &Condition,
) -> Option<TableId> {
    let included = (expansion.tables.iter())
        .filter_map(|id| catalog.table(id))
        .flat_map(|table| table.def.read_policies())
        .filter(|policy| policy.expansion.is_default);
    let included = Vec::from_iter(included.flat_map(Policy::member_queries));
    let def = condition.member_queries().find_map(|query| {
        let is_guarded = expansion.is_default
            || (included.iter()).any(|own| own.is_negated && own.table == query.table);
        unreadable_table(catalog, expansion, query).filter(|_| is_guarded)
    })?;
    Some(def.id.clone())
}

/// Returns a table whose policies have changed a negated subquery. `asked` is the condition without those policies. The
/// compiler drops the terms that a subquery implies, so a policy that shows users their own rows changes nothing.
pub(super) fn hiding_table(
    catalog: &Catalog,
    asked: &Condition,
    applied: &Condition,
) -> Option<TableId> {
    for query in asked.member_queries().filter(|query| query.is_negated) {
        // The other checks report a table without readable rows.
        let table = catalog.table_by_number(query.table);
        let is_void = table.is_some_and(|table| is_unreadable(&table.def))
            && (applied.member_queries())
                .any(|own| own.table == query.table && has_false_filter(own));
        if !is_void && !applied.member_queries().any(|own| own == query) {
            return Some(query.table_id.clone());
        }
    }
    None
}

pub(super) fn hidden_rows(table: &TableId) -> Error {
    kalam_sql::Error::invalid_with_hint(
        format!(
            "the SELECT policies of `{table}` can hide rows from the negated subquery on it, which would then allow access"
        ),
        "add WITH (security_invoker = false) so that the subquery sees all rows, or security_invoker = true to ignore hidden rows",
    )
    .into()
}

/// Rejects a change from `stored` to `next` after which a negated subquery of an existing policy finds no rows.
pub(crate) fn check_change(
    env: &StatementEnv<'_>,
    stored: &Catalog,
    next: &Catalog,
) -> Result<(), Error> {
    let is_void =
        |catalog: &Catalog, policy: &Policy| unreadable_tables(catalog, policy).next().is_some();
    for old_table in stored.tables() {
        let table = next
            .table_by_number(old_table.def.number)
            .ok_or(Error::Conflict)?;
        // In a dump of PostgreSQL, row-level security can be enabled before the table's policies exist. The policy is then closed.
        let is_checked = |one: &&Policy| {
            let mode = &one.expansion;
            !(mode.is_auto && mode.is_default && env.meta.settings.is_postgres_listener)
        };
        for policy in table.def.each_policy().filter(is_checked) {
            let Some(unreadable) = unreadable_tables(next, policy).next() else {
                continue;
            };
            let was_effective = old_table.def.each_policy().any(|old| {
                old.name == policy.name
                    && old.expansion.security_invoker == policy.expansion.security_invoker
                    && !is_void(stored, old)
            });
            // A nested policy with such a subquery is checked by itself.
            let mut inner = policy
                .expansion
                .tables
                .iter()
                .filter_map(|id| next.table(id));
            let is_inherited = inner.any(|inner| {
                (inner.def.read_policies())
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
    (policy.member_queries())
        .filter_map(move |query| unreadable_table(catalog, &policy.expansion, query))
}

fn unreadable_table<'a>(
    catalog: &'a Catalog,
    expansion: &PolicyExpansion,
    query: &MemberQuery,
) -> Option<&'a TableDef> {
    let def = &*catalog.table_by_number(query.table)?.def;
    let applies_policies = expansion.tables.contains(&def.id);
    (query.is_negated && applies_policies && is_unreadable(def) && has_false_filter(query))
        .then_some(def)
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
