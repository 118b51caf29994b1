//! Passes an autocommit statement to the module that executes it.

use kalam_engine::cluster::BoxFuture;
use kalam_link_core::diagnostics::Severity;
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::read;
use kalam_query::request::idempotency::RequestKey;
use kalam_query::request::long_polls;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::statement::{ImpersonatedUser, Statement, StatementKind};

use crate::statements::{
    all_users, api_keys, backups, check_database, cluster, cold_tier, connectors, ddl, dml,
    forwarding, kill_query, live_queries, routines, routing, saved_queries, topics, user_data,
    users,
};

/// Runs one statement that is not USE and not part of a transaction.
#[inline]
pub(super) async fn run(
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

/// Runs a statement of a DO block.
fn run_boxed<'a>(
    env: &'a StatementEnv<'a>,
    prepared: &'a Prepared,
) -> BoxFuture<'a, Result<StatementResult, Error>> {
    Box::pin(run(env, prepared, None))
}

async fn run_as(
    env: &StatementEnv<'_>,
    user: &ImpersonatedUser,
    prepared: &Prepared,
    statement: &Statement,
    key: Option<&RequestKey>,
) -> Result<StatementResult, Error> {
    let (impersonated, pending_audit) = users::impersonate(env, user, statement).await?;
    if statement.as_write().is_none() {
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
    match (statement.kind(), statement) {
        (StatementKind::Query(_), _) => {
            prepared.check_params(env.params)?;
            read::run(env, prepared, statement).await
        }
        (_, Statement::Call(call)) => {
            prepared.check_params(env.params)?;
            let running: BoxFuture<'_, _> = Box::pin(routines::run_alone(
                dml::Step::new(env.clone(), prepared),
                call,
                key,
            ));
            long_polls::write(env.input_bytes(), running).await
        }
        (StatementKind::Write(_), _) => {
            prepared.check_params(env.params)?;
            let write = Box::pin(dml::run_one(env, prepared, statement, key));
            long_polls::write(env.input_bytes(), write).await
        }
        (_, Statement::ExecuteForAllUsers(write)) => {
            let running: BoxFuture<'_, _> = Box::pin(all_users::execute(env, prepared, write, key));
            running.await
        }
        (_, Statement::Subscribe(select)) => {
            prepared.check_params(env.params)?;
            Box::pin(live_queries::subscribe(env, select)).await
        }
        (_, other) => {
            if !env.params.is_empty() {
                prepared.check_params(env.params)?;
            }
            match routing::target(env, other)? {
                Some(target) => Box::pin(forwarding::utility(env, target)).await,
                None => {
                    let mut result = run_utility_boxed(env, other).await?;
                    for notice in &prepared.parsed.notices {
                        result.notify(Severity::Notice, notice.clone());
                    }
                    Ok(result)
                }
            }
        }
    }
}

/// Erases the type of the deepest future of this crate, so that other crates need no higher recursion limit.
pub(super) fn run_utility_boxed<'s>(
    env: &'s StatementEnv<'_>,
    statement: &'s Statement,
) -> BoxFuture<'s, Result<StatementResult, Error>> {
    Box::pin(run_utility(env, statement))
}

