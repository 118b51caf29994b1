//! Tells an administrator that a write, a subscription or an empty result covers only the administrator's own rows.
//!
//! The notice is part of the result's `message`, which every released client can show.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use kalam_engine::{Catalog, ReadView};
use kalam_link_core::diagnostics::Severity;
use kalam_model::{Namespace, Scope, TableId, TableKind};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::{table_lookup, visibility};
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::statement::{
    Cell, ColumnSource, InsertSource, Statement, TableRef, Write, WriteSources,
};
use kalam_sql::{ast, primary_key_lookup, walk};
use kalam_store::list_slices::{SliceLister, SlicesWith};
use kalam_store::system_records::USERS;
use kalam_store::{Slice, SliceReader, stream_table};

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
    let statement = &prepared.parsed.statement;
    if matches!(statement, Statement::Select(_)) && row_count > 1 {
        return None;
    }
    let catalog = env.state.engine.catalog();
    // A statement without rows has the most tables that can need a notice.
    let has_private_tables = || AccessedTables::of(env, statement, 0).has_private_tables();
    if !prepared.uses_private_rows(&catalog, has_private_tables) {
        return None;
    }
    if let Statement::Select(query) = statement
        && (!may_be_empty(query, row_count) || plan_rules_out_notice(env, prepared, row_count))
    {
        return None;
    }
    // The statement may have committed, so it must not fail.
    notice(env, statement, row_count)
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
    statement: &Statement,
    row_count: u64,
) -> Result<Option<String>, Error> {
    let tables = AccessedTables::of(env, statement, row_count);
    let is_aggregate = matches!(statement, Statement::Select(_)) && row_count > 0;
    for id in tables.changed.iter().chain(&tables.read) {
        if let Some(table) = tables.catalog.table(id)
            && !table.def.has_one_scope()
            && has_missed_rows(env, id, is_aggregate)?
        {
            let kind = match table.def.kind {
                TableKind::Stream => "private STREAM",
                _ => "USER",
            };
            let effect = match statement {
                Statement::Subscribe(_) => "subscription receives",
                _ => "statement saw",
            };
            let read = format!("read them with SELECT … FROM all_users('{id}')");
            let advice = match (statement, tables.changed.contains(id)) {
                (Statement::Select(_), _) => read,
                (Statement::Subscribe(_), _) => {
                    format!("{read}, or capture their changes in a topic")
                }
                (Statement::Update(_), true) => {
                    "change them with EXECUTE FOR ALL USERS (UPDATE …)".to_owned()
                }
                (Statement::Delete(_) | Statement::Truncate { .. }, true) => {
                    "change them with EXECUTE FOR ALL USERS (DELETE …)".to_owned()
                }
                _ => format!("{read}, or write for each user with EXECUTE FOR ALL USERS (…)"),
            };
            return Ok(Some(format!(
                "`{id}` is a {kind} table, so the {effect} only your own rows. Other users have rows in it: {advice}"
            )));
        }
    }
    Ok(None)
}

/// The tables in which a statement may have been meant to reach the rows of all users.
struct AccessedTables<'a> {
    catalog: Arc<Catalog>,
    namespace: &'a Namespace,
    row_count: u64,
    changed: BTreeSet<TableId>,
    read: BTreeSet<TableId>,
}

impl<'a> AccessedTables<'a> {
    fn of(env: &'a StatementEnv<'_>, statement: &Statement, row_count: u64) -> Self {
        let mut tables = Self {
            catalog: env.state.engine.catalog(),
            namespace: &env.namespace,
            row_count,
            changed: BTreeSet::new(),
            read: BTreeSet::new(),
        };
        tables.add(statement);
        tables
    }

