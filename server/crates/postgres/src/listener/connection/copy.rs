//! Runs COPY. An export is a query and an import is one INSERT, so both follow the usual permissions, policies and limits.

use std::sync::Arc;

use futures::TryFutureExt;
use kalam_executor::{InputRows, RequestReservation};
use kalam_link_core::DataType;
use kalam_link_core::http::SqlRequest;
use kalam_model::Field;
use kalam_sql::parse::copy::CopyStatement;
use serde_json::Value as Json;

use super::Connection;
use super::call_executor::Attachments;
use super::run_statement::{Fetch, Position};
use crate::listener::query_error;
use crate::listener::statement::Statement;
use crate::protocol::command::Effect;
use crate::protocol::copy::{BinaryWriter, CopyReader, CopyValue};
use crate::protocol::error::sqlstate;
use crate::protocol::frontend::Message;
use crate::protocol::messages::copy::{CopyDone, CopyInResponse, CopyOutResponse};
use crate::protocol::{Error, Type, parameters, types};

/// The number of rows after which an import lets other tasks run.
const ROWS_PER_YIELD: usize = 1_024;

/// The target of an import, and the rows so far.
struct Import<'a> {
    table: &'a str,
    fields: Vec<Field>,
    types: Vec<Type>,
    rows: InputRows,
    /// The line of each row.
    lines: Vec<u64>,
    memory: RequestReservation,
}

impl Connection {
    /// Returns the number of copied rows.
    pub(super) async fn copy(
        &mut self,
        copy: &CopyStatement,
        position: Position,
    ) -> Result<u64, Error> {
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
        let mut rows =
            Box::pin(self.run(&query, &[], Position::BeforeOthers, Fetch::InParts)).await?;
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
        let describing = self.context.runner.executor.result_columns(&caller, &query);
        let fields = self.client.run(describing.map_err(query_error)).await?;
        let count = i16::try_from(fields.len())
            .map_err(|_| Error::unsupported("COPY with this many columns"))?;
        self.client.output().send(&CopyInResponse::new(
            copy.format.is_binary.into(),
            count,
            vec![copy.format.is_binary.into(); fields.len()],
        ));
        self.client.flush().await?;
        let style = self.settings.result_style();
        let type_of =
            |field: &Field| types::column_type(field.data_type, style.declared_type(field));
        let mut import = Import {
            types: fields.iter().map(type_of).collect(),
            table,
            rows: InputRows::new(fields.iter().map(|field| field.name.clone()).collect()),
            fields,
            lines: Vec::new(),
            memory: RequestReservation::default(),
        };
        self.receive_rows(&mut import, copy).await?;
        if !copy.format.is_binary && import.types.contains(&Type::TIMESTAMPTZ) {
            self.warn_about_time_zone();
        }
        let Import { rows, lines, .. } = import;
        let mut request = SqlRequest {
            namespace_id: query.namespace_id,
            ..rows.insert_into(table)
        };
        self.apply_role(&mut request, Effect::Write)?;
        let rows = Arc::new(rows);
        let attachments = Attachments {
            input_rows: Some(&rows),
            ..Attachments::default()
        };
        let inserted = self.call_with(&request, attachments, unit).await;
        inserted.map(|result| result.row_count).map_err(|error| {
            let index = error.details.row.and_then(|row| row.checked_sub(1));
            let context = match index.and_then(|index| lines.get(index as usize)) {
                Some(line) => format!("COPY {table}, line {line}"),
                None => format!("COPY {table}"),
            };
            error.with_context(context)
        })
    }

    async fn receive_rows(
        &mut self,
        import: &mut Import<'_>,
        copy: &CopyStatement,
    ) -> Result<(), Error> {
        let bytes_max = self.context.limits.command_bytes_max;
        let mut reader = CopyReader::new(copy.format.clone(), import.types.clone(), bytes_max);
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
            while import.read_row(&mut reader, bytes_max).map_err(|error| {
                error.with_context(format!("COPY {}, line {}", import.table, reader.line))
            })? {
                if import.lines.len().is_multiple_of(ROWS_PER_YIELD) {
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
    /// Takes the reader's next row. Returns false if the reader has no complete row.
    fn read_row(&mut self, reader: &mut CopyReader, bytes_max: usize) -> Result<bool, Error> {
        let has_row = reader.next_row(&mut |index, value| {
            let field = &self.fields[index];
            push_value(&mut self.rows, value, field, &self.types[index]).map_err(|mut error| {
                error.message = format!("column '{}': {}", field.name, error.message);
                error
            })
        })?;
        if !has_row {
            return Ok(false);
        }
        self.lines.push(reader.line);
        if self.rows.size().written_bytes_min() > bytes_max {
            return Err(query_error(kalam_executor::Error::StatementTooLarge {
                bytes_max,
            }));
        }
        Ok(true)
    }
}

/// Converts a value in the same way as a parameter of the column's type, and adds it to `rows`.
fn push_value(
    rows: &mut InputRows,
    value: CopyValue<'_>,
    field: &Field,
    pg_type: &Type,
) -> Result<(), Error> {
    let json = match value {
        CopyValue::Text(text) if field.data_type == DataType::Text => {
            rows.push_text(&text);
            return Ok(());
        }
        CopyValue::Text(text) => parameters::to_json(Some(&text), pg_type)?,
        CopyValue::Integer(number) => number.into(),
        CopyValue::Null => Json::Null,
    };
    rows.push(kalam_sql::typed_param(&json, field.data_type)?);
    Ok(())
}
