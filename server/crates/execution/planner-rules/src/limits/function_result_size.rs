//! Limits functions whose result can be far larger than their arguments, such as `repeat('x', 1000000000)`.
//!
//! An upper bound on the result of each row is estimated before the function is called. If a single row may exceed the
//! limit, the call fails. If only the whole batch may exceed it, the batch is evaluated in parts, and the call fails if
//! the parts together turn out too large. The estimate is reserved before each call.
//! [`memory`] accounts for the results of all calls in all queries.

use arrow::array::{Array as _, ArrayRef, AsArray as _};
use arrow::compute::{cast, concat};
use arrow::datatypes::{
    DataType as ArrowType, FieldRef, Int64Type, IntervalMonthDayNanoType, IntervalUnit, TimeUnit,
};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
};
use std::sync::Arc;

use super::{VALUES_BYTES_MAX, cancellation, memory, nested_types};
use crate::common::udf::forward_to_inner;

/// The number of computation steps that count as one byte of result.
const STEPS_PER_BYTE: u64 = 16;

/// Wraps `function` in its limit. Returns it unchanged if it needs no limit or already has one.
pub(crate) fn with_size_limit(function: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    match Growth::of(function.name()) {
        Some(growth) if !function.inner().is::<SizeLimitedFunction>() => {
            Arc::new(ScalarUDF::new_from_impl(SizeLimitedFunction {
                inner: function,
                growth,
            }))
        }
        _ => function,
    }
}

/// Returns whether calls of a function with this name are wrapped, and so have their memory accounted for.
pub(crate) fn has_size_limit(name: &str) -> bool {
    Growth::of(name).is_some()
}

/// The way in which the result of a function grows with its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Growth {
    /// `repeat(text, n)`
    RepeatText,
    /// `array_repeat(value, n)`
    Repeat,
    /// `lpad(text, n)`, `array_resize(array, n)`
    Pad,
    /// `replace(text, from, to)`
    Replace,

    /// `concat(a, b, …)`, `make_array(a, b, …)`
    Sum,
    /// `upper(text)`, `array_sort(array)`: the result is no larger than the arguments, so it only needs memory
    /// accounting.
    Copy,
    /// `array_to_string(array, delimiter)`
    Join,
    /// `range(start, stop, step)`
    Series,
    /// `levenshtein(a, b)`: the CPU time grows, not the result.
    Quadratic,
}

impl Growth {
    fn of(name: &str) -> Option<Self> {
        Some(match name {
            "repeat" => Self::RepeatText,
            "array_repeat" => Self::Repeat,
            "lpad" | "rpad" | "array_resize" => Self::Pad,
            "replace" => Self::Replace,

            "concat" | "concat_ws" | "array_append" | "array_concat" | "array_prepend"
            | "make_array" => Self::Sum,
            "btrim" | "decode" | "encode" | "initcap" | "left" | "lower" | "ltrim" | "overlay"
            | "reverse" | "right" | "rtrim" | "split_part" | "substr" | "substr_index"
            | "translate" | "upper" => Self::Copy,
            "array_compact" | "array_distinct" | "array_element" | "array_except"
            | "array_intersect" | "array_pop_back" | "array_pop_front" | "array_remove"
            | "array_remove_all" | "array_remove_n" | "array_reverse" | "array_slice"
            | "array_sort" | "array_union" | "arrays_zip" | "string_to_array" => Self::Copy,
            "map" | "named_struct" | "struct" => Self::Copy,
            "array_to_string" => Self::Join,
            "range" | "generate_series" => Self::Series,
            "levenshtein" => Self::Quadratic,

            _ => return None,
        })
    }

    /// Returns an approximate upper bound on the size of one row's result, in bytes.
    fn estimate(self, args: &[Argument], row: usize) -> u64 {
        let bytes = |index: usize| args.get(index).map_or(0, |arg| arg.bytes(row));
        let number = |index: usize| args.get(index).map_or(0, |arg| arg.number(row));
        match self {
            Self::RepeatText => bytes(0).max(1).saturating_mul(number(1)),
            Self::Repeat => bytes(0).max(8).saturating_mul(number(1)),
            Self::Pad => bytes(0).saturating_add(number(1).saturating_mul(bytes(2).clamp(4, 16))),
            Self::Replace => match args {
                [text, from, to, ..] => text.replaced(row, from, to),
                _ => 0,
            },
            Self::Sum => {
                (0..args.len()).fold(0, |sum: u64, index| sum.saturating_add(bytes(index)))
            }
            Self::Copy => 0,
            Self::Join => bytes(0).saturating_mul(bytes(1).saturating_add(24)),
            Self::Series => series_bytes(args, row),
            Self::Quadratic => bytes(0).saturating_mul(bytes(1)) / STEPS_PER_BYTE,
        }
    }
}

