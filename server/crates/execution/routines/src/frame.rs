//! The variables of one call, and the rules for reading and assigning them.

mod arrays;

use std::sync::Arc;

use kalam_link_core::{DataType, Value};
use kalam_query_runtime::Error;
use kalam_sql::EvalContext;

use crate::conditions::{ambiguous, error};
use crate::fragment::{Fragment, Hole, Inputs, Slot, Source};
use crate::program::{FOUND, NEW, OLD, Program, ROW_COUNT, Target, VariableKind};
use crate::values::{Column, Columns, Datum, not_a_record, record_to_json};
use arrays::DecodedArray;

/// The current values of a program's variables.
pub struct Frame<'a> {
    pub program: &'a Program,
    pub slots: Vec<Datum>,
    /// The columns of NEW and OLD, in a trigger function.
    pub trigger_columns: Option<&'a Columns>,
    pub arrays: Vec<DecodedArray>,
    /// The time zone in which assigned values are converted.
    pub zone: kalam_sql::Zone,
}

impl<'a> Frame<'a> {
    pub fn new(program: &'a Program) -> Self {
        let slots = Vec::from_iter(program.variables.iter().map(|_| Datum::NULL));
        let mut frame = Self {
            program,
            slots,
            trigger_columns: None,
            arrays: Vec::new(),
            zone: kalam_sql::Zone::UTC,
        };
        frame.set_row_count(0);
        frame
    }

    /// Sets ROW_COUNT and FOUND.
    pub fn set_row_count(&mut self, count: u64) {
        self.slots[FOUND] = Datum::Scalar(Value::Boolean(count > 0));
        self.slots[ROW_COUNT] = Datum::Scalar(Value::BigInt(count.cast_signed()));
    }

    /// Adds the values of a hole that is not a call.
    pub fn read(
        &mut self,
        fragment: &Fragment,
        hole: usize,
        context: &EvalContext<'_>,
        inputs: &mut Inputs,
    ) -> Result<(), Error> {
        let Hole { range, source, .. } = &fragment.holes[hole];
        let last_read = inputs.array_reads.last();
        if last_read.is_some_and(|(_, read)| read.contains(&range.start))
            || self
                .read_from_array(fragment, hole, context, inputs)
                .is_some()
        {
            return Ok(());
        }
        self.read_whole(hole, source, context, inputs)
    }

    fn read_whole(
        &self,
        hole: usize,
        source: &Source,
        context: &EvalContext<'_>,
        inputs: &mut Inputs,
    ) -> Result<(), Error> {
        let mut push = |value, declared| inputs.push(hole, value, declared);
        let at = |slot, index| self.fields(slot).get(index).cloned().unwrap_or(Value::Null);
        match source {
            Source::Variable(slot) => match (&self.slots[*slot], &self.program.variables[*slot]) {
                (Datum::Record(columns, values), _) => {
                    push(record_to_json(columns, values, context)?, None);
                }
                (_, variable) if variable.is_record() => push(Value::Null, Some(DataType::Json)),
                (Datum::Scalar(value), variable) => {
                    push(value.clone(), variable.column.data_type());
                    inputs.note_declared(&variable.column);
                }
            },
            Source::Field(slot, name) => {
                let (index, column) = self.field(*slot, name)?;
                push(column.read(at(*slot, index)), column.data_type());
                inputs.note_declared(column);
            }
            Source::Fields(slot) => {
                for (index, column) in self.columns(*slot)?.iter().enumerate() {
                    inputs.push(hole, column.read(at(*slot, index)), column.data_type());
                    inputs.note_declared(column);
                }
            }
            Source::NullTest { record, is_null } => {
                let holds = match self.fields(*record) {
                    [] => *is_null,
                    values => values.iter().all(|value| value.is_null() == *is_null),
                };
                push(Value::Boolean(holds), None);
            }
            Source::RecordSlot(slot) if self.fields(*slot).is_empty() => {
                push(Value::Null, Some(DataType::BigInt))
            }
            Source::RecordSlot(slot) => push(Value::BigInt(*slot as i64), None),
            Source::Ambiguous(name) => return Err(ambiguous(name)),
            Source::Undecided(name) => {
                let message = format!(
                    "`{name}` is a variable, and could also be a column: rename the variable, or name the column with AS"
                );
                return Err(error("ambiguous_column", message));
            }
            Source::Call(_) | Source::Claim(_) | Source::Setting { .. } => {
                return Err(Error::internal("a call was read as a variable"));
            }
        }
        Ok(())
    }

