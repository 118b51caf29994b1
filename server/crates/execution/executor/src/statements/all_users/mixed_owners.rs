//! Rejects a write to a per-user table that reads `all_users`.
//!
//! A written row belongs to the account for which the write runs, not to the owner of its source. Such a write would therefore give
//! every user's rows to the administrator, or to each account.

use std::ops::ControlFlow;

use kalam_model::TableDef;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::ast::{TableFactor, Visit, Visitor};
use kalam_sql::parse::all_users::called_table;
use kalam_sql::statement::{Cell, ConflictAction, InsertSource, Statement, WriteSources};
use kalam_sql::walk;

use super::own_rows;

/// Fails if a write to the per-user `table` reads `all_users`, unless the caller has chosen the owner of the written rows.
pub(crate) fn check(
    env: &StatementEnv<'_>,
    write: &Statement,
    table: &TableDef,
) -> Result<(), Error> {
    if !reads_all_users(write) || own_rows::has_chosen(env) || own_rows::account_has_chosen(env)? {
        return Ok(());
    }
    Err(Error::Unsupported {
        what: format!(
            "`all_users` in a write to the per-user table `{}`, which would give one user's rows to another account,",
            table.id
        ),
        hint: Some(
            "to keep each row's owner, read the table without all_users, as in INSERT INTO archive SELECT … FROM notes, \
             in a migration or inside EXECUTE FOR ALL USERS (…); to combine all users' rows, write to a SHARED table, \
             or to your own rows with EXECUTE AS USER 'your_name' (…)"
                .to_owned(),
        ),
    })
}

fn reads_all_users(write: &Statement) -> bool {
    let in_cell = |cell: &Cell| matches!(cell, Cell::Expr(value) if has_call(value));
    let in_sources = |sources: &WriteSources| has_call(&sources.with) || has_call(&sources.from);
    match write {
        Statement::Insert(insert) => {
            let in_source = match &insert.source {
                InsertSource::Values(rows) => rows.iter().flatten().any(in_cell),
                InsertSource::Query(query) => has_call(&**query),
            };
            let in_conflict = match insert.conflict.as_ref().map(|conflict| &conflict.action) {
                Some(ConflictAction::Update {
                    assignments,
                    filter,
                }) => has_call(filter) || assignments.iter().any(|one| in_cell(&one.value)),
                Some(ConflictAction::Nothing) | None => false,
            };
            in_source || in_conflict || has_call(&insert.with)
        }
        Statement::Update(update) => {
            in_sources(&update.sources)
                || has_call(&update.filter)
                || update.assignments.iter().any(|one| in_cell(&one.value))
        }
        Statement::Delete(delete) => in_sources(&delete.sources) || has_call(&delete.filter),
        _ => false,
    }
}

/// Returns whether a part of a statement calls `all_users`. A view or a routine cannot contain a call.
fn has_call(tree: &impl Visit) -> bool {
    walk::visit(tree, &mut CallFinder).is_break()
}

/// The visitor that stops at the first call of `all_users`.
struct CallFinder;

impl Visitor for CallFinder {
    type Break = ();

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        match called_table(factor) {
            Some(_) => ControlFlow::Break(()),
            None => ControlFlow::Continue(()),
        }
    }
}