/// One function argument, expanded to a value for each row.
struct Argument {
    values: ArrayRef,
    /// The values as 64-bit integers, if they are integers, timestamps or dates.
    numbers: Option<ArrayRef>,
    /// The average size of a value, which is used for types other than strings.
    bytes_per_row: u64,
}

impl Argument {
    fn new(value: &ColumnarValue, rows: usize) -> Result<Self> {
        let mut values = value.to_array(rows)?;
        if matches!(
            values.data_type(),
            ArrowType::Utf8View | ArrowType::LargeUtf8
        ) {
            values = cast(&values, &ArrowType::Utf8)?;
        }
        let numbers = match values.data_type() {
            number if number.is_integer() => Some(cast(&values, &ArrowType::Int64)?),
            ArrowType::Timestamp(_, zone) => {
                let nanos = cast(
                    &values,
                    &ArrowType::Timestamp(TimeUnit::Nanosecond, zone.clone()),
                )?;
                Some(cast(&nanos, &ArrowType::Int64)?)
            }
            ArrowType::Date32 => {
                let nanos = cast(&values, &ArrowType::Timestamp(TimeUnit::Nanosecond, None))?;
                Some(cast(&nanos, &ArrowType::Int64)?)
            }
            _ => None,
        };
        let scalar_rows = if matches!(value, ColumnarValue::Scalar(_)) {
            rows.max(1)
        } else {
            values.len().max(1)
        };
        let bytes_per_row = values.get_array_memory_size() as u64 / scalar_rows as u64;
        Ok(Self {
            values,
            numbers,
            bytes_per_row,
        })
    }

    fn text(&self, row: usize) -> Option<&str> {
        let texts = self.values.as_string_opt::<i32>()?;
        texts.is_valid(row).then(|| texts.value(row))
    }

    fn bytes(&self, row: usize) -> u64 {
        match self.values.data_type() {
            ArrowType::Utf8 => self.text(row).map_or(0, |text| text.len() as u64),
            _ => self.bytes_per_row,
        }
    }

    fn signed(&self, row: usize) -> Option<i64> {
        let numbers = self.numbers.as_ref()?.as_primitive::<Int64Type>();
        numbers.is_valid(row).then(|| numbers.value(row))
    }

    fn number(&self, row: usize) -> u64 {
        self.signed(row)
            .and_then(|number| u64::try_from(number).ok())
            .unwrap_or(0)
    }

    /// Returns the size of this string after every `from` in it is replaced with `to`.
    fn replaced(&self, row: usize, from: &Self, to: &Self) -> u64 {
        let (Some(text), Some(from), Some(to)) = (self.text(row), from.text(row), to.text(row))
        else {
            return 0;
        };
        let found = if from.is_empty() {
            text.len() + 1
        } else {
            text.matches(from).count()
        };
        (text.len() as u64).saturating_add((found as u64).saturating_mul(to.len() as u64))
    }

    /// Returns the absolute length of a series step, in the unit of [`signed`](Self::signed).
    fn step(&self, row: usize) -> Option<u128> {
        if let ArrowType::Interval(_) = self.values.data_type() {
            let target = ArrowType::Interval(IntervalUnit::MonthDayNano);
            let intervals = cast(&self.values, &target).ok()?;
            let intervals = intervals.as_primitive::<IntervalMonthDayNanoType>();
            let step = intervals.is_valid(row).then(|| intervals.value(row))?;
            const DAY_NANOS: i128 = 86_400_000_000_000;
            let days = i128::from(step.months) * 28 + i128::from(step.days);
            return Some((days * DAY_NANOS + i128::from(step.nanoseconds)).unsigned_abs());
        }
        self.signed(row).map(|step| u128::from(step.unsigned_abs()))
    }
}

fn series_bytes(args: &[Argument], row: usize) -> u64 {
    let (start, stop) = match args {
        [stop] => (Some(0), stop.signed(row)),
        [start, stop, ..] => (start.signed(row), stop.signed(row)),
        [] => return 0,
    };
    let (Some(start), Some(stop)) = (start, stop) else {
        return 0;
    };
    let step = args
        .get(2)
        .map_or(Some(1), |step| step.step(row))
        .unwrap_or(1)
        .max(1);
    let span = (i128::from(stop) - i128::from(start)).unsigned_abs();
    u64::try_from((span / step).saturating_add(1).saturating_mul(8)).unwrap_or(u64::MAX)
}