    pub fn assign(&mut self, target: &Target, datum: Datum) -> Result<(), Error> {
        let (slot, variable) = (target.slot, &self.program.variables[target.slot]);
        self.arrays.retain(|array| {
            array.slot != slot || (target.field.is_some() && array.field != target.field)
        });
        if let Some(name) = &target.field {
            let (index, column) = self.field(slot, name)?;
            let value = column.convert(datum.into_scalar()?, self.zone)?;
            if self.fields(slot).is_empty() {
                let columns = self.columns(slot)?;
                self.slots[slot] =
                    Datum::Record(Arc::clone(columns), vec![Value::Null; columns.len()]);
            }
            if let Datum::Record(_, values) = &mut self.slots[slot] {
                values[index] = value;
            }
            return Ok(());
        }
        self.slots[slot] = match (datum, self.declared_columns(slot)) {
            (Datum::Scalar(Value::Null), _) if variable.is_not_null => {
                let message = format!("variable `{}` is declared NOT NULL", variable.column.name);
                return Err(error("null_value_not_allowed", message));
            }
            (Datum::Scalar(Value::Null), _) => Datum::NULL,
            (datum, _) if !variable.is_record() => {
                Datum::Scalar(variable.column.convert(datum.into_scalar()?, self.zone)?)
            }
            (Datum::Scalar(_), _) => return Err(not_a_record()),
            (Datum::Record(_, mut values), Some(columns)) => {
                values.resize(columns.len(), Value::Null);
                Datum::Record(
                    Arc::clone(columns),
                    crate::values::convert_row(columns, values, self.zone)?,
                )
            }
            (record, None) => record,
        };
        Ok(())
    }

    /// Returns the type of a variable or of a field.
    pub fn column_of(&self, target: &Target) -> Result<&Column, Error> {
        match &target.field {
            Some(name) => Ok(self.field(target.slot, name)?.1),
            None => Ok(&self.program.variables[target.slot].column),
        }
    }

    /// Assigns a row to one record, or its values to several targets. Missing values are NULL.
    pub fn assign_row(
        &mut self,
        targets: &[Target],
        columns: &Columns,
        mut row: Vec<Value>,
    ) -> Result<(), Error> {
        if let [target @ Target { slot, field: None }] = targets
            && self.program.variables[*slot].is_record()
        {
            row.resize(columns.len(), Value::Null);
            return self.assign(target, Datum::Record(Arc::clone(columns), row));
        }
        row.resize(targets.len(), Value::Null);
        for (index, (target, mut value)) in targets.iter().zip(row).enumerate() {
            if let Some(column) = columns.get(index) {
                value = column.read(value);
            }
            if let element @ Some(_) = columns.get(index).and_then(Column::element) {
                value = self.column_of(target)?.adapt_array(value, element)?;
            }
            self.assign(target, Datum::Scalar(value))?;
        }
        Ok(())
    }

    /// Returns the value of a scalar variable or of a field, with its type.
    fn scalar(&self, slot: Slot, field: Option<&String>) -> Option<(&Value, &Column)> {
        match (&self.slots[slot], field) {
            (Datum::Scalar(value), None) => Some((value, &self.program.variables[slot].column)),
            (Datum::Record(_, values), Some(name)) => {
                let (index, column) = self.field(slot, name).ok()?;
                Some((values.get(index)?, column))
            }
            _ => None,
        }
    }

    /// Returns the values of a record, of which a NULL record has none.
    fn fields(&self, slot: Slot) -> &[Value] {
        match &self.slots[slot] {
            Datum::Record(_, values) => values,
            Datum::Scalar(_) => &[],
        }
    }

    fn field(&self, slot: Slot, name: &str) -> Result<(usize, &Column), Error> {
        let mut columns = self.columns(slot)?.iter().enumerate();
        // PostgreSQL names the column `count(*)` after its function.
        let is_call = |column: &Column| {
            column
                .name
                .strip_prefix(name)
                .is_some_and(|rest| rest.starts_with('('))
        };
        (columns.clone().find(|(_, column)| column.name == name))
            .or_else(|| columns.find(|(_, column)| is_call(column)))
            .ok_or_else(|| {
                let record = &self.program.variables[slot].column.name;
                error(
                    "undefined_column",
                    format!("record `{record}` has no field `{name}`"),
                )
            })
    }

    fn columns(&self, slot: Slot) -> Result<&Columns, Error> {
        if let Datum::Record(columns, _) = &self.slots[slot] {
            return Ok(columns);
        }
        self.declared_columns(slot).ok_or_else(|| {
            let record = &self.program.variables[slot].column.name;
            error(
                "object_not_in_prerequisite_state",
                format!("record `{record}` is not assigned yet"),
            )
        })
    }

    fn declared_columns(&self, slot: Slot) -> Option<&'a Columns> {
        match &self.program.variables[slot].kind {
            VariableKind::Row(columns) => Some(columns),
            _ => self.trigger_columns.filter(|_| matches!(slot, NEW | OLD)),
        }
    }
}
