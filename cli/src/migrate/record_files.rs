//! `kalam migrate baseline` and `repair`, which record files as applied without running them.
//!
//! Each changes the history in one transaction. Its primary keys reject a conflict with a runner.

use std::path::Path;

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
    let files = history.insert_files(adopted);
    let sql = format!("BEGIN MIGRATION; {statements}; {files}; COMMIT");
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
        "BEGIN MIGRATION; DELETE FROM {}.statements WHERE version = {}; {statements}; COMMIT",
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

/// Returns the INSERTs that record every step of the files.
fn insert_statements(
    history: &History<'_>,
    migrations: &[Migration],
    command: &str,
) -> Result<String, MigrateError> {
    let mut inserts = Vec::new();
    for migration in migrations {
        if migration.steps.is_empty() {
            let file = migration.path.clone();
            return Err(MigrateError::Empty { file });
        }
        inserts.extend(history.insert_steps(migration, 0..migration.steps.len(), command));
    }
    Ok(inserts.join("; "))
}
