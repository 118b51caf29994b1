//! The result of a statement, whose rows are sent in one or more parts.

use std::borrow::Cow;
use std::sync::Arc;

use futures::TryStreamExt;
use kalam_executor::{EncodedColumns, EncodedRows, ResponseReservation, RowStream, ndjson_rows};
use kalam_link_core::BytesEncoding;

use super::client::Client;
use super::transport::BUFFERED_BYTES_MAX;
use super::{internal_error, query_error};
use crate::protocol::frontend::message_bytes;
use crate::protocol::rows::{ResultStyle, TextRow, next_row};
use crate::protocol::types::Column;
use crate::protocol::{Error, Output};

/// A result with a position in its rows.
#[derive(Default)]
pub(super) struct Rows {
    /// Empty if the statement returns no rows.
    pub columns: Arc<[Column]>,
    /// The number of rows that a statement without columns has changed.
    pub affected: u64,
    source: Source,
    style: ResultStyle,
    /// The number of unsent rows in memory, and the position of the first one.
    remaining: u64,
    offset: usize,
}

/// The form in which a result holds its rows.
#[derive(Default)]
enum Source {
    #[default]
    None,
    Json(EncodedColumns, EncodedRows),
    /// Messages that already have the formats of the portal.
    DataRows(EncodedRows),
    /// A running query, and its current batch as JSON lines.
    Stream(RowStream, String),
    Text {
        rows: std::vec::IntoIter<Vec<Option<String>>>,
        _unsent: Option<ResponseReservation>,
    },
}

impl Rows {
    pub fn affected(affected: u64) -> Self {
        Self {
            affected,
            ..Self::default()
        }
    }

    pub fn encoded(
        columns: Arc<[Column]>,
        fields: EncodedColumns,
        rows: EncodedRows,
        count: u64,
        style: ResultStyle,
    ) -> Self {
        let (source, offset) = match rows.data_rows() {
            Some(_) => (Source::DataRows(rows), 0),
            None => (Source::Json(fields, rows), "[".len()),
        };
        Self {
            columns,
            affected: 0,
            source,
            style,
            remaining: count,
            offset,
        }
    }

    pub fn stream(columns: Arc<[Column]>, stream: RowStream, style: ResultStyle) -> Self {
        Self {
            columns,
            source: Source::Stream(stream, String::new()),
            style,
            ..Self::default()
        }
    }

    pub fn text(
        columns: Vec<Column>,
        rows: Vec<Vec<Option<String>>>,
        unsent: Option<ResponseReservation>,
    ) -> Self {
        Self {
            columns: columns.into(),
            remaining: rows.len() as u64,
            source: Source::Text {
                rows: rows.into_iter(),
                _unsent: unsent,
            },
            ..Self::default()
        }
    }

    /// Returns the size of a running query's current batch, which no other budget counts.
    pub fn batch_bytes(&self) -> usize {
        match &self.source {
            Source::Stream(_, lines) => lines.len(),
            _ => 0,
        }
    }

    /// Sends up to `limit` rows, and returns their number. `write` encodes those that are not DataRow messages yet.
    #[inline]
    pub async fn send(
        &mut self,
        client: &mut Client,
        limit: u64,
        mut write: impl FnMut(&mut Output, &TextRow<'_>) -> Result<(), Error>,
    ) -> Result<u64, Error> {
        let mut sent = 0;
        while sent < limit {
            if client.transport.is_output_full() {
                client.flush().await?;
                tokio::task::yield_now().await;
            }
            let row = match &mut self.source {
                Source::Stream(stream, lines) if self.remaining == 0 => {
                    match Box::pin(client.run(next_batch(stream))).await? {
                        Some(batch) => ((*lines, self.remaining), self.offset) = (batch, 0),
                        None => self.source = Source::None,
                    }
                    continue;
                }
                Source::Stream(stream, lines) => {
                    next_row(lines, &mut self.offset, &stream.fields, self.style)?
                }
                Source::Json(fields, rows) if self.remaining > 0 => {
                    next_row(rows.get(), &mut self.offset, fields, self.style)?
                }
                Source::DataRows(rows) if self.remaining > 0 => {
                    let rest = &rows.data_rows().unwrap_or_default()[self.offset..];
                    let (bytes, count) =
                        if rest.len() <= BUFFERED_BYTES_MAX && self.remaining <= limit - sent {
                            (rest.len(), self.remaining)
                        } else {
                            (message_bytes(rest).unwrap_or(rest.len()), 1)
                        };
                    client.output().0.extend_from_slice(&rest[..bytes]);
                    self.offset += bytes;
                    (sent, self.remaining) = (sent + count, self.remaining - count);
                    continue;
                }
                Source::Text { rows, .. } if self.remaining > 0 => rows
                    .next()
                    .into_iter()
                    .flatten()
                    .map(|value| value.map(Cow::from))
                    .collect(),
                _ => {
                    self.source = Source::None;
                    break;
                }
            };
            write(client.output(), &row)?;
            (sent, self.remaining) = (sent + 1, self.remaining - 1);
        }
        Ok(sent)
    }
}

/// Returns the next rows of a query as JSON lines, and their number.
async fn next_batch(stream: &mut RowStream) -> Result<Option<(String, u64)>, Error> {
    let Some(batch) = stream.batches.try_next().await? else {
        return Ok(None);
    };
    let mut lines = Vec::new();
    ndjson_rows(&batch, BytesEncoding::Base64, &mut lines).map_err(query_error)?;
    Ok(Some((
        String::from_utf8(lines).map_err(internal_error)?,
        batch.num_rows() as u64,
    )))
}