    fn has_private_tables(&self) -> bool {
        let mut tables =
            (self.changed.iter().chain(&self.read)).filter_map(|id| self.catalog.table(id));
        tables.any(|table| !table.def.has_one_scope())
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn add(&mut self, statement: &Statement) {
        if let Statement::Select(query) = statement
            && may_be_empty(query, self.row_count)
        {
            self.add_reads(query);
        }
        if let Statement::Subscribe(select) = statement {
            self.add_reads(&select.query);
        }
        if let Statement::CreateTableFrom(create) = statement
            && let ColumnSource::Query {
                query,
                with_data: true,
                ..
            } = &create.source
        {
            self.add_reads(query);
        }
        // EXECUTE AS USER has chosen whose rows to change.
        let (Some(write), None) = (statement.as_write(), statement.properties().execute_as) else {
            return;
        };
        match write {
            Write::Insert(insert) => {
                if let InsertSource::Query(query) = &insert.source {
                    self.add_reads(query);
                }
            }
            Write::Update(update) => {
                self.add_write(
                    &update.table,
                    update.alias.as_deref(),
                    &update.sources,
                    update.filter.as_ref(),
                );
                for assignment in &update.assignments {
                    if let Cell::Expr(value) = &assignment.value {
                        self.add_reads(value);
                    }
                }
            }
            Write::Delete(delete) => self.add_write(
                &delete.table,
                delete.alias.as_deref(),
                &delete.sources,
                delete.filter.as_ref(),
            ),
            Write::Truncate(table) => self
                .changed
                .extend(table_lookup::table_id(self.namespace, table)),
            Write::Call(_) => {}
            Write::Ctes(writes) => writes.parts.iter().for_each(|part| self.add(part)),
        }
    }

    /// Adds an UPDATE or DELETE. One that has found its rows by primary key was meant for the caller's own rows.
    fn add_write(
        &mut self,
        table: &TableRef,
        alias: Option<&str>,
        sources: &WriteSources,
        filter: Option<&ast::Expr>,
    ) {
        self.add_reads(&sources.with);
        self.add_reads(&sources.from);
        if let Some(filter) = filter {
            self.add_reads(filter);
        }
        if let Some(id) = table_lookup::table_id(self.namespace, table)
            && let Some(table) = self.catalog.table(&id)
            && !table.def.has_one_scope()
            && (self.row_count == 0
                || filter
                    .and_then(|filter| primary_key_lookup(filter, &table.def, alias))
                    .is_none())
        {
            self.changed.insert(id);
        }
    }

    fn add_reads(&mut self, tree: &impl ast::Visit) {
        self.read
            .extend(visibility::sources(&self.catalog, tree, self.namespace).unwrap_or_default());
    }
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
    let ReadView { snapshot, catalog } = ReadView::now(&env.state.engine);
    let Some((table, own)) = table_lookup::readable(&catalog, env.caller, id) else {
        return Ok(false);
    };
    let number = table.def.number;
    let is_missed = |scope: &Scope| -> Result<bool, kalam_store::Error> {
        let account = match scope {
            Scope::User(owner) if *scope != own => USERS.get(&snapshot, owner)?,
            _ => None,
        };
        Ok(account.is_some_and(|one| one.purged_at.is_none() && env.caller.may_impersonate(&one)))
    };
    if table.def.kind == TableKind::Stream {
        let floor = stream_table::floor_of(&table.def.options, env.now);
        if is_aggregate
            && stream_table::oldest(&snapshot, &Slice::new(number, &own), floor)?.is_some()
        {
            return Ok(false);
        }
        return Ok(stream_table::any_scope(
            &snapshot, number, floor, is_missed,
        )?);
    }
    if is_aggregate {
        let reader = SliceReader::new(&snapshot, &table.layouts, Slice::new(number, &own), env.now);
        if reader.count_rows_up_to(0)?.is_none() {
            return Ok(false);
        }
    }
    let mut slices = SliceLister::new(number, SlicesWith::Keys);
    while let Some(scope) = slices.next_scope(&snapshot)? {
        if is_missed(&scope)? {
            return Ok(true);
        }
    }
    Ok(false)
}
