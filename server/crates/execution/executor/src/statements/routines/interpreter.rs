//! Executes the instructions of one call: assignments, jumps, loops, RAISE and exception handlers.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::{ControlFlow, Range};
use std::pin::pin;
use std::sync::Arc;

use kalam_engine::SchemaSavepoint;
use kalam_link_core::diagnostics::Notice;
use kalam_link_core::{DataType, Value};
use kalam_model::routine::ValueType;
use kalam_model::{ErrorCode, ServerError};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::{Error, OutputMemory};
use kalam_routines::conditions::{Failure, error, raised, sqlstate_of};
use kalam_routines::fragment::{Fragment, Slot};
use kalam_routines::frame::Frame;
use kalam_routines::program::{
    Address, Destination, ExpectedRows, FOUND, Handler, Instruction, Level, Raise, Target,
};
use kalam_routines::values::{Column, Columns, Datum, Rows, convert_row, row_bytes, text_of};

use super::evaluate::Output;
use super::host::{Host, UNRESERVED_BYTES_MAX, Wanted, Writes, add_notice, reserve};
use crate::statements::transaction::Checkpoint;

/// Each level of nested calls and triggers takes stack space. One that finds less than the minimum continues on a new stack.
const FREE_STACK_BYTES_MIN: usize = 1 << 20;
const NEW_STACK_BYTES: usize = 8 << 20;

/// The state of one call.
pub(super) struct Interpreter<'a, 't> {
    pub env: &'a StatementEnv<'a>,
    pub frame: Frame<'a>,
    pub host: &'a mut Host<'t>,
    /// The depth of the call, which also counts the calls whose arguments it is evaluating.
    pub depth: u8,
    /// The estimated growth of the call's memory since it was last measured.
    pub unmeasured_bytes: usize,
    memory: Option<OutputMemory>,
    next: Address,
    /// The open loops, by the address of their `Fetch`.
    cursors: BTreeMap<Address, Cursor>,
    /// The open exception blocks, outermost first.
    protected: Vec<(Range<Address>, &'a [Handler], Option<BlockStart>)>,
    /// The last error of each exception block, by the slot of its variables.
    caught: BTreeMap<Slot, Failure>,
    result: Vec<Vec<Value>>,
    result_bytes: usize,
}

/// The state to which an exception block returns when it catches an error.
enum BlockStart {
    Writes(Checkpoint),
    Schema(SchemaSavepoint),
}

/// The remaining rows of a FOR loop.
struct Cursor {
    columns: Columns,
    rows: Box<dyn Iterator<Item = Vec<Value>> + Send + Sync>,
    bytes: usize,
    has_fetched: bool,
}

impl<'a, 't> Interpreter<'a, 't> {
    pub fn new(env: &'a StatementEnv<'a>, frame: Frame<'a>, host: &'a mut Host<'t>) -> Self {
        Self {
            env,
            frame: Frame {
                zone: env.time_zone(),
                ..frame
            },
            host,
            depth: env.routines.depth,
            unmeasured_bytes: 0,
            memory: None,
            next: 0,
            cursors: BTreeMap::new(),
            protected: Vec::new(),
            caught: BTreeMap::new(),
            result: Vec::new(),
            result_bytes: 0,
        }
    }

    /// Runs the program, and returns the value of RETURN, or else the rows that it has collected.
    pub async fn run(&mut self) -> Result<Output, Error> {
        let mut running = pin!(self.run_instructions());
        poll_fn(|context| {
            stacker::maybe_grow(FREE_STACK_BYTES_MIN, NEW_STACK_BYTES, || {
                running.as_mut().poll(context)
            })
        })
        .await
    }

