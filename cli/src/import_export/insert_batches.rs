//! Sends rows to the server in batches, with one INSERT per batch and several in flight.
//!
//! Each batch has its own request id, which makes retries idempotent. A rejected batch is split in half repeatedly
//! until the offending rows are isolated.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kalam_link::core::quote;
use kalam_link::{Client, Error as LinkError, ErrorCode, Field, SqlRequest, Transport};
use tokio::sync::mpsc;

use super::arrow_batches;
use super::error::Error;
use super::ordered_rows::OrderedRows;
use super::progress_tracker::{BatchOutcome, Progress, RejectedRow};
use super::row_source::{Row, RowSource};
use super::state_file::ImportState;
use super::target_columns::Params;
use super::target_table::{OnConflict, TargetTable};

/// The server's limit on parameters per statement.
const PARAMETERS_MAX: usize = 65_535;
// Leaves room for JSON overhead within the 10 MB request limit and the 16 MB command limit.
const BATCH_BYTES_MAX: usize = 4 << 20;
// With exponential backoff this adds up to about half a minute, after which the user should investigate.
const ATTEMPTS_MAX: u32 = 9;
const DELAY_FIRST: Duration = Duration::from_millis(100);

/// The rows of one INSERT statement.
pub struct Batch {
    pub number: u64,
    pub columns: Vec<Field>,
    pub rows: Vec<ReadyRow>,
    /// The rows in this range of the input that could not be converted.
    pub rejected: Vec<RejectedRow>,
    pub last_line: u64,
}

/// A converted row, with its line number and original text for error reports.
pub struct ReadyRow {
    pub line: u64,
    pub params: Params,
    pub input: String,
}

/// Splits the input into batches until it ends or the receiver is dropped. Splitting is deterministic, so the batches
/// that `state` records as done can be skipped.
pub fn split_into_batches(
    source: &mut RowSource,
    state: &ImportState,
    sender: &mpsc::Sender<Batch>,
) -> Result<(), Error> {
    let mut rows = OrderedRows::new(state.self_references.clone());
    let (mut number, mut group) = (0, Vec::<Row>::new());
    let mut is_at_end = false;
    loop {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while !is_at_end {
            if group.is_empty() {
                group = rows.next_group(source)?.unwrap_or_default();
                is_at_end = group.is_empty();
            }
            // JSON objects can introduce more columns than the plan has.
            let fitting = rows_that_fit(source.columns.filled().len());
            // A cycle is split only if no statement can hold it.
            if group.len() > 1 && !batch.is_empty() && batch.len() + group.len() > fitting {
                break;
            }
            for row in group.drain(..group.len().min(fitting)) {
                bytes += row.input.len();
                batch.push(row);
            }
            if batch.len() >= state.plan.batch_rows.min(fitting) || bytes >= BATCH_BYTES_MAX {
                break;
            }
        }
        if batch.is_empty() {
            return Ok(());
        }
        let ready = build_batch(number, source.fields(), batch, rows.last_line);
        if number + 1 == state.batches && ready.last_line != state.last_line {
            return Err(Error::BatchMismatch {
                line: state.last_line,
            });
        }
        if number >= state.batches && sender.blocking_send(ready).is_err() {
            return Ok(());
        }
        number += 1;
    }
}

pub fn rows_that_fit(columns: usize) -> usize {
    PARAMETERS_MAX / columns.max(1)
}

fn build_batch(number: u64, columns: Vec<Field>, all: Vec<Row>, last_line: u64) -> Batch {
    let mut rows = Vec::with_capacity(all.len());
    let mut rejected = Vec::new();
    for Row {
        line,
        params,
        input,
    } in all
    {
        match params {
            Ok(None) => {}
            Ok(Some(params)) => rows.push(ReadyRow {
                line,
                params,
                input,
            }),
            Err(reason) => rejected.push(RejectedRow {
                line,
                reason: reason.to_string(),
                input,
            }),
        }
    }
    Batch {
        number,
        columns,
        rows,
        rejected,
        last_line,
    }
}

