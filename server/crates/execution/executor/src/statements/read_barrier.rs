//! Makes reads linearizable in a cluster: before a statement reads, its node catches up with the leader.
//!
//! A plain INSERT reads nothing but the catalog, which the request's authentication has already brought up to date. An
//! UPDATE or DELETE by key needs no read index if it changes its row, because `apply` checks that row's version (I10). A
//! *diagnostic* statement shows an administrator the state of the nodes, and also runs without a majority.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use kalam_engine::Engine;
use kalam_engine::cluster::{PERMISSIONS_AGE_MAX, UserRows};
use kalam_model::{Caller, Namespace, TableKind, UserId};
use kalam_query::prepared::dml_plan::{PlanKind, TablePlan, ValueSource};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::statement_env::{Freshness, StatementEnv};
use kalam_query_runtime::Error;
use kalam_query_runtime::names::visibility;
use kalam_query_runtime::system::SYSTEM;
use kalam_sql::ast;
use kalam_sql::statement::{
    Cell, Insert, InsertSource, ReadBarrier, ResultColumns, Statement, StatementKind, TableRef,
    Write, WriteSources,
};

use super::routines::Reach;
use super::{dml, users};

/// How long a diagnostic request waits for the leader before it runs with the state that this node has.
pub const DIAGNOSTIC_WAIT_MAX: Duration = Duration::from_secs(1);

/// The system tables that a diagnostic statement may read.
const DIAGNOSTIC_TABLES: [&str; 6] = [
    "cluster",
    "cluster_groups",
    "metrics",
    "server_logs",
    "settings",
    "stats",
];

/// Catches up if the statement needs it. `freshness` describes the node before the statement, and the result describes
/// it afterwards. The queries and writes of a request therefore share one read index.
pub(crate) async fn pass(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    freshness: Freshness,
) -> Result<Freshness, Error> {
    let statement = &prepared.parsed.statement;
    // The caller's role is ignored, because EXECUTE AS USER changes it.
    let reads_on_insert = |table: &TableRef| {
        let (catalog, id) = (env.catalog(), prepared.table_id(&env.namespace, table));
        id.and_then(|id| catalog.table(id)).is_some_and(|table| {
            table.def.policies.is_some()
                || !table.routine_defaults().is_empty()
                || (!table.def.triggers.is_empty() && Reach::of(env, prepared).uses_tables())
        })
    };
    if freshness == Freshness::Stale {
        return Ok(freshness);
    }
    let engine = &env.state.engine;
    let mut is_current = is_current(engine, freshness);
    if !is_current && reads_only_its_row(env, prepared) {
        return Ok(Freshness::Deferred);
    }
    if !is_current && reads(statement, reads_on_insert) {
        let may_skip = || is_diagnostic(env.caller, &env.namespace, statement);
        let rows = user_rows(env, statement);
        // The next statement may read the rows of another user group.
        is_current = catch_up(engine, rows, Duration::ZERO, may_skip)
            .await?
            .is_some()
            && (rows == UserRows::reachable_by(env.caller) || !engine.layout().is_split());
    }
    Ok(if is_current && ends_applied(statement) {
        Freshness::Current
    } else {
        Freshness::Unconfirmed
    })
}

/// Catches up before an interactive transaction takes a snapshot, which READ COMMITTED does for each statement.
pub(crate) async fn before_snapshot(env: &StatementEnv<'_>) -> Result<(), Error> {
    let engine = &env.state.engine;
    if engine.cluster().is_some() && !is_current(engine, env.meta.freshness) {
        Box::pin(engine.catch_up_with(UserRows::reachable_by(env.caller), Duration::ZERO)).await?;
    }
    Ok(())
}

/// Catches up with the commits that were acknowledged until now, such as while a statement was waiting for a lock.
pub(crate) async fn catch_up_now(env: &StatementEnv<'_>) -> Result<(), Error> {
    let mut env = env.clone();
    env.meta.freshness = Freshness::Unconfirmed;
    before_snapshot(&env).await
}

/// Returns the per-user rows that a statement may read.
fn user_rows(env: &StatementEnv<'_>, statement: &Statement) -> UserRows {
    let properties = statement.properties();
    match properties.execute_as {
        None if properties.barrier == ReadBarrier::Cluster => UserRows::None,
        Some(user) if !env.caller.role.is_admin() => {
            let user = users::impersonated_name(env, user)
                .ok()
                .and_then(UserId::new);
            user.as_ref().map_or(UserRows::None, UserRows::of)
        }
        _ => UserRows::reachable_by(env.caller),
    }
}

fn is_current(engine: &Engine, freshness: Freshness) -> bool {
    // A forwarded write ends with a catch-up. If that failed after seconds, the node's read index is too old here.
    freshness == Freshness::Current
        && engine
            .cluster()
            .is_none_or(|cluster| cluster.is_caught_up(PERMISSIONS_AGE_MAX))
}

/// Catches up to within `age_max`, and returns the actual age. Returns `None` if that takes too long and the request
/// is diagnostic.
pub(crate) async fn catch_up(
    engine: &Engine,
    rows: UserRows,
    age_max: Duration,
    is_diagnostic: impl FnOnce() -> bool,
) -> Result<Option<Duration>, Error> {
    let mut catching_up = pin!(engine.catch_up_with(rows, age_max));
    if let Ok(age) = tokio::time::timeout(DIAGNOSTIC_WAIT_MAX, catching_up.as_mut()).await {
        return Ok(Some(age?));
    }
    if is_diagnostic() {
        return Ok(None);
    }
    Ok(Some(catching_up.await?))
}

