//! Passes an autocommit statement to the module that executes it.

use std::future::ready;
use std::pin::Pin;

use futures::FutureExt as _;
use kalam_engine::cluster::BoxFuture;
use kalam_link_core::diagnostics::Severity;
use kalam_model::Role;
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::read;
use kalam_query::request::idempotency::RequestKey;
use kalam_query::request::long_polls;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::statement::{ImpersonatedUser, Statement, StatementKind};

use super::transaction::schema_block;
use super::{
    agent, all_users, api_keys, backups, check_database, cluster, cold_tier, connectors, ddl, dml,
    forwarding, kill_query, live_queries, routines, routing, saved_queries, schema_transaction,
    topics, user_data, users,
};

/// Runs one statement that is not USE and not part of a transaction.
#[inline]
pub(crate) async fn run(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    key: Option<&RequestKey>,
) -> Result<StatementResult, Error> {
    env.result_budget.check(0, 0)?;
    let statement = &prepared.parsed.statement;
    if let Statement::ExecuteAs { user, statement } = statement {
        return Box::pin(run_as(env, user, prepared, statement, key)).await;
    }
    run_plain(env, prepared, statement, key).await
}

/// Creates a future directly on the heap. `Box::pin` would copy it from the stack, and a write's future has about 8 kB.
#[inline]
pub(crate) fn pin_in_place<F: Future>(create: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), create()))
}

/// Runs a statement of a DO block in the block's schema transaction.
fn run_nested<'a>(
    env: &'a StatementEnv<'a>,
    prepared: &'a Prepared,
) -> BoxFuture<'a, Result<StatementResult, Error>> {
    Box::pin(async move {
        let statement = &prepared.parsed.statement;
        schema_block::check_kind(statement, env.sql)?;
        if let Some(transaction) = &env.state.schema_transaction {
            let tables = schema_transaction::named_tables(env, statement.without_execute_as());
            transaction.lock_tables(tables).await?;
        }
        run(env, prepared, None).await
    })
}

async fn run_as(
    env: &StatementEnv<'_>,
    user: &ImpersonatedUser,
    prepared: &Prepared,
    statement: &Statement,
    key: Option<&RequestKey>,
) -> Result<StatementResult, Error> {
    let (impersonated, pending_audit) = users::impersonate(env, user, statement).await?;
    // A schema transaction could roll back a record that is stored with the write.
    if statement.as_write().is_none() || env.state.engine.is_private() {
        pending_audit.write(env.state).await?;
    }
    let env = StatementEnv {
        caller: &impersonated,
        pending_audit: Some(&pending_audit),
        ..env.clone()
    };
    let result = run_plain(&env, prepared, statement, key).await;
    pending_audit.write(env.state).await?;
    result
}

/// Runs a statement other than EXECUTE AS USER. Every path except reads is boxed, which keeps the future small for
/// primary key lookups.
#[inline]
async fn run_plain(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    statement: &Statement,
    key: Option<&RequestKey>,
) -> Result<StatementResult, Error> {
    let written = match (statement.kind(), statement) {
        (StatementKind::Query(_), _) => {
            prepared.check_params(env.params)?;
            return read::run(env, prepared, statement).await;
        }
        (_, Statement::Call(call)) => {
            prepared.check_params(env.params)?;
            let running: BoxFuture<'_, _> = pin_in_place(|| {
                routines::run_alone(dml::Step::new(env.clone(), prepared), call, key)
            });
            long_polls::write(env.input_bytes(), running).await
        }
        (StatementKind::Write(_), _) => {
            prepared.check_params(env.params)?;
            let write = pin_in_place(|| dml::run_one(env, prepared, statement, key));
            long_polls::write(env.input_bytes(), write).await
        }
        (_, Statement::UndoRun(..)) => {
            prepared.check_params(env.params)?;
            let running: BoxFuture<'_, _> = Box::pin(agent::undo::run(env, prepared));
            return running.await;
        }
        (_, Statement::Subscribe(select)) => {
            prepared.check_params(env.params)?;
            return Box::pin(live_queries::subscribe(env, select)).await;
        }
        // An end user's DDL fails without waiting for the schema lock.
        (StatementKind::Definition, _)
            if !env.state.engine.is_private() && env.caller.role > Role::User =>
        {
            return Box::pin(run_definition(env, prepared, statement, key)).await;
        }
        _ => return Box::pin(run_command(env, prepared, statement, key)).await,
    };
    match written {
        Err(error) if schema_transaction::is_requested_by(&error) => {
            schema_transaction::run_alone(env, prepared, key).await
        }
        written => written,
    }
}

