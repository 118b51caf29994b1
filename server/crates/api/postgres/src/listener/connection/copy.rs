//! Runs COPY. An export is a query and an import is one INSERT, so both follow the usual permissions, policies and limits.
//!
//! An import that exceeds one write is staged in batches, as a rewrite of its table.

use std::sync::Arc;

use futures::TryFutureExt;
use kalam_executor::{InputRows, Load, RequestMeta, RequestReservation};
use kalam_link_core::http::SqlRequest;
use kalam_link_core::{DataType, Value};
use kalam_model::Field;
use kalam_sql::Zone;
use kalam_sql::parse::copy::CopyStatement;
use serde_json::Value as Json;

use super::Connection;
use super::call_executor::Attachments;
use super::call_executor::Unit;
use super::run_statement::{Fetch, Position};
use crate::listener::statement::Statement;
use crate::listener::{internal_error, query_error};
use crate::protocol::command::Effect;
use crate::protocol::copy::{BinaryWriter, CopyReader, CopyValue};
use crate::protocol::error::sqlstate;
use crate::protocol::frontend::Message;
use crate::protocol::messages::copy::{CopyDone, CopyInResponse, CopyOutResponse};
use crate::protocol::{Error, Type, parameters, types};

/// The number of rows after which an import lets other tasks run.
const ROWS_PER_YIELD: usize = 1_024;

/// The share of the write limit that a staged batch has.
const BATCHES_PER_WRITE: usize = 64;

const LARGE_COPY_HINT: &str = "an administrator can copy any amount";

/// The target of an import, and the rows that are not yet written.
struct Import<'a> {
    table: &'a str,
    fields: Vec<Field>,
    types: Vec<Type>,
    zone: Zone,
    rows: InputRows,
    /// The line of each row.
    lines: Vec<u64>,
    memory: RequestReservation,
    unit: Unit,
    /// The rewrite that has the earlier rows, if they have exceeded one write.
    load: Option<Load>,
    written: u64,
}

impl Connection {
    /// Returns the number of copied rows.
    pub(super) async fn copy(
        &mut self,
        copy: &CopyStatement,
        position: Position,
    ) -> Result<u64, Error> {
        let mut copy = copy.clone();
        let (executor, select) = (
            self.transaction.executor(&self.context),
            self.request(copy.query.clone(), Vec::new()),
        );
        let query = copy
            .whole_table
            .as_ref()
            .and_then(|table| executor.without_generated_columns(&self.caller, &select, table));
        drop(executor);
        copy.query = query.unwrap_or(select.sql);
        let copy = &copy;
        match &copy.into {
            Some(table) => self.import(table, copy, position).await,
            None => self.export(copy).await,
        }
    }

    async fn export(&mut self, copy: &CopyStatement) -> Result<u64, Error> {
        let query = Statement::new(&copy.query, None)?;
        if query.command.parameters > 0 {
            return Err(Error::unsupported("a parameter in COPY"));
        }
        self.transaction.is_exporting = true;
        let rows = Box::pin(self.run(&query, &[], Position::BeforeOthers, Fetch::InParts)).await;
        self.transaction.is_exporting = false;
        let mut rows = rows?;
        let count = i16::try_from(rows.columns.len())
            .map_err(|_| Error::unsupported("COPY with this many columns"))?;
        self.client.output().send(&CopyOutResponse::new(
            copy.format.is_binary.into(),
            count,
            vec![copy.format.is_binary.into(); rows.columns.len()],
        ));
        if copy.format.has_header {
            let names = rows
                .columns
                .iter()
                .map(|column| Some(column.name.as_str().into()));
            self.client
                .output()
                .copy_row(&names.collect(), &copy.format)?;
        }
        let columns = Arc::clone(&rows.columns);
        let mut binary = copy.format.is_binary.then(BinaryWriter::new);
        let sent = rows
            .send(
                &mut self.client,
                u64::MAX,
                |output, row| match &mut binary {
                    Some(binary) => binary.row(output, row, &columns),
                    None => output.copy_row(row, &copy.format),
                },
            )
            .await?;
        if let Some(binary) = binary {
            binary.finish(self.client.output())?;
        }
        self.client.output().send(&CopyDone::new());
        Ok(sent)
    }

