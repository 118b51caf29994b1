//! Finds the parameter types and result columns of a statement without running it, as the PostgreSQL protocol requires.

mod parameter_types;
mod write_probe;

use kalam_link_core::Field;
use kalam_model::DataType;
use kalam_planner::Error;
use kalam_planner::context::statement_context::CteResult;
use kalam_planner::output::result;
use kalam_sql::parse::api_key::ApiKeyStatement;
use kalam_sql::parse::backup::BackupStatement;
use kalam_sql::parse::cluster::ClusterStatement;
use kalam_sql::parse::cold_tier::StorageStatement;
use kalam_sql::parse::index::IndexStatement;
use kalam_sql::parse::policy::PolicyStatement;
use kalam_sql::parse::topic::TopicStatement;
use kalam_sql::parse::user_data::UserDataStatement;
use kalam_sql::statement::{ImpersonatedUser, Statement};

use super::{api_keys, backups, cluster, cold_tier, live_queries, topics, user_data};
use crate::request::statement_env::StatementEnv;
pub(crate) use parameter_types::ParameterTypes;
use write_probe::WriteProbe;

/// Adds the types that a query or write determines for its parameters.
pub(crate) async fn parameters(
    env: &StatementEnv<'_>,
    statement: &Statement,
    types: &mut ParameterTypes,
) -> Result<(), Error> {
    match statement {
        Statement::Select(query) | Statement::Explain { query, .. } => {
            types.infer(env, query).await?
        }
        Statement::ExecuteAs { user, statement } => {
            if let ImpersonatedUser::Parameter(index) = user {
                types.set(*index, DataType::Text);
            }
            Box::pin(parameters(env, statement, types)).await?;
        }
        Statement::ExecuteForAllUsers(write) => Box::pin(parameters(env, write, types)).await?,
        Statement::CteWrites(writes) => {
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
        other => {
            if let Some(write) = WriteProbe::of(env, other)? {
                write.infer(env, types).await?;
            }
        }
    }
    Ok(())
}

/// Returns the result columns of a statement that is not a [listing](is_listing).
pub(crate) async fn columns(
    env: &StatementEnv<'_>,
    statement: &Statement,
) -> Result<Vec<Field>, Error> {
    match statement {
        Statement::Select(query) => {
            env.state
                .planner
                .logical_fields(env.caller, query, &env.context())
                .await
        }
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
        other => match WriteProbe::of(env, other)? {
            Some(write) => write.columns(env).await,
            None => Ok(result::fields(fixed_columns(other))),
        },
    }
}

/// Returns whether the statement only lists objects, so that it can be run to find its columns.
pub(crate) fn is_listing(statement: &Statement) -> bool {
    match statement {
        Statement::ShowNamespaces
        | Statement::ShowTables { .. }
        | Statement::Describe { .. }
        | Statement::ShowStats { .. }
        | Statement::ShowCreate(_)
        | Statement::Index(IndexStatement::Show { .. })
        | Statement::Policy(PolicyStatement::Show { .. })
        | Statement::Cluster(ClusterStatement::Status | ClusterStatement::List)
        | Statement::ApiKey(ApiKeyStatement::Show) => true,
        Statement::Storage(storage) => matches!(
            **storage,
            StorageStatement::ShowStorages | StorageStatement::ShowManifest(_)
        ),
        Statement::Topic(topic) => **topic == TopicStatement::Show,
        _ => false,
    }
}

fn fixed_columns(statement: &Statement) -> &'static [(&'static str, DataType)] {
    match statement {
        Statement::Explain { .. } => &[("plan_type", DataType::Text), ("plan", DataType::Text)],
        Statement::Subscribe(_) => live_queries::COLUMNS,
        Statement::Topic(topic) if matches!(**topic, TopicStatement::Consume { .. }) => {
            topics::MESSAGE_COLUMNS
        }
        Statement::ApiKey(ApiKeyStatement::Create { .. }) => api_keys::CREATED,
        Statement::Backup(BackupStatement::Backup(_)) => &backups::JOB_COLUMNS,
        Statement::Backup(BackupStatement::Restore(_)) => {
            &backups::JOB_COLUMNS[..backups::RESTORE_COLUMNS]
        }
        Statement::Backup(BackupStatement::Show(_)) => &backups::SHOW_COLUMNS,
        Statement::UserData(UserDataStatement::Restore { .. }) => user_data::RESTORE_COLUMNS,
        Statement::UserData(_) => user_data::EXPORT_COLUMNS,
        Statement::Storage(storage) => cold_tier::action_columns(storage),
        Statement::Cluster(statement) => cluster::action_columns(statement),
        _ => &[],
    }
}
