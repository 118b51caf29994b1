//! Array functions that have PostgreSQL's name but another meaning in DataFusion. They keep DataFusion's signatures and
//! result types.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, AsArray as _, BooleanArray, ListArray, make_comparator};
use arrow::buffer::OffsetBuffer;
use arrow::compute::{SortOptions, interleave, is_null, nullif, or};
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef};
use datafusion::common::{Result, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
};

use super::scalar_function::strict_cast;
use crate::common::udf::forward_to_inner;

/// Wraps `function` if it needs a correction, and returns any other function unchanged.
pub(super) fn corrected(function: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    let correction = match function.name() {
        "array_remove" | "array_replace" => Correction::EveryMatch,
        "array_length" => Correction::NullIfEmpty { arguments: 2 },
        "array_ndims" => Correction::NullIfEmpty { arguments: 1 },
        "array_has_all" | "array_has_any" => Correction::Strict,
        _ => return function,
    };
    Arc::new(ScalarUDF::new_from_impl(ArrayFunction {
        inner: function,
        correction,
    }))
}

/// The way in which PostgreSQL's function differs from DataFusion's.
#[derive(Debug, PartialEq, Eq, Hash)]
enum Correction {
    /// Every equal element is removed or replaced, not only the first, and NULL is equal to NULL.
    EveryMatch,
    /// The result for a NULL array is NULL, even if no row has an element to search for.
    Strict,
    /// An empty array has no dimensions. This applies only to calls with as many arguments as PostgreSQL takes.
    NullIfEmpty { arguments: usize },
}

/// One of DataFusion's functions with its correction.
#[derive(Debug, PartialEq, Eq, Hash)]
struct ArrayFunction {
    inner: Arc<ScalarUDF>,
    correction: Correction,
}

impl ScalarUDFImpl for ArrayFunction {
    forward_to_inner!(name, aliases, signature, return_type);

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let field = self.inner.return_field_from_args(args)?;
        Ok(Field::clone(&field).with_nullable(true).into())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let rows = args.number_rows;
        if args.args[0].data_type().is_null() {
            return self.inner.invoke_with_args(args);
        }
        let lists = as_lists(&args.args[0].to_array(rows)?)?;
        Ok(ColumnarValue::Array(match self.correction {
            Correction::EveryMatch => {
                let element = |value: &ColumnarValue| {
                    strict_cast(&value.to_array(rows)?, &lists.value_type())
                };
                let replacements = args.args.get(2).map(element).transpose()?;
                let edited = edit_matches(&lists, &element(&args.args[1])?, replacements.as_ref())?;
                strict_cast(&edited, args.return_field.data_type())?
            }
            Correction::Strict => {
                let has_null = or(&is_null(&lists)?, &is_null(&args.args[1].to_array(rows)?)?)?;
                nullif(
                    &self.inner.invoke_with_args(args)?.to_array(rows)?,
                    &has_null,
                )?
            }
            Correction::NullIfEmpty { arguments } if arguments == args.args.len() => {
                let is_empty: BooleanArray = (0..rows)
                    .map(|row| Some(positions(&lists, row).is_empty()))
                    .collect();
                nullif(
                    &self.inner.invoke_with_args(args)?.to_array(rows)?,
                    &is_empty,
                )?
            }
            Correction::NullIfEmpty { .. } => return self.inner.invoke_with_args(args),
        }))
    }
}

fn as_lists(column: &ArrayRef) -> Result<ListArray> {
    match column.data_type() {
        ArrowType::List(item) | ArrowType::LargeList(item) | ArrowType::FixedSizeList(item, _) => {
            Ok(strict_cast(column, &ArrowType::List(Arc::clone(item)))?
                .as_list::<i32>()
                .clone())
        }
        other => plan_err!("expected an array, not {other}"),
    }
}

/// Returns the positions of one list's elements among the elements of all lists.
fn positions(lists: &ListArray, row: usize) -> Range<usize> {
    let offsets = lists.value_offsets();
    offsets[row] as usize..offsets[row + 1] as usize
}

/// Replaces the elements that are equal to the row's `searched` value, or removes them if there are no replacements.
fn edit_matches(
    lists: &ListArray,
    searched: &ArrayRef,
    replacements: Option<&ArrayRef>,
) -> Result<ArrayRef> {
    let compare = make_comparator(lists.values(), searched, SortOptions::default())?;
    let sources = [
        lists.values().as_ref(),
        replacements.unwrap_or(searched).as_ref(),
    ];
    let (mut picked, mut lengths) = (Vec::new(), Vec::with_capacity(lists.len()));
    for row in 0..lists.len() {
        let start = picked.len();
        for position in positions(lists, row) {
            if compare(position, row).is_ne() {
                picked.push((0, position));
            } else if replacements.is_some() {
                picked.push((1, row));
            }
        }
        lengths.push(picked.len() - start);
    }
    Ok(Arc::new(ListArray::try_new(
        Field::new_list_field(lists.value_type(), true).into(),
        OffsetBuffer::from_lengths(lengths),
        interleave(&sources, &picked)?,
        lists.nulls().cloned(),
    )?))
}