/// Runs DDL outside a transaction, once no schema transaction is open.
async fn run_definition(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    statement: &Statement,
    key: Option<&RequestKey>,
) -> Result<StatementResult, Error> {
    if schema_transaction::is_needed_alone(statement) {
        return schema_transaction::run_alone(env, prepared, key).await;
    }
    let (engine, deadline) = (&env.state.engine, schema_transaction::lock_deadline(env));
    loop {
        let waiting = engine.wait_for_schema_lock(env.caller.role.is_admin(), deadline);
        waiting.await?;
        env.meta.mark_committing();
        match run_command(env, prepared, statement, key).await {
            Err(Error::Engine(kalam_engine::Error::Locked { .. })) => env.check_time()?,
            result => return result,
        }
        env.meta.unmark_committing();
    }
}

/// Runs DDL or an administrative statement on the engine of `env`.
pub(crate) async fn run_command(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    statement: &Statement,
    key: Option<&RequestKey>,
) -> Result<StatementResult, Error> {
    if let Statement::ExecuteForAllUsers(write) = statement {
        let running: BoxFuture<'_, _> = Box::pin(all_users::execute(env, prepared, write, key));
        return running.await;
    }
    if !env.params.is_empty() {
        prepared.check_params(env.params)?;
    }
    if let Some(target) = routing::target(env, statement)? {
        return Box::pin(forwarding::utility(env, target)).await;
    }
    let mut result = run_utility_boxed(env, statement).await?;
    for notice in &prepared.parsed.notices {
        result.notify(Severity::Notice, notice.clone());
    }
    Ok(result)
}

/// Runs a utility statement, and adds the notices of its parts to its result.
pub(crate) fn run_utility_boxed<'s>(
    env: &'s StatementEnv<'_>,
    statement: &'s Statement,
) -> BoxFuture<'s, Result<StatementResult, Error>> {
    Box::pin(async move {
        let notices = parking_lot::Mutex::default();
        let env = StatementEnv {
            notices: Some(&notices),
            ..env.clone()
        };
        let mut result = start_utility(&env, statement).await?;
        for notice in notices.lock().drain(..) {
            result.notify(Severity::Notice, notice);
        }
        Ok(result)
    })
}

