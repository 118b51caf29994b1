//! `generate_series` for the cases that DataFusion lacks: as a set-returning function in the SELECT list, and over
//! timestamps in microseconds.

use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, AsArray as _, Int64Array, ListArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::{DataType as ArrowType, Field};
use datafusion::common::{Result, exec_err, plan_err};
use kalam_sql::Zone;
use kalam_sql::functions::Interval;
use kalam_sql::functions::calendar::add_months;

use super::date_time::{as_intervals, as_timestamps, interval_of, time_type};
use super::scalar_function::{Kernel, sql_error, strict_cast};
use crate::limits::VALUES_BYTES_MAX;

const DAY_MICROS: i64 = 86_400_000_000;
const VALUES_MAX: usize = VALUES_BYTES_MAX / size_of::<i64>();

/// `series_values(start, stop [, step])`, which returns the series as a list for `unnest` to expand into rows.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct SeriesValues;

/// The distance between two consecutive values. `months` is 0 unless the values are timestamps.
#[derive(Clone, Copy)]
struct Step {
    months: i32,
    /// The days that `units` includes.
    days: i32,
    units: i64,
}

impl Kernel for SeriesValues {
    fn name(&self) -> &'static str {
        "series_values"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::new_list(item_type(types)?, true))
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        series(columns, Zone::UTC)
    }
}

/// [`SeriesValues`] for instants, whose days and months are those of a time zone.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct SeriesInZone(pub Zone);

impl Kernel for SeriesInZone {
    fn name(&self) -> &'static str {
        "zone_series"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        SeriesValues.result_type(types)
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        series(columns, self.0)
    }
}

fn series(columns: &[ArrayRef], zone: Zone) -> Result<ArrayRef> {
    let types: Vec<_> = columns
        .iter()
        .map(|column| column.data_type().clone())
        .collect();
    let item = item_type(&types)?;
    let numbers = |column| -> Result<Int64Array> {
        Ok(match item {
            ArrowType::Int64 => strict_cast(column, &item)?.as_primitive().clone(),
            _ => as_timestamps(column)?.reinterpret_cast(),
        })
    };
    let (starts, stops) = (numbers(&columns[0])?, numbers(&columns[1])?);
    let plain = |units| Step {
        months: 0,
        days: 0,
        units,
    };
    let steps: Vec<Option<Step>> = match (columns.get(2), &item) {
        (None, _) => vec![Some(plain(1)); starts.len()],
        (Some(steps), ArrowType::Int64) => {
            numbers(steps)?.iter().map(|step| step.map(plain)).collect()
        }
        (Some(steps), _) => time_steps(steps)?,
    };
    let (mut values, mut lengths, mut validity) = (Vec::new(), Vec::new(), Vec::new());
    for ((start, stop), step) in starts.iter().zip(&stops).zip(steps) {
        let (before, series) = (values.len(), start.zip(stop).zip(step));
        if let Some(((start, stop), step)) = series {
            append(&mut values, start, stop, step, zone)?;
        }
        lengths.push(values.len() - before);
        validity.push(series.is_some());
    }
    let values = strict_cast(&(Arc::new(Int64Array::from(values)) as ArrayRef), &item)?;
    let field = Arc::new(Field::new_list_field(item, true));
    let nulls = Some(NullBuffer::from(validity));
    Ok(Arc::new(ListArray::try_new(
        field,
        OffsetBuffer::from_lengths(lengths),
        values,
        nulls,
    )?))
}

fn item_type(types: &[ArrowType]) -> Result<ArrowType> {
    let is_integer = |own: &ArrowType| own.is_integer() || own.is_null();
    match types {
        [_, _] | [_, _, _] if types.iter().all(is_integer) => Ok(ArrowType::Int64),
        [start, _, _] if !types.iter().any(ArrowType::is_numeric) => Ok(time_type(start)),
        _ => plan_err!(
            "generate_series takes two or three integers, or two timestamps and an interval"
        ),
    }
}

fn time_steps(column: &ArrayRef) -> Result<Vec<Option<Step>>> {
    let step = |interval: arrow::datatypes::IntervalMonthDayNano| {
        Ok(Step {
            units: interval_of(interval).fixed_micros().map_err(sql_error)?,
            months: interval.months,
            days: interval.days,
        })
    };
    as_intervals(column)?
        .iter()
        .map(|interval| interval.map(step).transpose())
        .collect()
}

fn append(values: &mut Vec<i64>, start: i64, stop: i64, step: Step, zone: Zone) -> Result<()> {
    let direction = (step.months, step.units).cmp(&(0, 0));
    if direction.is_eq() {
        return exec_err!("the step of generate_series cannot be zero");
    }
    let mut next = Some(start);
    while let Some(value) = next.filter(|value| value.cmp(&stop) != direction) {
        if values.len() == VALUES_MAX {
            return exec_err!("the result of generate_series() exceeds {VALUES_BYTES_MAX} bytes");
        }
        values.push(value);
        if zone != Zone::UTC {
            let Step {
                months,
                days,
                units,
            } = step;
            let micros = units - i64::from(days) * DAY_MICROS;
            let moved = zone.add_interval(
                value,
                Interval {
                    months,
                    days,
                    micros,
                },
            );
            next = Some(moved.map_err(sql_error)?);
            continue;
        }
        let moved = if step.months == 0 {
            value
        } else {
            add_months(value, step.months).map_err(sql_error)?
        };
        next = moved.checked_add(step.units);
    }
    Ok(())
}
