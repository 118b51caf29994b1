//! Applies one step. The fence, the step and its record are one request, so that the server finishes all three even if
//! the runner is suspended.

use kalam_link::core::diagnostics::Position;
use kalam_link::{ErrorCode, QueryResult, ServerError, SqlRequest, Transport};

use super::files::Migration;
use super::history::History;
use super::lock::Lock;
use super::steps::{Step, StepKind};
use crate::error::Error;
use crate::script_parser::{do_block, needs_request_id};

/// The number of statements before a standalone step in its request: the fence and the claim.
const BEFORE_STANDALONE: usize = 2;

/// One step of a migration, and the statements that record it.
pub struct StepRequest<'a> {
    pub history: &'a History<'a>,
    pub lock: &'a Lock<'a>,
    pub migration: &'a Migration,
    /// The step's 1-based position in the file.
    pub number: usize,
    pub step: &'a Step,
}

/// The outcome of a step's request.
pub enum StepOutcome {
    /// The step was applied. These are the messages of the results that have notices.
    Applied(Vec<String>),
    /// Another runner has taken the lock or applied the step.
    Overtaken,
    /// The step failed and had no effect.
    Failed(Error),
    /// The step may have taken effect.
    Unknown(Error),
}

impl StepRequest<'_> {
    pub async fn send(&self) -> Result<StepOutcome, Error> {
        let request = SqlRequest {
            sql: self.sql(),
            params: None,
            namespace_id: self.step.namespace.clone(),
            request_id: needs_request_id(&self.step.sql)
                .then(|| self.history.client.new_request_id()),
        };
        let response = self.history.client.request(request, Transport::Http);
        let (error, completed) = match response.await {
            Ok(response) => {
                let messages = (response.results.into_iter())
                    .filter_map(|result| result.message.filter(|_| !result.notices.is_empty()));
                return Ok(StepOutcome::Applied(messages.collect()));
            }
            Err(kalam_link::Error::Server { error, completed }) => (error, completed),
            Err(error) => return Ok(StepOutcome::Unknown(error.into())),
        };
        let is_claimed =
            self.step.kind == StepKind::Standalone && completed.len() >= BEFORE_STANDALONE;
        // The error of a DO block does not say whether any of its statements has committed.
        let is_partial = is_claimed && do_block::has_ddl(&self.step.sql);
        if is_partial
            || may_have_taken_effect(&error)
            || (is_claimed && completed.len() > BEFORE_STANDALONE)
        {
            return Ok(StepOutcome::Unknown(in_step(error)));
        }
        if is_claimed {
            let sql = format!("DELETE FROM {} WHERE {}", self.table(), self.own_row());
            self.history.client.query(sql, &[]).await?;
        } else if is_fenced(&error, &completed) || self.is_recorded().await? {
            return Ok(StepOutcome::Overtaken);
        }
        Ok(StepOutcome::Failed(in_step(error)))
    }

    /// Returns the statement that records the step as applied.
    pub fn record(&self) -> String {
        self.insert("NOW()")
    }

    /// Returns the request's SQL. The step starts on line 2, which `in_step` relies on.
    fn sql(&self) -> String {
        let (fence, sql, record) = (self.lock.fence(), &self.step.sql, self.record());
        match self.step.kind {
            StepKind::Transactional => format!("{fence}; BEGIN;\n{sql};\n{record}; COMMIT"),
            StepKind::Committed { commit_at } => {
                let (body, commit) = sql.split_at(commit_at);
                format!("{fence};\n{body}{record}; {commit}")
            }
            StepKind::RolledBack => format!("{fence};\n{sql};\n{record}"),
            StepKind::Standalone => format!(
                "{fence}; {};\n{sql};\nUPDATE {} SET applied_at = NOW() WHERE {}",
                self.insert("NULL"),
                self.table(),
                self.own_row()
            ),
        }
    }

    fn insert(&self, applied_at: &str) -> String {
        format!(
            "INSERT INTO {} (version, number, checksum, runner, applied_at) VALUES ({}, {}, '{}', '{}', {applied_at})",
            self.table(),
            self.migration.version,
            self.number,
            self.step.checksum,
            self.lock.runner
        )
    }

    async fn is_recorded(&self) -> Result<bool, Error> {
        let sql = format!("SELECT runner FROM {} WHERE {}", self.table(), self.key());
        Ok(!self.history.rows::<(String,)>(&sql).await?.is_empty())
    }

    fn table(&self) -> String {
        format!("{}.statements", self.history.namespace)
    }

    fn key(&self) -> String {
        let (version, number) = (self.migration.version, self.number);
        format!("version = {version} AND number = {number}")
    }

    fn own_row(&self) -> String {
        format!("{} AND runner = '{}'", self.key(), self.lock.runner)
    }
}

/// Returns whether a request failed at its first statement, the fence, because another runner has the lock.
pub fn is_fenced(error: &ServerError, completed: &[QueryResult]) -> bool {
    completed.is_empty() && error.code.as_str() == "CONSTRAINT_VIOLATION"
}

/// Returns whether a statement can take effect despite this error. An index build, for example, outlives its timeout.
fn may_have_taken_effect(error: &ServerError) -> bool {
    match error.code.as_str() {
        "STATEMENT_TIMEOUT" => true,
        _ if error.details.as_deref() == Some("JOB_STARTED") => true,
        "UNSUPPORTED" => false,
        _ => error.code.http_status() >= 500,
    }
}

/// Makes an error refer to the step instead of the request: without a statement number, and with the step's own lines.
fn in_step(mut error: ServerError) -> Error {
    error.message = error.fields.reason.take().unwrap_or(error.message);
    if error.code == ErrorCode::BatchParseError {
        error.code = ErrorCode::InvalidSql;
    }
    if let Some(Position { line, column }) = &mut error.fields.position {
        *line = line.saturating_sub(1).max(1);
        error.message += &format!(" at line {line}, column {column}");
    }
    let completed = Vec::new();
    Error::Link(kalam_link::Error::Server { error, completed }).located()
}
