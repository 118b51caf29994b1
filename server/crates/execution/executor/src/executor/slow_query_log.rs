//! Times statements for their totals, and logs those that take longer than a threshold, without their literals and parameter
//! values.
//!
//! A fast statement from the cache only reads the clock and adds to its totals.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Poll, ready};
use std::time::{Duration, Instant};

use arrow::record_batch::RecordBatch;
use futures::stream::{self, BoxStream, StreamExt as _};
use kalam_engine::Engine;
use kalam_engine::statement_log::{LogEntry, NOT_PARSED, Operation, SQL_BYTES_MAX, truncated_sql};
use kalam_link_core::ErrorCode;
use kalam_model::{ServerError, UserId};
use kalam_query::prepared::statement_cache::{Prepared, Script};
use kalam_query::request::statement_env::FallbackNote;
use kalam_sql::statement::Statement;
use kalam_sql::{QuotedNames, redact_literals};

/// The slow-query log of a server. Clones share the count.
#[derive(Clone)]
pub(super) struct SlowQueryLog {
    engine: Arc<Engine>,
    logged: Arc<AtomicU64>,
}

impl SlowQueryLog {
    pub fn new(engine: &Arc<Engine>, threshold_ms: u64) -> Self {
        if threshold_ms > 0 {
            let threshold = Duration::from_millis(threshold_ms);
            engine.statement_log().set_slow_threshold(threshold);
        }
        Self {
            engine: Arc::clone(engine),
            logged: Arc::default(),
        }
    }

    pub fn logged(&self) -> u64 {
        self.logged.load(Ordering::Relaxed)
    }

    /// Starts to time a request, beginning with its parsing.
    pub fn start<'a>(
        &'a self,
        user: &'a UserId,
        request_id: Option<&'a str>,
        sql: &'a str,
        fallback_note: &'a FallbackNote,
    ) -> StatementTimer<'a> {
        StatementTimer {
            request: RequestFacts {
                log: Cow::Borrowed(self),
                user: Cow::Borrowed(user),
                request_id: request_id.map(Cow::Borrowed),
                sql: Cow::Borrowed(sql),
            },
            fallback_note: Some(fallback_note),
            fallback_reason: None,
            current: None,
            is_running: true,
            took: Duration::ZERO,
            resumed_at: Some(Instant::now()),
            rows: 0,
        }
    }
}

/// The facts that the log entries of one request have in common.
struct RequestFacts<'a> {
    log: Cow<'a, SlowQueryLog>,
    user: Cow<'a, UserId>,
    request_id: Option<Cow<'a, str>>,
    sql: Cow<'a, str>,
}

/// The way in which a statement ended.
#[derive(Clone, Copy)]
enum Ending {
    Success,
    Failure(ErrorCode),
    /// The client disconnected.
    Cancelled,
}

/// Times the statements of one request in turn. Dropping it during a statement ends that statement as cancelled.
pub(super) struct StatementTimer<'a> {
    request: RequestFacts<'a>,
    /// `None` for a streamed result, whose query has already been started.
    fallback_note: Option<&'a FallbackNote>,
    fallback_reason: Option<String>,
    /// The parsed request and the position of the current statement. `None` during parsing.
    current: Option<(Arc<Script>, usize)>,
    is_running: bool,
    /// The duration of the current statement up to its last pause.
    took: Duration,
    /// `None` while a streamed result waits for its reader.
    resumed_at: Option<Instant>,
    rows: u64,
}

