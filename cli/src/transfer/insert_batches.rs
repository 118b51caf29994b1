//! Sends rows to the server in batches, with one INSERT per batch and several in flight.
//!
//! Each batch has its own request id, which makes retries idempotent. A rejected batch is split in half repeatedly
//! until the offending rows are isolated.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kalam_link::{Client, Error as LinkError, ErrorCode, Field, SqlRequest, Transport};
use tokio::sync::mpsc;

use super::error::Error;
use super::progress::{Progress, Refused, Written};
use super::row_source::{Params, Row, Source};
use super::state_file::State;
use super::target_table::{OnConflict, Table, quoted};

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
    pub refused: Vec<Refused>,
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
pub fn cut(source: &mut Source, state: &State, sender: &mpsc::Sender<Batch>) -> Result<(), Error> {
    let mut number = 0;
    let mut batch = Vec::new();
    let mut bytes = 0;
    loop {
        let row = source.next()?;
        let ended = row.is_none();
        if let Some(row) = row {
            bytes += row.input.len();
            batch.push(row);
        }
        // JSON objects can introduce more columns than the plan has.
        let rows_max = state
            .plan
            .batch_rows
            .min(rows_that_fit(source.columns.filled().len()));
        let full = batch.len() >= rows_max || bytes >= BATCH_BYTES_MAX;
        if batch.is_empty() || !(full || ended) {
            if ended {
                return Ok(());
            }
            continue;
        }
        let ready = ready(number, source.fields(), std::mem::take(&mut batch));
        bytes = 0;
        if number + 1 == state.batches && ready.last_line != state.last_line {
            return Err(Error::OtherBatches {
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

fn ready(number: u64, columns: Vec<Field>, all: Vec<Row>) -> Batch {
    let last_line = all.last().map_or(0, |row| row.line);
    let mut rows = Vec::with_capacity(all.len());
    let mut refused = Vec::new();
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
            Err(reason) => refused.push(Refused {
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
        refused,
        last_line,
    }
}

/// Sends batches, retrying and splitting them as needed.
pub struct Writer {
    pub client: Client,
    pub table: Table,
    pub on_conflict: OnConflict,
    /// Whether the server may have expired the request ids of the run being resumed.
    pub ids_forgotten: bool,
    pub progress: Arc<Mutex<Progress>>,
}

/// A batch, or one part of a rejected batch.
struct Piece<'a> {
    id: String,
    rows: &'a [ReadyRow],
}

/// The server's verdict on one INSERT.
enum Answer {
    /// The number of rows written.
    Written(u64),
    Refused(String, ErrorCode),
}

impl Writer {
    pub async fn write(&self, batch: Batch) -> Result<(u64, Written), Error> {
        let mut written = Written {
            last_line: batch.last_line,
            refused: batch.refused,
            ..Written::default()
        };
        let mut pieces = vec![Piece {
            id: batch.number.to_string(),
            rows: &batch.rows,
        }];
        while let Some(piece) = pieces.pop() {
            if piece.rows.is_empty() {
                continue;
            }
            let is_halved = self.progress().state.halved.contains(&piece.id);
            if !is_halved {
                match (self.send(&batch.columns, &piece).await?, piece.rows) {
                    (Answer::Written(rows), all) => {
                        written.rows += rows;
                        written.skipped += (all.len() as u64).saturating_sub(rows);
                        continue;
                    }
                    (Answer::Refused(reason, code), [row]) => {
                        if self.is_there(&batch.columns, row, code).await? {
                            written.skipped += 1;
                        } else {
                            written.refused.push(Refused {
                                line: row.line,
                                reason,
                                input: row.input.clone(),
                            });
                        }
                        continue;
                    }
                    (Answer::Refused(..), _) => self.progress().halve(&piece.id)?,
                }
            }
            let (first, second) = piece.rows.split_at(piece.rows.len() / 2);
            let id = &piece.id;
            // Process the first half first, so that the earlier of two rows with the same key is kept.
            pieces.push(Piece {
                id: format!("{id}.1"),
                rows: second,
            });
            pieces.push(Piece {
                id: format!("{id}.0"),
                rows: first,
            });
        }
        written.refused.sort_by_key(|refused| refused.line);
        Ok((batch.number, written))
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends one INSERT, retrying transient errors until the server accepts or rejects the rows.
    async fn send(&self, columns: &[Field], piece: &Piece<'_>) -> Result<Answer, Error> {
        let rows = piece.rows;
        let import_id = self.progress().state.import_id.clone();
        let conflict_clause = self.table.conflict_clause(columns, self.on_conflict)?;
        let request = SqlRequest {
            sql: self.table.insert(
                columns,
                rows.iter().map(|row| &row.params),
                &conflict_clause,
            ),
            params: Some(
                rows.iter()
                    .flat_map(|row| row.params.iter().flatten().cloned())
                    .collect(),
            ),
            namespace_id: None,
            request_id: Some(format!("{import_id}-{}", piece.id)),
        };
        let mut delay = DELAY_FIRST;
        let mut attempt = 1;
        loop {
            self.progress().possible_writes += 1;
            let answer = self.client.request(request.clone(), Transport::Http).await;
            let error = match answer {
                Ok(response) => {
                    let rows = response
                        .results
                        .first()
                        .map_or(0, |result| result.row_count);
                    self.progress().possible_writes -= u64::from(rows == 0);
                    return Ok(Answer::Written(rows));
                }
                Err(error) => error,
            };
            self.progress().possible_writes -= u64::from(has_written_nothing(&error));
            match fate(&error) {
                Fate::Rows(code) => return Ok(Answer::Refused(reason(&error), code)),
                Fate::Again if attempt < ATTEMPTS_MAX => {
                    tokio::time::sleep(delay).await;
                    delay *= 2;
                    attempt += 1;
                }
                Fate::Again | Fate::End => return Err(error.into()),
            }
        }
    }

    /// Returns whether a row with a duplicate key was written by the run being resumed. This lookup is only needed once
    /// the server has expired that run's request ids.
    async fn is_there(
        &self,
        columns: &[Field],
        row: &ReadyRow,
        code: ErrorCode,
    ) -> Result<bool, Error> {
        if !self.ids_forgotten || code != ErrorCode::ConstraintViolation {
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
            conditions.push(format!("{} = ${}", quoted(&key.name), params.len()));
        }
        if params.is_empty() {
            return Ok(false);
        }
        let sql = format!(
            "SELECT 1 FROM {} WHERE {}",
            self.table.name,
            conditions.join(" AND ")
        );
        let answer = self.client.query(sql, &params).await?;
        Ok(answer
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
    match fate(error) {
        Fate::Rows(_) => true,
        Fate::Again => false,
        Fate::End => {
            matches!(error, LinkError::Server { error, .. } if error.code.http_status() < 500)
        }
    }
}

/// The meaning of a failed request for its rows.
enum Fate {
    /// At least one row is invalid.
    Rows(ErrorCode),
    /// The error is transient, so the request can be retried.
    Again,
    End,
}

fn fate(error: &LinkError) -> Fate {
    match error {
        LinkError::Server { error, .. } => match error.code {
            code @ (ErrorCode::ConstraintViolation
            | ErrorCode::InvalidInput
            | ErrorCode::InvalidParameter
            | ErrorCode::SqlExecutionError
            | ErrorCode::StatementTooLarge
            | ErrorCode::BodyTooLarge) => Fate::Rows(code),
            ErrorCode::Conflict | ErrorCode::RateLimitExceeded | ErrorCode::StatementTimeout => {
                Fate::Again
            }
            code if code.http_status() == 503 => Fate::Again,
            _ => Fate::End,
        },
        LinkError::Unreachable { .. } | LinkError::Timeout { .. } => Fate::Again,
        _ => Fate::End,
    }
}