/// Returns whether the caller is an administrator, and the statement only shows the state of the nodes.
pub(crate) fn is_diagnostic(caller: &Caller, namespace: &Namespace, statement: &Statement) -> bool {
    let is_diagnostic_table = |name: ast::ObjectName| {
        visibility::relation_id(&name, namespace).is_some_and(|id| {
            id.namespace.as_str() == SYSTEM && DIAGNOSTIC_TABLES.contains(&&*id.name)
        })
    };
    if !caller.role.is_admin() {
        return false;
    }
    if let Statement::Select(query) = statement {
        let names = visibility::relations(query.as_ref());
        return !names.is_empty() && names.into_iter().all(is_diagnostic_table);
    }
    matches!(statement, Statement::Cluster(_))
        && statement.properties().columns == ResultColumns::Listing
}

/// Fails if a request that accepts stale state could change something. Its caller's permissions may be stale too.
pub(crate) fn check_read_only(
    env: &StatementEnv<'_>,
    statements: &[Prepared],
) -> Result<(), Error> {
    let is_read_only = |prepared: &Prepared| {
        let statement = &prepared.parsed.statement;
        // EXECUTE AS USER writes an audit record.
        statement.properties().execute_as.is_none()
            && (matches!(
                statement.kind(),
                StatementKind::Query(_) | StatementKind::Use
            ) || Reach::of(env, prepared).is_read_only_call()
                || is_diagnostic(env.caller, &env.namespace, statement))
    };
    if statements.iter().all(is_read_only) {
        Ok(())
    } else {
        Err(Error::StaleWrite)
    }
}

/// Returns whether the statement's result depends on replicated state other than the catalog and the accounts.
fn reads(statement: &Statement, reads_on_insert: impl FnOnce(&TableRef) -> bool) -> bool {
    if let Some(Write::Insert(insert)) = statement.as_write() {
        return reads_on_insert(&insert.table) || !is_plain(insert);
    }
    statement.properties().barrier != ReadBarrier::None
}

/// Returns whether the statement is an UPDATE or DELETE that reads nothing but the one row that it names by its key.
fn reads_only_its_row(env: &StatementEnv<'_>, prepared: &Prepared) -> bool {
    let statement = prepared.parsed.statement.without_execute_as();
    let (reference, sources) = match statement {
        Statement::Update(update) => (&update.table, &update.sources),
        Statement::Delete(delete) => (&delete.table, &delete.sources),
        _ => return false,
    };
    let (catalog, id) = (env.catalog(), prepared.table_id(&env.namespace, reference));
    let Some(table) = id.and_then(|id| catalog.table(id)) else {
        return false;
    };
    let def = &table.def;
    let stands_alone = *sources == WriteSources::default()
        && def.kind != TableKind::Stream
        && def.policies.is_none()
        && def.triggers.is_empty()
        && !def.has_file_column()
        && table.routine_defaults().is_empty()
        && !catalog.foreign_keys().has_cascades(def.number)
        && !catalog.foreign_keys().needs_old_rows(def.number);
    let is_compiled = |(_, source): &(usize, ValueSource)| !matches!(source, ValueSource::Planned);
    let has_one_key = |plan: Arc<TablePlan>| match &plan.kind {
        PlanKind::Update(update) if update.assignments.iter().all(is_compiled) => {
            update.key.as_ref().is_some_and(|key| key.has_one_key())
        }
        PlanKind::Delete(delete) => delete.key.as_ref().is_some_and(|key| key.has_one_key()),
        _ => false,
    };
    stands_alone
        && (prepared.plan(table, env.time_zone(), || dml::compile(statement, table)))
            .is_ok_and(has_one_key)
}

/// Returns whether this node has applied the statement's effects when the statement ends. Administrative and topic
/// statements can have effects on other nodes first.
#[deny(clippy::wildcard_enum_match_arm)]
fn ends_applied(statement: &Statement) -> bool {
    use StatementKind as K;
    match statement.kind() {
        K::Query(_) | K::Write(_) | K::Begin | K::Use => true,
        K::End | K::Control | K::Definition | K::Utility => false,
    }
}

/// Returns whether an INSERT has neither ON CONFLICT nor a query or subquery that reads a table.
fn is_plain(insert: &Insert) -> bool {
    let InsertSource::Values(rows) = &insert.source else {
        return false;
    };
    let reads_no_table = |cell: &Cell| match cell {
        Cell::Expr(expr) => visibility::relations(expr).is_empty(),
        Cell::Default => true,
    };
    insert.conflict.is_none() && rows.iter().flatten().all(reads_no_table)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn catches_up(sql: &str) -> bool {
        let prepared = Prepared::of(sql).unwrap();
        reads(&prepared.parsed.statement, |table| {
            table.name == "protected"
        })
    }

    #[test]
    fn a_plain_insert_does_not_catch_up() {
        assert!(!catches_up(
            "INSERT INTO t VALUES (1, DEFAULT), ($1, NOW()) RETURNING id"
        ));
        assert!(!catches_up(
            "EXECUTE AS USER 'alice' (INSERT INTO t VALUES (1))"
        ));
    }

    #[test]
    fn an_insert_that_reads_catches_up() {
        for sql in [
            "INSERT INTO protected VALUES (1)",
            "EXECUTE AS USER 'alice' (INSERT INTO protected VALUES (1))",
            "INSERT INTO t VALUES (1) ON CONFLICT DO NOTHING",
            "INSERT INTO t VALUES (1), (1 + (SELECT max(id) FROM t))",
            "INSERT INTO t SELECT id FROM other",
        ] {
            assert!(catches_up(sql), "{sql}");
        }
    }
}
