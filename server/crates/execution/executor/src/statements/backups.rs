//! BACKUP DATABASE, RESTORE DATABASE and SHOW BACKUPS. All of them require an administrator. `kalam_backup` does the
//! work.

use std::sync::Arc;

use kalam_backup::{BackupInfo, BackupJob, BackupOutcome, Backups, ListedBackup, iso_8601};
use kalam_link_core::diagnostics::{Notice, Severity};
use kalam_link_core::{DataType, Value};
use kalam_model::BackupLocation;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::{self, StatementResult};
use kalam_query_runtime::system::unsigned;
use kalam_sql::parse::backup::{BackupStatement, RestoreDatabase};

use super::users;

/// The columns of BACKUP DATABASE. RESTORE DATABASE has the first four.
pub(super) const JOB_COLUMNS: [(&str, DataType); 6] = [
    ("job_id", DataType::Text),
    ("backup_id", DataType::Text),
    ("files", DataType::BigInt),
    ("bytes", DataType::BigInt),
    ("copied_files", DataType::BigInt),
    ("copied_bytes", DataType::BigInt),
];
pub(super) const RESTORE_COLUMNS: usize = 4;

pub(super) const SHOW_COLUMNS: [(&str, DataType); 16] = [
    ("backup_id", DataType::Text),
    ("status", DataType::Text),
    ("created_at", DataType::DateTime),
    ("finished_at", DataType::DateTime),
    ("scheduled", DataType::Boolean),
    ("files", DataType::BigInt),
    ("bytes", DataType::BigInt),
    ("copied_bytes", DataType::BigInt),
    ("last_seq", DataType::BigInt),
    ("database_id", DataType::Text),
    ("server_version", DataType::Text),
    ("destination", DataType::Text),
    ("restorable_until", DataType::DateTime),
    ("history_id", DataType::Text),
    ("parent_history_id", DataType::Text),
    ("forked_at", DataType::DateTime),
];

const DESTINATION_COLUMN: usize = 11;

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    statement: &BackupStatement,
) -> Result<StatementResult, Error> {
    users::require_admin(env, "manage backups")?;
    match statement {
        BackupStatement::Backup(destination) => back_up(env, destination).await,
        BackupStatement::Restore(clauses) => restore(env, clauses).await,
        BackupStatement::Show(location) => show(env, location.clone()).await,
    }
}

async fn back_up(
    env: &StatementEnv<'_>,
    destination: &BackupLocation,
) -> Result<StatementResult, Error> {
    // A backup only reads, so it must also work while the database accepts no writes.
    let target = destination.to_string();
    if let Err(error) = env.audit("BACKUP_DATABASE", &target, "started").await {
        tracing::warn!(%error, user = %env.caller.user, destination = target, "cannot audit a backup");
    }
    let owned = destination.clone();
    let started = blocking(env, move |backups| backups.start_backup(owned)).await?;
    let action = format!("Database backup started to '{destination}'");
    await_job(env, &started, &action, JOB_COLUMNS.len()).await
}

async fn restore(
    env: &StatementEnv<'_>,
    clauses: &RestoreDatabase,
) -> Result<StatementResult, Error> {
    let RestoreDatabase { source, accounts } = clauses;
    if env.state.engine.cluster().is_some() {
        return Err(Error::Unsupported {
            what: "RESTORE DATABASE in a cluster".to_owned(),
            hint: Some(
                "run `kalamdb-server restore` into an empty directory, and form a new cluster from it"
                    .to_owned(),
            ),
        });
    }
    let owned = source.clone();
    let prepared = blocking(env, move |backups| backups.prepare_restore(&owned)).await?;
    let location = source.location.to_string();
    env.audit("RESTORE_DATABASE", &location, "started").await?;
    // The job starts last, so that a statement that has failed or timed out by now stages nothing.
    let started = env.state.backups.start_restore(prepared, *accounts)?;
    let action =
        format!("Database restore started from '{location}', and takes effect at the next start");
    await_job(env, &started, &action, RESTORE_COLUMNS).await
}

