//! CHECK DATABASE and CHECK TABLE, which return one row for each violation in this node's view of the data.
//!
//! Definitions, accounts and the rows of each Raft group change in separate commits, so a snapshot can show a violation that
//! the next commit resolves. A violation is therefore reported only if a second pass finds it again.

mod table_rules;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kalam_engine::cluster::UserRows;
use kalam_engine::integrity::{Report, Violation, ViolationKind};
use kalam_engine::{Engine, ReadView, Table};
use kalam_link_core::diagnostics::Severity;
use kalam_link_core::{DataType, Value};
use kalam_model::{IndexState, RowKey, Scope, TableNumber, Timestamp};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_query_runtime::output::result::StatementResult;
use kalam_query_runtime::system::optional_text;
use kalam_routines::values::text_of;
use kalam_sql::statement::TableRef;
use kalam_store::key_encoding;
use kalam_store::storage_usage::StorageUsage;
use kalam_store::system_records::USERS;

use super::users::require_admin;

pub(super) const COLUMNS: &[(&str, DataType)] = &[
    ("table_name", DataType::Text),
    ("user_id", DataType::Text),
    ("violation", DataType::Text),
    ("object_name", DataType::Text),
    ("row_key", DataType::Text),
    ("message", DataType::Text),
];

/// The subject of one pass.
#[derive(Clone, Copy)]
enum Subject {
    Table(TableNumber),
    Usage,
}

/// Stops the blocking thread of a pass when the statement is cancelled.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Checks one table, or else all tables and the usage. The statement timeout does not apply, because every row is read.
pub(crate) async fn run(
    env: &StatementEnv<'_>,
    only: Option<&TableRef>,
) -> Result<StatementResult, Error> {
    require_admin(env, "check the database")?;
    let catalog = env.catalog();
    let tables = match only {
        Some(name) => vec![table_lookup::visible_table(
            &catalog,
            env.caller,
            &env.namespace,
            name,
        )?],
        None => Vec::from_iter(catalog.tables().cloned()),
    };
    let (mut rows, mut checked_rows) = (Vec::new(), 0);
    // `None` stands for the usage, which belongs to no table.
    let subjects = Vec::from_iter(
        tables
            .iter()
            .map(Some)
            .chain(only.is_none().then_some(None)),
    );
    for table in subjects {
        let subject = table.map_or(Subject::Usage, |table| Subject::Table(table.def.number));
        let report = check(env, subject).await?;
        checked_rows += report.rows;
        for violation in report.violations {
            rows.push(result_row(env, table.map(Arc::as_ref), violation)?);
        }
        env.result_budget.check(rows.len() as u64, 0)?;
    }
    let (count, violations) = (tables.len(), rows.len());
    if violations > 0 {
        tracing::error!(violations, "a check of the database found violations");
    }
    let message =
        format!("Found {violations} violation(s) in {count} table(s) with {checked_rows} row(s)");
    let mut result = StatementResult {
        message: Some(message),
        ..env.rows(COLUMNS, &rows)
    };
    for index in tables.iter().flat_map(|table| &table.indexes) {
        if index.state != IndexState::Ready {
            let notice = format!(
                "the entries of index '{}' were not checked, because it is being built",
                index.name
            );
            result.notify(Severity::Notice, notice);
        }
    }
    Ok(result)
}

async fn check(env: &StatementEnv<'_>, subject: Subject) -> Result<Report, Error> {
    let first = run_pass(env, subject).await?;
    if first.violations.is_empty() {
        return Ok(first);
    }
    let rows = UserRows::reachable_by(env.caller);
    env.state.engine.catch_up_with(rows, Duration::ZERO).await?;
    let earlier = HashSet::<Violation>::from_iter(first.violations);
    let mut second = run_pass(env, subject).await?;
    second.violations.retain(|found| earlier.contains(found));
    Ok(second)
}

async fn run_pass(env: &StatementEnv<'_>, subject: Subject) -> Result<Report, Error> {
    let (engine, mut report) = (Arc::clone(&env.state.engine), Report::default());
    let _cancel = CancelOnDrop(Arc::clone(&report.is_cancelled));
    let pass = move || -> Result<Report, Error> {
        match subject {
            Subject::Table(number) => {
                table_rules::check(&ReadView::now(&engine), number, &mut report)?
            }
            Subject::Usage => check_usage(&engine, &mut report)?,
        }
        Ok(report)
    };
    tokio::task::spawn_blocking(pass)
        .await
        .map_err(Error::library)?
}

/// Checks that the usage which this node has counted for quotas covers each user's rows and files. A higher count is harmless,
/// because it is measured again before it rejects a write.
fn check_usage(engine: &Engine, report: &mut Report) -> Result<(), Error> {
    let cache = engine.usage_cache();
    for user in cache.users() {
        if report.is_stopped() {
            break;
        }
        let ReadView { snapshot, catalog } = ReadView::now(engine);
        let group = engine.layout().group_of_user(&user);
        // The cache is not used for a user whose rows have moved to other nodes.
        if cache.exact_bytes(&user).is_none() || snapshot.remote_groups().any(|own| own == group) {
            continue;
        }
        let tables = catalog.tables().map(|table| &*table.def);
        let stored =
            StorageUsage::measure(&snapshot, tables, &user, Timestamp::now())?.total_bytes();
        if let Some(counted) = cache.exact_bytes(&user).filter(|counted| *counted < stored) {
            report.scope = Some(Scope::User(user));
            let message =
                format!("the quota counts {counted} bytes, but {stored} bytes are stored");
            report.add(ViolationKind::Usage, None, None, message);
        }
    }
    Ok(())
}

/// Builds a row of the result. It has no key if the caller may not read the user's rows (I8).
fn result_row(
    env: &StatementEnv<'_>,
    table: Option<&Table>,
    violation: Violation,
) -> Result<Vec<Value>, Error> {
    let (user, account) = match &violation.scope {
        Some(Scope::User(user)) => (Some(user), USERS.get(&env.state.engine.snapshot(), user)?),
        Some(Scope::Shared) | None => (None, None),
    };
    let is_readable = account.is_none_or(|account| env.caller.may_impersonate(&account));
    let key = table.zip(violation.key.as_ref()).filter(|_| is_readable);
    let texts = [
        table.map(|table| table.def.id.to_string()),
        user.map(ToString::to_string),
        Some(violation.kind.as_str().to_owned()),
        violation.object,
        key.and_then(|(table, key)| key_text(table, key)),
        Some(violation.message),
    ];
    Ok(texts.map(optional_text).into())
}

/// Formats a key as PostgreSQL's errors do: `(room, id)=(general, 7)`. Returns `None` if the key is damaged.
fn key_text(table: &Table, key: &RowKey) -> Option<String> {
    let values = key_encoding::decode_key(key, &table.layouts.key_types()).ok()?;
    let values = values.iter().map(|value| text_of(value).ok());
    let values = values.collect::<Option<Vec<_>>>()?;
    let names = table
        .def
        .key_indexes()
        .map(|at| table.def.columns[at].name.as_str());
    Some(format!(
        "({})=({})",
        Vec::from_iter(names).join(", "),
        values.join(", ")
    ))
}
