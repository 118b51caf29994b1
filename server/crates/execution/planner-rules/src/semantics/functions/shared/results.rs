//! Collects the results of a shared function into an Arrow array.

use std::sync::Arc;

use arrow::array::{
    ArrayRef, BinaryBuilder, Float64Builder, Int64Builder, StringBuilder, new_empty_array,
};
use arrow::datatypes::{DataType as ArrowType, Field};
use datafusion::common::{Result, ScalarValue, exec_err, internal_err};
use kalam_sql::functions::{Datum, Type};

use super::columns::type_of;
use crate::common::scalar_values::scalar_of;
use crate::limits::VALUES_BYTES_MAX;
use crate::limits::memory::Scratch;
use crate::semantics::functions::date_time::interval_scalar;
use crate::semantics::functions::scalar_function::{sql_error, strict_cast};

/// The results of one batch.
pub(super) struct ResultBuilder {
    pub ty: Type,
    arrow_type: ArrowType,
    function: &'static str,
    values: Values,
    scratch: Scratch,
}

/// The collected values. The common types have their own builder, which is faster than a list of scalars.
enum Values {
    Strings(StringBuilder),
    Bytes(BinaryBuilder),
    Integers(Int64Builder),
    Floats(Float64Builder),
    Scalars(Vec<ScalarValue>),
}

impl ResultBuilder {
    pub fn new(field: &Field, rows: usize, function: &'static str) -> Self {
        let values = match field.data_type() {
            ArrowType::Utf8 => Values::Strings(StringBuilder::with_capacity(rows, 0)),
            ArrowType::Binary => Values::Bytes(BinaryBuilder::with_capacity(rows, 0)),
            own if own.is_integer() || *own == ArrowType::Boolean => {
                Values::Integers(Int64Builder::with_capacity(rows))
            }
            own if own.is_floating() => Values::Floats(Float64Builder::with_capacity(rows)),
            _ => Values::Scalars(Vec::with_capacity(rows)),
        };
        Self {
            ty: type_of(field).unwrap_or(Type::Unknown),
            arrow_type: field.data_type().clone(),
            function,
            values,
            scratch: Scratch::default(),
        }
    }

    pub fn append(&mut self, datum: Datum<'_>) -> Result<()> {
        match (&mut self.values, datum) {
            (Values::Strings(strings), Datum::Null) => strings.append_null(),
            (Values::Strings(strings), Datum::Text(text) | Datum::Json(text)) => {
                make_room(
                    strings.values_slice().len() + text.len(),
                    self.function,
                    &mut self.scratch,
                )?;
                strings.append_value(text);
            }
            (Values::Bytes(values), Datum::Null) => values.append_null(),
            (Values::Bytes(values), Datum::Bytes(bytes)) => {
                make_room(
                    values.values_slice().len() + bytes.len(),
                    self.function,
                    &mut self.scratch,
                )?;
                values.append_value(bytes);
            }
            (Values::Integers(numbers), Datum::Null) => numbers.append_null(),
            (Values::Integers(numbers), Datum::Integer(number)) => numbers.append_value(number),
            (Values::Integers(numbers), Datum::Boolean(flag)) => numbers.append_value(flag.into()),
            (Values::Floats(numbers), Datum::Null) => numbers.append_null(),
            (Values::Floats(numbers), Datum::Double(number)) => numbers.append_value(number),
            (Values::Floats(numbers), Datum::Float(number)) => numbers.append_value(number.into()),
            (Values::Scalars(scalars), Datum::Null) => {
                scalars.push(ScalarValue::try_from(&self.arrow_type)?)
            }
            (Values::Scalars(scalars), datum) => scalars.push(scalar(datum, self.ty)?),
            _ => return internal_err!("{}() returned a value of another type", self.function),
        }
        Ok(())
    }

    pub fn finish(self) -> Result<ArrayRef> {
        let values: ArrayRef = match self.values {
            Values::Strings(mut strings) => Arc::new(strings.finish()),
            Values::Bytes(mut values) => Arc::new(values.finish()),
            Values::Integers(mut numbers) => Arc::new(numbers.finish()),
            Values::Floats(mut numbers) => Arc::new(numbers.finish()),
            Values::Scalars(scalars) if scalars.is_empty() => new_empty_array(&self.arrow_type),
            Values::Scalars(scalars) => ScalarValue::iter_to_array(scalars)?,
        };
        strict_cast(&values, &self.arrow_type)
    }
}

fn make_room(bytes: usize, function: &str, scratch: &mut Scratch) -> Result<()> {
    if bytes > VALUES_BYTES_MAX {
        return exec_err!("the result of {function}() exceeds {VALUES_BYTES_MAX} bytes");
    }
    scratch.reserve(bytes)
}

fn scalar(datum: Datum<'_>, ty: Type) -> Result<ScalarValue> {
    match (datum, ty) {
        (Datum::Interval(interval), _) => interval_scalar(Some(interval)),
        (datum, Type::Of(data_type)) => Ok(scalar_of(
            &datum.into_value(ty).map_err(sql_error)?,
            data_type,
        )),
        _ => internal_err!("a function without a result type returned a value"),
    }
}