/// Waits for a job, and returns the first `columns` columns of [`JOB_COLUMNS`].
async fn await_job(
    env: &StatementEnv<'_>,
    started: &BackupJob,
    action: &str,
    columns: usize,
) -> Result<StatementResult, Error> {
    let job = env.wait_for_job(&started.job).await?;
    let outcome = started.outcome.get();
    let BackupOutcome { backup, warnings } =
        outcome.ok_or_else(|| Error::internal("a completed job has no backup"))?;
    let mut row = vec![
        Value::Text(job.id.clone()),
        Value::Text(backup.id.clone()),
        unsigned(backup.files),
        unsigned(backup.bytes),
        unsigned(backup.copied_files),
        unsigned(backup.copied_bytes),
    ];
    row.truncate(columns);
    let fields = result::fields(&JOB_COLUMNS[..columns]);
    let omitted = backup.later_log_end().map_or_else(String::new, |end| {
        let end = iso_8601(end);
        format!(". Later commits were not applied: to include them, repeat the statement with AT '{end}'")
    });
    let notices = Vec::from_iter(warnings.iter().map(|text| Notice {
        severity: Severity::Warning,
        message: text.clone(),
    }));
    let warning = String::from_iter(notices.iter().map(|notice| format!(". {notice}")));
    Ok(StatementResult {
        message: Some(format!("{action}{omitted}{warning}. Job ID: {}", job.id)),
        notices,
        ..result::rows(&env.caller.user, fields, &[row])
    })
}

async fn show(
    env: &StatementEnv<'_>,
    location: Option<BackupLocation>,
) -> Result<StatementResult, Error> {
    let rows = blocking(env, move |backups| {
        let is_default = location.is_none();
        let Some(location) = location.or_else(|| backups.default_location()) else {
            return Ok(Vec::new());
        };
        let listed = match backups.list(&location) {
            Err(kalam_backup::Error::NoDirectory { .. }) if is_default => Vec::new(),
            listed => listed?,
        };
        let rows = listed.iter().map(|backup| row(backup, &location));
        Ok(Vec::from_iter(rows))
    })
    .await?;
    Ok(env.rows(&SHOW_COLUMNS, &rows))
}

fn row(backup: &ListedBackup, location: &BackupLocation) -> Vec<Value> {
    let (status, info) = match backup {
        ListedBackup::Complete(info) => ("complete", Some(&**info)),
        ListedBackup::Incomplete { .. } => ("incomplete", None),
        ListedBackup::Damaged { .. } => ("damaged", None),
    };
    let mut row = vec![
        Value::Text(backup.id().to_owned()),
        Value::Text(status.to_owned()),
        Value::DateTime(backup.created_at().0),
    ];
    row.extend(info.into_iter().flat_map(details));
    row.resize(DESTINATION_COLUMN, Value::Null);
    row.push(Value::Text(location.to_string()));
    row.extend(info.into_iter().flat_map(history));
    row.resize(SHOW_COLUMNS.len(), Value::Null);
    row
}

/// Returns the values that place a complete backup in its history.
fn history(info: &BackupInfo) -> [Value; 4] {
    let fork = info.fork();
    [
        (info.restorable_until).map_or(Value::Null, |until| Value::DateTime(until.0)),
        Value::Text(info.history_id().to_owned()),
        fork.map_or(Value::Null, |(parent, _)| Value::Text(parent.to_owned())),
        fork.map_or(Value::Null, |(_, at)| Value::DateTime(at.0)),
    ]
}

/// Returns the values that only a complete backup has.
fn details(info: &BackupInfo) -> Vec<Value> {
    vec![
        Value::DateTime(info.finished_at.0),
        Value::Boolean(info.is_scheduled),
        unsigned(info.files),
        unsigned(info.bytes),
        unsigned(info.copied_bytes),
        unsigned(info.last_seq.0),
        Value::Text(info.database_id.clone()),
        Value::Text(info.server_version.clone()),
    ]
}

/// Runs `work` on a blocking thread, under the statement's deadline.
async fn blocking<T: Send + 'static>(
    env: &StatementEnv<'_>,
    work: impl FnOnce(&Arc<Backups>) -> Result<T, kalam_backup::Error> + Send + 'static,
) -> Result<T, Error> {
    let backups = Arc::clone(&env.state.backups);
    Ok(env.blocking(move || Ok(work(&backups))).await??)
}
