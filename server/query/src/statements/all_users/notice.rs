//! Tells an administrator that a statement found nothing because it saw only the administrator's own rows.
//!
//! The notice is part of the result's `message`, which every released client can show.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use kalam_model::{Scope, TableId, TableKind};
use kalam_sql::statement::{InsertSource, Statement};
use kalam_sql::{ast, walk};
use kalam_store::list_slices::{SliceLister, SlicesWith};
use kalam_store::system_records::USERS;
use kalam_store::{Slice, SliceReader};

use crate::context::read_view::ReadView;
use crate::error::Error;
use crate::names::{table_lookup, visibility};
use crate::output::result::StatementResult;
use crate::prepared::statement_cache::Prepared;
use crate::request::statement_env::StatementEnv;
use crate::statements::dml;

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
        match notice(env, &prepared.parsed.statement, result.row_count) {
            Ok(None) => {}
            Ok(Some(notice)) => {
                result.message = Some(match result.message.take() {
                    Some(message) => format!("{message}. {notice}"),
                    None => notice,
                });
            }
            // The statement may have committed, so it must not fail.
            Err(error) => tracing::warn!(%error, "could not look for the rows of other users"),
        }
    }
}

fn notice(
    env: &StatementEnv<'_>,
    statement: &Statement,
    row_count: u64,
) -> Result<Option<String>, Error> {
    let (query, advice) = match statement {
        Statement::Select(query) if row_count == 0 || (row_count == 1 && calls_function(query)) => {
            (Some(query), None)
        }
        _ if row_count > 0 => return Ok(None),
        Statement::Insert(insert) => match &insert.source {
            InsertSource::Query(query) => (Some(query), None),
            InsertSource::Values(_) => return Ok(None),
        },
        Statement::Update(_) => (None, Some("UPDATE")),
        Statement::Delete(_) | Statement::Truncate { .. } => (None, Some("DELETE")),
        _ => return Ok(None),
    };
    let catalog = env.state.engine.catalog();
    let ids: BTreeSet<TableId> = match query {
        Some(query) => visibility::sources(&catalog, query, &env.namespace).unwrap_or_default(),
        None => {
            let written = dml::table_of(statement);
            BTreeSet::from_iter(written.and_then(|one| table_lookup::table_id(&env.namespace, one)))
        }
    };
    for id in &ids {
        let is_user_table = catalog
            .table(id)
            .is_some_and(|table| table.def.kind == TableKind::User);
        if is_user_table && has_missed_rows(env, id, row_count)? {
            let advice = match advice {
                Some(verb) => format!("change them with EXECUTE FOR ALL USERS ({verb} …)"),
                None => format!("read them with SELECT … FROM all_users('{id}')"),
            };
            return Ok(Some(format!(
                "Notice: `{id}` is a USER table, so the statement saw only your own rows. Other users have rows in it: {advice}"
            )));
        }
    }
    Ok(None)
}

/// Returns whether the select list calls a function. A single row may then be an aggregate of nothing.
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

/// Returns whether the statement has found nothing in a USER table that has rows of other users whom the caller
/// can reach. A statement that has returned a row has found nothing only if the caller has no rows.
fn has_missed_rows(env: &StatementEnv<'_>, id: &TableId, row_count: u64) -> Result<bool, Error> {
    let ReadView { snapshot, catalog } = ReadView::now(&env.state.engine);
    let Some((table, own)) = table_lookup::readable(&catalog, env.caller, id) else {
        return Ok(false);
    };
    let number = table.def.number;
    if row_count > 0 {
        let reader = SliceReader::new(&snapshot, &table.layouts, Slice::new(number, &own), env.now);
        if reader.count_rows_up_to(0)?.is_none() {
            return Ok(false);
        }
    }
    let mut slices = SliceLister::new(number, SlicesWith::Keys);
    while let Some(scope) = slices.next_scope(&snapshot)? {
        if let Scope::User(owner) = &scope
            && scope != own
            && let Some(account) = USERS.get(&snapshot, owner)?
            && account.purged_at.is_none()
            && env.caller.may_impersonate(&account)
        {
            return Ok(true);
        }
    }
    Ok(false)
}
