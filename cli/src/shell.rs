//! The state of a session and the execution of its input, one statement or meta-command at a time. The interactive
//! prompt and scripts both use it.

mod ctrl_c;
mod describe_queries;
mod describe_routines;
mod describe_tables;
pub mod live;
pub mod meta_command;
mod output_sink;
mod run_meta_command;
mod spinner;
mod stdin;
mod transaction;

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use kalam_link::core::statements::{Piece, line_and_column, pieces};
use kalam_link::{Client, Json, SqlRequest, SqlResponse, Transport};

use crate::connection::{Target, UserDirectories};
use crate::error::{Error, is_connection_error};
use crate::format_error::{Origin, render};
use crate::output::{self, ColorMode, Format, Rows, Style};
use crate::script_parser::{self, Destructive, Step};
use crate::shell::meta_command::MetaCommand;
use crate::shell::spinner::Spinner;
use crate::sql_file::unversioned_dump;

pub use ctrl_c::Interrupts;
pub use output_sink::{OutputSink, terminal_size};
pub use transaction::TransactionBlock;

/// The default interval of `\watch`.
const WATCH_SECONDS: f64 = 2.0;
/// The maximum nesting depth of `\i`.
const INCLUDES_MAX: usize = 16;

/// The action to take when a statement fails.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnError {
    /// Stop and exit with code 1
    Stop,
    /// Run the remaining statements, then exit with code 1
    Continue,
}

/// A session with a server.
pub struct Shell {
    pub client: Client,
    pub target: Target,
    /// The `--ca-cert` file, which also applies to the URLs of `\connect`.
    pub ca_cert: Option<std::path::PathBuf>,
    pub directories: UserDirectories,
    /// The namespace for unqualified names, or `None` for the server's default.
    pub namespace: Option<String>,
    pub transaction: TransactionBlock,
    pub params: Vec<Json>,
    pub variables: BTreeMap<String, String>,
    pub style: Style,
    pub pager: Pager,
    pub timing: Timing,
    pub messages: Messages,
    pub confirmation: Confirmation,
    pub on_error: OnError,
    pub sink: OutputSink,
    /// Whether standard error is coloured.
    pub colors: ColorMode,
    /// The last statement that ran, for `\g`, `\watch` and `\e`.
    pub last: Option<String>,
    /// An unterminated statement that was followed by a meta-command. The prompt restores it for further editing.
    pub unfinished: Option<String>,
    /// The current nesting depth of included files.
    pub includes: usize,
    /// Number of statements that failed under `--on-error continue`.
    pub failures: u64,
    pub mode: Mode,
    pub interrupts: Interrupts,
}

/// Whether the input comes from the interactive prompt or from a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Prompt,
    Script,
}

/// Whether long results go through a pager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pager {
    On,
    Off,
}

/// Whether the duration of each statement is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    Shown,
    Hidden,
}

/// Whether row counts and status messages are printed to standard error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Messages {
    Shown,
    Hidden,
}

/// Whether destructive statements need confirmation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    Ask,
    None,
}

/// Whether the session continues after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    Continue,
    Quit,
}

/// Input to run, with its origin.
#[derive(Clone, Copy, Debug)]
pub struct ScriptInput<'a> {
    pub text: &'a str,
    /// The name of the file that it came from.
    pub file: Option<&'a str>,
}

impl Shell {
    #[must_use]
    pub fn is_prompt(&self) -> bool {
        self.mode == Mode::Prompt
    }

    /// Runs every step of the input, and prints each error where it occurs.
    ///
    /// # Errors
    ///
    /// [`Error::Reported`] after a printed error, an output error, or an error that ends the session.
    pub async fn run(&mut self, text: ScriptInput<'_>) -> Result<Flow, Error> {
        for step in script_parser::steps(text.text) {
            match Box::pin(self.step(step, text)).await {
                Ok(Flow::Continue) => {}
                Ok(Flow::Quit) => return Ok(Flow::Quit),
                Err(Error::Reported) if self.on_error == OnError::Continue => self.failures += 1,
                Err(error) => return Err(error),
            }
        }
        Ok(Flow::Continue)
    }

