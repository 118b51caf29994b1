//! The state of a session, and how a text runs in it: statement by statement and command by command. Prompt and scripts
//! share it.

mod describe_queries;
mod interrupts;
pub mod live;
pub mod meta_command;
mod output_sink;
mod run_meta_command;
mod spinner;
mod stdin;

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use kalam_link::core::statements::{Piece, line_and_column, pieces};
use kalam_link::{Client, Json, SqlRequest, SqlResponse, Transport};

use crate::connection::{Folders, Target};
use crate::error::{Error, is_about_the_connection};
use crate::error_report::{Origin, render};
use crate::output::{self, Format, Paint, Rows, Style};
use crate::script_parser::{self, Danger, Step};
use crate::shell::meta_command::Command;
use crate::shell::spinner::Spinner;

pub use describe_queries::{names, quoted};
pub use interrupts::Interrupts;
pub use output_sink::{Sink, screen};

/// How often `\watch` repeats when it does not say.
const WATCH_SECONDS: f64 = 2.0;
/// Files may name files, not for ever.
const INCLUDES_MAX: usize = 16;

/// What follows a statement that failed.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnError {
    /// End with exit code 1
    Stop,
    /// Go on with the next statement, and end with exit code 1
    Continue,
}

/// A session with a server.
pub struct Shell {
    pub client: Client,
    pub target: Target,
    pub folders: Folders,
    /// Of names without one; the server's default where there is none.
    pub namespace: Option<String>,
    pub params: Vec<Json>,
    pub variables: BTreeMap<String, String>,
    pub style: Style,
    pub pager: Pager,
    pub timing: Timing,
    pub messages: Messages,
    pub caution: Caution,
    pub on_error: OnError,
    pub sink: Sink,
    /// Of standard error.
    pub paint: Paint,
    /// The last statement that ran, for `\g`, `\watch` and `\e`.
    pub last: Option<String>,
    /// What was typed before a command on a line of its own. The prompt gives it back, to go on with.
    pub unfinished: Option<String>,
    /// Files that are being read, the innermost last.
    pub includes: usize,
    /// Statements that failed, and the text went on.
    pub failures: u64,
    pub mode: Mode,
    pub interrupts: Interrupts,
}

/// Who gives the statements.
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    Shown,
    Hidden,
}

/// Counts and confirmations, on standard error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Messages {
    Shown,
    Hidden,
}

/// Whether to ask before statements that change a whole table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caution {
    Ask,
    None,
}

/// Whether the session goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    Continue,
    Quit,
}

/// Where a text comes from.
#[derive(Clone, Copy, Debug)]
pub struct Text<'a> {
    pub text: &'a str,
    /// Name of its file.
    pub file: Option<&'a str>,
}

impl Shell {
    #[must_use]
    pub fn is_prompt(&self) -> bool {
        self.mode == Mode::Prompt
    }

    /// Runs everything in a text. Errors are reported where they happen; what comes back then is [`Error::Reported`],
    /// or what ends the session whatever follows.
    ///
    /// # Errors
    ///
    /// Those two, and those of the output.
    pub async fn run(&mut self, text: Text<'_>) -> Result<Flow, Error> {
        let steps = match script_parser::steps(text.text) {
            Ok(steps) => steps,
            Err(error) => {
                self.report(
                    &error,
                    None,
                    Origin {
                        file: text.file,
                        line: 1,
                    },
                );
                return Err(Error::Reported);
            }
        };
        for step in steps {
            match Box::pin(self.step(step, text)).await {
                Ok(Flow::Continue) => {}
                Ok(Flow::Quit) => return Ok(Flow::Quit),
                Err(Error::Reported) if self.on_error == OnError::Continue => self.failures += 1,
                Err(error) => return Err(error),
            }
        }
        Ok(Flow::Continue)
    }