/// A wrapper that enforces the result size limit of a scalar function.
#[derive(Debug, PartialEq, Eq, Hash)]
struct SizeLimitedFunction {
    inner: Arc<ScalarUDF>,
    growth: Growth,
}

impl SizeLimitedFunction {
    fn too_large<T>(&self) -> Result<T> {
        exec_err!(
            "the result of {}() exceeds {VALUES_BYTES_MAX} bytes",
            self.inner.name()
        )
    }

    /// Splits the batch into parts that each stay within the limit. Returns the end row of each part, and the memory to
    /// reserve for its result.
    fn parts(&self, args: &ScalarFunctionArgs) -> Result<Vec<(usize, usize)>> {
        if self.growth == Growth::Copy {
            return Ok(vec![(args.number_rows, 0)]);
        }
        let scalars = args
            .args
            .iter()
            .all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let rows = if scalars { 1 } else { args.number_rows };
        let arguments = args
            .args
            .iter()
            .map(|arg| Argument::new(arg, rows))
            .collect::<Result<Vec<_>>>()?;
        let (part_bytes_max, is_size) = match self.growth {
            // These estimates are far above the size of the result.
            Growth::Quadratic | Growth::Join => (VALUES_BYTES_MAX, false),
            _ => (memory::batch_bytes_max(), true),
        };
        let reserved = |bytes: u64| if is_size { bytes as usize } else { 0 };
        let mut ends = Vec::new();
        let mut bytes = 0_u64;
        for row in 0..rows {
            let more = self.growth.estimate(&arguments, row);
            if more > VALUES_BYTES_MAX as u64 {
                return self.too_large();
            }
            if bytes > 0 && bytes + more > part_bytes_max as u64 {
                if self.growth == Growth::Quadratic {
                    return self.too_large();
                }
                ends.push((row, reserved(bytes)));
                bytes = 0;
            }
            bytes += more;
        }
        ends.push((args.number_rows, reserved(bytes)));
        Ok(ends)
    }
}

impl ScalarUDFImpl for SizeLimitedFunction {
    forward_to_inner!(name, aliases, signature, return_type, coerce_types);

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        cancellation::check()?;
        let field = self.inner.return_field_from_args(args)?;
        nested_types::check_type(field.data_type()).map(|()| field)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        cancellation::check()?;

        let (ends, rows) = (self.parts(&args)?, args.number_rows);
        let mut scratch = memory::Scratch::default();
        if let [(_, estimate)] = ends[..] {
            scratch.reserve(estimate)?;
            let result = self.inner.invoke_with_args(args)?;
            drop(scratch);
            return memory::track_result(result, rows);
        }
        let (mut parts, mut bytes, mut start) = (Vec::with_capacity(ends.len()), 0_usize, 0);
        for (end, estimate) in ends {
            scratch.reserve(bytes + estimate)?;
            let slice = |arg: &ColumnarValue| match arg {
                ColumnarValue::Array(array) => {
                    ColumnarValue::Array(array.slice(start, end - start))
                }
                scalar => scalar.clone(),
            };
            let part = ScalarFunctionArgs {
                args: args.args.iter().map(slice).collect(),
                arg_fields: args.arg_fields.clone(),
                number_rows: end - start,
                return_field: Arc::clone(&args.return_field),
                config_options: Arc::clone(&args.config_options),
            };
            let values = self.inner.invoke_with_args(part)?.to_array(end - start)?;
            bytes += values.get_array_memory_size();
            if bytes > 2 * VALUES_BYTES_MAX {
                return self.too_large();
            }
            parts.push(values);
            start = end;
            cancellation::check()?;
        }
        let parts = parts.iter().map(AsRef::as_ref).collect::<Vec<_>>();
        let result = concat(&parts)?;
        drop(scratch);
        memory::track_result(ColumnarValue::Array(result), rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_size_is_estimated_from_bounds_and_step() {
        let int = |n: i64| Argument::new(&ColumnarValue::Scalar(n.into()), 1).unwrap();
        assert_eq!(series_bytes(&[int(9)], 0), 80);
        assert_eq!(
            series_bytes(&[int(0), int(10_000_000_000)], 0),
            80_000_000_008
        );
        assert_eq!(series_bytes(&[int(0), int(100), int(50)], 0), 24);
    }
}
