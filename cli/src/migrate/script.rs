//! Sends the steps of migrations together with the runner's own statements, and traces results and errors back to the files.

use kalam_link::core::diagnostics::Position;
use kalam_link::core::quote;
use kalam_link::core::statements::split;
use kalam_link::{Client, ErrorCode, QueryResult, SqlRequest, Transport};

use super::MigrateError;
use super::files::Migration;
use super::steps::Step;
use crate::error::Error;
use crate::format_error::{Origin, render};
use crate::output::ColorMode;
use crate::script_parser::{TransactionEnd, chosen_namespace, transaction_end};

const DEFAULT_NAMESPACE: &str = "default";
/// The server's limit for one request.
const STATEMENTS_MAX: usize = 1_000;
/// A quarter of the server's default limit for a WebSocket message, which leaves room for JSON escapes.
const MESSAGE_BYTES: usize = 256 * 1024;

/// The statements of one transaction, or of a step that runs outside a transaction.
pub struct Script<'a> {
    statements: Vec<Statement<'a>>,
    /// The namespace in which the next statement runs.
    namespace: String,
    request_id: Option<String>,
}

/// One statement of a script.
pub struct Statement<'a> {
    pub sql: String,
    pub namespace: String,
    /// It has no file if the runner has added the statement.
    pub origin: Origin<'a>,
}

/// A failed request, and the statements that it had.
pub struct Failure<'a> {
    pub error: kalam_link::Error,
    sent: &'a [Statement<'a>],
}

impl<'a> Script<'a> {
    /// Starts a script with `BEGIN MIGRATION`. The caller pushes its COMMIT or ROLLBACK.
    pub fn transaction() -> Self {
        let mut script = Self::new(None);
        script.push("BEGIN MIGRATION");
        script
    }

    pub fn new(request_id: Option<String>) -> Self {
        Self {
            statements: Vec::new(),
            namespace: DEFAULT_NAMESPACE.to_owned(),
            request_id,
        }
    }

    /// Adds one of the runner's own statements.
    pub fn push(&mut self, sql: impl Into<String>) {
        self.push_from(sql.into(), Origin::NONE);
    }

    /// Adds the statements of a step. In a transaction, the step's own COMMIT or ROLLBACK must not end that transaction.
    pub fn push_step(&mut self, migration: &'a Migration, step: &Step) -> Result<(), MigrateError> {
        if transaction_end(&step.sql).is_some() {
            let place = migration.place(step);
            return Err(MigrateError::NoBegin { place });
        }
        let namespace = step.namespace.as_deref().unwrap_or(DEFAULT_NAMESPACE);
        if namespace != self.namespace {
            self.push(format!("USE {}", quote::identifier(namespace)));
        }
        let statements = Vec::from_iter(split(&step.sql));
        let (inner, end) = match statements.as_slice() {
            [_, inner @ .., last] if !step.runs_alone => (inner, transaction_end(last.text)),
            all => (all, None),
        };
        let is_rolled_back = end == Some(TransactionEnd::Rollback);
        if is_rolled_back {
            self.push("SAVEPOINT kalam_block");
        }
        let (file, mut line, mut counted) = (Some(migration.path.as_str()), step.line, 0);
        for statement in inner {
            line += line_breaks(&step.sql[counted..statement.start]);
            counted = statement.start;
            self.push_from(statement.text.to_owned(), Origin { file, line });
        }
        if is_rolled_back {
            self.push("ROLLBACK TO kalam_block");
            self.push("RELEASE kalam_block");
        }
        Ok(())
    }