    async fn step(&mut self, step: Step<'_>, text: Text<'_>) -> Result<Flow, Error> {
        let (sql, start, outcome) = match step {
            Step::Sql { text: sql, start } => {
                let outcome = self.sql(sql).await.map(|()| Flow::Continue);
                (Some(sql), start, outcome)
            }
            Step::Piped {
                text: sql,
                start,
                command,
            } => (Some(sql), start, self.piped(sql, command).await),
            Step::Command(command) => {
                let start = offset(text.text, command);
                (None, start, self.command(command).await)
            }
        };
        match outcome {
            Ok(flow) => Ok(flow),
            // Whoever read the results has enough of them. What follows may do more than give results.
            Err(error) if error.is_broken_pipe() => Ok(Flow::Continue),
            Err(error @ (Error::Reported | Error::Output(_) | Error::Interrupted)) => Err(error),
            Err(error) => {
                let fatal = matches!(&error, Error::Link(link) if is_about_the_connection(link));
                // Counted for errors only: it takes a walk through the text.
                let origin = Origin {
                    file: text.file,
                    line: line_and_column(text.text, start).0,
                };
                // The server counts in the text that it got.
                let sent = sql.and_then(|sql| script_parser::substitute(sql, &self.variables).ok());
                self.report(&error, sent.as_deref().or(sql), origin);
                // A script meets the same again; at the prompt the next statement may find the server back.
                if fatal && !self.is_prompt() && self.on_error == OnError::Stop {
                    return Err(Error::ConnectionLost);
                }
                Err(Error::Reported)
            }
        }
    }

    /// A command behind a statement that has no end. Some take the statement; the others leave it alone.
    async fn piped(&mut self, sql: &str, line: &str) -> Result<Flow, Error> {
        let command = Command::parse(line);
        if command.as_ref().is_ok_and(Command::takes_statement) {
            self.last = Some(sql.to_owned());
        } else if self.is_prompt() && self.includes == 0 {
            self.unfinished = Some(sql.to_owned());
        } else {
            return Err(Error::NoEnd {
                command: line.to_owned(),
            });
        }
        Box::pin(run_meta_command::run(self, command?)).await
    }

    async fn command(&mut self, line: &str) -> Result<Flow, Error> {
        let command = Command::parse(line)?;
        Box::pin(run_meta_command::run(self, command)).await
    }

    /// Runs one statement, or one transaction, and shows what comes of it.
    ///
    /// # Errors
    ///
    /// The server's, and those of the way there and of the output.
    pub async fn sql(&mut self, sql: &str) -> Result<(), Error> {
        let sql = script_parser::substitute(sql, &self.variables)?;
        self.last = Some(sql.clone());
        if live::is_subscription(&sql) {
            return live::follow(self, &sql).await;
        }
        self.confirm(&sql).await?;
        let begun = Instant::now();
        match self.query(&sql).await {
            Ok(response) => {
                self.show(&response, begun.elapsed())?;
                if let Some(namespace) = script_parser::chosen_namespace(&sql) {
                    self.namespace = Some(namespace);
                }
                Ok(())
            }
            Err(error) => {
                if let Error::Link(kalam_link::Error::Server { completed, .. }) = &error {
                    // Output that fails is no reason to be silent about the statement that did.
                    for result in completed {
                        if self.show_result(result).is_err() {
                            break;
                        }
                    }
                }
                Err(error)
            }
        }
    }

    /// The answer to a statement, with a spinner while it takes long. Ctrl-C cancels it on the server too.
    ///
    /// # Errors
    ///
    /// [`Error::Link`], [`Error::Interrupted`].
    pub async fn query(&self, sql: &str) -> Result<SqlResponse, Error> {
        let request = SqlRequest {
            sql: sql.to_owned(),
            params: self.params_of(sql),
            namespace_id: self.namespace.clone(),
            request_id: None,
        };
        let _spinner = Spinner::start(self.messages);
        let answer = self.client.request(request, Transport::Http);
        let answer = async { answer.await.map_err(Error::from) };
        self.interrupts.end(answer).await
    }