    async fn import(
        &mut self,
        table: &str,
        copy: &CopyStatement,
        position: Position,
    ) -> Result<u64, Error> {
        let unit = self.unit_for(Effect::Write, position, "COPY FROM")?;
        let query = self.request(copy.query.clone(), Vec::new());
        let caller = self.effective_caller(&[]).await?;
        let fields = {
            let executor = self.transaction.executor(&self.context);
            let describing = executor.result_columns(&caller, &query);
            self.client.run(describing.map_err(query_error)).await?
        };
        let count = i16::try_from(fields.len())
            .map_err(|_| Error::unsupported("COPY with this many columns"))?;
        self.client.output().send(&CopyInResponse::new(
            copy.format.is_binary.into(),
            count,
            vec![copy.format.is_binary.into(); fields.len()],
        ));
        self.client.flush().await?;
        let type_of = |field: &Field| types::column_type(field.data_type, field.declared.as_ref());
        let mut import = Import {
            types: fields.iter().map(type_of).collect(),
            zone: self.settings.time_zone(),
            table,
            rows: InputRows::new(fields.iter().map(|field| field.name.clone()).collect()),
            fields,
            lines: Vec::new(),
            memory: RequestReservation::default(),
            unit,
            load: None,
            written: 0,
        };
        self.receive_rows(&mut import, copy).await?;
        if import.load.is_none() {
            return self.insert(&mut import).await;
        }
        self.stage_rows(&mut import).await?;
        self.call_load(&mut import, None)
            .await
            .map_err(|error| import.locate(error, &[]))?;
        Ok(import.written)
    }

    async fn insert(&mut self, import: &mut Import<'_>) -> Result<u64, Error> {
        let (rows, lines) = import.take_rows();
        let mut request = self.insert_request(&rows, import.table);
        self.apply_role(&mut request, Effect::Write)?;
        let attachments = Attachments {
            input_rows: Some(&rows),
            ..Attachments::default()
        };
        let inserted = self.call_with(&request, attachments, import.unit).await;
        inserted
            .map(|result| result.row_count)
            .map_err(|error| import.locate(error, &lines))
    }

    /// Adds the rows that have been received to the rewrite of the table.
    async fn stage_rows(&mut self, import: &mut Import<'_>) -> Result<(), Error> {
        let (rows, lines) = import.take_rows();
        let staged = self.call_load(import, Some(&rows)).await;
        import.written += staged.map_err(|error| import.locate(error, &lines))?;
        Ok(())
    }

    /// Stages rows in the connection's transaction, or replaces the table if there are none.
    async fn call_load(
        &mut self,
        import: &mut Import<'_>,
        input_rows: Option<&Arc<InputRows>>,
    ) -> Result<u64, Error> {
        self.open_session()?;
        let request = self.insert_request(&import.rows, import.table);
        let meta = RequestMeta {
            input_rows,
            ..self.meta()
        };
        let session = (self.transaction.session.as_mut())
            .ok_or_else(|| internal_error("a COPY has no transaction"))?;
        let (executor, state) = (&self.context.runner.executor, (session, &mut import.load));
        let loading = Box::pin(executor.load(state, &self.caller, &request, meta));
        self.client.run(loading.map_err(query_error)).await
    }

    fn insert_request(&self, rows: &InputRows, table: &str) -> SqlRequest {
        SqlRequest {
            namespace_id: self.namespace(),
            ..rows.insert_into(table)
        }
    }

