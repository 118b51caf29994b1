//! Tells an administrator that a subscription or an empty result covers only the administrator's own rows.
//!
//! `own_rows` rejects the statements that would store or export such a result.

use std::ops::ControlFlow;

use kalam_engine::ReadView;
use kalam_link_core::diagnostics::Severity;
use kalam_model::{TableId, TableKind};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::statement::Statement;
use kalam_sql::{ast, walk};

use super::own_rows;

/// Adds the notice to the results that need it. There is one result for each statement.
pub(crate) fn add(
    env: &StatementEnv<'_>,
    statements: &[Prepared],
    results: &mut [StatementResult],
) {
    if !env.caller.role.is_admin() {
        return;
    }
    // A USE inside a transaction has changed the meaning of the names before it.
    let is_use = |one: &Prepared| matches!(one.parsed.statement, Statement::UseNamespace { .. });
    let first = statements.iter().rposition(is_use).unwrap_or(0);
    for (prepared, result) in statements.iter().zip(results).skip(first) {
        if let Some(notice) = of_statement(env, prepared, result.row_count) {
            result.notify(Severity::Notice, notice);
        }
    }
}

/// Returns the notice for an administrator's statement that has succeeded, if it needs one.
pub(crate) fn of_statement(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    row_count: u64,
) -> Option<String> {
    let may_need_notice = match &prepared.parsed.statement {
        Statement::Select(query) => {
            may_be_empty(query, row_count) && !plan_rules_out_notice(env, prepared, row_count)
        }
        Statement::Subscribe(_) => true,
        _ => false,
    };
    if !may_need_notice {
        return None;
    }
    // The statement's transaction may have committed, so it must not fail.
    notice(env, prepared, row_count)
        .inspect_err(|error| tracing::warn!(%error, "could not look for the rows of other users"))
        .ok()?
}

/// Returns whether the plan of a query shows that it needs no notice, which saves resolving its names again.
fn plan_rules_out_notice(env: &StatementEnv<'_>, prepared: &Prepared, row_count: u64) -> bool {
    prepared
        .cached_direct(&env.state.engine.catalog())
        .is_some_and(|plan| {
            plan.query.is_ok()
                && plan.tables.iter().all(|table| {
                    table.def.has_one_scope()
                        || matches!(
                            has_missed_rows(env, &table.def.id, row_count > 0),
                            Ok(false)
                        )
                })
        })
}

fn notice(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    row_count: u64,
) -> Result<Option<String>, Error> {
    let statement = &prepared.parsed.statement;
    let is_select = matches!(statement, Statement::Select(_));
    for id in own_rows::unchosen_tables(env, prepared, statement)? {
        if has_missed_rows(env, &id, is_select && row_count > 0)? {
            let kind = match env.catalog().table(&id).map(|table| table.def.kind) {
                Some(TableKind::Stream) => "private STREAM",
                _ => "USER",
            };
            let (effect, alternative) = if is_select {
                ("statement saw", "")
            } else {
                (
                    "subscription receives",
                    ", or capture their changes in a topic",
                )
            };
            return Ok(Some(format!(
                "`{id}` is a {kind} table, so the {effect} only your own rows. Other users have rows in it: read them with SELECT … FROM all_users('{id}'){alternative}"
            )));
        }
    }
    Ok(None)
}

/// Returns whether a result has no rows, or a single row that may be an aggregate of nothing.
fn may_be_empty(query: &ast::Query, row_count: u64) -> bool {
    row_count == 0 || (row_count == 1 && calls_function(query))
}

/// Returns whether the select list calls a function.
fn calls_function(query: &ast::Query) -> bool {
    let ast::SetExpr::Select(select) = query.body.as_ref() else {
        return false;
    };
    let found = walk::expressions(&select.projection, |expr| match expr {
        ast::Expr::Function(_) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}

/// Returns whether a per-user table has rows of other users whom the caller can reach. An aggregate counts only if the
/// caller has no rows.
pub(crate) fn has_missed_rows(
    env: &StatementEnv<'_>,
    id: &TableId,
    is_aggregate: bool,
) -> Result<bool, Error> {
    if is_aggregate && has_own_rows(env, id)? {
        return Ok(false);
    }
    own_rows::has_other_owner(env, id, |account| env.caller.may_impersonate(account))
}

pub(super) fn has_own_rows(env: &StatementEnv<'_>, id: &TableId) -> Result<bool, Error> {
    let ReadView { snapshot, catalog } = ReadView::now(&env.state.engine);
    let Some((table, own)) = table_lookup::readable(&catalog, env.caller, id) else {
        return Ok(false);
    };
    table_lookup::has_rows(&snapshot, table, &own, env.now)
}
