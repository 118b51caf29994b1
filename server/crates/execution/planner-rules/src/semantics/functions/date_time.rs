//! Date and time functions that compute in microseconds. DataFusion's versions use nanoseconds, whose range ends in the
//! year 2262.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{
    Array as _, ArrayRef, AsArray as _, IntervalMonthDayNanoArray, StringArray,
    TimestampMicrosecondArray,
};
use arrow::compute::kernels::cast_utils::string_to_timestamp_nanos;
use arrow::datatypes::{
    DataType as ArrowType, DurationMicrosecondType, Int32Type, IntervalMonthDayNano, IntervalUnit,
    TimeUnit,
};
use datafusion::common::{Result, ScalarValue};
use kalam_link_core::{DataType, Value};
use kalam_model::ColumnType;
use kalam_segment::arrow_types::arrow_type;
use kalam_sql::functions::Interval;
use kalam_sql::functions::calendar::Bins;
use kalam_sql::functions::time_zones::Zone;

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
    Ok(ArrowText::Timestamp
        .cast(column, &TIMESTAMP)?
        .as_primitive()
        .clone())
}

/// Converts a column to intervals. The difference of two timestamps becomes whole days and a remainder, as in
/// PostgreSQL.
pub(crate) fn as_intervals(column: &ArrayRef) -> Result<IntervalMonthDayNanoArray> {
    if !matches!(column.data_type(), ArrowType::Duration(_)) {
        return Ok(ArrowText::Interval
            .cast(column, &INTERVAL)?
            .as_primitive()
            .clone());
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

/// Converts an interval to Arrow's form, whose time part has a smaller range.
pub(super) fn interval_scalar(interval: Option<Interval>) -> Result<ScalarValue> {
    let converted = interval.map(
        |Interval {
             months,
             days,
             micros,
         }| {
            let nanos = micros
                .checked_mul(1_000)
                .ok_or_else(|| sql_error(kalam_sql::Error::Overflow));
            nanos.map(|nanos| IntervalMonthDayNano::new(months, days, nanos))
        },
    );
    converted.transpose().map(ScalarValue::IntervalMonthDayNano)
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

/// The function that rewrites a string so that Arrow's cast reads it as PostgreSQL would.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ArrowText {
    /// Arrow rejects `2024-05-05 10:00`, which has no seconds, and truncates a fraction of a microsecond.
    Timestamp,
    /// Arrow applies the offset of a string that is cast to TIMESTAMP.
    LocalTimestamp,
    /// Arrow converts `2024-03-10T00:00:00+01:00` to UTC first, and returns 9 March.
    Date,
    /// Arrow truncates a fraction of a microsecond.
    Time,
    /// Arrow reads `3600` as months, and rejects `01:30:00` and `P1D`.
    Interval,
}

impl ArrowText {
    pub const fn for_target(target: &ArrowType) -> Option<Self> {
        match target {
            ArrowType::Timestamp(..) => Some(Self::Timestamp),
            ArrowType::Date32 => Some(Self::Date),
            ArrowType::Time64(_) => Some(Self::Time),
            ArrowType::Interval(_) => Some(Self::Interval),
            _ => None,
        }
    }

    /// Returns the new string, or `None` if Arrow gets `text` as it is.
    pub fn rewrite(self, text: &str) -> Option<String> {
        match self {
            Self::Timestamp => kalam_sql::with_seconds(text)
                .or_else(|| kalam_sql::with_microseconds(text))
                .or_else(|| named_zone_as_utc(text)),
            Self::LocalTimestamp => kalam_sql::without_offset(text)
                .or_else(|| Some(split_zone_name(text)?.0))
                .map(str::to_owned),
            Self::Date => {
                // Only Arrow parses the name of a time zone.
                let (date, time) = text.split_at_checked("2026-01-31".len())?;
                let has_time = kalam_sql::without_time(text).is_some()
                    || (!time.is_empty() && string_to_timestamp_nanos(text).is_ok());
                has_time.then(|| date.to_owned())
            }
            Self::Time => kalam_sql::time_with_microseconds(text),
            Self::Interval => {
                let Interval {
                    months,
                    days,
                    micros,
                } = Interval::parse(text)?;
                Some(format!("{months} months {days} days {micros} microseconds"))
            }
        }
    }

    /// Casts a column of any type to `target`.
    fn cast(self, column: &ArrayRef, target: &ArrowType) -> Result<ArrayRef> {
        if !column.data_type().is_string() {
            return strict_cast(column, target);
        }
        strict_cast(
            &self.compute(std::slice::from_ref(column), &ArrowType::Utf8)?,
            target,
        )
    }
}

fn split_zone_name(text: &str) -> Option<(&str, Zone)> {
    let (time, name) = text.rsplit_once(' ')?;
    name.starts_with(char::is_alphabetic).then_some(())?;
    Some((time, Zone::parse(name).ok()?))
}

/// Converts a time that ends with the name of a zone, for which Arrow would use its own, older time zone data.
fn named_zone_as_utc(text: &str) -> Option<String> {
    let (time, zone) = split_zone_name(text)?;
    let time = kalam_sql::with_microseconds(time).unwrap_or_else(|| time.to_owned());
    let column = ColumnType::from(DataType::Timestamp).column("");
    let Ok(Value::Timestamp(local)) = kalam_sql::coerce(Value::Text(time), &column) else {
        return None;
    };
    Some(kalam_sql::timestamp_in_text(zone.to_utc(local).ok()?).ok()? + "Z")
}

impl Kernel for ArrowText {
    fn name(&self) -> &'static str {
        match self {
            Self::Timestamp => "with_seconds",
            Self::LocalTimestamp => "without_offset",
            Self::Date => "without_time",
            Self::Time => "with_microseconds",
            Self::Interval => "with_units",
        }
    }

    fn result_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::Utf8)
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        let strings = as_strings(&columns[0])?;
        let completed = strings.iter().map(|text| {
            let text = text?;
            Some(self.rewrite(text).map_or(Cow::Borrowed(text), Cow::Owned))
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
