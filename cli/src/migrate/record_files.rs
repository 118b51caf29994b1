//! `kalam migrate baseline` and `repair`, which record files as applied without running them.
//!
//! Each changes the history in one transaction. Its primary keys reject a conflict with a runner, so neither needs the lock.

use std::path::Path;

use kalam_link::core::quote;

use super::MigrateError;
use super::files::Migration;
use super::history::History;
use super::runner::print;
use crate::error::Error;
use crate::output::pluralize;

/// Starts the history of a server whose schema already has the files up to `last`.
pub async fn baseline(
    history: &History<'_>,
    migrations: &[Migration],
    last: &Path,
) -> Result<(), Error> {
    let adopted = &migrations[..=position(migrations, last)?];
    let statements = insert_statements(history, adopted, "baseline")?;
    history.create().await?;
    if !history.read().await?.is_empty() {
        return Err(MigrateError::HasHistory.into());
    }
    history.widen_versions(adopted).await?;
    let row = |one: &Migration| format!("({}, {})", one.version, quote::literal(&one.name));
    let sql = format!(
        "BEGIN; {statements}; INSERT INTO {}.files (version, name) VALUES {}; COMMIT",
        history.namespace,
        Vec::from_iter(adopted.iter().map(row)).join(", ")
    );
    history.client.query(sql, &[]).await?;
    let count = pluralize(adopted.len() as u64, "migration");
    print(&format!("Recorded {count} as applied."));
    Ok(())
}

/// Replaces the checksums of an applied file, and names the statements that this server has never run.
pub async fn repair(
    history: &History<'_>,
    migrations: &[Migration],
    file: &Path,
) -> Result<(), Error> {
    let migration = &migrations[position(migrations, file)?];
    let statements = insert_statements(history, std::slice::from_ref(migration), "repair")?;
    let records = history.read_if_exists().await?;
    let progress = records.of(migration);
    if progress.applied_at.is_none() {
        let file = migration.path.clone();
        return Err(MigrateError::NotApplied { file }.into());
    }
    let sql = format!(
        "BEGIN; DELETE FROM {}.statements WHERE version = {}; {statements}; COMMIT",
        history.namespace, migration.version
    );
    history.client.query(sql, &[]).await?;
    for step in &migration.steps {
        if !progress.checksums.contains(&step.checksum) {
            let place = migration.place(step);
            print(&format!(
                "{place}: this statement has not run on this server."
            ));
        }
    }
    print(&format!("Recorded {} as applied.", migration.name));
    Ok(())
}

/// Finds a migration by its file name, its path or its number.
fn position(migrations: &[Migration], file: &Path) -> Result<usize, MigrateError> {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let number = name.parse::<i64>().ok();
    let is_named = |one: &Migration| one.name == name || Some(one.version) == number;
    let found = migrations.iter().position(is_named);
    found.ok_or_else(|| MigrateError::UnknownFile {
        file: file.display().to_string(),
    })
}

/// Returns the INSERT that records every step of the files. `runner` shows an administrator that the steps did not run.
fn insert_statements(
    history: &History<'_>,
    migrations: &[Migration],
    runner: &str,
) -> Result<String, MigrateError> {
    let mut rows = Vec::new();
    for migration in migrations {
        if migration.steps.is_empty() {
            let file = migration.path.clone();
            return Err(MigrateError::Empty { file });
        }
        for (number, step) in (1_usize..).zip(&migration.steps) {
            let (version, checksum) = (migration.version, &step.checksum);
            rows.push(format!(
                "({version}, {number}, '{checksum}', '{runner}', NOW())"
            ));
        }
    }
    Ok(format!(
        "INSERT INTO {}.statements (version, number, checksum, runner, applied_at) VALUES {}",
        history.namespace,
        rows.join(", ")
    ))
}