    async fn receive_rows(
        &mut self,
        import: &mut Import<'_>,
        copy: &CopyStatement,
    ) -> Result<(), Error> {
        let bytes_max = self.context.limits.command_bytes_max;
        let names = import.fields.iter().map(|own| own.name.clone()).collect();
        let mut reader = CopyReader::new(copy.format.clone(), import.types.clone(), bytes_max)
            .with_options(&copy.import, names)?;
        let mut is_done = false;
        while !is_done {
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
            while import.read_row(&mut reader).map_err(|error| {
                error.with_context(format!("COPY {}, line {}", import.table, reader.line))
            })? {
                let bytes = import.rows.size().written_bytes_min();
                let is_full = match import.load {
                    None => bytes > bytes_max,
                    Some(_) => bytes >= bytes_max / BATCHES_PER_WRITE,
                };
                if is_full && (!self.caller.role.is_admin() || self.role().is_some()) {
                    let context = format!("COPY {}, line {}", import.table, reader.line);
                    let error = kalam_executor::Error::StatementTooLarge { bytes_max };
                    return Err(query_error(error)
                        .with_context(context)
                        .with_hint(LARGE_COPY_HINT));
                } else if is_full {
                    self.stage_rows(import).await?;
                } else if import.lines.len().is_multiple_of(ROWS_PER_YIELD) {
                    tokio::task::yield_now().await;
                }
            }
            let bytes = reader.pending_bytes() + import.rows.size().insert_memory_bytes();
            drop(std::mem::take(&mut import.memory));
            import.memory = self.client.retain_if_large(bytes)?;
        }
        Ok(())
    }
}

impl Import<'_> {
    fn take_rows(&mut self) -> (Arc<InputRows>, Vec<u64>) {
        let empty = InputRows::new(self.fields.iter().map(|field| field.name.clone()).collect());
        (
            Arc::new(std::mem::replace(&mut self.rows, empty)),
            std::mem::take(&mut self.lines),
        )
    }

    /// Adds the line of the rejected row to an error. `lines` belongs to the rows after those that have been written.
    fn locate(&self, error: Error, lines: &[u64]) -> Error {
        let index = (error.details.row).and_then(|row| row.checked_sub(self.written + 1));
        let context = match index.and_then(|index| lines.get(index as usize)) {
            Some(line) => format!("COPY {}, line {line}", self.table),
            None => format!("COPY {}", self.table),
        };
        error.with_context(context)
    }

    /// Takes the reader's next row. Returns false if the reader has no complete row.
    fn read_row(&mut self, reader: &mut CopyReader) -> Result<bool, Error> {
        let has_row = reader.next_row(&mut |index, value| {
            let field = &self.fields[index];
            push_value(&mut self.rows, value, field, &self.types[index], self.zone).map_err(
                |mut error| {
                    error.message = format!("column '{}': {}", field.name, error.message);
                    error
                },
            )
        })?;
        if !has_row {
            return Ok(false);
        }
        self.lines.push(reader.line);
        Ok(true)
    }
}

/// Parses a plain number of a common type, which needs no conversion to JSON.
fn parse_number(text: &str, data_type: DataType) -> Option<Value> {
    match data_type {
        DataType::Int => text.parse().ok().map(Value::Int),
        DataType::BigInt => text.parse().ok().map(Value::BigInt),
        DataType::Double => {
            (text.parse().ok().filter(|number: &f64| number.is_finite())).map(Value::Double)
        }
        _ => None,
    }
}

/// Converts a value in the same way as a parameter of the column's type, and adds it to `rows`.
fn push_value(
    rows: &mut InputRows,
    value: CopyValue<'_>,
    field: &Field,
    pg_type: &Type,
    zone: Zone,
) -> Result<(), Error> {
    let of_json = |json: Json| {
        kalam_sql::typed_param(&json, field.data_type).or_else(|error| {
            // The INSERT rounds the number.
            match kalam_sql::decimal_param(&json) {
                Ok(number @ Value::Decimal(_)) if kalam_sql::rounds_literals(field.data_type) => {
                    Ok(number)
                }
                _ => Err(error),
            }
        })
    };
    let value = match value {
        CopyValue::Text(text) if field.data_type == DataType::Text => {
            rows.push_text(&text);
            return Ok(());
        }
        CopyValue::Text(text) => match parse_number(&text, field.data_type) {
            Some(number) => number,
            None => of_json(parameters::to_json(Some(&text), pg_type, zone)?)?,
        },
        CopyValue::Integer(number) => match (field.data_type, i32::try_from(number)) {
            (DataType::BigInt, _) => Value::BigInt(number),
            (DataType::Int, Ok(number)) => Value::Int(number),
            _ => of_json(number.into())?,
        },
        CopyValue::Typed(value) => value,
        CopyValue::Null => Value::Null,
    };
    rows.push(value);
    Ok(())
}