/// Runs DDL and administrative statements.
#[deny(clippy::wildcard_enum_match_arm)]
async fn run_utility(
    env: &StatementEnv<'_>,
    statement: &Statement,
) -> Result<StatementResult, Error> {
    match statement {
        Statement::CreateNamespace { name, if_exists } => {
            ddl::namespaces::create(env, name, *if_exists).await
        }
        Statement::AlterNamespace { name, description } => {
            ddl::namespaces::alter(env, name, description.as_deref()).await
        }
        Statement::DropNamespace {
            name,
            if_exists,
            cascade,
        } => ddl::namespaces::remove(env, name, *if_exists, *cascade).await,
        Statement::NoEffect(tables) => ddl::no_effect(env, tables),
        Statement::ShowNamespaces => Ok(ddl::namespaces::show(env)),
        Statement::CreateTable(create) => ddl::tables::create(env, create).await,
        Statement::AlterTable {
            table,
            if_exists,
            change,
        } => {
            ddl::policies::with_warnings(
                env,
                Box::pin(ddl::alter_table::run(env, table, *if_exists, change)),
            )
            .await
        }
        Statement::CreateTableFrom(create) => {
            Box::pin(ddl::create_table_from::run(env, create)).await
        }
        Statement::DropTable { tables, kind } => {
            ddl::drop_relations::tables(env, tables, *kind).await
        }
        Statement::CreateView(create) => ddl::views::create(env, create).await,
        Statement::DropView(views) => ddl::drop_relations::views(env, views).await,
        Statement::ShowTables { namespace } => ddl::show_tables::tables(env, namespace.as_deref()),
        Statement::Describe { table, history } => {
            ddl::show_tables::describe(env, table, *history).await
        }
        Statement::ShowCreate(statement) => ddl::show_create::run(env, statement).await,
        Statement::ShowStats { table } => ddl::show_tables::stats(env, table).await,
        Statement::Extension(statement) => Box::pin(ddl::extensions::run(env, statement)).await,
        Statement::Index(statement) => ddl::indexes::run(env, statement).await,
        Statement::Policy(statement) => {
            ddl::policies::with_warnings(env, Box::pin(ddl::policies::run(env, statement))).await
        }
        Statement::Routine(statement) => {
            ddl::policies::with_warnings(env, Box::pin(ddl::routines::run(env, statement))).await
        }
        Statement::Type(statement) => Box::pin(ddl::enum_types::run(env, statement)).await,
        Statement::DoWithDdl { body } => {
            Box::pin(routines::run_with_ddl(env, body, run_boxed)).await
        }
        Statement::Storage(statement) => cold_tier::run(env, statement).await,
        Statement::Cluster(statement) => Box::pin(cluster::run(env, statement)).await,
        Statement::Backup(statement) => Box::pin(backups::run(env, statement)).await,
        Statement::CheckDatabase { table } => {
            Box::pin(check_database::run(env, table.as_ref())).await
        }
        Statement::CreateUser(create) => users::create(env, create).await,
        Statement::AlterUser { user, change } => users::alter(env, user, change).await,
        Statement::DropUser {
            user,
            if_exists,
            purges,
        } => users::remove(env, user, *if_exists, *purges).await,
        Statement::RestoreUser { user } => users::restore(env, user).await,
        Statement::ApiKey(statement) => api_keys::run(env, statement).await,
        Statement::UserData(statement) => Box::pin(user_data::run(env, statement)).await,
        Statement::KillLiveQuery { id } => live_queries::kill(env, id).await,
        Statement::KillQuery { id } => kill_query::kill(env, id).await,
        Statement::KillSession { id } => live_queries::kill_session(env, id).await,
        Statement::SavedQuery(statement) => saved_queries::run(env, statement).await,
        Statement::Topic(statement) => topics::run(env, statement).await,
        Statement::Connector(statement) => Box::pin(connectors::run(env, statement)).await,
        Statement::Commit => Err(Error::NoTransaction { word: "COMMIT" }),
        Statement::Rollback => Err(Error::NoTransaction { word: "ROLLBACK" }),
        Statement::UseNamespace { .. } => Err(Error::unsupported("USE inside EXECUTE AS USER")),
        Statement::TransactionControl(control) => Err(Error::NoTransaction {
            word: control.keywords(),
        }),
        Statement::Begin(_) => Err(Error::unsupported("BEGIN inside EXECUTE AS USER")),
        Statement::ExecuteAs { .. } => {
            Err(Error::unsupported("EXECUTE AS USER inside EXECUTE AS USER"))
        }
        Statement::Select(_)
        | Statement::Explain { .. }
        | Statement::Insert(_)
        | Statement::Update(_)
        | Statement::Delete(_)
        | Statement::CteWrites(_)
        | Statement::Call(_)
        | Statement::Truncate { .. }
        | Statement::ExecuteForAllUsers(_)
        | Statement::Subscribe(_) => Err(Error::internal(
            "a query or write was dispatched as a utility statement",
        )),
    }
}