    /// As many of the parameters as the statement uses: those of other statements are nothing to it.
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
        let Some(danger) = script_parser::danger(sql).filter(|_| self.caution == Caution::Ask)
        else {
            return Ok(());
        };
        let what = match danger {
            Danger::WholeTable => "This changes every row of the table.",
            Danger::Drop => "This drops it for good.",
        };
        let question = format!("{what} Go on? [y/N] ");
        if std::io::stdin().is_terminal() && stdin::ask_yes(&question, &self.interrupts).await? {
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
                "{:.3} ms, {:.3} ms of them on the server",
                took.as_secs_f64() * 1e3,
                response.took
            );
            self.say(&text);
        }
        Ok(())
    }

    fn show_result(&mut self, result: &kalam_link::QueryResult) -> Result<(), Error> {
        if let Some(rows) = Rows::of(result) {
            self.write_rows(rows)?;
        }
        if let Some(message) = &result.message
            && self.messages == Messages::Shown
        {
            self.say(message);
        }
        Ok(())
    }

    /// # Errors
    ///
    /// Those of the output.
    pub fn write_rows(&mut self, rows: Rows<'_>) -> Result<(), Error> {
        let mut text = Vec::new();
        output::write(rows, &self.style, &mut text).map_err(Error::Output)?;
        let counted = output::has_footer(self.style.format) && self.messages == Messages::Shown;
        let count = output::counted(rows.rows.len() as u64, "row");
        // At the prompt it stays below its rows, in a pager too.
        let is_read_with_rows = self.is_prompt() && matches!(self.sink, Sink::Stdout);
        if counted && is_read_with_rows {
            let _ = writeln!(text, "({count})");
        }
        self.sink.write(&text, self.pager)?;
        if counted && !is_read_with_rows {
            self.say(&format!("({count})"));
        }
        Ok(())
    }

    /// A line on standard error. Nobody needs to listen.
    #[allow(clippy::unused_self)] // what is said belongs to the session
    pub fn say(&self, line: &str) {
        let _ = writeln!(std::io::stderr().lock(), "{}", output::harmless(line));
    }

    pub fn report(&self, error: &Error, sql: Option<&str>, origin: Origin<'_>) {
        let text = render(error, sql, origin, self.paint);
        let _ = std::io::stderr().lock().write_all(text.as_bytes());
    }

    /// `\g`.
    async fn run_last(&mut self, target: Option<&str>) -> Result<(), Error> {
        let sql = self.last.clone().ok_or(Error::NothingToRun)?;
        let Some(target) = target else {
            return self.sql(&sql).await;
        };
        let before = std::mem::replace(&mut self.sink, Sink::to(target)?);
        let outcome = self.sql(&sql).await;
        let written = std::mem::replace(&mut self.sink, before).finish();
        outcome.and(written)
    }

    /// `\gx`.
    async fn run_last_expanded(&mut self) -> Result<(), Error> {
        let before = std::mem::replace(&mut self.style.format, Format::Expanded);
        let outcome = self.run_last(None).await;
        self.style.format = before;
        outcome
    }

    /// `\watch`: until Ctrl-C, and without a pager, which would wait for someone each time.
    async fn watch(&mut self, seconds: f64) -> Result<(), Error> {
        let before = std::mem::replace(&mut self.pager, Pager::Off);
        let outcome = self.repeat_last(seconds).await;
        self.pager = before;
        outcome
    }

    async fn repeat_last(&mut self, seconds: f64) -> Result<(), Error> {
        let pause = Duration::try_from_secs_f64(seconds.max(0.1)).map_err(|_| Error::Command {
            message: format!("{seconds} is no number of seconds"),
        })?;
        let sql = self.last.clone().ok_or(Error::NothingToRun)?;
        loop {
            let now = chrono::Local::now().format("%Y-%m-%d %H:%M:%S");
            self.say(&format!("{now} (every {seconds} s)"));
            self.sql(&sql).await?;
            let pause = async {
                tokio::time::sleep(pause).await;
                Ok(())
            };
            self.interrupts.end(pause).await?;
        }
    }

    /// Runs a file, or standard input for `-`.
    ///
    /// # Errors
    ///
    /// As [`run`](Self::run), and a file that cannot be read.
    pub async fn run_file(&mut self, path: &std::path::Path) -> Result<Flow, Error> {
        let read = |source| Error::Read {
            path: path.to_owned(),
            source,
        };
        let bytes = if path.as_os_str() == "-" {
            stdin::read_all(&self.interrupts).await?
        } else {
            std::fs::read(path).map_err(read)?
        };
        let text = String::from_utf8(bytes).map_err(|_| Error::NotText {
            path: path.to_owned(),
        })?;
        if self.includes >= INCLUDES_MAX {
            return Err(Error::Command {
                message: format!("files include each other more than {INCLUDES_MAX} deep"),
            });
        }
        self.includes += 1;
        let name = path.display().to_string();
        let text = Text {
            // Editors of other systems begin a text with a mark that says how it is written.
            text: text.strip_prefix('\u{feff}').unwrap_or(&text),
            file: (name != "-").then_some(&name),
        };
        let outcome = Box::pin(self.run(text)).await;
        self.includes -= 1;
        outcome
    }
}

/// Bytes before `part`, which is a part of `whole`.
fn offset(whole: &str, part: &str) -> usize {
    (part.as_ptr() as usize).saturating_sub(whole.as_ptr() as usize)
}
