//! Runs COPY. An export is a query, and an import is a series of INSERT statements in the connection's transaction, so
//! both follow the usual permissions, policies and limits.

use futures::TryFutureExt;
use kalam_link_core::Field;
use kalam_link_core::parents_first::ParentsFirst;
use kalam_link_core::quote;
use kalam_sql::PARAMETERS_MAX;
use kalam_sql::parse::copy::CopyStatement;
use serde_json::Value as Json;

use super::Connection;
use super::call_executor::Unit;
use super::run_statement::{Fetch, Position};
use crate::listener::statement::Statement;
use crate::listener::{internal_error, query_error};
use crate::protocol::command::Effect;
use crate::protocol::copy::CopyReader;
use crate::protocol::error::sqlstate;
use crate::protocol::frontend::Message;
use crate::protocol::messages::copy::{CopyDone, CopyInResponse, CopyOutResponse};
use crate::protocol::{Error, parameters, types};

/// The number of values at which an import runs an INSERT. Its text then still fits into the statement cache.
const BATCH_VALUES: usize = 2_000;
/// The size of the values at which an import runs an INSERT earlier.
const BATCH_BYTES: usize = 1 << 20;
/// The memory that ordering needs for a held row, in addition to its values.
const HELD_ROW_BYTES: usize = 160;

/// The target of an import, and the rows that have not been inserted yet.
#[derive(Default)]
struct Import<'a> {
    table: &'a str,
    fields: &'a [Field],
    batch: Batch,
    order: ParentsFirst,
    /// The line and values of each row that waits for its parent. JSON text is much smaller than its parsed form.
    held: Vec<(u64, Box<str>)>,
    held_bytes: usize,
    inserted: u64,
}

/// The rows of the next INSERT.
#[derive(Default)]
struct Batch {
    values: Vec<Json>,
    bytes: usize,
    lines: Vec<u64>,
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
        let query = Statement::new(&copy.query, None)?;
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
        let executor = &self.context.runner.executor;
        let describing = executor.result_columns(&caller, &request);
        let fields = self.client.run(describing.map_err(query_error)).await?;
        let references = executor
            .self_references(&caller, &request)
            .map_err(query_error)?;
        let count = i16::try_from(fields.len())
            .map_err(|_| Error::unsupported("COPY with this many columns"))?;
        self.client
            .output()
            .send(&CopyInResponse::new(0, count, vec![0; fields.len()]));
        self.client.flush().await?;
        let mut import = Import {
            table,
            fields: &fields,
            order: ParentsFirst::new(references),
            ..Import::default()
        };
        self.receive_rows(&mut import, copy).await?;
        Ok(import.inserted)
    }

    async fn receive_rows(
        &mut self,
        import: &mut Import<'_>,
        copy: &CopyStatement,
    ) -> Result<(), Error> {
        let mut reader = CopyReader::new(
            copy.format.clone(),
            import.fields.len(),
            self.context.limits.command_bytes_max,
        );
        let mut is_done = false;
        loop {
            let _memory = match self
                .client
                .retain_if_large(reader.pending_bytes() + import.batch.bytes + import.held_bytes)
            {
                // The parents of the held rows may have been in the table before the import.
                Err(full) if !import.held.is_empty() => match self.insert_pending(import).await {
                    Ok(()) => continue,
                    Err(error) if error.code == sqlstate::FOREIGN_KEY_VIOLATION => {
                        return Err(full.with_context(format!(
                            "COPY {}: too many rows precede their parents; use kalam import",
                            import.table
                        )));
                    }
                    Err(error) => return Err(error),
                },
                reserved => reserved?,
            };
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
            while import.fill(&mut reader).map_err(|error| {
                error.with_context(format!("COPY {}, line {}", import.table, reader.line))
            })? {
                self.insert_batch(import).await?;
            }
            if is_done {
                return self.insert_pending(import).await;
            }
        }
    }

    /// Inserts the batch and the held rows.
    async fn insert_pending(&mut self, import: &mut Import<'_>) -> Result<(), Error> {
        let held = std::mem::take(&mut import.held);
        import.held_bytes = 0;
        for group in import.order.release() {
            if import.batch.values.len() + group.len() * import.fields.len() > BATCH_VALUES
                || import.batch.bytes >= BATCH_BYTES
            {
                self.insert_batch(import).await?;
            }
            if group.len() * import.fields.len() > PARAMETERS_MAX {
                return Err(kalam_sql::Error::TooMany {
                    what: "values in rows that reference each other in a cycle",
                    max: PARAMETERS_MAX,
                }
                .into());
            }
            for position in group {
                let (line, json) = &held[position];
                let values = serde_json::from_str(json)
                    .map_err(|_| internal_error("a held row is not valid JSON"))?;
                import.batch.push(*line, values, json.len());
            }
        }
        self.insert_batch(import).await
    }

    async fn insert_batch(&mut self, import: &mut Import<'_>) -> Result<(), Error> {
        let (table, fields, batch) = (
            import.table,
            import.fields,
            std::mem::take(&mut import.batch),
        );
        if batch.lines.is_empty() {
            return Ok(());
        }
        let columns =
            Vec::from_iter(fields.iter().map(|field| quote::identifier(&field.name))).join(",");
        let placeholders =
            Vec::from_iter((1..=batch.values.len()).map(|number| format!("${number}")));
        let rows =
            Vec::from_iter(placeholders.chunks(fields.len()).map(|row| row.join(","))).join("),(");
        let mut request = self.request(
            format!("INSERT INTO {table} ({columns}) VALUES ({rows})"),
            batch.values,
        );
        self.apply_role(&mut request, Effect::Write)?;
        let result = self
            .call(&request, Unit::Transaction)
            .await
            .map_err(|error| {
                let place = place_of(error.details.row, &batch.lines);
                error.with_context(format!("COPY {table}, {place}"))
            })?;
        import.inserted += result.row_count;
        tokio::task::yield_now().await;
        Ok(())
    }
}

