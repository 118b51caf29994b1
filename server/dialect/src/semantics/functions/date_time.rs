//! Date and time functions that compute in microseconds. DataFusion's versions use nanoseconds, whose range ends in the
//! year 2262.

use std::sync::Arc;

use arrow::array::{
    Array as _, ArrayRef, AsArray as _, IntervalMonthDayNanoArray, TimestampMicrosecondArray,
};
use arrow::datatypes::{
    DataType as ArrowType, DurationMicrosecondType, Int32Type, IntervalMonthDayNano, IntervalUnit,
    TimeUnit,
};
use chrono::{DateTime, Datelike as _, Months, NaiveDateTime};
use datafusion::common::{DataFusionError, Result, exec_err};
use kalam_link_core::DataType;
use kalam_store::arrow_types::arrow_type;

use super::scalar_function::{Kernel, LastParsed, as_strings, sql_error, strict_cast};

pub(crate) const TIMESTAMP: ArrowType = ArrowType::Timestamp(TimeUnit::Microsecond, None);
pub(crate) const INTERVAL: ArrowType = ArrowType::Interval(IntervalUnit::MonthDayNano);

pub(super) const SECOND_MICROS: i64 = 1_000_000;
pub(super) const DAY_MICROS: i64 = 86_400 * SECOND_MICROS;

/// Returns DATETIME for a timestamp with a time zone, and TIMESTAMP for any other type.
pub(crate) fn time_type(data_type: &ArrowType) -> ArrowType {
    match data_type {
        ArrowType::Timestamp(_, Some(_)) => arrow_type(DataType::DateTime),
        _ => TIMESTAMP,
    }
}

pub(super) fn as_timestamps(column: &ArrayRef) -> Result<TimestampMicrosecondArray> {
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
    rows: impl Iterator<Item = Option<Result<i64>>>,
    result: &ArrowType,
) -> Result<ArrayRef> {
    let times: TimestampMicrosecondArray = rows.map(Option::transpose).collect::<Result<_>>()?;
    Ok(Arc::new(times.with_data_type(result.clone())))
}

/// Converts microseconds since the Unix epoch to a date and time in UTC.
pub(super) fn to_date_time(micros: i64) -> Result<NaiveDateTime> {
    DateTime::from_timestamp_micros(micros)
        .map(|time| time.naive_utc())
        .ok_or_else(out_of_range)
}

pub(super) fn out_of_range() -> DataFusionError {
    sql_error(kalam_sql::Error::OutOfRange {
        data_type: DataType::Timestamp,
    })
}

/// Adds months to a timestamp. A day that the target month does not have becomes its last day.
pub(super) fn add_months(micros: i64, months: i32) -> Result<i64> {
    let (start, by) = (to_date_time(micros)?, Months::new(months.unsigned_abs()));
    let moved = if months < 0 {
        start.checked_sub_months(by)
    } else {
        start.checked_add_months(by)
    };
    Ok(moved.ok_or_else(out_of_range)?.and_utc().timestamp_micros())
}

/// Returns the length of an interval in microseconds, ignoring its months.
pub(super) fn fixed_micros(interval: IntervalMonthDayNano) -> Result<i64> {
    let days = i64::from(interval.days).checked_mul(DAY_MICROS);
    days.and_then(|days| days.checked_add(interval.nanoseconds / 1_000))
        .ok_or_else(out_of_range)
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
                Some(Bins::of_stride(stride?, origin?).and_then(|bins| bins.start_of(time)))
            });
        collect_timestamps(rows, result)
    }
}

/// A division of time into consecutive bins of equal length, one of which starts at `origin`.
enum Bins {
    Fixed { micros: i64, origin: i64 },
    Calendar { months: i32, origin: i64 },
}

impl Bins {
    fn of_unit(unit: &str) -> Result<Self> {
        const FIRST_MONDAY: i64 = 4 * DAY_MICROS;
        // Centuries and millennia start in a year that ends in 1.
        const YEAR_2001: i64 = 978_307_200 * SECOND_MICROS;
        let fixed = |micros| Self::Fixed {
            micros,
            origin: FIRST_MONDAY,
        };
        let months = |months, origin| Self::Calendar { months, origin };
        Ok(match unit.to_ascii_lowercase().trim_end_matches('s') {
            "microsecond" => fixed(1),
            "millisecond" => fixed(1_000),
            "second" => fixed(SECOND_MICROS),
            "minute" => fixed(60 * SECOND_MICROS),
            "hour" => fixed(3_600 * SECOND_MICROS),
            "day" => fixed(DAY_MICROS),
            "week" => fixed(7 * DAY_MICROS),
            "month" => months(1, 0),
            "quarter" => months(3, 0),
            "year" => months(12, 0),
            "decade" => months(120, 0),
            "century" => months(1_200, YEAR_2001),
            "millennium" => months(12_000, YEAR_2001),
            _ => {
                return exec_err!(
                    "date_trunc does not recognize the unit '{unit:.60}': use second, minute, hour, day, week, month, quarter or year"
                );
            }
        })
    }

    fn of_stride(stride: IntervalMonthDayNano, origin: i64) -> Result<Self> {
        match (stride.months, fixed_micros(stride)?) {
            (0, micros @ 1..) => Ok(Self::Fixed { micros, origin }),
            (months @ 1.., 0) => Ok(Self::Calendar { months, origin }),
            _ => exec_err!(
                "the stride of date_bin must be greater than zero, and cannot combine months with smaller units"
            ),
        }
    }

    /// Returns the start of the bin that contains `time`.
    fn start_of(&self, time: i64) -> Result<i64> {
        match *self {
            Self::Fixed { micros, origin } => {
                let since = time.checked_sub(origin);
                since
                    .and_then(|since| time.checked_sub(since.rem_euclid(micros)))
                    .ok_or_else(out_of_range)
            }
            Self::Calendar { months, origin } => {
                let month = |micros| {
                    to_date_time(micros).map(|time| time.year() * 12 + time.month0() as i32)
                };
                let since = month(time)? - month(origin)?;
                let whole = since - since.rem_euclid(months);
                match add_months(origin, whole)? {
                    start if start > time => add_months(origin, whole - months),
                    start => Ok(start),
                }
            }
        }
    }
}
