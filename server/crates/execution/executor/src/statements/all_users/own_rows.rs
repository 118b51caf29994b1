//! Rejects an administrator's statement that would silently skip the other accounts' rows of a per-user table.
//!
//! Every statement is scoped to its caller, but an administrator's backfill, cleanup or export is usually meant for everyone.
//! So is the write or routine of a service that may impersonate users.
//! `notice` covers the queries whose results can carry a notice.

use std::collections::BTreeSet;

use kalam_engine::{Catalog, ReadView, Table};
use kalam_model::{Namespace, Role, RowKey, Scope, TableDef, TableId, TableKind};
use kalam_model::{UserRecord, UserRowsSetting};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::long_polls;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::{SliceId, WriteSet};
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_references::visit_table_references;
use kalam_query_runtime::names::{table_lookup, visibility};
use kalam_sql::statement::{Cell, InsertSource, Statement, TableRef, Update, Write, WriteSources};
use kalam_sql::text_search_call::searched_tables;
use kalam_sql::{ast, primary_key_lookup, walk};
use kalam_store::list_slices::{SliceLister, SlicesWith};
use kalam_store::system_records::USERS;
use kalam_store::{key_encoding, stream_table};

use super::notice;

/// The moment at which [`check_keys`] runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyCheck {
    BeforeWrite,
    /// The statement has changed no row. A row that cannot be looked up by key therefore counts as missing.
    AfterEmptyWrite,
}

/// Fails if the caller is an administrator who has not chosen whose rows `statement` uses, and the choice matters.
pub(crate) fn check(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    statement: &Statement,
) -> Result<(), Error> {
    if env.caller.role == Role::Service {
        return check_service(env, prepared, statement);
    }
    for id in unchosen_tables(env, prepared, statement)? {
        if has_other_owner(env, &id, |_| true)? {
            return Err(Error::OtherUsersRows {
                table: id.to_string(),
                role: env.caller.role,
            });
        }
    }
    Ok(())
}

/// Like [`check`], for a query on which writes probably depend: an assertion, or the query of an ORM's loop.
#[inline]
pub(crate) fn check_query(env: &StatementEnv<'_>, prepared: &Prepared) -> Result<(), Error> {
    let parsed = &prepared.parsed;
    let rejects_partial_reads =
        env.meta.settings.rejects_partial_reads || env.state.engine.is_private();
    match &parsed.statement {
        query @ Statement::Select(_) if rejects_partial_reads || parsed.has_assertion => {
            check(env, prepared, query)
        }
        Statement::Select(_) if !has_chosen(env) => check_backfill_query(env, prepared),
        _ => Ok(()),
    }
}

/// Rejects a query that would find no rows in a table with a new column, so that a backfill loop would do nothing.
fn check_backfill_query(env: &StatementEnv<'_>, prepared: &Prepared) -> Result<(), Error> {
    let catalog = env.catalog();
    if let Some(plan) = prepared.cached_direct(&catalog)
        && plan.query.is_ok()
        && !plan.tables.iter().any(|table| has_new_column(table))
    {
        return Ok(());
    }
    for id in unchosen_tables(env, prepared, &prepared.parsed.statement)? {
        if catalog
            .table(&id)
            .is_some_and(|table| has_new_column(table))
            && notice::has_missed_rows(env, &id, true)?
        {
            return Err(Error::OtherUsersRows {
                table: id.to_string(),
                role: env.caller.role,
            });
        }
    }
    Ok(())
}

/// Returns whether a USER table has gained a column, and has lost none since.
fn has_new_column(table: &Table) -> bool {
    let counts = table.history.iter().map(|def| def.columns.len());
    let count = table.def.columns.len();
    table.def.kind == TableKind::User
        && counts
            .rev()
            .find(|earlier| *earlier != count)
            .is_some_and(|earlier| earlier < count)
}

/// Rejects a service's write, or a query of its routine, if one of its [`per_user_tables`] would lack the rows of accounts that
/// the service may impersonate.
fn check_service(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    statement: &Statement,
) -> Result<(), Error> {
    if (statement.as_write().is_none() && env.caller.routine.is_none()) || has_scope(env) {
        return Ok(());
    }
    let catalog = env.catalog();
    let tables = || per_user_tables(&catalog, &env.namespace, statement);
    if !prepared.uses_private_rows(&catalog, || !tables().is_empty()) {
        return Ok(());
    }
    let account = env.state.engine.users().get(&env.caller.user)?;
    if account.is_none_or(|own| own.is_isolated || own.uses_own_rows) {
        return Ok(());
    }
    for id in tables() {
        if has_other_owner(env, &id, |owner| env.caller.may_impersonate(owner))? {
            return Err(Error::OtherUsersRows {
                table: id.to_string(),
                role: env.caller.role,
            });
        }
    }
    Ok(())
}

