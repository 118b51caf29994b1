//! The commands `kalamdb-server restore` and `kalamdb-server verify`, which read backups without a running server.

use kalam_backup::{
    HistoryChoice, Repository, RestoreBase, RestoreTarget, RestoredAccounts, Verified, iso_8601,
};
use kalam_model::{BucketConfig, PathTemplates, StorageDef, StorageKind, Timestamp};
use kalam_segment::{FileOptions, StorageRegistry};
use kalam_serving::config::Config;
use serde_json::json;

use crate::args::{BackupArgs, Command};
use crate::error::Error;

/// Runs a command, and passes each line of its output to `print`.
///
/// # Errors
///
/// Fails if the backup cannot be read or is damaged.
pub fn run(command: &Command, config: &Config, print: impl Fn(&str)) -> Result<(), Error> {
    let (Command::Restore { backup: args, .. } | Command::Verify(args)) = command;
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.enable_all().build().map_err(Error::Thread)?;
    // A bucket's requests fail once its registry is dropped.
    let storages = StorageRegistry::new(FileOptions {
        runtime: Some(runtime.handle().clone()),
        bucket_timeout_ms: config.storage.bucket_timeout_ms,
        machine_credentials: config.storage.machine_credentials,
        ..FileOptions::default()
    });
    let repository = match args.source.split_once("://") {
        None => Repository::find_in_directory(args.source.as_ref())?,
        Some(("s3", path)) => open_bucket(&storages, &args.source, path, config)?,
        Some(_) => {
            return Err(invalid_source(
                &args.source,
                "it must be a directory or s3://bucket/prefix",
            ));
        }
    };
    match command {
        Command::Restore {
            time,
            history,
            revive_accounts,
            without_credentials,
            ..
        } => {
            let history =
                (history.as_deref()).map_or(HistoryChoice::Unambiguous, HistoryChoice::Id);
            let base =
                (args.backup.as_deref()).map_or(RestoreBase::History(history), RestoreBase::Backup);
            let accounts = if *revive_accounts {
                RestoredAccounts::Revived
            } else if *without_credentials {
                RestoredAccounts::WithoutCredentials
            } else {
                RestoredAccounts::Newest
            };
            restore(&repository, base, *time, accounts, config, print)
        }
        Command::Verify(_) => verify(&repository, args, print),
    }
}

fn restore(
    repository: &Repository,
    base: RestoreBase<'_>,
    time: Option<Timestamp>,
    accounts: RestoredAccounts,
    config: &Config,
    print: impl Fn(&str),
) -> Result<(), Error> {
    let data = &config.data.dir;
    let target = RestoreTarget::of(base, time);
    let restored = kalam_backup::restore_into_empty(repository, base, target, accounts, data)?;
    let backup = &restored.backup;
    print(&format!(
        "restored backup {} into {}: {} files, {} bytes",
        backup.id,
        data.display(),
        backup.files,
        backup.bytes
    ));
    if restored.time != backup.created_at {
        let time = iso_8601(restored.time);
        print(&format!("applied the commits up to {time}"));
    }
    if let Some(end) = backup.later_log_end().map(iso_8601) {
        print(&format!(
            "later commits were not applied: to include them, restore again with --time {end}"
        ));
    }
    for warning in &restored.warnings {
        print(warning);
    }
    for storage in restored.dropped_storages {
        print(&format!(
            "the storage `{storage}` was not restored: its tables and segments now use the storage `local`"
        ));
    }
    Ok(())
}

fn verify(repository: &Repository, args: &BackupArgs, print: impl Fn(&str)) -> Result<(), Error> {
    let mut all_problems = Vec::new();
    for outcome in kalam_backup::verify(repository, args.backup.as_deref())? {
        match outcome {
            Verified::Intact(backup) => print(&format!(
                "{}: ok, {} files, {} bytes",
                backup.id, backup.files, backup.bytes
            )),
            Verified::Incomplete { id } => print(&format!("{id}: incomplete, not checked")),
            Verified::Damaged { id, problems } => {
                print(&format!("{id}: damaged"));
                all_problems.extend(problems);
            }
        }
    }
    all_problems.sort();
    all_problems.dedup();
    if all_problems.is_empty() {
        return Ok(());
    }
    Err(Error::DamagedBackups {
        problems: all_problems,
    })
}

/// Opens `path`, which is a bucket and an optional prefix, with the settings in AWS's environment variables.
fn open_bucket(
    storages: &StorageRegistry,
    url: &str,
    path: &str,
    config: &Config,
) -> Result<Repository, Error> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let keys = variable("AWS_ACCESS_KEY_ID").zip(variable("AWS_SECRET_ACCESS_KEY"));
    if keys.is_none() && !config.storage.machine_credentials {
        return Err(invalid_source(
            url,
            "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or `storage.machine_credentials` to use the machine's own cloud role",
        ));
    }
    let credentials = keys.map(|(id, secret)| {
        let token = variable("AWS_SESSION_TOKEN");
        json!({"access_key_id": id, "secret_access_key": secret, "session_token": token})
            .to_string()
    });
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    let prefix = prefix.trim_end_matches('/');
    let mut def = StorageDef {
        id: url.to_owned(),
        kind: StorageKind::S3,
        name: None,
        description: None,
        base: bucket.to_owned(),
        config: BucketConfig {
            region: variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION")),
            endpoint: variable("AWS_ENDPOINT_URL"),
            // Only an endpoint that starts with `http://` is accessed without TLS.
            allow_http: Some(true),
            prefix: (!prefix.is_empty()).then(|| prefix.to_owned()),
            ..BucketConfig::default()
        },
        templates: PathTemplates::default(),
        sealed_credentials: None,
        revision: 1,
        created_at: Timestamp::default(),
        updated_at: Timestamp::default(),
    };
    let storage = storages
        .prepare_definition(&mut def, credentials.as_deref(), &[])
        .and_then(|()| storages.storage(&def))
        .map_err(kalam_backup::Error::Storage)?;
    Ok(Repository::in_bucket(storage, url.to_owned()))
}

fn invalid_source(source: &str, reason: &'static str) -> Error {
    let location = source.to_owned();
    kalam_backup::Error::Location { location, reason }.into()
}
