//! Runs an [`ArrayOperation`] on Arrow lists, with one call per row.

use std::ops::Range;

use arrow::array::{Array as _, ArrayRef, AsArray as _};
use arrow::datatypes::{DataType as ArrowType, FieldRef};
use datafusion::common::{Result, exec_datafusion_err, exec_err, not_impl_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use kalam_arrow_results::{collect_lists, collect_values, list_field, planned_field, wire_type_of};
use kalam_model::{ColumnDef, ColumnType, DataType, Value};
use kalam_segment::arrow_types::arrow_type;
use kalam_segment::arrow_values::value_reader;
use kalam_sql::array_operation::{ArrayOperand, ArrayOperation};

use super::scalar_function::{sql_error, strict_cast};
use crate::common::udf::{all_scalars, shaped_like};
use crate::limits::{VALUES_BYTES_MAX, cancellation, memory};

/// The function for one operation and element type.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct ArrayCall {
    pub operation: ArrayOperation,
    pub element: ColumnType,
    /// DataFusion identifies the expressions of an aggregation by their text, so different functions need different names.
    name: String,
    signature: Signature,
}

/// A function that reads the operand at a row index. Of a list, it reads only the elements in the range.
type OperandReader = Box<dyn Fn(usize, Range<usize>) -> Result<ArrayOperand>>;

const ALL: Range<usize> = 0..usize::MAX;

impl ArrayCall {
    pub fn call(operation: ArrayOperation, element: &ColumnType, arguments: Vec<Expr>) -> Expr {
        let function = Self {
            operation,
            element: element.clone(),
            name: format!("{element}[] {operation:?}").to_lowercase(),
            signature: Signature::variadic_any(Volatility::Immutable),
        };
        ScalarUDF::new_from_impl(function).call(arguments)
    }

    pub fn of(function: &ScalarUDF) -> Option<&Self> {
        function.inner().downcast_ref::<Self>()
    }

    fn result_type(&self) -> DataType {
        self.operation
            .result_type(self.element.data_type)
            .known()
            .unwrap_or(DataType::Json)
    }

    fn result_field(&self) -> FieldRef {
        FieldRef::new(match self.operation {
            ArrayOperation::Subscript => planned_field("", &self.element, true),
            own if own.returns_array() => list_field(self.element.clone()),
            _ => arrow::datatypes::Field::new("", arrow_type(self.result_type()), true),
        })
    }

    /// Computes the result of a row. `columns` reads the operands that are not constant.
    fn apply(
        &self,
        element: &ColumnDef,
        operands: &mut [ArrayOperand],
        columns: &[(usize, OperandReader)],
        row: usize,
    ) -> Result<ArrayOperand> {
        for (position, read) in columns.iter().rev() {
            // Reading the whole list for each subscript would make a query over its positions quadratic.
            if (self.operation, *position) == (ArrayOperation::Subscript, 0)
                && let Some(number @ 1..) = operands.get(1).and_then(subscript)
                && let ArrayOperand::List(mut found) = read(row, number - 1..number)?
            {
                return Ok(ArrayOperand::Scalar(found.pop().unwrap_or(Value::Null)));
            }
            operands[*position] = read(row, ALL)?;
        }
        self.operation.apply(element, operands).map_err(sql_error)
    }

    fn reader(&self, position: usize, column: &ArrayRef) -> Result<OperandReader> {
        let lists = column
            .as_list_opt::<i32>()
            .filter(|_| self.operation.takes_array(position))
            .cloned();
        let values = lists.as_ref().map_or(column, |lists| lists.values());
        if values.data_type().is_nested() {
            return not_impl_err!("an array with several dimensions is not supported here");
        }
        let data_type = match lists {
            Some(_) if self.operation != ArrayOperation::Cast => self.element.data_type,
            _ => wire_type_of(values.data_type()),
        };
        let values = strict_cast(values, &arrow_type(data_type))?;
        let read = value_reader(data_type, &values);
        let read = move |index: usize| match values.is_null(index) {
            true => Ok(Value::Null),
            false => read(index).map_err(|error| exec_datafusion_err!("{error}")),
        };
        Ok(Box::new(move |row, wanted: Range<usize>| match &lists {
            None => read(row).map(ArrayOperand::Scalar),
            Some(lists) if lists.is_null(row) => Ok(ArrayOperand::Scalar(Value::Null)),
            Some(lists) => {
                let offsets = lists.value_offsets();
                let all = offsets[row] as usize..offsets[row + 1] as usize;
                let items = all.take(wanted.end).skip(wanted.start).map(&read);
                kalam_sql::array::check_count(items.len()).map_err(sql_error)?;
                items.collect::<Result<_>>().map(ArrayOperand::List)
            }
        }))
    }
}

fn subscript(operand: &ArrayOperand) -> Option<usize> {
    match operand {
        ArrayOperand::Scalar(Value::Int(number)) => usize::try_from(*number).ok(),
        ArrayOperand::Scalar(Value::BigInt(number)) => usize::try_from(*number).ok(),
        _ => None,
    }
}

impl ScalarUDFImpl for ArrayCall {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(self.result_field().data_type().clone())
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(self.result_field())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let (mut operands, mut columns) = (Vec::new(), Vec::new());
        for (position, argument) in args.args.iter().enumerate() {
            operands.push(match argument {
                ColumnarValue::Scalar(constant) => {
                    self.reader(position, &constant.to_array()?)?(0, ALL)?
                }
                ColumnarValue::Array(column) => {
                    columns.push((position, self.reader(position, column)?));
                    ArrayOperand::Scalar(Value::Null)
                }
            });
        }
        let (element, mut bytes) = (self.element.column(""), 0);
        let rows = if all_scalars(&args.args) {
            1
        } else {
            args.number_rows
        };
        let mut scratch = memory::Scratch::default();
        let mut results = (0..rows).map(|row| {
            cancellation::check()?;
            let values = match self.apply(&element, &mut operands, &columns, row)? {
                ArrayOperand::Scalar(Value::Null) => return Ok(None),
                ArrayOperand::Scalar(value) => vec![value],
                ArrayOperand::List(items) => items,
            };
            bytes += values
                .iter()
                .map(|value| size_of::<i64>() + value.heap_bytes())
                .sum::<usize>();
            if bytes > VALUES_BYTES_MAX {
                return exec_err!(
                    "the result of an array function exceeds {VALUES_BYTES_MAX} bytes"
                );
            }
            scratch.reserve(bytes)?;
            Ok(Some(values))
        });
        let column = if self.operation.returns_array() {
            collect_lists(&mut results, &self.element, sql_error)?
        } else {
            let values =
                results.map(|row| Ok(row?.and_then(|mut one| one.pop()).unwrap_or(Value::Null)));
            let values: Vec<_> = values.collect::<Result<_>>()?;
            collect_values(values.iter(), self.result_type()).map_err(sql_error)?
        };
        drop(scratch);
        memory::track_result(shaped_like(&args.args, column)?, args.number_rows)
    }
}
