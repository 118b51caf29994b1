//! Copies the rows of a table in batches, and reads them back to compare checksums.
//!
//! Batches are committed in the source's order. After an interruption, the copy continues if the table's rows equal the first rows
//! of the new snapshot, and starts again otherwise.

mod batch;

use std::pin::pin;

use arrow::array::{AsArray, RecordBatch};
use arrow::buffer::Buffer;
use arrow::datatypes::Int64Type;
use arrow::ipc::reader::StreamDecoder;
use futures::TryStreamExt;
use kalam_link::core::quote;
use kalam_link::{ArrowInsert, Client, SqlRequest, StreamFormat};
use tokio_util::task::AbortOnDropHandle;

use self::batch::{Batch, comparable, scalar_at, scalar_of};
use super::ImportError;
use super::checksum::Checksum;
use super::plan::{Table, Transfer};
use super::progress::Progress;
use super::report::Report;
use super::source::Source;
use super::target::{execute, unless_rate_limited};
use crate::error::Error;
use crate::import_export::bar;

const BATCH_BYTES: usize = 1 << 20;
/// The size of the rows that one query reads back, which must finish within the statement timeout.
const PAGE_BYTES: usize = 32 << 20;
const FIRST_PAGE_ROWS: usize = 1_000;

/// Returns the number of rows. Once a table can have foreign keys and triggers, it cannot be reloaded, and is only compared.
pub(super) async fn copy(
    source: &Source,
    client: &Client,
    table: &Table,
    progress: &Progress<'_>,
    report: &mut Report,
) -> Result<u64, Error> {
    let mut present = read_checksum(client, table).await?;
    let expected = loop {
        match send_rows(source, client, table, &present, progress).await? {
            Some(expected) => break expected,
            None if progress.has_rows() => {
                let what = format!("table {}", table.name);
                return Err(ImportError::SourceChanged { what }.into());
            }
            None => execute(client, &format!("TRUNCATE {}", table.name)).await?,
        };
        present = Checksum::new(table);
    };
    if !expected.has_rows_of(&present) {
        present = read_checksum(client, table).await?;
    }
    match expected.compare(&present, &table.columns) {
        Err(error) if expected.has_rows_of(&present) => {
            let reason = format!("KalamDB computes other values: {error}; change the expression");
            report.lose_generated(&table.name, reason);
        }
        result => result?,
    }
    Ok(expected.rows)
}

/// Sends the rows that follow those of `present`, and returns the checksum of all rows. Returns `None` if the first rows differ,
/// or if it is too late to add rows.
async fn send_rows(
    source: &Source,
    client: &Client,
    table: &Table,
    present: &Checksum,
    record: &Progress<'_>,
) -> Result<Option<Checksum>, Error> {
    let (mut checksum, mut batch) = (Checksum::new(table), Batch::new(table.sent_columns()));
    let (mut rows, progress) = (pin!(source.rows(table).await?), bar(None, "rows"));
    let mut in_flight: Option<AbortOnDropHandle<Result<(), Error>>> = None;
    loop {
        if checksum.rows == present.rows && !checksum.has_rows_of(present) {
            return Ok(None);
        }
        let (row, is_new) = (
            rows.try_next().await.map_err(ImportError::from)?,
            checksum.rows >= present.rows,
        );
        if is_new && row.is_some() && record.has_rows() {
            return Ok(None);
        }
        for (at, column) in table.columns.iter().enumerate() {
            let Some(row) = &row else { break };
            let value = scalar_of(row.try_get(at).map_err(ImportError::from)?, column)?;
            checksum.add(at, column.transfer, value);
            if is_new && column.generation.is_none() {
                batch.push(at, value);
            }
        }
        if batch.bytes() >= BATCH_BYTES || row.is_none() {
            let body = batch.take()?;
            finish(in_flight.take()).await?;
            let insert = client.insert_arrow(&table.namespace, &table.table);
            in_flight = body.map(|body| AbortOnDropHandle::new(tokio::spawn(send(insert, body))));
            progress.set_message(format!("copying {}: {} rows", table.name, checksum.rows));
        }
        if row.is_none() {
            progress.finish_and_clear();
            return finish(in_flight).await.map(|()| is_new.then_some(checksum));
        }
    }
}

async fn send(insert: ArrowInsert, body: Vec<u8>) -> Result<(), Error> {
    while unless_rate_limited(insert.clone().send(body.clone()).await)
        .await?
        .is_none()
    {}
    Ok(())
}

async fn finish(task: Option<AbortOnDropHandle<Result<(), Error>>>) -> Result<(), Error> {
    match task {
        Some(task) => task.await.expect("the task neither panics nor is aborted"),
        None => Ok(()),
    }
}

/// Reads all rows that KalamDB has, a page at a time.
async fn read_checksum(client: &Client, table: &Table) -> Result<Checksum, Error> {
    let list =
        table.select_list(
            |column| match (column.transfer, quote::identifier(&column.name)) {
                (Transfer::Text | Transfer::Decimals, name) => format!("CAST({name} AS TEXT)"),
                (_, name) => name,
            },
        );
    let (mut checksum, mut last_seq, mut limit) = (Checksum::new(table), 0, FIRST_PAGE_ROWS);
    let progress = bar(None, "rows");
    loop {
        let sql = format!(
            "SELECT {list}, _seq FROM {} WHERE _seq > {last_seq} ORDER BY _seq LIMIT {limit}",
            table.name
        );
        let request = SqlRequest {
            sql,
            ..SqlRequest::default()
        };
        let Some(mut stream) =
            unless_rate_limited(client.query_stream(request, StreamFormat::Arrow).await).await?
        else {
            continue;
        };
        let (mut decoder, mut rows, mut bytes) = (StreamDecoder::new(), 0, 1);
        while let Some(chunk) = stream.try_next().await? {
            bytes += chunk.len();
            let mut buffer = Buffer::from(chunk);
            while let Some(batch) = decoder.decode(&mut buffer).map_err(ImportError::from)? {
                rows += batch.num_rows();
                last_seq = add_batch(&mut checksum, table, &batch)?.unwrap_or(last_seq);
            }
        }
        if rows < limit {
            progress.finish_and_clear();
            return Ok(checksum);
        }
        limit = (rows * PAGE_BYTES / bytes).max(1);
        progress.set_message(format!("verifying {}: {} rows", table.name, checksum.rows));
    }
}

/// Returns the last `_seq`, which is the batch's last column.
fn add_batch(
    checksum: &mut Checksum,
    table: &Table,
    batch: &RecordBatch,
) -> Result<Option<i64>, ImportError> {
    let arrays = table
        .columns
        .iter()
        .zip(batch.columns())
        .map(|(column, array)| comparable(array, column.transfer));
    let arrays = arrays.collect::<Result<Vec<_>, _>>()?;
    for row in 0..batch.num_rows() {
        for (at, (column, array)) in table.columns.iter().zip(&arrays).enumerate() {
            checksum.add(at, column.transfer, scalar_at(array, row));
        }
    }
    Ok(batch
        .column(table.columns.len())
        .as_primitive::<Int64Type>()
        .values()
        .last()
        .copied())
}