/// Like [`check`], for any UPDATE or DELETE of a per-user table. A key does not show whose row a migration means, or a
/// routine of a caller who has chosen all rows.
pub(crate) fn check_key_exemption(env: &StatementEnv<'_>, table: &TableDef) -> Result<(), Error> {
    if has_chosen(env) {
        return Ok(());
    }
    let is_exempt = match setting(env)? {
        Some(rows) => rows == UserRowsSetting::Own,
        None => !env.state.engine.is_private(),
    };
    if !is_exempt && has_other_owner(env, &table.id, |_| true)? {
        return Err(Error::OtherUsersRows {
            table: table.id.to_string(),
            role: env.caller.role,
        });
    }
    Ok(())
}

/// Returns whether the caller is an administrator who has chosen the rows of all users.
pub(crate) fn means_all_users(env: &StatementEnv<'_>) -> Result<bool, Error> {
    Ok(!has_chosen(env) && setting(env)? == Some(UserRowsSetting::All))
}

/// Returns whether a write can run once for each user: it changes a per-user table, or copies between such tables.
pub(crate) fn can_widen(catalog: &Catalog, namespace: &Namespace, write: &Statement) -> bool {
    let mut read = AccessedTables::new(catalog, namespace);
    if let Statement::Insert(insert) = write {
        let InsertSource::Query(query) = &insert.source else {
            return false;
        };
        read.add_reads(query);
        if !read.ids.iter().any(|id| is_per_user(catalog, id)) {
            return false;
        }
    }
    (write.written_table())
        .and_then(|table| table_lookup::table_id(namespace, table))
        .is_some_and(|id| is_per_user(catalog, &id))
}

/// Returns a table with policies that a subquery in the SET list of an UPDATE reads.
pub(super) fn protected_lookup(
    catalog: &Catalog,
    namespace: &Namespace,
    update: &Update,
) -> Option<TableId> {
    let lookups = update.assignments.iter();
    let lookups = Vec::from_iter(lookups.filter_map(|one| with_subquery(&one.value)));
    if lookups.is_empty() {
        return None;
    }
    let sources = WriteSources {
        with: update.sources.with.clone(),
        from: Vec::new(),
    };
    let mut read = AccessedTables::new(catalog, namespace);
    read.add_sources(&sources, lookups.into_iter());
    read.ids.into_iter().find(|id| {
        catalog
            .table(id)
            .is_some_and(|table| table.def.policies.is_some())
    })
}

/// Like [`check`], for an UPDATE or DELETE by key of a per-user table. It fails if the caller lacks one of the rows, because
/// the key then probably comes from another account's row.
pub(crate) async fn check_keys(
    env: &StatementEnv<'_>,
    statement: &Statement,
    table: &TableDef,
    write_set: &mut WriteSet,
    id: SliceId,
    moment: KeyCheck,
) -> Result<(), Error> {
    let (filter, alias) = match statement {
        Statement::Update(update) => (update.filter.as_ref(), update.alias.as_deref()),
        Statement::Delete(delete) => (delete.filter.as_ref(), delete.alias.as_deref()),
        _ => (None, None),
    };
    let Some(filter) = filter else {
        return Ok(());
    };
    if has_chosen(env) || account_has_chosen(env)? || !has_other_owner(env, &table.id, |_| true)? {
        return Ok(());
    }
    let keys = named_keys(env, filter, table, alias);
    let mut is_missing = keys.is_none() && moment == KeyCheck::AfterEmptyWrite;
    let mut keys = keys.unwrap_or_default().into_iter();
    while !is_missing && let Some(key) = keys.next() {
        long_polls::yield_between_keys(keys.len()).await;
        env.check_time()?;
        let found = write_set.find(id, &key, keys.as_slice());
        is_missing = env.read_with_deadline(found).await?.is_none();
    }
    if is_missing {
        return Err(Error::OtherUsersRows {
            table: table.id.to_string(),
            role: env.caller.role,
        });
    }
    Ok(())
}

/// Returns the per-user tables of a statement, unless the caller can only mean their own rows.
pub(super) fn unchosen_tables(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    statement: &Statement,
) -> Result<BTreeSet<TableId>, Error> {
    if has_chosen(env) {
        return Ok(BTreeSet::new());
    }
    let catalog = env.catalog();
    let tables = || per_user_tables(&catalog, &env.namespace, statement);
    if !prepared.uses_private_rows(&catalog, || !tables().is_empty()) || account_has_chosen(env)? {
        return Ok(BTreeSet::new());
    }
    Ok(tables())
}

