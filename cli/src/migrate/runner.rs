//! `kalam migrate up`: takes the lock, compares the files with the history, and applies the missing steps in order.

use std::cell::Cell;
use std::convert::Infallible;
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use kalam_link::core::quote;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::MigrateError;
use super::data_loss::DataLossCheck;
use super::files::Migration;
use super::history::{History, Progress};
use super::lock::Lock;
use super::step_request::{StepOutcome, StepRequest, is_fenced};
use super::{private_rows, queued_writes};
use crate::error::{Error, is_connection_error};
use crate::format_error::{Origin, render};
use crate::output::{ColorMode, escape_for_terminal, pluralize};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time that a request may need in addition to the timeout of its statement.
const REQUEST_SLACK_MS: i64 = 2_000;

/// The options of `kalam migrate up`.
#[derive(clap::Args, Clone, Copy, Debug)]
pub struct Options {
    /// How long to wait for another runner
    #[arg(long, default_value_t = Self::DEFAULT.wait, value_name = "SECONDS")]
    wait: u64,
    /// Action for a statement that an earlier run started, and whose outcome is unknown
    #[arg(long, value_enum, value_name = "ACTION")]
    interrupted: Option<Resolution>,
    /// Drop a column or table even if its data was not copied for all users
    #[arg(long)]
    allow_data_loss: bool,
    #[arg(skip)]
    pub notices: Notices,
}

/// Whether the notices of successful statements are printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Notices {
    #[default]
    Show,
    Hide,
}

impl Options {
    pub const DEFAULT: Self = Self {
        wait: 600,
        interrupted: None,
        allow_data_loss: false,
        notices: Notices::Show,
    };
}

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum Resolution {
    /// Run the statement again
    Retry,
    /// Record the statement as applied
    Skip,
}

/// The state of one `kalam migrate up`.
struct Runner<'a> {
    history: &'a History<'a>,
    lock: Lock<'a>,
    data_loss: DataLossCheck,
    options: Options,
    colors: ColorMode,
    completed_files: Cell<u64>,
    is_stopping: Cell<bool>,
}

/// The reason why a pass over the migrations ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Complete,
    /// Another runner holds the lock, or has changed the history.
    Overtaken,
    /// The server may still be running a statement of another runner.
    InFlight,
}

pub async fn run(
    history: History<'_>,
    migrations: &[Migration],
    options: Options,
    colors: ColorMode,
) -> Result<(), Error> {
    history.create().await?;
    let runner = Runner {
        history: &history,
        lock: Lock::new(&history)?,
        data_loss: DataLossCheck::new(&history, migrations).await?,
        options,
        colors,
        completed_files: Cell::new(0),
        is_stopping: Cell::new(false),
    };
    let interrupt = signal(SignalKind::interrupt()).map_err(Error::Terminal)?;
    let terminate = signal(SignalKind::terminate()).map_err(Error::Terminal)?;
    let outcome = tokio::select! {
        outcome = runner.apply_all(migrations) => outcome,
        never = runner.lock.keep_renewed() => match never {},
        never = runner.stop_on(interrupt) => match never {},
        never = runner.stop_on(terminate) => match never {},
    };
    runner.lock.release().await;
    outcome?;
    match runner.completed_files.get() {
        0 => print("No migrations to apply."),
        files => print(&format!("Applied {}.", pluralize(files, "migration"))),
    }
    Ok(())
}

