//! Date and time functions that compute in microseconds. DataFusion's versions use nanoseconds, whose range ends in the
//! year 2262.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{
    Array as _, ArrayRef, AsArray as _, IntervalMonthDayNanoArray, StringArray,
    TimestampMicrosecondArray,
};
use arrow::datatypes::{
    DataType as ArrowType, DurationMicrosecondType, Int32Type, IntervalMonthDayNano, IntervalUnit,
    TimeUnit,
};
use datafusion::common::Result;
use kalam_link_core::DataType;
use kalam_sql::functions::Interval;
use kalam_sql::functions::calendar::Bins;
use kalam_store::arrow_types::arrow_type;

use super::scalar_function::{Kernel, LastParsed, as_strings, sql_error, strict_cast};

pub(crate) const TIMESTAMP: ArrowType = ArrowType::Timestamp(TimeUnit::Microsecond, None);
pub(crate) const INTERVAL: ArrowType = ArrowType::Interval(IntervalUnit::MonthDayNano);

const SECOND_MICROS: i64 = 1_000_000;
const DAY_MICROS: i64 = 86_400 * SECOND_MICROS;

/// Returns DATETIME for a timestamp with a time zone, and TIMESTAMP for any other type.
pub(crate) fn time_type(data_type: &ArrowType) -> ArrowType {
    match data_type {
        ArrowType::Timestamp(_, Some(_)) => arrow_type(DataType::DateTime),
        _ => TIMESTAMP,
    }
}

pub(super) fn as_timestamps(column: &ArrayRef) -> Result<TimestampMicrosecondArray> {
    let column = match column.data_type() {
        ArrowType::Utf8 => &WithSeconds.compute(std::slice::from_ref(column), &ArrowType::Utf8)?,
        _ => column,
    };
    Ok(strict_cast(column, &TIMESTAMP)?.as_primitive().clone())
}

/// Converts a column to intervals. The difference of two timestamps becomes whole days and a remainder, as in
/// PostgreSQL.
pub(super) fn as_intervals(column: &ArrayRef) -> Result<IntervalMonthDayNanoArray> {
    if !matches!(column.data_type(), ArrowType::Duration(_)) {
        return Ok(strict_cast(column, &INTERVAL)?.as_primitive().clone());
    }
    let micros = strict_cast(column, &ArrowType::Duration(TimeUnit::Microsecond))?;
    let split = |micros: i64| {
        IntervalMonthDayNano::new(0, (micros / DAY_MICROS) as i32, micros % DAY_MICROS * 1_000)
    };
    Ok(micros
        .as_primitive::<DurationMicrosecondType>()
        .unary(split))
}

/// Builds a column of the timestamp type `result` from microseconds.
pub(super) fn collect_timestamps(
    rows: impl Iterator<Item = Option<Result<i64, kalam_sql::Error>>>,
    result: &ArrowType,
) -> Result<ArrayRef> {
    let times: Result<TimestampMicrosecondArray, _> = rows.map(Option::transpose).collect();
    let times = times.map_err(sql_error)?;
    Ok(Arc::new(times.with_data_type(result.clone())))
}

/// Converts an Arrow interval, and drops its fraction of a microsecond.
pub(super) const fn interval_of(interval: IntervalMonthDayNano) -> Interval {
    Interval {
        months: interval.months,
        days: interval.days,
        micros: interval.nanoseconds / 1_000,
    }
}

/// The function that converts the difference of two timestamps to an interval.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct ToInterval;

impl Kernel for ToInterval {
    fn name(&self) -> &'static str {
        "to_interval"
    }

    fn result_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(INTERVAL)
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        Ok(Arc::new(as_intervals(&columns[0])?))
    }
}

/// The function that returns the seconds field of an interval in microseconds. DataFusion's version loses the fraction
/// once the field is larger than about two seconds.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct MicrosOfMinute;

impl Kernel for MicrosOfMinute {
    fn name(&self) -> &'static str {
        "micros_of_minute"
    }

    fn result_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::Int32)
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        let micros = |interval: IntervalMonthDayNano| {
            (interval.nanoseconds / 1_000 % (60 * SECOND_MICROS)) as i32
        };
        Ok(Arc::new(
            as_intervals(&columns[0])?.unary::<_, Int32Type>(micros),
        ))
    }
}

/// The function that adds the seconds to a string such as `2024-05-05 10:00`, which Arrow cannot cast to a timestamp.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct WithSeconds;

impl Kernel for WithSeconds {
    fn name(&self) -> &'static str {
        "with_seconds"
    }

    fn result_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::Utf8)
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        let strings = as_strings(&columns[0])?;
        let completed = strings.iter().map(|text| {
            let text = text?;
            Some(kalam_sql::with_seconds(text).map_or(Cow::Borrowed(text), Cow::Owned))
        });
        Ok(Arc::new(completed.collect::<StringArray>()))
    }
}

/// `date_trunc(unit, time)`
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct DateTrunc;

impl Kernel for DateTrunc {
    fn name(&self) -> &'static str {
        "date_trunc"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        Ok(time_type(&types[1]))
    }

    fn compute(&self, columns: &[ArrayRef], result: &ArrowType) -> Result<ArrayRef> {
        let (units, times) = (as_strings(&columns[0])?, as_timestamps(&columns[1])?);
        let mut parsed = LastParsed::new();
        let rows = units.iter().zip(&times).map(|(unit, time)| {
            let time = time?;
            Some(
                parsed
                    .get(unit?, Bins::of_unit)
                    .and_then(|bins| bins.start_of(time)),
            )
        });
        collect_timestamps(rows, result)
    }
}

/// `date_bin(stride, time [, origin])`
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct DateBin;

impl Kernel for DateBin {
    fn name(&self) -> &'static str {
        "date_bin"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        Ok(time_type(&types[1]))
    }

    fn compute(&self, columns: &[ArrayRef], result: &ArrowType) -> Result<ArrayRef> {
        let (strides, times) = (as_intervals(&columns[0])?, as_timestamps(&columns[1])?);
        let origins = match columns.get(2) {
            Some(origins) => as_timestamps(origins)?,
            None => TimestampMicrosecondArray::from_value(0, times.len()),
        };
        let rows = strides
            .iter()
            .zip(&times)
            .zip(&origins)
            .map(|((stride, time), origin)| {
                let time = time?;
                let bins = Bins::of_stride(interval_of(stride?), origin?);
                Some(bins.and_then(|bins| bins.start_of(time)))
            });
        collect_timestamps(rows, result)
    }
}