    async fn step(&mut self, step: Step<'_>, text: ScriptInput<'_>) -> Result<Flow, Error> {
        let (sql, start, outcome) = match step {
            Step::Sql { text: sql, start } => {
                let outcome = self.sql(sql).await.map(|()| Flow::Continue);
                (Some(sql), start, outcome)
            }
            Step::SqlWithCommand {
                text: sql,
                start,
                command,
            } => (Some(sql), start, self.sql_with_command(sql, command).await),
            Step::Command(command) => {
                let start = offset(text.text, command);
                (None, start, self.command(command).await)
            }
        };
        match outcome {
            Ok(flow) => Ok(flow),
            // The reader closed the pipe. Continue anyway, because later statements may have side effects.
            Err(error) if error.is_broken_pipe() => Ok(Flow::Continue),
            Err(error @ (Error::Reported | Error::Output(_) | Error::Interrupted)) => Err(error),
            Err(error) => {
                let fatal = matches!(&error, Error::Link(link) if is_connection_error(link));
                // Compute the line only on errors, because that scans the input.
                let origin = Origin {
                    file: text.file,
                    line: line_and_column(text.text, start).0,
                };
                // The server's positions refer to the statement after variable substitution.
                let sent = sql.and_then(|sql| script_parser::substitute(sql, &self.variables).ok());
                self.report(&error, sent.as_deref().or(sql), origin);
                // The rest of a script would fail in the same way. At the prompt, the server may be back for the next
                // statement.
                if fatal && !self.is_prompt() && self.on_error == OnError::Stop {
                    return Err(Error::ConnectionLost);
                }
                Err(Error::Reported)
            }
        }
    }

    /// Runs a meta-command that follows an unterminated statement. Commands such as `\g` consume the statement, and the
    /// others leave it pending.
    async fn sql_with_command(&mut self, sql: &str, line: &str) -> Result<Flow, Error> {
        let command = MetaCommand::parse(line);
        if command.as_ref().is_ok_and(MetaCommand::takes_statement) {
            self.last = Some(sql.to_owned());
        } else if self.is_prompt() && self.includes == 0 {
            self.unfinished = Some(sql.to_owned());
        } else {
            return Err(Error::UnterminatedStatement {
                command: line.to_owned(),
            });
        }
        Box::pin(run_meta_command::run(self, command?)).await
    }

    async fn command(&mut self, line: &str) -> Result<Flow, Error> {
        let command = MetaCommand::parse(line)?;
        Box::pin(run_meta_command::run(self, command)).await
    }

    /// Runs one statement or transaction block and prints its results.
    ///
    /// # Errors
    ///
    /// Server, network and output errors.
    pub async fn sql(&mut self, sql: &str) -> Result<(), Error> {
        let sql = script_parser::substitute(sql, &self.variables)
            .inspect_err(|_| self.transaction.abort())?;
        self.last = Some(sql.clone());
        if live::is_subscription(&sql) {
            return live::follow(self, &sql).await;
        }
        self.confirm(&sql).await?;
        let started = Instant::now();
        match self.execute(&sql).await {
            Ok(response) => {
                self.show(&response, started.elapsed())?;
                if let Some(namespace) = script_parser::chosen_namespace(&sql) {
                    self.namespace = Some(namespace);
                }
                Ok(())
            }
            Err(error) => {
                if let Error::Link(kalam_link::Error::Server { completed, .. }) = &error {
                    // An output error must not hide the statement's own error.
                    for result in completed {
                        if self.show_result(result).is_err() {
                            break;
                        }
                    }
                }
                Err(error.located())
            }
        }
    }