/// Returns the per-user tables that a statement reads, or changes other than by primary key.
pub(super) fn per_user_tables(
    catalog: &Catalog,
    namespace: &Namespace,
    statement: &Statement,
) -> BTreeSet<TableId> {
    let mut ids = accessed_tables(catalog, namespace, statement);
    ids.retain(|id| is_per_user(catalog, id));
    ids
}

/// Like [`per_user_tables`], for all tables and views.
pub(crate) fn accessed_tables(
    catalog: &Catalog,
    namespace: &Namespace,
    statement: &Statement,
) -> BTreeSet<TableId> {
    let mut accessed = AccessedTables::new(catalog, namespace);
    accessed.add(statement);
    accessed.ids
}

fn is_per_user(catalog: &Catalog, id: &TableId) -> bool {
    catalog
        .table(id)
        .is_some_and(|table| !table.def.has_one_scope())
}

/// Returns whether an account other than the caller's, for which `counts` is true, has rows in a per-user table.
pub(crate) fn has_other_owner(
    env: &StatementEnv<'_>,
    id: &TableId,
    counts: impl Fn(&UserRecord) -> bool,
) -> Result<bool, Error> {
    let ReadView { snapshot, catalog } = ReadView::now(&env.state.engine);
    let Some((table, own)) = table_lookup::readable(&catalog, env.caller, id) else {
        return Ok(false);
    };
    let is_other = |scope: &Scope| -> Result<bool, kalam_store::Error> {
        let account = match scope {
            Scope::User(owner) if *scope != own => USERS.get(&snapshot, owner)?,
            _ => None,
        };
        Ok(account.is_some_and(|one| one.purged_at.is_none() && counts(&one)))
    };
    let number = table.def.number;
    if table.def.kind == TableKind::Stream {
        let floor = stream_table::floor_of(&table.def.options, env.now);
        return Ok(stream_table::any_scope(&snapshot, number, floor, is_other)?);
    }
    let mut slices = SliceLister::new(number, SlicesWith::Keys);
    while let Some(scope) = slices.next_scope(&snapshot)? {
        if is_other(&scope)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether the request can only mean the caller's own rows.
pub(super) fn has_chosen(env: &StatementEnv<'_>) -> bool {
    !env.caller.role.is_admin() || has_scope(env)
}

/// Returns whether the request itself determines whose rows it uses.
fn has_scope(env: &StatementEnv<'_>) -> bool {
    // A trigger works on the rows of the user who fires it, and an agent on those of its user.
    env.caller.actor.is_some()
        || env.caller.agent.is_some()
        || env.routines.is_in_trigger
        || env.meta.settings.user_rows == Some(UserRowsSetting::Own)
}

pub(super) fn account_has_chosen(env: &StatementEnv<'_>) -> Result<bool, Error> {
    Ok(setting(env)? == Some(UserRowsSetting::Own))
}

/// Returns `kalam.user_rows`. The request's value takes precedence over the account's.
fn setting(env: &StatementEnv<'_>) -> Result<Option<UserRowsSetting>, Error> {
    if let Some(rows) = env.meta.settings.user_rows {
        return Ok(Some(rows));
    }
    let account = env.state.engine.users().get(&env.caller.user)?;
    Ok(account.and_then(|own| own.user_rows()))
}

/// The tables in which a statement may be meant to reach the rows of all users.
struct AccessedTables<'a> {
    catalog: &'a Catalog,
    namespace: &'a Namespace,
    ids: BTreeSet<TableId>,
}

impl<'a> AccessedTables<'a> {
    const fn new(catalog: &'a Catalog, namespace: &'a Namespace) -> Self {
        Self {
            catalog,
            namespace,
            ids: BTreeSet::new(),
        }
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn add(&mut self, statement: &Statement) {
        if let Statement::Select(query) = statement {
            self.add_reads(query);
        }
        if let Statement::Subscribe(select) = statement {
            self.add_reads(&select.query);
        }
        match statement.as_write() {
            Some(Write::Insert(insert)) => match &insert.source {
                InsertSource::Query(query) => {
                    self.add_reads(query);
                    // A copy from a SHARED table would reach only the caller too.
                    if self.ids.iter().any(|id| self.catalog.table(id).is_some()) {
                        (self.ids).extend(table_lookup::table_id(self.namespace, &insert.table));
                    }
                }
                InsertSource::Values(rows) => {
                    let values = Vec::from_iter(rows.iter().flatten().filter_map(with_subquery));
                    if !values.is_empty() {
                        self.add_sources(&WriteSources::default(), values.into_iter());
                    }
                }
            },
            Some(Write::Update(update)) => {
                let (alias, filter) = (update.alias.as_deref(), update.filter.as_ref());
                let values = update
                    .assignments
                    .iter()
                    .filter_map(|one| match &one.value {
                        Cell::Expr(value) => Some(value),
                        Cell::Default => None,
                    });
                self.add_target(&update.table, alias, filter);
                self.add_sources(&update.sources, values.chain(filter));
            }
            Some(Write::Delete(delete)) => {
                let (alias, filter) = (delete.alias.as_deref(), delete.filter.as_ref());
                self.add_target(&delete.table, alias, filter);
                self.add_sources(&delete.sources, filter.into_iter());
            }
            Some(Write::Truncate(table)) => {
                (self.ids).extend(table_lookup::table_id(self.namespace, table));
            }
            Some(Write::Ctes(writes)) => writes.parts.iter().for_each(|part| self.add(part)),
            Some(Write::Call(_)) | None => {}
        }
    }

    /// Adds the table of an UPDATE or DELETE. [`check_keys`] covers a write by key.
    fn add_target(&mut self, table: &TableRef, alias: Option<&str>, filter: Option<&ast::Expr>) {
        if let Some(id) = table_lookup::table_id(self.namespace, table)
            && let Some(table) = self.catalog.table(&id)
            && filter.is_none_or(|filter| !names_rows(filter, &table.def, alias))
        {
            self.ids.insert(id);
        }
    }

    /// Adds the tables that an UPDATE or DELETE reads. One query has all its parts, so that its CTEs are in scope.
    fn add_sources<'e>(
        &mut self,
        sources: &WriteSources,
        values: impl Iterator<Item = &'e ast::Expr>,
    ) {
        let mut query = kalam_sql::parse_query("SELECT 1").expect("the query is valid");
        query.with.clone_from(&sources.with);
        if let ast::SetExpr::Select(select) = &mut *query.body {
            select.from.clone_from(&sources.from);
            select.projection = values.cloned().map(ast::SelectItem::UnnamedExpr).collect();
        }
        self.add_reads(&query);
    }

    /// Adds the tables that a query reads, directly or through views. A CTE can have the name of a table.
    fn add_reads(&mut self, query: &ast::Query) {
        let mut names = searched_tables(query);
        visit_table_references(&mut query.clone(), |name, _| names.push(name.clone()));
        for id in names
            .iter()
            .filter_map(|name| visibility::relation_id(name, self.namespace))
        {
            if let Some(view) = self.catalog.view(&id)
                && let Ok(query) = kalam_sql::parse_query(&view.query)
            {
                let sources = visibility::sources(self.catalog, &query, &view.id.namespace);
                self.ids.extend(sources.unwrap_or_default());
            }
            self.ids.insert(id);
        }
    }
}

/// Returns whether a filter names each of its rows, by primary key or by `_seq`.
fn names_rows(filter: &ast::Expr, table: &TableDef, alias: Option<&str>) -> bool {
    use ast::BinaryOperator::{Eq, Or};
    match filter {
        ast::Expr::Nested(inner) => names_rows(inner, table, alias),
        ast::Expr::BinaryOp {
            left,
            op: Or,
            right,
        } => names_rows(left, table, alias) && names_rows(right, table, alias),
        ast::Expr::BinaryOp {
            left,
            op: Eq,
            right,
        } if matches!(&**left, ast::Expr::Identifier(name) if name.value == "_seq") => {
            !walk::any_expression(&**right, |part| matches!(part, ast::Expr::Identifier(_)))
        }
        _ => primary_key_lookup(filter, table, alias).is_some(),
    }
}

/// Returns the primary keys that a filter names, or `None` if only a scan can find its rows.
fn named_keys(
    env: &StatementEnv<'_>,
    filter: &ast::Expr,
    table: &TableDef,
    alias: Option<&str>,
) -> Option<Vec<RowKey>> {
    match filter {
        _ if table.kind == TableKind::Stream => None,
        ast::Expr::Nested(inner) => named_keys(env, inner, table, alias),
        ast::Expr::BinaryOp {
            left,
            op: ast::BinaryOperator::Or,
            right,
        } => {
            let mut keys = named_keys(env, left, table, alias)?;
            keys.extend(named_keys(env, right, table, alias)?);
            Some(keys)
        }
        _ => {
            let lookup = primary_key_lookup(filter, table, alias)?;
            // The statement itself reports an invalid constant.
            let keys = lookup.keys(&env.eval()).ok().flatten()?;
            keys.iter()
                .map(|values| key_encoding::encode_key(&Vec::from_iter(values)))
                .collect()
        }
    }
}

/// Returns the expression of a value if it has a subquery.
fn with_subquery(cell: &Cell) -> Option<&ast::Expr> {
    use ast::Expr::{Exists, InSubquery, Subquery};
    let Cell::Expr(value) = cell else {
        return None;
    };
    let is_subquery =
        |part: &ast::Expr| matches!(part, Subquery(_) | InSubquery { .. } | Exists { .. });
    walk::any_expression(value, is_subquery).then_some(value)
}
