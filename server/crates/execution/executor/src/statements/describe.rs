//! Finds the parameter types and result columns of a statement without running it.

mod fractions;
mod non_null;
mod parameter_types;
mod write_probe;

use kalam_model::{DataType, Field};
use kalam_query::read::{self, Planning};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::context::statement_context::CteResult;
use kalam_query_runtime::output::result;
use kalam_sql::LiveSelect;
use kalam_sql::statement::{ImpersonatedUser, ResultColumns, Statement, Write};

use super::{api_keys, backups, cluster, cold_tier, live_queries, routines, topics, user_data};
pub(crate) use parameter_types::ParameterTypes;
pub(crate) use write_probe::WriteProbe;

/// Adds the types that a query or write determines for its parameters.
#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) async fn parameters(
    env: &StatementEnv<'_>,
    statement: &Statement,
    types: &mut ParameterTypes,
) -> Result<(), Error> {
    use kalam_sql::statement::StatementKind as K;
    if let Statement::ExecuteForAllUsers(write) = statement {
        return Box::pin(parameters(env, write, types)).await;
    }
    if let Statement::Subscribe(select) = statement {
        return Box::pin(types.infer(env, &select.query)).await;
    }
    if let Some(ImpersonatedUser::Parameter(index) | ImpersonatedUser::RoleParameter(index)) =
        statement.properties().execute_as
    {
        types.set(*index, DataType::Text);
    }
    match statement.kind() {
        K::Query(query) => types.infer(env, query).await?,
        K::Write(Write::Ctes(writes)) => {
            let mut returned = Vec::new();
            for part in &writes.parts {
                let env = StatementEnv {
                    cte_results: &returned,
                    ..env.clone()
                };
                Box::pin(parameters(&env, part, types)).await?;
                if returned.len() + 1 < writes.parts.len() {
                    let fields = columns(
                        &StatementEnv {
                            params: &types.samples(),
                            ..env
                        },
                        part,
                    )
                    .await?;
                    returned.push(CteResult::new(&fields, Vec::new())?);
                }
            }
        }
        K::Write(Write::Call(call)) => {
            Box::pin(routines::describe::parameters(env, call, types)).await?
        }
        K::Write(_) => {
            if let Some(write) = WriteProbe::of(env, statement.without_execute_as())? {
                write.infer(env, types).await?;
            }
        }
        K::Begin | K::End | K::Control | K::Use | K::Definition | K::Utility => {}
    }
    Ok(())
}

/// Returns the result columns of a statement that is not a [listing](ResultColumns::Listing).
pub(crate) async fn columns(
    env: &StatementEnv<'_>,
    statement: &Statement,
) -> Result<Vec<Field>, Error> {
    match statement {
        Statement::Select(query) => read::describe(env, query, Planning::Logical).await,
        Statement::CteWrites(writes) => {
            let (mut returned, mut fields) = (Vec::new(), Vec::new());
            for part in &writes.parts {
                fields = Box::pin(columns(
                    &StatementEnv {
                        cte_results: &returned,
                        ..env.clone()
                    },
                    part,
                ))
                .await?;
                returned.push(CteResult::new(&fields, Vec::new())?);
            }
            Ok(fields)
        }
        Statement::Call(call) => Box::pin(routines::describe::columns(env, call)).await,
        other => match WriteProbe::of(env, other)? {
            Some(write) => write.columns(env).await,
            None => Ok(result::fields(fixed_columns(other))),
        },
    }
}

/// Works like [`columns`], but also checks a write's names and values and a subscription's restrictions, and finds the computed
/// columns that are never NULL.
pub(crate) async fn checked_columns(
    env: &StatementEnv<'_>,
    statement: &Statement,
) -> Result<Vec<Field>, Error> {
    if let Some(write) = WriteProbe::of(env, statement)? {
        write.check_names(env).await?;
    }
    let mut fields = columns(env, statement).await?;
    match statement {
        Statement::Subscribe(select) => Box::pin(check_subscription(env, select)).await?,
        Statement::Call(call) => Box::pin(routines::describe::check_values(env, call)).await?,
        other => check_values(env, other)?,
    }
    // The sample of a parameter is a constant, but any parameter can be NULL.
    let nulls = vec![serde_json::Value::Null; env.params.len()];
    let with_nulls = StatementEnv {
        params: &nulls,
        ..env.clone()
    };
    if !nulls.is_empty() {
        let others = columns(&with_nulls, statement).await.unwrap_or_default();
        for (field, other) in fields.iter_mut().zip(others) {
            field.flags.retain(|flag| other.flags.contains(flag));
        }
    }
    if let Statement::Select(query) = statement {
        fractions::check(env, query, &fields).await?;
        non_null::mark(&with_nulls, query, &mut fields).await;
    }
    Ok(fields)
}

/// Runs [`WriteProbe::check_values`] for each write of a statement.
pub(crate) fn check_values(env: &StatementEnv<'_>, statement: &Statement) -> Result<(), Error> {
    if let Statement::CteWrites(writes) = statement {
        for part in &writes.parts {
            check_values(env, part)?;
        }
    }
    WriteProbe::of(env, statement)?.map_or(Ok(()), |write| write.check_values())
}

async fn check_subscription(env: &StatementEnv<'_>, select: &LiveSelect) -> Result<(), Error> {
    if live_queries::subscribe(env, select).await.is_ok() {
        return Ok(());
    }
    // The sample of a string may be the only problem, as it is for an enum.
    let mut params = env.params.to_vec();
    for param in params.iter_mut().filter(|param| param.is_string()) {
        param.take();
    }
    let env = StatementEnv {
        params: &params,
        ..env.clone()
    };
    live_queries::subscribe(&env, select).await.map(drop)
}

#[deny(clippy::wildcard_enum_match_arm)]
fn fixed_columns(statement: &Statement) -> &'static [(&'static str, DataType)] {
    use ResultColumns as C;
    match statement.properties().columns {
        C::None | C::Selected | C::Listing => &[],
        C::Plan => read::explain::COLUMNS,
        C::Subscription => live_queries::COLUMNS,
        C::Messages => topics::MESSAGE_COLUMNS,
        C::NewApiKey => api_keys::CREATED,
        C::BackupJob => &backups::JOB_COLUMNS,
        C::RestoreJob => &backups::JOB_COLUMNS[..backups::RESTORE_COLUMNS],
        C::Backups => &backups::SHOW_COLUMNS,
        C::Exports => user_data::EXPORT_COLUMNS,
        C::UserRestore => user_data::RESTORE_COLUMNS,
        C::UserRestoreDryRun => user_data::DRY_RUN_COLUMNS,
        C::StorageCheck => cold_tier::storage_check::COLUMNS,
        C::StorageJobs => cold_tier::JOB_COLUMNS,
        C::Membership => cluster::membership::COLUMNS,
        C::ClusterCheck => cluster::check::COLUMNS,
        C::Undo => super::agent::undo::COLUMNS,
        C::Violations => super::check_database::COLUMNS,
        C::GroupActions => cluster::group_actions::COLUMNS,
    }
}