impl Import<'_> {
    /// Takes the reader's complete rows, and returns whether the batch is full.
    fn fill(&mut self, reader: &mut CopyReader) -> Result<bool, Error> {
        while self.batch.values.len() < BATCH_VALUES && self.batch.bytes < BATCH_BYTES {
            let Some(row) = reader.next_row()? else {
                return Ok(false);
            };
            let mut values = Vec::with_capacity(row.len());
            for (text, field) in row.iter().zip(self.fields) {
                values.push(value_of(text.as_deref(), field).map_err(|mut error| {
                    error.message = format!("column '{}': {}", field.name, error.message);
                    error
                })?);
            }
            if self
                .order
                .admit(|name| values.get(self.fields.iter().position(|field| field.name == name)?))
            {
                self.batch.push(
                    reader.line,
                    values,
                    row.iter().flatten().map(String::len).sum(),
                );
            } else {
                let json = Json::Array(values).to_string();
                self.held_bytes += HELD_ROW_BYTES + json.len();
                self.held.push((reader.line, json.into()));
            }
        }
        Ok(true)
    }
}

impl Batch {
    fn push(&mut self, line: u64, values: Vec<Json>, bytes: usize) {
        self.lines.push(line);
        self.values.extend(values);
        self.bytes += bytes;
    }
}

/// Relates the row number in the error of an INSERT to the lines of its rows.
fn place_of(row: Option<u64>, lines: &[u64]) -> String {
    let line = row.and_then(|row| lines.get(usize::try_from(row).ok()?.checked_sub(1)?));
    match line {
        Some(line) if lines.windows(2).any(|pair| pair[0] + 1 != pair[1]) => format!("line {line}"),
        _ => format!("where row 1 is line {}", lines[0]),
    }
}

/// Converts and checks a value. The INSERT would report a parameter number instead of the line.
fn value_of(text: Option<&str>, field: &Field) -> Result<Json, Error> {
    let value = parameters::to_json(text, &types::pg_type(field.data_type))?;
    kalam_sql::typed_param(&value, field.data_type)?;
    Ok(value)
}