    /// Sends a statement over HTTP, outside any interactive transaction. Ctrl-C also cancels it on the server.
    ///
    /// # Errors
    ///
    /// [`Error::Link`] or [`Error::Interrupted`].
    pub async fn query(&self, sql: &str) -> Result<SqlResponse, Error> {
        self.wait_for(self.client.request(self.request(sql), Transport::Http))
            .await
    }

    fn request(&self, sql: &str) -> SqlRequest {
        SqlRequest {
            sql: sql.to_owned(),
            params: self.params_of(sql),
            namespace_id: self.namespace.clone(),
            request_id: None,
        }
    }

    /// Waits for a response or for Ctrl-C, showing a spinner if the server is slow.
    async fn wait_for<T>(
        &self,
        response: impl Future<Output = Result<T, kalam_link::Error>>,
    ) -> Result<T, Error> {
        let _spinner = Spinner::start(self.messages);
        let response = async { response.await.map_err(Error::from) };
        self.interrupts.interruptible(response).await
    }

    /// Returns the parameters up to the highest `$n` in the statement. Any further ones are meant for other statements.
    #[must_use]
    pub fn params_of(&self, sql: &str) -> Option<Vec<Json>> {
        let used = pieces(sql)
            .filter(|(piece, _)| *piece == Piece::Symbol)
            .filter_map(|(_, text)| text.strip_prefix('$')?.parse::<usize>().ok())
            .max()?;
        let count = used.min(self.params.len());
        (count > 0).then(|| self.params[..count].to_vec())
    }

    async fn confirm(&self, sql: &str) -> Result<(), Error> {
        let Some(danger) = script_parser::detect_destructive(sql)
            .filter(|_| self.confirmation == Confirmation::Ask)
        else {
            return Ok(());
        };
        let what = match danger {
            Destructive::WholeTable => "This changes every row in the table.",
            Destructive::Drop => "This DROP cannot be undone.",
        };
        let question = format!("{what} Continue? [y/N] ");
        if std::io::stdin().is_terminal() && stdin::confirm(&question, &self.interrupts).await? {
            return Ok(());
        }
        Err(Error::Declined {
            statement: sql.to_owned(),
        })
    }

    fn show(&mut self, response: &SqlResponse, took: Duration) -> Result<(), Error> {
        for result in &response.results {
            self.show_result(result)?;
        }
        if self.timing == Timing::Shown {
            let text = format!(
                "{:.3} ms ({:.3} ms on the server)",
                took.as_secs_f64() * 1e3,
                response.took
            );
            self.print_message(&text);
        }
        Ok(())
    }

    fn show_result(&mut self, result: &kalam_link::QueryResult) -> Result<(), Error> {
        if let Some(rows) = Rows::from_result(result) {
            self.write_rows(rows)?;
        }
        if let Some(message) = &result.message
            && self.messages == Messages::Shown
        {
            self.print_message(message);
        }
        Ok(())
    }

    /// Writes a result set and its row count to the current output.
    pub fn write_rows(&mut self, rows: Rows<'_>) -> Result<(), Error> {
        let screen = terminal_size().filter(|_| matches!(self.sink, OutputSink::Stdout));
        let width = screen.map(|(columns, _)| columns);
        let mut text = output::render(rows, &self.style, width).map_err(Error::Output)?;
        let counted = output::has_footer(self.style.format) && self.messages == Messages::Shown;
        let count = output::pluralize(rows.rows.len() as u64, "row");
        // At the prompt, the count is written with the rows so that it also appears in the pager.
        let is_read_with_rows = self.is_prompt() && matches!(self.sink, OutputSink::Stdout);
        if counted && is_read_with_rows {
            let _ = writeln!(text, "({count})");
        }
        self.sink.write(&text, self.pager)?;
        if counted && !is_read_with_rows {
            self.print_message(&format!("({count})"));
        }
        Ok(())
    }

    /// Prints a line to standard error, ignoring write errors.
    #[allow(clippy::unused_self)] // messages are part of the session's output
    pub fn print_message(&self, line: &str) {
        let _ = writeln!(
            std::io::stderr().lock(),
            "{}",
            output::escape_for_terminal(line)
        );
    }