/// Sends batches, retrying and splitting them as needed.
pub struct BatchWriter {
    pub client: Client,
    pub table: TargetTable,
    pub on_conflict: OnConflict,
    /// Whether the server may have expired the request ids of the run being resumed.
    pub request_ids_expired: bool,
    pub progress: Arc<Mutex<Progress>>,
}

/// A batch, or one part of a rejected batch.
struct BatchPart<'a> {
    id: String,
    rows: &'a [ReadyRow],
}

/// One INSERT, in the form in which it is sent.
#[derive(Clone)]
enum InsertRequest {
    Sql(SqlRequest),
    Arrow(Vec<u8>),
}

/// The server's verdict on one INSERT.
enum InsertOutcome {
    /// The number of rows written.
    Written(u64),
    Rejected(String, ErrorCode),
}

impl BatchWriter {
    pub async fn write(&self, batch: Batch) -> Result<(u64, BatchOutcome), Error> {
        self.progress().unrecorded += 1;
        let mut written = BatchOutcome {
            last_line: batch.last_line,
            rejected: batch.rejected,
            ..BatchOutcome::default()
        };
        let mut parts = vec![BatchPart {
            id: batch.number.to_string(),
            rows: &batch.rows,
        }];
        while let Some(part) = parts.pop() {
            if part.rows.is_empty() {
                continue;
            }
            let is_halved = self.progress().state.halved.contains(&part.id);
            if !is_halved {
                match (self.send(&batch.columns, &part).await?, part.rows) {
                    (InsertOutcome::Written(rows), all) => {
                        written.rows += rows;
                        written.skipped += (all.len() as u64).saturating_sub(rows);
                        continue;
                    }
                    (InsertOutcome::Rejected(reason, code), [row]) => {
                        if self.row_exists(&batch.columns, row, code).await? {
                            written.skipped += 1;
                        } else {
                            written.rejected.push(RejectedRow {
                                line: row.line,
                                reason,
                                input: row.input.clone(),
                            });
                        }
                        continue;
                    }
                    (InsertOutcome::Rejected(..), _) => self.progress().halve(&part.id)?,
                }
            }
            let (first, second) = part.rows.split_at(part.rows.len() / 2);
            let id = &part.id;
            // Process the first half first, so that the earlier of two rows with the same key is kept.
            parts.push(BatchPart {
                id: format!("{id}.1"),
                rows: second,
            });
            parts.push(BatchPart {
                id: format!("{id}.0"),
                rows: first,
            });
        }
        written
            .rejected
            .sort_by_key(|rejected_row| rejected_row.line);
        Ok((batch.number, written))
    }

    pub fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends one INSERT, retrying transient errors until the server accepts or rejects the rows.
    async fn send(&self, columns: &[Field], part: &BatchPart<'_>) -> Result<InsertOutcome, Error> {
        let request_id = format!("{}-{}", self.progress().state.import_id, part.id);
        let request = self.request(columns, part.rows, &request_id)?;
        let mut delay = DELAY_FIRST;
        let mut attempt = 1;
        loop {
            self.progress().possible_writes += 1;
            let answer = match request.clone() {
                InsertRequest::Sql(request) => self.client.request(request, Transport::Http).await,
                InsertRequest::Arrow(stream) => {
                    let (namespace, name) = self.table.names();
                    let insert = self.client.insert_arrow(namespace, name);
                    insert.request_id(&request_id).send(stream).await
                }
            };
            let error = match answer {
                Ok(response) => {
                    let rows = response
                        .results
                        .first()
                        .map_or(0, |result| result.row_count);
                    self.progress().possible_writes -= u64::from(rows == 0);
                    return Ok(InsertOutcome::Written(rows));
                }
                Err(error) => error,
            };
            self.progress().possible_writes -= u64::from(has_written_nothing(&error));
            match classify_failure(&error) {
                FailureKind::InvalidRows(code) => {
                    return Ok(InsertOutcome::Rejected(reason(&error), code));
                }
                FailureKind::Transient if attempt < ATTEMPTS_MAX => {
                    tokio::time::sleep(delay).await;
                    delay *= 2;
                    attempt += 1;
                }
                FailureKind::Transient | FailureKind::Fatal => return Err(error.into()),
            }
        }
    }

