//! Loads a project's `seed.sql` into a new local database, once its migrations have succeeded.

use std::fs;
use std::path::Path;

use clap::Parser;
use kalam_cli_common::color::Color;

use super::{ProjectError, print};
use crate::connection::ConnectionArgs;
use crate::error::Error;
use crate::format_error::print_error;
use crate::run_sql::{self, Source, SqlArgs};

pub(super) const SEED: &str = "seed.sql";
/// The file next to the data directory that marks a new database. It outlives a run whose migrations have failed.
const PENDING: &str = "seed-pending";

/// A command line with only the options of a script, from which they get their defaults.
#[derive(Parser)]
struct ScriptOptions {
    #[command(flatten)]
    script: SqlArgs,
}

/// Marks the database as new if the server has yet to create it.
pub(super) fn mark_if_new(data: &Path) -> Result<(), Error> {
    let pending = data.with_file_name(PENDING);
    match data.exists() {
        true => Ok(()),
        false => fs::write(&pending, "").map_err(Error::writing(&pending)),
    }
}

/// Runs the file as `kalam -f` does. A failed file is not repeated, because its earlier statements have committed.
pub(super) async fn load_if_new(
    data: &Path,
    connection: &ConnectionArgs,
    color: Color,
) -> Result<(), Error> {
    let pending = data.with_file_name(PENDING);
    if !pending.exists() {
        return Ok(());
    }
    fs::remove_file(&pending).map_err(Error::writing(&pending))?;
    if !Path::new(SEED).exists() {
        return Ok(());
    }
    let mut script = ScriptOptions::parse_from(["kalam", "--quiet", "--yes"]).script;
    script.color = color;
    let sources = vec![Source::File(SEED.into())];
    if let Err(error) = run_sql::run(script, connection, sources).await {
        print_error(&error, color);
        return Err(ProjectError::Seed.into());
    }
    print(&format!("Loaded {SEED}."));
    Ok(())
}