    pub fn report(&self, error: &Error, sql: Option<&str>, origin: Origin<'_>) {
        let text = render(error, sql, origin, self.colors);
        let _ = std::io::stderr().lock().write_all(text.as_bytes());
    }

    /// Runs the last statement again, for `\g`.
    async fn run_last(&mut self, target: Option<&str>) -> Result<(), Error> {
        let sql = self.last.clone().ok_or(Error::NothingToRun)?;
        let Some(target) = target else {
            return self.sql(&sql).await;
        };
        let before = std::mem::replace(&mut self.sink, OutputSink::to(target)?);
        let outcome = self.sql(&sql).await;
        let written = std::mem::replace(&mut self.sink, before).finish();
        outcome.and(written)
    }

    /// Runs the last statement again in expanded format, for `\gx`.
    async fn run_last_expanded(&mut self) -> Result<(), Error> {
        let before = std::mem::replace(&mut self.style.format, Format::Expanded);
        let outcome = self.run_last(None).await;
        self.style.format = before;
        outcome
    }

    /// Repeats the last statement until Ctrl-C, for `\watch`. The pager is off, because it would block every
    /// repetition.
    async fn watch(&mut self, seconds: f64) -> Result<(), Error> {
        let before = std::mem::replace(&mut self.pager, Pager::Off);
        let outcome = self.repeat_last(seconds).await;
        self.pager = before;
        outcome
    }

    async fn repeat_last(&mut self, seconds: f64) -> Result<(), Error> {
        let pause = Duration::try_from_secs_f64(seconds.max(0.1)).map_err(|_| Error::Command {
            message: format!("{seconds} is not a valid number of seconds"),
        })?;
        let sql = self.last.clone().ok_or(Error::NothingToRun)?;
        loop {
            let now = chrono::Local::now().format("%Y-%m-%d %H:%M:%S");
            self.print_message(&format!("{now} (every {seconds} s)"));
            self.sql(&sql).await?;
            let pause = async {
                tokio::time::sleep(pause).await;
                Ok(())
            };
            self.interrupts.interruptible(pause).await?;
        }
    }

    /// Runs a file, or standard input for `-`.
    ///
    /// # Errors
    ///
    /// Fails like [`run`](Self::run), or if the file cannot be read.
    pub async fn run_file(&mut self, path: &std::path::Path) -> Result<Flow, Error> {
        let bytes = if path.as_os_str() == "-" {
            stdin::read_all(&self.interrupts).await?
        } else {
            std::fs::read(path).map_err(Error::reading(path))?
        };
        let text = crate::sql_file::decode(&bytes, path)?;
        if self.includes >= INCLUDES_MAX {
            return Err(Error::Command {
                message: format!("included files are nested more than {INCLUDES_MAX} levels deep"),
            });
        }
        self.includes += 1;
        let name = path.display().to_string();
        let upgraded = unversioned_dump::is_dump(&text)
            .then(|| unversioned_dump::upgraded(&text))
            .filter(|own| own.as_bytes() != text.as_bytes());
        if upgraded.is_some() {
            let _ = writeln!(
                std::io::stderr(),
                "warning: this file is loaded as a dump of an earlier release: FLOAT has 32 bits, and a policy whose \
                 result has changed is closed, which `kalam doctor` reports. If you wrote the file for this release, \
                 add the line `-- KalamDB SQL version 6`"
            );
        }
        let text = ScriptInput {
            text: upgraded.as_deref().unwrap_or(&text),
            file: (name != "-").then_some(&name),
        };
        let outcome = Box::pin(self.run(text)).await;
        self.includes -= 1;
        outcome
    }
}

/// Returns the byte offset of `part`, which must be a subslice of `whole`.
fn offset(whole: &str, part: &str) -> usize {
    (part.as_ptr() as usize).saturating_sub(whole.as_ptr() as usize)
}
