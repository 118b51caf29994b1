//! `kalam migrate up`: compares the files with the history, and applies each pending file in one transaction.
//!
//! A transaction starts with its history rows. A second runner waits for the server's schema lock, fails with a duplicate
//! key, and continues from the new history.

use std::io::{self, Write as _};

use kalam_link::Outcome;

use super::files::Migration;
use super::history::{History, Records};
use super::script::{Failure, Script};
use super::steps::{self, NO_TRANSACTION};
use super::{MigrateError, private_rows, queued_writes};
use crate::error::{Error, is_connection_error};
use crate::output::{ColorMode, escape_for_terminal, pluralize};

/// PostgreSQL's `active_sql_transaction`: the statement cannot run in a transaction.
const NEEDS_AUTOCOMMIT: &str = "25001";

/// Whether the notices of successful statements are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notices {
    Show,
    Hide,
}

/// The steps of a file that are applied together: one that runs alone, or all up to the next such step.
struct Part<'a> {
    script: Script<'a>,
    /// The index of the step that follows, or `None` if the part completes the file.
    next: Option<usize>,
    /// The message that follows the error of a part that is known to have failed.
    on_failure: String,
}

pub async fn apply(
    history: &History<'_>,
    migrations: &[Migration],
    notices: Notices,
    colors: ColorMode,
) -> Result<(), Error> {
    let mut records = read_checked(history, migrations).await?;
    history.create().await?;
    history.widen_versions(migrations).await?;
    let mut applied = 0;
    for migration in migrations {
        let mut next = records.of(migration).next_step();
        if let Some(start) = next {
            let name = &migration.name;
            match start {
                0 => print(&format!("Applying {name}")),
                _ => print(&format!("Resuming {name} after statement {start}")),
            }
            print_warnings(migration, start, notices);
        }
        while let Some(start) = next {
            let part = Part::new(history, migration, start)?;
            match part.script.send(history.client).await {
                Ok(results) => {
                    for (statement, result) in results {
                        if notices == Notices::Show && !result.notices.is_empty() {
                            print(result.message.as_deref().unwrap_or_default());
                        }
                        if result.row_count > 0 {
                            private_rows::warn(history.client, statement).await;
                        }
                    }
                    next = part.next;
                    applied += u64::from(next.is_none());
                }
                Err(failure) => match history.read().await {
                    // Another runner has applied the part, or only the response was lost.
                    Ok(now) if now.of(migration).next_step() != next => {
                        now.check_applicable(migrations)?;
                        next = now.of(migration).next_step();
                        if next.is_none() {
                            print(&format!("{} was applied in the meantime.", migration.name));
                        }
                        records = now;
                    }
                    now => {
                        let is_first = now.is_ok_and(|now| now.is_empty());
                        let consequence = match failure.error.outcome() {
                            Outcome::Unknown => format!(
                                "{} may have been applied. Run `kalam migrate up` again, which reads that from the history.",
                                migration.name
                            ),
                            Outcome::NotApplied | Outcome::Final => part.on_failure.clone(),
                        };
                        return Err(report(*failure, &consequence, is_first, colors));
                    }
                },
            }
        }
    }
    match applied {
        0 => print("No migrations to apply."),
        files => print(&format!("Applied {}.", pluralize(files, "migration"))),
    }
    Ok(())
}

/// Runs all pending files in one transaction, because a file can need the earlier ones. Prints the result of each statement.
pub async fn dry_run(
    history: &History<'_>,
    migrations: &[Migration],
    colors: ColorMode,
) -> Result<(), Error> {
    let records = read_checked(history, migrations).await?;
    let (mut script, mut files) = (Script::transaction(), 0);
    for migration in migrations {
        let Some(start) = records.of(migration).next_step() else {
            continue;
        };
        print(&format!("Trying {}", migration.name));
        print_warnings(migration, start, Notices::Show);
        files += 1;
        for step in migration.steps.iter().skip(start) {
            if !step.runs_alone {
                script.push_step(migration, step)?;
            } else if let Some(blocking) = step.as_blocking_index() {
                script.push_step(migration, &blocking)?;
            } else {
                let place = migration.place(step);
                print(&format!(
                    "Skipping {place}, which could not be rolled back."
                ));
            }
        }
        // Any DDL checks the deferred foreign keys, as the file's COMMIT would.
        let namespace = &history.namespace;
        script.push(format!("CREATE NAMESPACE IF NOT EXISTS {namespace}"));
    }
    if files == 0 {
        print("No migrations to apply.");
        return Ok(());
    }
    script.push("ROLLBACK");
    let results = script.send(history.client).await.map_err(|failure| {
        let consequence = "The dry run has failed, and has changed nothing.";
        report(*failure, consequence, records.is_empty(), colors)
    })?;
    for (statement, result) in results {
        let returned = format!("Returned {} row(s)", result.row_count);
        let message = result.message.unwrap_or(returned);
        let line = format!("{}: {message}", statement.place());
        writeln!(io::stdout(), "{}", escape_for_terminal(&line)).map_err(Error::Output)?;
    }
    let files = pluralize(files, "migration");
    print(&format!("Ran {files}, and rolled back."));
    Ok(())
}

