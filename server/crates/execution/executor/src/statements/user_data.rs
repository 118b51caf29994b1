//! The statements that work on all rows of one user.

use std::sync::Arc;

use kalam_backup::{ExportFilter, ExportRecord, Exports, UserDataError, UserRestore};
use kalam_engine::{JobStatus, JobSummary};
use kalam_link_core::{DataType, Value};
use kalam_model::{TableId, TableKind, UserId, UserRecord};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_query_runtime::output::result::StatementResult;
use kalam_query_runtime::system::{optional_text, unsigned};
use kalam_sql::parse::user_data::{RestoreMode, RestoreRows, UserDataStatement};
use kalam_sql::statement::TableRef;

use super::users;

pub(super) const EXPORT_COLUMNS: &[(&str, DataType)] = &[
    ("job_id", DataType::Text),
    ("status", DataType::Text),
    ("created_at", DataType::DateTime),
    ("message", DataType::Text),
    ("download_url", DataType::Text),
    ("user_id", DataType::Text),
    ("bytes", DataType::BigInt),
    ("expires_at", DataType::DateTime),
];

pub(super) const RESTORE_COLUMNS: &[(&str, DataType)] = &[
    ("job_id", DataType::Text),
    ("inserted", DataType::BigInt),
    ("updated", DataType::BigInt),
    ("deleted", DataType::BigInt),
    ("skipped_tables", DataType::Text),
    ("warnings", DataType::Text),
];

pub(super) const DRY_RUN_COLUMNS: &[(&str, DataType)] = &[
    ("table_name", DataType::Text),
    ("inserted", DataType::BigInt),
    ("updated", DataType::BigInt),
    ("deleted", DataType::BigInt),
    ("skipped", DataType::Text),
    ("warning", DataType::Text),
];

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    statement: &UserDataStatement,
) -> Result<StatementResult, Error> {
    match statement {
        UserDataStatement::Export { user } => export(env, user.as_deref()).await,
        UserDataStatement::ShowExports { user } => show_exports(env, user.as_deref()).await,
        UserDataStatement::Restore(statement) => restore(env, statement).await,
    }
}

async fn export(env: &StatementEnv<'_>, user: Option<&str>) -> Result<StatementResult, Error> {
    let account = exportable_account(env, user)?;
    let (exports, user) = (exports_of(env)?, &account.id);
    // A user's own exports are not audited, so that users cannot fill the audit log.
    if *user != env.caller.user {
        env.audit("EXPORT_USER_DATA", user.as_str(), "allowed")
            .await?;
    }
    let job = exports.start(&account, env.caller, &env.state.job_tasks)?;
    let id = job.info().id;
    let waited = env.wait_for_job(&job).await;
    let record = exports.get(&id);
    match (waited, record) {
        (Ok(_), record) => Ok(StatementResult {
            message: Some(format!(
                "User data export started for '{user}'. Job ID: {id}"
            )),
            ..export_rows(env, record)
        }),
        // Only administrators see the error of a job, but the export has a message for its user.
        (Err(Error::Job { code, .. }), Some(record))
            if record.status == JobStatus::Failed && !env.caller.role.is_admin() =>
        {
            let state = format!("failed: {}", record.message);
            Err(Error::Job { id, code, state })
        }
        (Err(error), _) => Err(error),
    }
}

async fn show_exports(
    env: &StatementEnv<'_>,
    user: Option<&str>,
) -> Result<StatementResult, Error> {
    let filter = ExportFilter {
        user: exportable_account(env, user)?.id.clone(),
        includes_requested: user.is_none() && env.caller.role.is_admin(),
        is_admin: env.caller.role.is_admin(),
    };
    let (records, silent) = exports_of(env)?.list(&filter).await;
    let silent = Vec::from_iter(silent.iter().map(ToString::to_string)).join(", ");
    Ok(StatementResult {
        message: (!silent.is_empty()).then(|| {
            format!("Exports may be missing, because these nodes did not respond: {silent}")
        }),
        ..export_rows(env, records)
    })
}

async fn restore(
    env: &StatementEnv<'_>,
    statement: &RestoreRows,
) -> Result<StatementResult, Error> {
    users::require_admin(env, "restore a user's rows")?;
    let (name, mode) = (statement.user.as_str(), statement.mode);
    let user = restorable_user(env, name)?;
    let tables = statement.tables.iter().map(|name| user_table(env, name));
    let tables = tables.collect::<Result<_, _>>()?;
    if mode == RestoreMode::Write {
        env.audit("RESTORE_USER_DATA", name, "allowed").await?;
    }
    let restore = UserRestore {
        engine: Arc::clone(&env.state.engine),
        backups: Arc::clone(&env.state.backups),
        user,
        source: statement.source.clone(),
        tables,
        mode,
    };
    let job = env
        .state
        .user_restores
        .start(restore, &env.state.job_tasks)?;
    let info = env.wait_for_job(&job).await?;
    let summary = info
        .summary
        .ok_or(Error::internal("a completed restore has no summary"))?;
    let (changes, id) = (&summary.message, &info.id);
    Ok(match mode {
        RestoreMode::Write => StatementResult {
            message: Some(format!("Restored user '{name}': {changes}. Job ID: {id}")),
            ..restore_row(env, id, &summary)
        },
        RestoreMode::DryRun => StatementResult {
            message: Some(format!(
                "Dry run for user '{name}': {changes}. Job ID: {id}"
            )),
            ..dry_run_rows(env, &summary)
        },
    })
}