/// Returns the future of a DDL or administrative statement.
///
/// It is not an `async fn`, whose stack frame would hold every one of these futures while a statement recurses. The erased
/// type also spares other crates a higher recursion limit.
#[deny(clippy::wildcard_enum_match_arm)]
fn start_utility<'s>(
    env: &'s StatementEnv<'_>,
    statement: &'s Statement,
) -> BoxFuture<'s, Result<StatementResult, Error>> {
    match statement {
        Statement::CreateNamespace { name, if_exists } => {
            ddl::namespaces::create(env, name, *if_exists).boxed()
        }
        Statement::AlterNamespace { name, description } => {
            ddl::namespaces::alter(env, name, description.as_deref()).boxed()
        }
        Statement::DropNamespace {
            name,
            if_exists,
            cascade,
        } => ddl::namespaces::remove(env, name, *if_exists, *cascade).boxed(),
        Statement::NoEffect(tables) => ready(ddl::no_effect(env, tables)).boxed(),
        Statement::ShowNamespaces => ready(Ok(ddl::namespaces::show(env))).boxed(),
        Statement::CreateTable(create) => ddl::tables::create(env, create).boxed(),
        Statement::AlterTable {
            table,
            if_exists,
            change,
        } => ddl::policies::with_warnings(
            env,
            Box::pin(ddl::alter_table::run(env, table, *if_exists, change)),
        )
        .boxed(),
        Statement::CreateTableFrom(create) => ddl::create_table_from::run(env, create).boxed(),
        Statement::DropTable { tables, kind } => {
            ddl::drop_relations::tables(env, tables, *kind).boxed()
        }
        Statement::CreateView(create) => ddl::views::create(env, create).boxed(),
        Statement::DropView(views) => ddl::drop_relations::views(env, views).boxed(),
        Statement::ShowTables { namespace } => {
            ready(ddl::show_tables::tables(env, namespace.as_deref())).boxed()
        }
        Statement::Describe { table, history } => {
            ddl::show_tables::describe(env, table, *history).boxed()
        }
        Statement::ShowCreate(statement) => ddl::show_create::run(env, statement).boxed(),
        Statement::ShowStats { table } => ddl::show_tables::stats(env, table).boxed(),
        Statement::Extension(statement) => ddl::extensions::run(env, statement).boxed(),
        Statement::Index(statement) => ddl::indexes::run(env, statement).boxed(),
        Statement::Policy(statement) => {
            ddl::policies::with_warnings(env, Box::pin(ddl::policies::run(env, statement))).boxed()
        }
        Statement::Routine(statement) => {
            ddl::policies::with_warnings(env, Box::pin(ddl::routines::run(env, statement))).boxed()
        }
        Statement::Type(statement) => ddl::enum_types::run(env, statement).boxed(),
        Statement::DoWithDdl { body } => routines::run_with_ddl(env, body, run_nested).boxed(),
        Statement::Storage(statement) => cold_tier::run(env, statement).boxed(),
        Statement::Cluster(statement) => cluster::run(env, statement).boxed(),
        Statement::Backup(statement) => backups::run(env, statement).boxed(),
        Statement::CheckDatabase { table } => check_database::run(env, table.as_ref()).boxed(),
        Statement::CreateUser(create) => users::create(env, create).boxed(),
        Statement::AlterUser { user, change } => users::alter(env, user, change).boxed(),
        Statement::DropUser {
            user,
            if_exists,
            purges,
        } => users::remove(env, user, *if_exists, *purges).boxed(),
        Statement::RestoreUser { user } => users::restore(env, user).boxed(),
        Statement::ApiKey(statement) => api_keys::run(env, statement).boxed(),
        Statement::UserData(statement) => user_data::run(env, statement).boxed(),
        Statement::KillLiveQuery { id } => live_queries::kill(env, id).boxed(),
        Statement::KillQuery { id } => kill_query::kill(env, id).boxed(),
        Statement::KillSession { id } => live_queries::kill_session(env, id).boxed(),
        Statement::SavedQuery(statement) => saved_queries::run(env, statement).boxed(),
        Statement::Topic(statement) => topics::run(env, statement).boxed(),
        Statement::Connector(statement) => connectors::run(env, statement).boxed(),
        Statement::Commit => ready(Err(Error::NoTransaction { word: "COMMIT" })).boxed(),
        Statement::Rollback => ready(Err(Error::NoTransaction { word: "ROLLBACK" })).boxed(),
        Statement::UseNamespace { .. } => {
            ready(Err(Error::unsupported("USE inside EXECUTE AS USER"))).boxed()
        }
        Statement::TransactionControl(control) => ready(Err(Error::NoTransaction {
            word: control.keywords(),
        }))
        .boxed(),
        Statement::Begin(_) => {
            ready(Err(Error::unsupported("BEGIN inside EXECUTE AS USER"))).boxed()
        }
        Statement::ExecuteAs { .. } => ready(Err(Error::unsupported(
            "EXECUTE AS USER inside EXECUTE AS USER",
        )))
        .boxed(),
        Statement::Select(_)
        | Statement::Explain { .. }
        | Statement::Insert(_)
        | Statement::Update(_)
        | Statement::Delete(_)
        | Statement::CteWrites(_)
        | Statement::Call(_)
        | Statement::Truncate { .. }
        | Statement::ExecuteForAllUsers(_)
        | Statement::UndoRun(..)
        | Statement::Subscribe(_) => ready(Err(Error::internal(
            "a query or write was dispatched as a utility statement",
        )))
        .boxed(),
    }
}
