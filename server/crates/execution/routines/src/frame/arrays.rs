//! Reads one element or the length of an array variable in constant time, and assigns elements.
//!
//! An array is stored as JSON. Passing it to an expression would decode all elements for each read, which makes a loop over
//! them quadratic. The frame therefore keeps the decoded elements until the variable is assigned.

use kalam_functions::array;
use kalam_link_core::Value;
use kalam_query_runtime::Error;
use kalam_sql::{EvalContext, RowValues};

use super::Frame;
use crate::conditions::error;
use crate::fragment::{ArrayRead, Fragment, Inputs, Slot, Source};
use crate::program::Target;
use crate::values::{Column, Datum, row_bytes};

/// The elements of a variable, or of a record's field.
pub struct DecodedArray {
    pub(crate) slot: Slot,
    pub(crate) field: Option<String>,
    elements: Vec<Value>,
    /// The type of the elements.
    column: Column,
    pub bytes: usize,
}

impl Frame<'_> {
    /// Adds the result of the [`ArrayRead`] of a hole. Returns `None` if the hole needs its whole value, because it is not an
    /// array or its subscript fails. The expression then reports the error, unless it skips that operand.
    pub(crate) fn read_from_array(
        &mut self,
        fragment: &Fragment,
        number: usize,
        context: &EvalContext<'_>,
        inputs: &mut Inputs,
    ) -> Option<()> {
        let hole = &fragment.holes[number];
        let (range, read) = hole.array_read.as_ref()?;
        let at = self.decode(&hole.source)?;
        let count = self.arrays[at].elements.len();
        match read {
            ArrayRead::Element(subscript) => {
                let index = usize::try_from(self.subscript(subscript, context)?).ok();
                let DecodedArray {
                    elements, column, ..
                } = &self.arrays[at];
                let element = index.and_then(|index| elements.get(index.checked_sub(1)?));
                let element = element.cloned().unwrap_or(Value::Null);
                inputs.push(number, element, column.data_type());
                inputs.note_declared(column);
            }
            ArrayRead::Length if count == 0 => return None,
            ArrayRead::Length => {
                inputs.push(number, Value::Int(count.try_into().ok()?), None);
            }
        }
        inputs.array_reads.push((number, range.clone()));
        Some(())
    }

    /// Assigns the element at a 1-based `position`. As in PostgreSQL, the array grows if necessary, and a gap has NULLs.
    pub fn assign_element(
        &mut self,
        target: &Target,
        position: Value,
        value: Value,
    ) -> Result<(), Error> {
        let column = self.column_of(target)?;
        let (Some(element), Some(data_type)) = (column.element_column(), column.element()) else {
            return Err(error(
                "datatype_mismatch",
                format!("`{}` is not an array", column.name),
            ));
        };
        let Value::Int(position @ 1..) = position else {
            return Err(error(
                "array_subscript_error",
                "the subscript of an assignment must be at least 1",
            ));
        };
        let mut elements = match self.scalar(target.slot, target.field.as_ref()) {
            Some((Value::Json(json), _)) => array::decode(json, data_type)?,
            _ => Vec::new(),
        };
        let count = elements.len().max(position as usize);
        array::check_count(count)?;
        elements.resize(count, Value::Null);
        elements[position as usize - 1] = element.convert(value, self.zone)?;
        self.assign(target, Datum::Scalar(array::encode(&elements)))
    }

    /// Returns the position of a source's elements in `arrays`.
    fn decode(&mut self, source: &Source) -> Option<usize> {
        let (slot, field) = match source {
            Source::Variable(slot) => (*slot, None),
            Source::Field(slot, name) => (*slot, Some(name)),
            _ => return None,
        };
        let is_same = |own: &DecodedArray| own.slot == slot && own.field.as_ref() == field;
        if let Some(known) = self.arrays.iter().position(is_same) {
            return Some(known);
        }
        let (Value::Json(json), array) = self.scalar(slot, field)? else {
            return None;
        };
        let column = array.element_column()?;
        let elements = array::decode(json, array.element()?).ok()?;
        self.arrays.push(DecodedArray {
            slot,
            field: field.cloned(),
            bytes: row_bytes(&elements),
            elements,
            column,
        });
        Some(self.arrays.len() - 1)
    }

    /// Evaluates a subscript. NULL becomes 0, which is also outside every array.
    fn subscript(&mut self, subscript: &Fragment, context: &EvalContext<'_>) -> Option<i64> {
        let mut inputs = Inputs::default();
        for number in 0..subscript.holes.len() {
            self.read(subscript, number, context, &mut inputs).ok()?;
        }
        let row = RowValues {
            current: &inputs.values,
            ..RowValues::NONE
        };
        let binding = subscript.bind(&inputs);
        match binding.expr.as_ref()?.eval(&row, context).ok()? {
            Value::Null => Some(0),
            Value::SmallInt(number) => Some(number.into()),
            Value::Int(number) => Some(number.into()),
            Value::BigInt(number) => Some(number),
            _ => None,
        }
    }
}
