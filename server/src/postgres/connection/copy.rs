//! Runs COPY. An export is a query, and an import is a series of INSERT statements in the connection's transaction, so
//! both follow the usual permissions, policies and limits.

use futures::TryFutureExt;
use kalam_link_core::Field;
use kalam_pg::command::Effect;
use kalam_pg::copy::CopyReader;
use kalam_pg::error::sqlstate;
use kalam_pg::frontend::Message;
use kalam_pg::messages::copy::{CopyDone, CopyInResponse, CopyOutResponse};
use kalam_pg::{Error, parameters, types};
use kalam_sql::parse::copy::CopyStatement;
use serde_json::Value as Json;

use super::Connection;
use super::call_executor::Unit;
use super::run_statement::{Fetch, Position};
use crate::postgres::query_error;
use crate::postgres::statement::Statement;

/// The number of values at which an import runs an INSERT. Its text then still fits into the statement cache.
const BATCH_VALUES: usize = 2_000;
/// The size of the values at which an import runs an INSERT earlier.
const BATCH_BYTES: usize = 1 << 20;

/// The rows of an import that have not been inserted yet.
#[derive(Default)]
struct Batch {
    values: Vec<Json>,
    bytes: usize,
    first_line: u64,
}

impl Connection {
    /// Returns the number of copied rows.
    pub(super) async fn copy(&mut self, copy: &CopyStatement) -> Result<u64, Error> {
        match &copy.into {
            Some(table) => self.import(table, copy).await,
            None => self.export(copy).await,
        }
    }

    async fn export(&mut self, copy: &CopyStatement) -> Result<u64, Error> {
        let query = Statement::new(&copy.query)?;
        if query.command.parameters > 0 {
            return Err(Error::unsupported("a parameter in COPY"));
        }
        let mut rows =
            Box::pin(self.run(&query, &[], Position::BeforeOthers, Fetch::InParts)).await?;
        let count = i16::try_from(rows.columns.len())
            .map_err(|_| Error::unsupported("COPY with this many columns"))?;
        self.client
            .output()
            .send(&CopyOutResponse::new(0, count, vec![0; rows.columns.len()]));
        if copy.format.has_header {
            let names = rows
                .columns
                .iter()
                .map(|column| Some(column.name.as_str().into()));
            self.client
                .output()
                .copy_row(&names.collect(), &copy.format)?;
        }
        let sent = rows
            .send(&mut self.client, u64::MAX, |output, row| {
                output.copy_row(row, &copy.format)
            })
            .await?;
        self.client.output().send(&CopyDone::new());
        Ok(sent)
    }

    async fn import(&mut self, table: &str, copy: &CopyStatement) -> Result<u64, Error> {
        self.unit_for(Effect::Write, Position::BeforeOthers, "COPY FROM")?;
        let request = self.request(copy.query.clone(), Vec::new());
        let caller = self.effective_caller(&[]).await?;
        let describing = self
            .context
            .runner
            .executor
            .result_columns(&caller, &request);
        let fields = self.client.run(describing.map_err(query_error)).await?;
        let count = i16::try_from(fields.len())
            .map_err(|_| Error::unsupported("COPY with this many columns"))?;
        self.client
            .output()
            .send(&CopyInResponse::new(0, count, vec![0; fields.len()]));
        self.client.flush().await?;

        let mut reader = CopyReader::new(
            copy.format.clone(),
            fields.len(),
            self.context.limits.command_bytes_max,
        );
        let (mut batch, mut inserted, mut is_done) = (Batch::default(), 0, false);
        while !is_done {
            let _memory = self
                .client
                .retain_if_large(reader.pending_bytes() + batch.bytes)?;
            match self.client.receive_copy_data().await? {
                Message::CopyData(message) => reader.push(&message.data),
                Message::CopyDone(_) => {
                    reader.finish();
                    is_done = true;
                }
                Message::CopyFail(failure) => {
                    return Err(Error::new(
                        sqlstate::QUERY_CANCELED,
                        format!("COPY from stdin failed: {}", failure.message),
                    ));
                }
                Message::Sync(_) | Message::Flush(_) => continue,
                _ => {
                    return self
                        .client
                        .close_on_error(Err(Error::protocol("unexpected message during COPY")));
                }
            }
            while batch.fill(&mut reader, &fields).map_err(|error| {
                error.with_context(format!("COPY {table}, line {}", reader.line))
            })? || (is_done && !batch.values.is_empty())
            {
                inserted += self
                    .insert(table, &fields, std::mem::take(&mut batch))
                    .await?;
                tokio::task::yield_now().await;
            }
        }
        Ok(inserted)
    }

    async fn insert(&mut self, table: &str, fields: &[Field], batch: Batch) -> Result<u64, Error> {
        let columns =
            Vec::from_iter(fields.iter().map(|field| format!("\"{}\"", field.name))).join(",");
        let placeholders =
            Vec::from_iter((1..=batch.values.len()).map(|number| format!("${number}")));
        let rows =
            Vec::from_iter(placeholders.chunks(fields.len()).map(|row| row.join(","))).join("),(");
        let mut request = self.request(
            format!("INSERT INTO {table} ({columns}) VALUES ({rows})"),
            batch.values,
        );
        self.apply_role(&mut request, Effect::Write)?;
        match self.call(&request, Unit::Transaction).await {
            Ok(result) => Ok(result.row_count),
            Err(error) => Err(error.with_context(format!(
                "COPY {table}, where row 1 is line {}",
                batch.first_line
            ))),
        }
    }
}

impl Batch {
    /// Adds the reader's complete rows, and returns whether the batch is full.
    fn fill(&mut self, reader: &mut CopyReader, fields: &[Field]) -> Result<bool, Error> {
        while self.values.len() < BATCH_VALUES && self.bytes < BATCH_BYTES {
            let Some(row) = reader.next_row()? else {
                return Ok(false);
            };
            if self.values.is_empty() {
                self.first_line = reader.line;
            }
            for (text, field) in row.iter().zip(fields) {
                self.bytes += text.as_ref().map_or(0, String::len);
                self.values
                    .push(value_of(text.as_deref(), field).map_err(|mut error| {
                        error.message = format!("column '{}': {}", field.name, error.message);
                        error
                    })?);
            }
        }
        Ok(true)
    }
}

/// Converts and checks a value. The INSERT would report a parameter number instead of the line.
fn value_of(text: Option<&str>, field: &Field) -> Result<Json, Error> {
    let value = parameters::to_json(text, &types::pg_type(field.data_type))?;
    kalam_sql::typed_param(&value, field.data_type)?;
    Ok(value)
}