fn restore_row(env: &StatementEnv<'_>, id: &str, summary: &JobSummary) -> StatementResult {
    let count = |name: &str| unsigned(summary.result[name].as_u64().unwrap_or_default());
    let list = |name: &str| {
        let tables = summary.result[name].as_array().into_iter().flatten();
        Value::Text(Vec::from_iter(tables.filter_map(|table| table.as_str())).join(", "))
    };
    let row = vec![
        Value::Text(id.to_owned()),
        count("inserted"),
        count("updated"),
        count("deleted"),
        list("skipped_tables"),
        list("warnings"),
    ];
    env.rows(RESTORE_COLUMNS, &[row])
}

/// Returns one row per table. The fields of the job's `tables` are named after the columns.
fn dry_run_rows(env: &StatementEnv<'_>, summary: &JobSummary) -> StatementResult {
    let row = |table: &serde_json::Value| {
        let value = |(name, _): &(&str, DataType)| match table[*name].as_u64() {
            Some(count) => unsigned(count),
            None => optional_text(table[*name].as_str().map(str::to_owned)),
        };
        Vec::from_iter(DRY_RUN_COLUMNS.iter().map(value))
    };
    let tables = summary.result["tables"].as_array().into_iter().flatten();
    env.rows(DRY_RUN_COLUMNS, &Vec::from_iter(tables.map(row)))
}

fn user_table(env: &StatementEnv<'_>, name: &TableRef) -> Result<TableId, Error> {
    let table = table_lookup::visible_table(&env.catalog(), env.caller, &env.namespace, name)?;
    if table.def.kind == TableKind::User {
        return Ok(table.def.id.clone());
    }
    let (table, reason) = (table.def.id.clone(), "not a USER table".to_owned());
    Err(UserDataError::NotRestorable { table, reason }.into())
}

/// Checks that the account is active. A restore must never undo a purge.
fn restorable_user(env: &StatementEnv<'_>, name: &str) -> Result<UserId, Error> {
    let user = users::user_id(name)?;
    let Some(account) = env.state.engine.users().get(&user)? else {
        return Err(kalam_engine::Error::UserNotFound(user).into());
    };
    users::require_rank(env, account.role)?;
    if account.purged_at.is_some() {
        Err(kalam_engine::Error::UserPurged(user).into())
    } else if account.deleted_at.is_some() {
        Err(UserDataError::UserDropped { user }.into())
    } else {
        Ok(user)
    }
}

fn exports_of<'a>(env: &StatementEnv<'a>) -> Result<&'a Arc<Exports>, Error> {
    let exports = env.state.exports.get();
    exports.ok_or_else(|| Error::unsupported("EXPORT without a directory for exports"))
}

/// Returns the named account, or the caller's. A dropped user's rows can be exported until they are purged.
fn exportable_account(
    env: &StatementEnv<'_>,
    name: Option<&str>,
) -> Result<Arc<UserRecord>, Error> {
    let name = name.unwrap_or(env.caller.user.as_str());
    if name != env.caller.user.as_str() {
        users::require_admin(env, "access the exports of another user")?;
    }
    let account = env.state.engine.users().get(&users::user_id(name)?)?;
    let account = account.filter(|account| account.purged_at.is_none());
    let account = account.ok_or_else(|| Error::UserNotFound {
        name: name.to_owned(),
    })?;
    if account.id != env.caller.user {
        users::require_rank(env, account.role)?;
    }
    Ok(account)
}

fn export_rows(
    env: &StatementEnv<'_>,
    records: impl IntoIterator<Item = ExportRecord>,
) -> StatementResult {
    let row = |record: ExportRecord| {
        let url = download_url(env, &record);
        vec![
            Value::Text(record.id),
            Value::Text(record.status.as_str().to_owned()),
            Value::DateTime(record.created_at.0),
            Value::Text(record.message),
            Value::Text(url),
            Value::Text(record.user.to_string()),
            unsigned(record.bytes),
            record
                .expires_at
                .map_or(Value::Null, |at| Value::DateTime(at.0)),
        ]
    };
    let rows = Vec::from_iter(records.into_iter().map(row));
    env.rows(EXPORT_COLUMNS, &rows)
}

/// Returns the URL of a completed export, or an empty string. The URL is relative if the request's host is unknown.
fn download_url(env: &StatementEnv<'_>, record: &ExportRecord) -> String {
    if record.status != JobStatus::Completed {
        return String::new();
    }
    let origin = env.meta.ws_origin.map_or_else(String::new, |origin| {
        let scheme = if origin.is_secure { "https" } else { "http" };
        format!("{scheme}://{}", origin.host)
    });
    let escape = |byte: u8| {
        if byte.is_ascii_alphanumeric() || b"-._~@".contains(&byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    let user = String::from_iter(record.user.as_str().bytes().map(escape));
    format!("{origin}/v1/exports/{user}/{}", record.id)
}