impl<'a> StatementTimer<'a> {
    /// Returns the place in which a statement notes why it has needed the planner.
    pub const fn fallback_note(&self) -> Option<&'a FallbackNote> {
        self.fallback_note
    }

    /// Begins the statement or transaction at `index`.
    pub fn begin(&mut self, script: &Arc<Script>, index: usize) {
        self.current = Some((Arc::clone(script), index));
        self.is_running = true;
        self.resumed_at.get_or_insert_with(Instant::now);
    }

    /// Ends the current statement, which returned or changed `rows` more rows.
    pub fn succeed(&mut self, rows: u64) {
        self.rows += rows;
        self.pause();
        if self.is_running
            && let Some((script, index)) = &self.current
        {
            let request = &self.request;
            script.count_call(
                *index,
                (&*request.log.engine, &*request.sql),
                self.took,
                self.rows,
            );
        }
        self.end(Ending::Success);
    }

    /// Ends statements that have committed together, each with its text and its number of rows. They share the time equally.
    pub fn succeed_together<'s>(
        &mut self,
        statements: impl ExactSizeIterator<Item = (&'s Script, &'s str, u64)>,
    ) {
        self.pause();
        let share = self.took / u32::try_from(statements.len().max(1)).unwrap_or(u32::MAX);
        for (script, sql, rows) in statements {
            script.count_call(0, (&*self.request.log.engine, sql), share, rows);
            self.rows += rows;
        }
        self.end(Ending::Success);
    }

    pub fn fail(&mut self, code: ErrorCode) {
        self.end(Ending::Failure(code));
    }

    fn pause(&mut self) {
        if let Some(resumed_at) = self.resumed_at.take() {
            self.took += resumed_at.elapsed();
        }
    }

    fn take_note(&mut self) {
        if let Some(note) = self.fallback_note {
            self.fallback_reason = note.lock().take();
        }
    }

    fn end(&mut self, ending: Ending) {
        self.pause();
        self.take_note();
        if self.is_running && self.request.log.engine.statement_log().is_slow(self.took) {
            self.log(ending);
        }
        self.is_running = false;
        self.took = Duration::ZERO;
        self.rows = 0;
    }

    /// Returns the current statement or transaction, which is empty during parsing.
    pub fn statements(&self) -> &[Prepared] {
        match &self.current {
            Some((script, index)) => script.unit(*index),
            None => &[],
        }
    }

    #[cold]
    fn log(&self, ending: Ending) {
        let statements = self.statements();
        if matches!(statements, [only] if only.parsed.statement.properties().is_long_poll) {
            return;
        }
        let request = &self.request;
        let names = match ending {
            Ending::Failure(code) if !has_resolved_names(code) => Names::Hidden,
            Ending::Success => Names::Shown(QuotedNames::Shown),
            _ => Names::Shown(QuotedNames::Hidden),
        };
        let sql = logged_text(&request.sql, statements, names);
        request.log.logged.fetch_add(1, Ordering::Relaxed);
        let result = match ending {
            Ending::Success => "OK",
            Ending::Failure(code) => code.as_str(),
            Ending::Cancelled => "CANCELLED",
        };
        tracing::warn!(
            user = request.user.as_str(),
            duration_ms = u64::try_from(self.took.as_millis()).unwrap_or(u64::MAX),
            rows = self.rows,
            result,
            request_id = request.request_id.as_deref(),
            fallback_reason = self.fallback_reason.as_deref(),
            sql = sql.as_str(),
            "slow query"
        );
        request.log.engine.statement_log().push(LogEntry {
            sql: Some(sql),
            code: (!matches!(ending, Ending::Success)).then(|| result.to_owned()),
            request_id: request.request_id.as_deref().map(str::to_owned),
            slow: Some(self.took),
            ..LogEntry::new(Operation::Statement, Some(&*request.user))
        });
    }

    /// Continues to time a streamed result. Like the statement timeout, it excludes the time that the reader takes.
    pub fn time_stream(
        mut self,
        mut batches: BoxStream<'static, Result<RecordBatch, ServerError>>,
    ) -> BoxStream<'static, Result<RecordBatch, ServerError>> {
        let mut timer = self.detach();
        Box::pin(stream::poll_fn(move |context| {
            timer.resumed_at.get_or_insert_with(Instant::now);
            let next = ready!(batches.poll_next_unpin(context));
            timer.pause();
            match &next {
                Some(Ok(batch)) => timer.rows += batch.num_rows() as u64,
                Some(Err(error)) => timer.fail(error.code),
                None => timer.succeed(0),
            }
            Poll::Ready(next)
        }))
    }

    /// Moves the current statement to a timer that outlives the request's body.
    fn detach(&mut self) -> StatementTimer<'static> {
        self.take_note();
        let request = &self.request;
        StatementTimer {
            request: RequestFacts {
                log: Cow::Owned(request.log.clone().into_owned()),
                user: Cow::Owned(request.user.clone().into_owned()),
                request_id: (request.request_id.as_deref()).map(|id| id.to_owned().into()),
                sql: request.sql.to_string().into(),
            },
            fallback_note: None,
            fallback_reason: self.fallback_reason.take(),
            current: self.current.take(),
            is_running: std::mem::take(&mut self.is_running),
            took: self.took,
            resumed_at: self.resumed_at,
            rows: self.rows,
        }
    }
}

impl Drop for StatementTimer<'_> {
    fn drop(&mut self) {
        self.end(Ending::Cancelled);
    }
}

/// Whether a logged statement has its names, or only its first keyword.
#[derive(Clone, Copy)]
pub(super) enum Names {
    Shown(QuotedNames),
    Hidden,
}

/// Returns the text of statements without their literals.
pub(super) fn logged_text(sql: &str, statements: &[Prepared], names: Names) -> String {
    let quoted = match names {
        Names::Shown(quoted) => quoted,
        Names::Hidden => QuotedNames::Hidden,
    };
    let mut text = String::new();
    for one in statements {
        if text.len() > SQL_BYTES_MAX {
            break;
        }
        if !text.is_empty() {
            text.push_str("; ");
        }
        let written = &sql[one.parsed.range.clone()];
        let redacted = redact_literals(written, tokens_shown(&one.parsed.statement, names), quoted);
        text.push_str(redacted.as_deref().unwrap_or(NOT_PARSED));
    }
    truncated_sql(if text.is_empty() { NOT_PARSED } else { &text })
}

/// Returns how many tokens of a statement may be logged.
fn tokens_shown(statement: &Statement, names: Names) -> usize {
    match names {
        _ if statement.properties().has_secrets => 2,
        Names::Hidden => 1,
        Names::Shown(_) => usize::MAX,
    }
}

/// Returns whether a statement that failed with `code` got past name resolution. Until then, a name may be a string
/// that has the wrong quotes, as in `WHERE token = "secret"`.
const fn has_resolved_names(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::StatementTimeout
            | ErrorCode::ResultTooLarge
            | ErrorCode::StatementTooLarge
            | ErrorCode::SqlExecutionError
            | ErrorCode::ConstraintViolation
            | ErrorCode::Conflict
            | ErrorCode::DiskFull
            | ErrorCode::StorageUnavailable
    )
}