    /// Runs the script, and returns the statements of the files with their results.
    pub async fn send(
        &self,
        client: &Client,
    ) -> Result<Vec<(&Statement<'_>, QueryResult)>, Box<Failure<'_>>> {
        let all = self.statements.as_slice();
        // The server finishes a single request by itself, so a slow runner does not prolong its locks.
        let results = if all.len() <= STATEMENTS_MAX {
            let mut request = request(all);
            request.request_id.clone_from(&self.request_id);
            let response = client.request(request, Transport::Http).await;
            response.map_err(|error| Failure::new(error, all))?.results
        } else {
            send_in_messages(client, all).await?
        };
        let results = all.iter().zip(results);
        Ok(results
            .filter(|(one, _)| one.origin.file.is_some())
            .collect())
    }

    fn push_from(&mut self, sql: String, origin: Origin<'a>) {
        let namespace = self.namespace.clone();
        if let Some(chosen) = chosen_namespace(&sql) {
            self.namespace = chosen;
        }
        self.statements.push(Statement {
            sql,
            namespace,
            origin,
        });
    }
}

impl Statement<'_> {
    /// Returns the statement's location as `file:line`.
    pub fn place(&self) -> String {
        let Origin { file, line } = self.origin;
        format!("{}:{line}", file.unwrap_or_default())
    }
}

impl<'a> Failure<'a> {
    fn new(error: kalam_link::Error, sent: &'a [Statement<'a>]) -> Box<Self> {
        Box::new(Self { error, sent })
    }

    /// Formats the error with the location in its file, instead of the statement number and position in the request.
    pub fn render(self, colors: ColorMode) -> String {
        let kalam_link::Error::Server { mut error, .. } = self.error else {
            return render(&Error::Link(self.error), None, Origin::NONE, colors);
        };
        let number = error.fields.statement;
        let number = number.or((self.sent.len() == 1).then_some(1));
        let up_to_failed = number.and_then(|number| self.sent.get(..number));
        let failed = up_to_failed.and_then(|statements| statements.split_last());
        error.message = error.fields.reason.take().unwrap_or(error.message);
        if error.code == ErrorCode::BatchParseError {
            error.code = ErrorCode::InvalidSql;
        }
        if let Some((_, earlier)) = failed
            && let Some(Position { line, column }) = &mut error.fields.position
        {
            let lines: u64 = earlier.iter().map(|one| line_breaks(&one.sql) + 1).sum();
            *line = line.saturating_sub(lines).max(1);
            error.message += &format!(" at line {line}, column {column}");
        }
        let completed = Vec::new();
        let error = Error::Link(kalam_link::Error::Server { error, completed }).located();
        match failed {
            Some((failed, _)) => render(&error, Some(failed.sql.as_str()), failed.origin, colors),
            None => render(&error, None, Origin::NONE, colors),
        }
    }
}

/// Runs a transaction that is too long for one request on a WebSocket.
async fn send_in_messages<'a>(
    client: &Client,
    statements: &'a [Statement<'a>],
) -> Result<Vec<QueryResult>, Box<Failure<'a>>> {
    let (begin, mut rest) = statements.split_at(1);
    let started = client.begin_with_request(request(begin)).await;
    let (transaction, response) = started.map_err(|error| Failure::new(error, begin))?;
    let mut results = response.results;
    while !rest.is_empty() {
        let mut bytes = 0;
        let fitting = rest.iter().take(STATEMENTS_MAX).take_while(|one| {
            bytes += one.sql.len();
            bytes <= MESSAGE_BYTES
        });
        let (message, later) = rest.split_at(fitting.count().max(1));
        let response = transaction.request(request(message)).await;
        let response = response.map_err(|error| Failure::new(error, message))?;
        results.extend(response.results);
        rest = later;
    }
    Ok(results)
}

/// Starts each statement on a new line, which `Failure::render` relies on.
fn request(statements: &[Statement<'_>]) -> SqlRequest {
    SqlRequest {
        sql: Vec::from_iter(statements.iter().map(|one| one.sql.as_str())).join(";\n"),
        namespace_id: statements.first().map(|one| one.namespace.clone()),
        ..SqlRequest::default()
    }
}

fn line_breaks(text: &str) -> u64 {
    text.matches('\n').count() as u64
}
