//! The migration history: ordinary SHARED tables that record each applied step and each completed file.
//!
//! The primary key of `statements` is what makes a step run at most once. A step either commits together with its row,
//! or inserts the row first, as a *claim* without `applied_at`.

use std::collections::BTreeMap;

use kalam_link::{Client, Json, json};
use serde::de::DeserializeOwned;

use super::MigrateError;
use super::files::Migration;
use crate::error::Error;

const NAMESPACE: &str = "kalam_migrations";
const PROJECT_BYTES_MAX: usize = 40;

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
    /// The time at which the next step was claimed, if the claim is still open.
    pub started_at: Option<i64>,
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

    /// Creates the history tables unless they exist. `files` comes last, because `exists` looks for it.
    pub async fn create(&self) -> Result<(), Error> {
        if self.exists().await? {
            return Ok(());
        }
        let namespace = &self.namespace;
        let sql = format!(
            "CREATE NAMESPACE IF NOT EXISTS {namespace};
             CREATE SHARED TABLE IF NOT EXISTS {namespace}.lock (
               id INT PRIMARY KEY, runner TEXT NOT NULL, expires_at TIMESTAMP NOT NULL);
             CREATE SHARED TABLE IF NOT EXISTS {namespace}.statements (
               version BIGINT, number INT, checksum TEXT NOT NULL, runner TEXT NOT NULL,
               started_at TIMESTAMP NOT NULL DEFAULT NOW(), applied_at TIMESTAMP, PRIMARY KEY (version, number));
             CREATE SHARED TABLE IF NOT EXISTS {namespace}.files (
               version BIGINT PRIMARY KEY, name TEXT NOT NULL, applied_by TEXT NOT NULL DEFAULT CURRENT_USER(),
               applied_at TIMESTAMP NOT NULL DEFAULT NOW())"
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
            let sql = format!("ALTER TABLE {namespace}.{table} ALTER COLUMN version TYPE BIGINT");
            self.client.query(sql, &[]).await?;
        }
        Ok(())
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
            "SELECT version::TEXT AS digits, number, checksum, started_at, applied_at FROM {namespace}.statements \
             ORDER BY version, number"
        );
        let steps: Vec<(String, usize, String, i64, Option<i64>)> = self.rows(&steps).await?;
        for (version, number, checksum, started_at, applied_at) in steps {
            let progress = records.entry(parse(version)?).or_default();
            if number != progress.checksums.len() + 1 {
                return Err(self.invalid());
            }
            match applied_at {
                Some(_) => progress.checksums.push(checksum),
                None => progress.started_at = Some(started_at),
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
            started_at: None,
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
}

impl Progress {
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