    async fn run_instructions(&mut self) -> Result<Output, Error> {
        let program = self.frame.program;
        while let Some((line, instruction)) = program.instructions.get(self.next) {
            while self
                .protected
                .pop_if(|block| !block.0.contains(&self.next))
                .is_some()
            {}
            self.next += 1;
            match self.execute(instruction).await {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(Some(value))) => return Ok(Output::Value(value)),
                Ok(ControlFlow::Break(None)) => break,
                Err(error @ (Error::Conflict | Error::Killed)) => return Err(error),
                Err(error) => {
                    let name = program.name.as_deref().unwrap_or_default();
                    let start = self.catch(Failure::at(error, name, *line))?;
                    if let Some(start) = start {
                        Box::pin(self.roll_back_to(start)).await?;
                    }
                }
            }
        }
        let columns = Arc::clone(&program.result.columns);
        Ok(Output::Rows(Rows::new(
            columns,
            std::mem::take(&mut self.result),
        )))
    }

    async fn execute(
        &mut self,
        instruction: &'a Instruction,
    ) -> Result<ControlFlow<Option<Datum>>, Error> {
        self.host.pace(self.env).await?;
        self.check_memory(0)?;
        match instruction {
            Instruction::Assign(target, None) => self.frame.assign(target, Datum::NULL)?,
            Instruction::Assign(target, Some(value)) => {
                let value = match self.typed_datum(value).await? {
                    (Datum::Scalar(array), element @ Some(_)) => {
                        Datum::Scalar(self.frame.column_of(target)?.adapt_array(array, element)?)
                    }
                    (value, _) => value,
                };
                self.frame.assign(target, value)?;
            }
            Instruction::AssignElement(target, operands) => {
                Box::pin(self.assign_element(target, operands)).await?
            }
            Instruction::OpenArray(array) => Box::pin(self.open_array(array)).await?,
            Instruction::Run(statement, destination) => {
                self.run_statement(statement, destination).await?
            }
            Instruction::Define(sql) => {
                drop(Box::pin(self.run_text(sql, &[], Wanted::Count)).await?)
            }
            Instruction::Execute(text, parameters, destination) => {
                self.execute_string(text, parameters, destination).await?
            }
            Instruction::Jump(target) => self.next = *target,
            Instruction::JumpUnless(condition, target) => {
                if self.value_as(condition, DataType::Boolean).await? != Value::Boolean(true) {
                    self.next = *target;
                }
            }
            Instruction::OpenRange { bounds, is_reverse } => {
                self.open_range(bounds, if *is_reverse { -1 } else { 1 })
                    .await?
            }
            Instruction::Fetch { targets, end } => self.fetch(targets, *end)?,
            Instruction::Close(fetch) => {
                let has_fetched = self
                    .cursors
                    .remove(fetch)
                    .is_some_and(|cursor| cursor.has_fetched);
                self.frame.slots[FOUND] = Datum::Scalar(Value::Boolean(has_fetched));
            }
            Instruction::Protect { end, handlers } => {
                let start = match &self.host.writes {
                    Writes::Transaction(own) => Some(BlockStart::Writes(own.checkpoint())),
                    Writes::Autocommit(_) => (self.env.state.schema_transaction.as_ref())
                        .map(|own| BlockStart::Schema(own.savepoint())),
                    Writes::Forbidden => None,
                };
                self.protected.push((self.next..*end, handlers, start));
            }
            Instruction::Raise(raise) => Box::pin(self.raise(raise)).await?,
            Instruction::Reraise(handler) => {
                let outside = || {
                    error(
                        "syntax_error",
                        "RAISE without arguments must be inside an exception handler",
                    )
                };
                return Err(self
                    .caught
                    .get(handler)
                    .cloned()
                    .map_or_else(outside, Error::from));
            }
            Instruction::Fail(condition, message) => return Err(error(condition, *message)),
            Instruction::ReturnNext(values) => self.return_next(values).await?,
            Instruction::Return(None) => return Ok(ControlFlow::Break(None)),
            Instruction::Return(Some(value)) => {
                return Ok(ControlFlow::Break(Some(self.return_value(value).await?)));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    async fn roll_back_to(&mut self, start: BlockStart) -> Result<(), Error> {
        let schema_transaction = &self.env.state.schema_transaction;
        match (start, &mut self.host.writes, schema_transaction) {
            (BlockStart::Writes(checkpoint), Writes::Transaction(transaction), _) => {
                transaction.roll_back_to(checkpoint);
            }
            (BlockStart::Schema(savepoint), _, Some(transaction)) => {
                transaction.rollback_to(&savepoint).await?;
            }
            _ => {
                return Err(Error::internal(
                    "an exception block has lost its transaction",
                ));
            }
        }
        Ok(())
    }

    /// Continues at the innermost handler for an error and returns the start of its block, or returns the error.
    fn catch(&mut self, mut failure: Failure) -> Result<Option<BlockStart>, Error> {
        // A trigger that ignored the restrictions of an agent would let a write commit without its checks or its audit row.
        let is_denial = matches!(
            failure.error.code,
            ErrorCode::PermissionDenied | ErrorCode::TableNotFound
        );
        if is_denial && (self.env.caller.agent.is_some() || self.env.routines.is_undo) {
            self.protected.clear();
        }
        while let Some((_, handlers, start)) = self.protected.pop() {
            let catches = |handler: &&Handler| {
                handler
                    .conditions
                    .iter()
                    .any(|condition| failure.matches(condition))
            };
            let Some(handler) = handlers.iter().find(catches) else {
                continue;
            };
            let ServerError {
                message,
                details,
                hint,
                code,
                ..
            } = &*failure.error;
            let (details, hint) = (
                details.as_deref().unwrap_or_default(),
                hint.as_deref().unwrap_or_default(),
            );
            let constraint = details
                .split_once(' ')
                .filter(|_| *code == ErrorCode::ConstraintViolation);
            let texts = [
                failure.sqlstate(),
                message,
                details,
                hint,
                constraint.map_or("", |(_, name)| name),
            ];
            for (slot, text) in self.frame.slots[handler.variables..].iter_mut().zip(texts) {
                *slot = Datum::Scalar(Value::Text(text.to_owned()));
            }
            self.caught.insert(handler.variables, failure);
            self.next = handler.start;
            return Ok(start);
        }
        let caller = self.env.caller;
        if (caller.is_definer() || self.host.redacts_errors || self.env.routines.is_in_trigger)
            && !caller.role.is_admin()
        {
            failure.redact();
        }
        Err(failure.into())
    }

    async fn run_statement(
        &mut self,
        statement: &Fragment,
        destination: &Destination,
    ) -> Result<(), Error> {
        let rows = self.rows(statement, self.wanted(destination)).await?;
        match (destination, statement.only_call()) {
            (Destination::Discard, Some(call)) if statement.is_call_statement() => {
                self.assign_outputs(call, rows.rows)
            }
            _ => self.deliver(rows, destination),
        }
    }

    pub const fn wanted(&self, destination: &Destination) -> Wanted {
        match destination {
            Destination::Discard => Wanted::Count,
            Destination::Into { .. } => Wanted::First(2),
            Destination::Result if !self.frame.program.result.is_set => Wanted::First(1),
            Destination::Cursor | Destination::Result => Wanted::First(usize::MAX),
        }
    }

    pub fn deliver(&mut self, result: Rows, destination: &Destination) -> Result<(), Error> {
        let (
            Rows {
                columns,
                mut rows,
                mut count,
            },
            shape,
        ) = (result, &self.frame.program.result);
        match destination {
            Destination::Discard => {}
            Destination::Into {
                rows: ExpectedRows::ExactlyOne,
                ..
            } if count == 0 => {
                return Err(error("no_data_found", "query returned no rows"));
            }
            Destination::Into { rows: expected, .. }
                if count > 1 && *expected != ExpectedRows::Any =>
            {
                return Err(error("too_many_rows", "query returned more than one row"));
            }
            Destination::Into { targets, .. } => {
                count = count.min(1);
                self.frame.assign_row(
                    targets,
                    &columns,
                    rows.into_iter().next().unwrap_or_default(),
                )?;
            }
            Destination::Cursor => {
                let bytes = rows.iter().map(|row| row_bytes(row)).sum();
                self.cursors.insert(
                    self.next,
                    Cursor {
                        columns,
                        rows: Box::new(rows.into_iter()),
                        bytes,
                        has_fetched: false,
                    },
                );
                return Ok(());
            }
            Destination::Result => {
                rows.truncate(if shape.is_set { usize::MAX } else { 1 });
                rows.into_iter().try_for_each(|row| self.add_result(row))?;
            }
        }
        self.frame.set_row_count(count);
        Ok(())
    }

    async fn open_range(&mut self, bounds: &[Fragment; 3], direction: i64) -> Result<(), Error> {
        let mut numbers = [0; 3];
        for (number, bound) in numbers.iter_mut().zip(bounds) {
            let Value::Int(value) = self.value_as(bound, DataType::Int).await? else {
                return Err(error(
                    "null_value_not_allowed",
                    "the bounds and the step of a FOR loop cannot be null",
                ));
            };
            *number = i64::from(value);
        }
        let [first, last, step @ (1..)] = numbers else {
            return Err(error(
                "invalid_parameter_value",
                "the step of a FOR loop must be greater than zero",
            ));
        };
        let offsets = (0..=(last - first) * direction).step_by(step as usize);
        let rows =
            Box::new(offsets.map(move |offset| vec![Value::BigInt(first + offset * direction)]));
        self.cursors.insert(
            self.next,
            Cursor {
                columns: Columns::default(),
                rows,
                bytes: 0,
                has_fetched: false,
            },
        );
        Ok(())
    }

    async fn open_array(&mut self, array: &Fragment) -> Result<(), Error> {
        let elements = match self.typed_datum(array).await? {
            (Datum::Scalar(Value::Json(json)), Some(element)) => {
                kalam_sql::array::decode(&json, element)?
            }
            (Datum::Scalar(Value::Null), _) => {
                return Err(error(
                    "null_value_not_allowed",
                    "the array of FOREACH cannot be null",
                ));
            }
            _ => {
                return Err(error(
                    "datatype_mismatch",
                    "FOREACH needs an array with one dimension",
                ));
            }
        };
        let cursor = Cursor {
            columns: Columns::default(),
            bytes: row_bytes(&elements),
            rows: Box::new(elements.into_iter().map(|element| vec![element])),
            has_fetched: false,
        };
        self.unmeasured_bytes += cursor.bytes;
        self.cursors.insert(self.next, cursor);
        Ok(())
    }

    async fn assign_element(
        &mut self,
        target: &Target,
        [position, value]: &[Fragment; 2],
    ) -> Result<(), Error> {
        let position = self.value_as(position, DataType::Int).await?;
        let value = self.typed_datum(value).await?.0.into_scalar()?;
        // The array can have grown by any number of NULLs.
        self.unmeasured_bytes += UNRESERVED_BYTES_MAX;
        self.frame.assign_element(target, position, value)
    }

    /// Assigns the next row. As in PostgreSQL, a query without rows assigns NULL.
    fn fetch(&mut self, targets: &[Target], end: Address) -> Result<(), Error> {
        let cursor = self
            .cursors
            .get_mut(&(self.next - 1))
            .ok_or(Error::internal("a loop has no cursor"))?;
        let row = cursor.rows.next();
        match row {
            Some(_) => cursor.has_fetched = true,
            None => self.next = end,
        }
        if row.is_none() && (cursor.has_fetched || cursor.columns.is_empty()) {
            return Ok(());
        }
        self.frame
            .assign_row(targets, &cursor.columns, row.unwrap_or_default())
    }

    async fn return_next(&mut self, values: &[Fragment]) -> Result<(), Error> {
        let mut row = Vec::new();
        let columns = &self.frame.program.result.columns;
        for (value, column) in values.iter().zip(&**columns) {
            match self.datum_for(value, column).await? {
                Datum::Scalar(value) => row.push(value),
                Datum::Record(_, values) => row = values,
            }
        }
        if row == [Value::Null] {
            row.resize(self.frame.program.result.columns.len(), Value::Null);
        }
        self.add_result(row)
    }

    fn add_result(&mut self, row: Vec<Value>) -> Result<(), Error> {
        let row = convert_row(&self.frame.program.result.columns, row, self.frame.zone)?;
        let bytes = row_bytes(&row);
        (self.result_bytes, self.unmeasured_bytes) =
            (self.result_bytes + bytes, self.unmeasured_bytes + bytes);
        self.result.push(row);
        Ok(())
    }

    /// Evaluates the operand of RETURN, and converts it to the result type.
    async fn return_value(&mut self, value: &Fragment) -> Result<Datum, Error> {
        let (program, shape) = (self.frame.program, &self.frame.program.result);
        let datum = match (value.only_variable(), shape.columns.first()) {
            // Without a handler, nothing can read the variable again.
            (Some(slot), _)
                if self.protected.is_empty()
                    && program.variables[slot].column.element().is_none() =>
            {
                std::mem::replace(&mut self.frame.slots[slot], Datum::NULL)
            }
            (_, Some(column)) => self.datum_for(value, column).await?,
            (_, None) => self.typed_datum(value).await?.0,
        };
        if !shape.is_record {
            return shape.columns[0]
                .convert(datum.into_scalar()?, self.frame.zone)
                .map(Datum::Scalar);
        }
        let columns = self.frame.trigger_columns.unwrap_or(&shape.columns);
        Ok(datum
            .into_row(columns, self.frame.zone)?
            .map_or(Datum::NULL, |row| Datum::Record(Arc::clone(columns), row)))
    }

    async fn raise(&mut self, raise: &Raise) -> Result<(), Error> {
        let condition = self
            .text(raise.condition.as_ref())
            .await?
            .unwrap_or_else(|| "P0001".to_owned());
        let mut message = raise.format.first().unwrap_or(&condition).clone();
        for (index, argument) in raise.arguments.iter().enumerate() {
            message += self
                .text(Some(argument))
                .await?
                .as_deref()
                .unwrap_or("<NULL>");
            message += &raise.format[index + 1];
            self.check_memory(message.len())?;
        }
        let (details, hint) = (
            self.text(raise.detail.as_ref()).await?,
            self.text(raise.hint.as_ref()).await?,
        );
        match raise.level {
            Level::Exception => {
                let error = ServerError {
                    details,
                    hint,
                    ..ServerError::new(ErrorCode::SqlExecutionError, message)
                };
                return Err(raised(sqlstate_of(&condition)?, error));
            }
            Level::Notice(severity) => {
                let message =
                    Vec::from_iter([Some(message), details, hint].into_iter().flatten()).join("\n");
                add_notice(&mut self.host.notices, Notice { severity, message });
            }
            Level::Log => {
                tracing::debug!(routine = self.frame.program.name, text = ?message, "a routine raised a log message")
            }
        }
        Ok(())
    }

    pub async fn text(&mut self, fragment: Option<&Fragment>) -> Result<Option<String>, Error> {
        let Some(fragment) = fragment else {
            return Ok(None);
        };
        let text = Column::new("", Some(ValueType::Fixed(DataType::Text)));
        let value = self.datum_for(fragment, &text).await?.into_scalar()?;
        (!value.is_null()).then(|| text_of(&value)).transpose()
    }

    /// Measures the call's memory if it can have grown much. `temporary_bytes` belong to the current instruction.
    pub fn check_memory(&mut self, temporary_bytes: usize) -> Result<(), Error> {
        if self.unmeasured_bytes + temporary_bytes <= UNRESERVED_BYTES_MAX {
            return Ok(());
        }
        self.unmeasured_bytes = 0;
        let variables = self.frame.slots.iter().map(Datum::memory_bytes);
        let own: usize = variables
            .chain(self.cursors.values().map(|cursor| cursor.bytes))
            .chain(self.frame.arrays.iter().map(|array| array.bytes))
            .sum();
        self.host.reserve_writes(self.env)?;
        reserve(
            self.env,
            &mut self.memory,
            own + self.result_bytes + temporary_bytes,
        )
    }
}