pub fn print(message: &str) {
    let _ = writeln!(io::stderr(), "{}", escape_for_terminal(message));
}

impl<'a> Part<'a> {
    /// Returns the part that starts with the step at the index `start`. It has no steps if only the file's record is missing.
    fn new(
        history: &History<'_>,
        migration: &'a Migration,
        start: usize,
    ) -> Result<Self, MigrateError> {
        let pending = migration.steps.get(start..).unwrap_or_default();
        let count = pending.iter().take_while(|step| !step.runs_alone).count();
        if count == 0 && !pending.is_empty() {
            return Self::alone(history, migration, start);
        }
        let next = (count < pending.len()).then_some(start + count);
        let mut script = Script::transaction();
        if next.is_none() {
            script.push(history.insert_files(std::slice::from_ref(migration)));
        }
        for insert in history.insert_steps(migration, start..start + count, "up") {
            script.push(insert);
        }
        for step in &pending[..count] {
            script.push_step(migration, step)?;
        }
        script.push("COMMIT");
        let kept = match start {
            0 => String::new(),
            _ => format!(" to the state after statement {start}"),
        };
        let on_failure = format!(
            "{} was rolled back{kept}. Correct it, then run `kalam migrate up` again.",
            migration.name
        );
        Ok(Self {
            script,
            next,
            on_failure,
        })
    }

    /// The assertion stops a runner whose history is outdated. The request id keeps two runners from repeating a write.
    fn alone(
        history: &History<'_>,
        migration: &'a Migration,
        index: usize,
    ) -> Result<Self, MigrateError> {
        let (step, number) = (&migration.steps[index], index + 1);
        let (namespace, version) = (&history.namespace, migration.version);
        let identity = format!("{namespace} {version} {number} '{}'", step.checksum);
        let mut script = Script::new(Some(steps::checksum(&identity)));
        script.push(format!(
            "SELECT assert_true(count(*) = 0) FROM {namespace}.statements WHERE version = {version} AND number = {number}"
        ));
        script.push_step(migration, step)?;
        for insert in history.insert_steps(migration, index..number, "up") {
            script.push(insert);
        }
        let on_failure = format!(
            "Statement {number} of {} runs outside a transaction, so nothing was rolled back. `kalam migrate up` continues with it.",
            migration.name
        );
        Ok(Self {
            script,
            next: Some(number),
            on_failure,
        })
    }
}

/// Reads the history, and fails unless the pending files can be applied.
async fn read_checked(history: &History<'_>, migrations: &[Migration]) -> Result<Records, Error> {
    let records = history.read_if_exists().await?;
    records.check_applicable(migrations)?;
    for migration in migrations {
        if records.of(migration).includes_down(migration) {
            print(&format!(
                "Warning: an earlier release also applied the down migration in {}. Check that the file's changes exist.",
                migration.name
            ));
        }
    }
    Ok(records)
}

/// Prints the warnings about a file that runs from the step at the index `start`.
fn print_warnings(migration: &Migration, start: usize, notices: Notices) {
    if migration.steps_with_down.len() > migration.steps.len() {
        print("Skipping the file's down section.");
    }
    for step in migration.steps.iter().skip(start) {
        if notices == Notices::Show
            && let Some(warning) = queued_writes::warning(migration, step)
        {
            print(&warning);
        }
    }
}

/// Prints an error with its location, and returns the error that sets the exit code.
fn report(
    failure: Failure<'_>,
    consequence: &str,
    has_no_history: bool,
    colors: ColorMode,
) -> Error {
    let is_lost = is_connection_error(&failure.error);
    let already_exists = failure.error.code() == Some("ALREADY_EXISTS");
    let needs_autocommit = matches!(&failure.error, kalam_link::Error::Server { error, .. }
        if error.fields.sqlstate.as_deref() == Some(NEEDS_AUTOCOMMIT));
    let _ = io::stderr().write_all(failure.render(colors).as_bytes());
    print(consequence);
    if needs_autocommit {
        print(&format!(
            "To run the statement outside the file's transaction, put the line `{NO_TRANSACTION}` before it."
        ));
    }
    if already_exists && has_no_history {
        print(
            "If this server already has the schema, as after loading a dump, run `kalam migrate baseline FILE` first.",
        );
    }
    match is_lost {
        true => Error::ConnectionLost,
        false => Error::Reported,
    }
}
