//! The migration history: ordinary SHARED tables that record each applied step and each completed file.
//!
//! The primary keys make a step run at most once, because the step commits together with its row.

use std::collections::BTreeMap;
use std::ops::Range;

use kalam_link::core::quote;
use kalam_link::{Client, Json, json};
use serde::de::DeserializeOwned;

use super::MigrateError;
use super::files::Migration;
use crate::error::Error;

const NAMESPACE: &str = "kalam_migrations";
const PROJECT_BYTES_MAX: usize = 40;
/// Keeps an INSERT well below the size of a WebSocket message.
const INSERT_ROWS_MAX: usize = 1_000;

/// The history of one project on a server.
pub struct History<'a> {
    pub client: &'a Client,
    /// A name that needs no quotes.
    pub namespace: String,
}

/// The recorded progress of every migration that has been started, by version.
#[derive(Debug, Default)]
pub struct Records(BTreeMap<i64, Progress>);

/// The recorded progress of one migration. Times are in microseconds since 1970, by the server's clock.
#[derive(Debug, Default)]
pub struct Progress {
    /// The checksums of the applied steps, in order.
    pub checksums: Vec<String>,
    /// Whether the next step has a row without `applied_at`. Earlier releases inserted one before they ran DDL.
    pub has_unknown_outcome: bool,
    /// The time at which the file was completed.
    pub applied_at: Option<i64>,
    /// The name that the file had when it was completed.
    name: Option<String>,
}

/// Returns whether the namespace holds the history of any project.
pub fn is_history_namespace(name: &str) -> bool {
    name.strip_prefix(NAMESPACE)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('_'))
}

/// Validates the value of `--project`, which becomes part of a namespace name.
pub fn project_name(name: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    if (1..=PROJECT_BYTES_MAX).contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(name.to_owned());
    }
    Err(format!(
        "use 1 to {PROJECT_BYTES_MAX} lower-case letters, digits and underscores"
    ))
}

impl<'a> History<'a> {
    pub fn new(client: &'a Client, project: Option<&str>) -> Self {
        let namespace = project.map_or(NAMESPACE.to_owned(), |name| format!("{NAMESPACE}_{name}"));
        Self { client, namespace }
    }