    fn request(
        &self,
        columns: &[Field],
        rows: &[ReadyRow],
        id: &str,
    ) -> Result<InsertRequest, Error> {
        let rows = Vec::from_iter(rows.iter().map(|row| &row.params));
        let sends_arrow = self.progress().state.sends_arrow;
        if sends_arrow && let Some(stream) = arrow_batches::encode(columns, &rows) {
            return Ok(InsertRequest::Arrow(stream));
        }
        let conflict_clause = self.table.conflict_clause(columns, self.on_conflict)?;
        let params = rows.iter().flat_map(|row| row.iter().flatten().cloned());
        Ok(InsertRequest::Sql(SqlRequest {
            sql: self
                .table
                .insert(columns, rows.iter().copied(), &conflict_clause),
            params: Some(params.collect()),
            namespace_id: None,
            request_id: Some(id.to_owned()),
        }))
    }

    /// Returns whether a row with a duplicate key was written by the run being resumed. This lookup is only needed once
    /// the server has expired that run's request ids.
    async fn row_exists(
        &self,
        columns: &[Field],
        row: &ReadyRow,
        code: ErrorCode,
    ) -> Result<bool, Error> {
        if !self.request_ids_expired || code != ErrorCode::ConstraintViolation {
            return Ok(false);
        }
        let mut params = Vec::new();
        let mut conditions = Vec::new();
        for key in self.table.key() {
            let mut pairs = columns.iter().zip(&row.params);
            let Some((_, Some(param))) = pairs.find(|(field, _)| field.name == key.name) else {
                return Ok(false);
            };
            params.push(param.clone());
            conditions.push(format!(
                "{} = ${}",
                quote::identifier(&key.name),
                params.len()
            ));
        }
        if params.is_empty() {
            return Ok(false);
        }
        let sql = format!(
            "SELECT 1 FROM {} WHERE {}",
            self.table.name,
            conditions.join(" AND ")
        );
        let response = self.client.query(sql, &params).await?;
        Ok(response
            .results
            .first()
            .is_some_and(|result| result.row_count > 0))
    }
}

fn reason(error: &LinkError) -> String {
    match error.code() {
        Some(code) => format!("{code}: {error}"),
        None => error.to_string(),
    }
}

/// Returns whether a failed request certainly wrote nothing. A request that timed out or got no response may have been
/// executed.
fn has_written_nothing(error: &LinkError) -> bool {
    match classify_failure(error) {
        FailureKind::InvalidRows(_) => true,
        FailureKind::Transient => false,
        FailureKind::Fatal => {
            matches!(error, LinkError::Server { error, .. } if error.code.http_status() < 500)
        }
    }
}

/// The meaning of a failed request for its rows.
enum FailureKind {
    /// At least one row is invalid.
    InvalidRows(ErrorCode),
    /// The error is transient, so the request can be retried.
    Transient,
    Fatal,
}

fn classify_failure(error: &LinkError) -> FailureKind {
    match error {
        LinkError::Server { error, .. } => match error.code {
            code @ (ErrorCode::ConstraintViolation
            | ErrorCode::InvalidInput
            | ErrorCode::InvalidParameter
            | ErrorCode::SqlExecutionError
            | ErrorCode::StatementTooLarge
            | ErrorCode::BodyTooLarge) => FailureKind::InvalidRows(code),
            ErrorCode::Conflict | ErrorCode::RateLimitExceeded | ErrorCode::StatementTimeout => {
                FailureKind::Transient
            }
            code if code.http_status() == 503 => FailureKind::Transient,
            _ => FailureKind::Fatal,
        },
        LinkError::Unreachable { .. } | LinkError::Timeout { .. } => FailureKind::Transient,
        _ => FailureKind::Fatal,
    }
}