impl Runner<'_> {
    async fn apply_all(&self, migrations: &[Migration]) -> Result<(), Error> {
        let mut waiting: Option<(Pass, Instant)> = None;
        loop {
            let pass = self.pass(migrations).await?;
            let message = match pass {
                Pass::Complete => return Ok(()),
                Pass::Overtaken => "Waiting for another runner to finish.",
                Pass::InFlight => "Waiting for a statement that an earlier run started.",
            };
            let seconds = self.options.wait;
            match waiting {
                Some((reason, since)) if reason == pass => {
                    if since.elapsed().as_secs() >= seconds {
                        return Err(MigrateError::Locked { seconds }.into());
                    }
                }
                _ => {
                    print(message);
                    waiting = Some((pass, Instant::now()));
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            self.check_not_stopping()?;
        }
    }

    async fn pass(&self, migrations: &[Migration]) -> Result<Pass, Error> {
        if !self.lock.try_acquire().await? {
            return Ok(Pass::Overtaken);
        }
        let records = self.history.read().await?;
        records.check(migrations)?;
        if let Some(empty) = migrations
            .iter()
            .find(|one| one.steps.is_empty() && records.of(one).checksums.is_empty())
        {
            let file = empty.path.clone();
            return Err(MigrateError::Empty { file }.into());
        }
        self.history.widen_versions(migrations).await?;
        for migration in migrations {
            let progress = records.of(migration);
            if progress.includes_down(migration) {
                print(&format!(
                    "Warning: an earlier release also applied the down migration in {}. Check that the file's changes exist.",
                    migration.name
                ));
            }
            if progress.applied_at.is_none() {
                let pass = self.apply_file(migration, progress).await?;
                if pass != Pass::Complete {
                    return Ok(pass);
                }
            }
        }
        Ok(Pass::Complete)
    }

    async fn apply_file(&self, migration: &Migration, progress: &Progress) -> Result<Pass, Error> {
        let request = |index: usize| {
            Some(StepRequest {
                history: self.history,
                lock: &self.lock,
                migration,
                number: index + 1,
                step: migration.steps.get(index)?,
            })
        };
        let mut next = progress.checksums.len();
        if let Some(started_at) = progress.started_at {
            if self.may_be_running(started_at).await? {
                return Ok(Pass::InFlight);
            }
            let claimed = request(next);
            if !self.resolve_claim(migration, next, claimed).await? {
                return Ok(Pass::Overtaken);
            }
            next += usize::from(self.options.interrupted == Some(Resolution::Skip));
        }
        match next {
            0 => print(&format!("Applying {}", migration.name)),
            _ => print(&format!(
                "Resuming {} after statement {next}",
                migration.name
            )),
        }
        if migration.steps_with_down.len() > migration.steps.len() {
            print("Skipping the file's down section.");
        }
        for request in (next..).map_while(request) {
            self.check_not_stopping()?;
            if !self.options.allow_data_loss {
                self.data_loss.check(&request).await?;
            }
            match request.send().await? {
                StepOutcome::Applied(mut messages) => {
                    messages.extend(queued_writes::warning(migration, request.step));
                    if self.options.notices == Notices::Hide {
                        messages.clear();
                    }
                    messages.extend(private_rows::warnings(&request).await);
                    messages.iter().for_each(|one| print(one));
                }
                StepOutcome::Overtaken => return Ok(Pass::Overtaken),
                StepOutcome::Failed(error) => {
                    let exists =
                        error.link().and_then(kalam_link::Error::code) == Some("ALREADY_EXISTS");
                    let failure = self.report(&request, &error, "had no effect. Correct it, then");
                    if exists && self.history.read().await?.is_empty() {
                        print(
                            "If this server already has the schema, as after loading a dump, run `kalam migrate baseline FILE` first.",
                        );
                    }
                    return Err(failure);
                }
                StepOutcome::Unknown(error) => {
                    return Err(self.report(
                        &request,
                        &error,
                        "may have taken effect. To continue,",
                    ));
                }
            }
        }
        self.complete_file(migration).await
    }

    async fn complete_file(&self, migration: &Migration) -> Result<Pass, Error> {
        let sql = format!(
            "INSERT INTO {}.files (version, name) VALUES ({}, {}) ON CONFLICT DO NOTHING",
            self.history.namespace,
            migration.version,
            quote::literal(&migration.name)
        );
        if !self.run_fenced(&sql).await? {
            return Ok(Pass::Overtaken);
        }
        self.completed_files.set(self.completed_files.get() + 1);
        Ok(Pass::Complete)
    }

    /// Returns whether a statement that was claimed at this time is still within the server's statement timeout.
    async fn may_be_running(&self, started_at: i64) -> Result<bool, Error> {
        let sql = "SELECT NOW(), CAST(value AS DOUBLE) FROM system.settings WHERE name = 'limits.statement_timeout_ms'";
        let rows = self.history.rows::<(i64, f64)>(sql).await?;
        Ok(rows.into_iter().any(|(now, timeout_ms)| {
            (((now - started_at) / 1_000 - REQUEST_SLACK_MS) as f64) < timeout_ms
        }))
    }

    /// Closes the claim that follows `applied` steps, as `--interrupted` says. `claimed` is `None` if the file no longer
    /// has that step. Returns false if another runner has the lock.
    async fn resolve_claim(
        &self,
        migration: &Migration,
        applied: usize,
        claimed: Option<StepRequest<'_>>,
    ) -> Result<bool, Error> {
        let (file, number) = (migration.path.clone(), applied + 1);
        let delete = format!(
            "DELETE FROM {}.statements WHERE version = {} AND number = {number} AND applied_at IS NULL",
            self.history.namespace, migration.version
        );
        let sql = match (self.options.interrupted, claimed) {
            (Some(Resolution::Retry), _) => delete,
            (Some(Resolution::Skip), Some(claimed)) => {
                format!("BEGIN; {delete}; {}; COMMIT", claimed.record())
            }
            (Some(Resolution::Skip), None) => {
                let applied = number;
                return Err(MigrateError::Shortened { file, applied }.into());
            }
            (None, claimed) => {
                let place = claimed.map_or(file, |claimed| migration.place(claimed.step));
                return Err(MigrateError::UnknownOutcome { place }.into());
            }
        };
        self.run_fenced(&sql).await
    }

    /// Runs statements on the history. Returns false if another runner has the lock.
    async fn run_fenced(&self, sql: &str) -> Result<bool, Error> {
        let sql = format!("{}; {sql}", self.lock.fence());
        match self.history.client.query(sql, &[]).await {
            Ok(_) => Ok(true),
            Err(kalam_link::Error::Server { error, completed })
                if is_fenced(&error, &completed) =>
            {
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Prints a step's error with its location, and returns the error that sets the exit code.
    fn report(&self, request: &StepRequest<'_>, error: &Error, consequence: &str) -> Error {
        let origin = Origin {
            file: Some(&request.migration.path),
            line: request.step.line,
        };
        let text = render(error, Some(&request.step.sql), origin, self.colors);
        let _ = io::stderr().write_all(text.as_bytes());
        let (number, steps) = (request.number, request.migration.steps.len());
        print(&format!(
            "Statement {number} of {steps} {consequence} run `kalam migrate up` again."
        ));
        match error.link().is_some_and(is_connection_error) {
            true => Error::ConnectionLost,
            false => Error::Reported,
        }
    }

    /// Makes a signal stop the run between steps, because cancelling DDL would leave its outcome unknown.
    async fn stop_on(&self, mut signal: Signal) -> Infallible {
        signal.recv().await;
        self.is_stopping.set(true);
        print("Stopping after the current statement.");
        std::future::pending().await
    }

    fn check_not_stopping(&self) -> Result<(), Error> {
        match self.is_stopping.get() {
            true => Err(Error::Interrupted),
            false => Ok(()),
        }
    }
}

pub fn print(message: &str) {
    let _ = writeln!(io::stderr(), "{}", escape_for_terminal(message));
}