    /// Returns whether the history tables exist. Fails for a caller from whom they could be hidden.
    pub async fn exists(&self) -> Result<bool, Error> {
        let sql =
            "SELECT table_name FROM system.tables WHERE namespace_id = $1 AND table_name = 'files'";
        match self.client.query(sql, &[json!(self.namespace)]).await {
            Ok(response) => Ok(response.results.iter().any(|result| result.row_count > 0)),
            Err(error) if matches!(error.code(), Some("TABLE_NOT_FOUND" | "PERMISSION_DENIED")) => {
                Err(MigrateError::NotAdministrator.into())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Creates the history tables unless they exist. `BEGIN MIGRATION` waits for another runner without a timeout.
    pub async fn create(&self) -> Result<(), Error> {
        if self.exists().await? {
            return Ok(());
        }
        let namespace = &self.namespace;
        let sql = format!(
            "BEGIN MIGRATION;
             CREATE NAMESPACE IF NOT EXISTS {namespace};
             CREATE SHARED TABLE IF NOT EXISTS {namespace}.statements (
               version BIGINT, number INT, checksum TEXT NOT NULL, runner TEXT NOT NULL,
               started_at TIMESTAMP NOT NULL DEFAULT NOW(), applied_at TIMESTAMP, PRIMARY KEY (version, number));
             CREATE SHARED TABLE IF NOT EXISTS {namespace}.files (
               version BIGINT PRIMARY KEY, name TEXT NOT NULL, applied_by TEXT NOT NULL DEFAULT CURRENT_USER(),
               applied_at TIMESTAMP NOT NULL DEFAULT NOW());
             COMMIT"
        );
        self.client.query(sql, &[]).await?;
        Ok(())
    }

    /// Converts the INT versions of an earlier release's history, if a file's number needs BIGINT.
    pub async fn widen_versions(&self, migrations: &[Migration]) -> Result<(), Error> {
        if migrations
            .iter()
            .all(|one| one.version <= i64::from(i32::MAX))
        {
            return Ok(());
        }
        let namespace = &self.namespace;
        let narrow = format!(
            "SELECT table_name FROM information_schema.columns WHERE table_schema = '{namespace}' \
             AND table_name IN ('files', 'statements') AND column_name = 'version' AND data_type <> 'BIGINT'"
        );
        for (table,) in self.rows::<(String,)>(&narrow).await? {
            let sql = format!(
                "BEGIN MIGRATION; ALTER TABLE {namespace}.{table} ALTER COLUMN version TYPE BIGINT; COMMIT"
            );
            self.client.query(sql, &[]).await?;
        }
        Ok(())
    }

    /// Returns the INSERT that records the files as completed.
    pub fn insert_files(&self, migrations: &[Migration]) -> String {
        let row = |one: &Migration| format!("({}, {})", one.version, quote::literal(&one.name));
        format!(
            "INSERT INTO {}.files (version, name) VALUES {}",
            self.namespace,
            Vec::from_iter(migrations.iter().map(row)).join(", ")
        )
    }

    /// Returns the INSERTs that record the steps at these indexes. `command` shows an administrator whether the steps ran.
    pub fn insert_steps(
        &self,
        migration: &Migration,
        indexes: Range<usize>,
        command: &str,
    ) -> Vec<String> {
        let rows = Vec::from_iter(indexes.map(|index| {
            let (version, number) = (migration.version, index + 1);
            let checksum = &migration.steps[index].checksum;
            format!("({version}, {number}, '{checksum}', '{command}', NOW())")
        }));
        let insert = |rows: &[String]| {
            format!(
                "INSERT INTO {}.statements (version, number, checksum, runner, applied_at) VALUES {}",
                self.namespace,
                rows.join(", ")
            )
        };
        rows.chunks(INSERT_ROWS_MAX).map(insert).collect()
    }

    pub async fn read_if_exists(&self) -> Result<Records, Error> {
        match self.exists().await? {
            true => self.read().await,
            false => Ok(Records::default()),
        }
    }

    pub async fn read(&self) -> Result<Records, Error> {
        let namespace = &self.namespace;
        let mut records = BTreeMap::<i64, Progress>::new();
        let parse = |version: String| version.parse::<i64>().map_err(|_| self.invalid());
        // Files are read first, so that a completed file has all of its steps even while a runner is working.
        let files =
            format!("SELECT version::TEXT AS digits, name, applied_at FROM {namespace}.files");
        for (version, name, applied_at) in self.rows::<(String, String, i64)>(&files).await? {
            let progress = records.entry(parse(version)?).or_default();
            (progress.name, progress.applied_at) = (Some(name), Some(applied_at));
        }
        let steps = format!(
            "SELECT version::TEXT AS digits, number, checksum, applied_at FROM {namespace}.statements \
             ORDER BY version, number"
        );
        let steps: Vec<(String, usize, String, Option<i64>)> = self.rows(&steps).await?;
        for (version, number, checksum, applied_at) in steps {
            let progress = records.entry(parse(version)?).or_default();
            if number != progress.checksums.len() + 1 {
                return Err(self.invalid());
            }
            match applied_at {
                Some(_) => progress.checksums.push(checksum),
                None => progress.has_unknown_outcome = true,
            }
        }
        Ok(Records(records))
    }

    /// Runs a query, and converts each row to a tuple.
    pub async fn rows<T: DeserializeOwned>(&self, sql: &str) -> Result<Vec<T>, Error> {
        let results = self.client.query(sql, &[]).await?.results.into_iter();
        let rows = results.flat_map(|result| result.rows.unwrap_or_default());
        rows.map(|row| serde_json::from_value(Json::Array(row)).map_err(|_| self.invalid()))
            .collect()
    }

    fn invalid(&self) -> Error {
        let namespace = self.namespace.clone();
        MigrateError::History { namespace }.into()
    }
}

impl Records {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn of(&self, migration: &Migration) -> &Progress {
        static PENDING: Progress = Progress {
            checksums: Vec::new(),
            has_unknown_outcome: false,
            applied_at: None,
            name: None,
        };
        self.0.get(&migration.version).unwrap_or(&PENDING)
    }

    /// Fails unless the files contain everything that was applied, unchanged.
    pub fn check(&self, migrations: &[Migration]) -> Result<(), MigrateError> {
        for migration in migrations {
            let progress = self.of(migration);
            let Err(mismatch) = progress.check(migration).map_err(Box::new) else {
                continue;
            };
            // `repair` is right only for a correction of the completed file.
            return Err(match progress.name.clone() {
                None => MigrateError::Unfinished { mismatch },
                Some(name) if name == migration.name => *mismatch,
                Some(applied) => MigrateError::OtherFile { mismatch, applied },
            });
        }
        let has_file = |version: i64| migrations.iter().any(|one| one.version == version);
        match self.0.keys().find(|version| !has_file(**version)) {
            Some(&version) => Err(MigrateError::NoFile { version }),
            None => Ok(()),
        }
    }

    /// Works like [`check`](Self::check), but also fails for a pending file that cannot run.
    pub fn check_applicable(&self, migrations: &[Migration]) -> Result<(), MigrateError> {
        self.check(migrations)?;
        for migration in migrations {
            let (progress, file) = (self.of(migration), migration.path.clone());
            if progress.has_unknown_outcome {
                let number = progress.checksums.len() + 1;
                return Err(MigrateError::UnknownOutcome { file, number });
            }
            if migration.steps.is_empty() && progress.checksums.is_empty() {
                return Err(MigrateError::Empty { file });
            }
        }
        Ok(())
    }
}

impl Progress {
    /// Returns the index of the first step that has not been applied, or `None` if the file is completed.
    pub fn next_step(&self) -> Option<usize> {
        self.applied_at.is_none().then_some(self.checksums.len())
    }

    /// Returns whether an earlier release has applied the file's steps, and also steps of its down section.
    pub fn includes_down(&self, migration: &Migration) -> bool {
        let applied = migration.steps_with_down.iter().take(self.checksums.len());
        self.checksums.len() > migration.steps.len()
            && applied.map(|step| &step.checksum).eq(&self.checksums)
            && migration
                .steps
                .iter()
                .all(|step| self.checksums.contains(&step.checksum))
    }

    /// Fails unless the file starts with the applied steps. A completed file must have no other steps.
    pub fn check(&self, migration: &Migration) -> Result<(), MigrateError> {
        if self.includes_down(migration) {
            return Ok(());
        }
        for (index, (checksum, step)) in self.checksums.iter().zip(&migration.steps).enumerate() {
            if *checksum != step.checksum {
                let (place, number) = (migration.place(step), index + 1);
                return Err(MigrateError::Changed { place, number });
            }
        }
        let applied = self.checksums.len();
        if migration.steps.len() < applied {
            let file = migration.path.clone();
            return Err(MigrateError::Shortened { file, applied });
        }
        match migration.steps.get(applied) {
            Some(step) if self.applied_at.is_some() => Err(MigrateError::Extended {
                place: migration.place(step),
            }),
            _ => Ok(()),
        }
    }
}
