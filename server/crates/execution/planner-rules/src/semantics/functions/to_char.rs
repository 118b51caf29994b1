//! The kernel of `to_char`, which parses a pattern once per batch.

use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, AsArray as _};
use arrow::datatypes::{DataType as ArrowType, Time64NanosecondType, TimeUnit};
use arrow::util::display::{ArrayFormatter, DurationFormat, FormatOptions};
use datafusion::common::{Result, plan_err};
use kalam_sql::functions::Interval;
use kalam_sql::functions::calendar::to_date_time;
use kalam_sql::functions::to_char::{
    NumberPattern, TimeParts, TimePattern, check_pattern_length, is_strftime,
};

use super::date_time::{as_intervals, as_timestamps, interval_of};
use super::scalar_function::{
    Kernel, LastParsed, as_strings, collect_strings, sql_error, strict_cast,
};

/// The function `to_char`.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct ToChar;

impl Kernel for ToChar {
    fn name(&self) -> &'static str {
        "to_char"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        let may_be_string = |own: &ArrowType| own.is_string() || own.is_null();
        match types {
            [value, pattern]
                if (value.is_primitive() || may_be_string(value)) && may_be_string(pattern) =>
            {
                Ok(ArrowType::Utf8)
            }
            _ => plan_err!("to_char takes a date or time, an interval or a number, and a pattern"),
        }
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        let (values, patterns) = (&columns[0], as_strings(&columns[1])?);
        for pattern in patterns.iter().flatten() {
            check_pattern_length(pattern).map_err(sql_error)?;
        }
        if values.data_type().is_numeric() {
            let (numbers, mut parsed) = (as_strings(values)?, LastParsed::new());
            let rows = numbers.iter().zip(&patterns).map(|(number, pattern)| {
                let number = number?;
                Some(
                    parsed
                        .get(pattern?, NumberPattern::parse)
                        .map(|pattern| pattern.write(number))
                        .map_err(sql_error),
                )
            });
            return collect_strings(rows, self.name());
        }
        let values = match values.data_type() {
            own if own.is_string() || *own == ArrowType::Date32 => {
                &(Arc::new(as_timestamps(values)?) as ArrayRef)
            }
            _ => values,
        };
        let mut parsed = LastParsed::new();
        let rows = parts_of(values)?
            .into_iter()
            .zip(&patterns)
            .enumerate()
            .map(|(row, (parts, pattern))| {
                let (parts, pattern) = (parts?, pattern?);
                Some(if is_strftime(pattern) {
                    format_with_arrow(values, row, pattern)
                } else {
                    parsed
                        .get(pattern, |pattern| Ok(TimePattern::parse(pattern)))
                        .and_then(|pattern| pattern.write(&parts))
                        .map_err(sql_error)
                })
            });
        collect_strings(rows, self.name())
    }
}

fn parts_of(values: &ArrayRef) -> Result<Vec<Option<TimeParts>>> {
    match values.data_type() {
        ArrowType::Duration(_) | ArrowType::Interval(_) => {
            let intervals = as_intervals(values)?;
            Ok(intervals
                .iter()
                .map(|own| own.map(|own| TimeParts::of_interval(interval_of(own))))
                .collect())
        }
        ArrowType::Time32(_) | ArrowType::Time64(_) => {
            let nanos = strict_cast(values, &ArrowType::Time64(TimeUnit::Nanosecond))?;
            let nanos = nanos.as_primitive::<Time64NanosecondType>();
            Ok(nanos
                .iter()
                .map(|nanos| {
                    Some(TimeParts::of_interval(Interval {
                        micros: nanos? / 1_000,
                        ..Interval::default()
                    }))
                })
                .collect())
        }
        own => {
            let zone = if matches!(own, ArrowType::Timestamp(_, Some(_))) {
                "UTC"
            } else {
                ""
            };
            let parts = |micros| {
                Ok(TimeParts::of_time(
                    to_date_time(micros).map_err(sql_error)?,
                    zone,
                ))
            };
            as_timestamps(values)?
                .iter()
                .map(|micros| micros.map(parts).transpose())
                .collect()
        }
    }
}

fn format_with_arrow(values: &ArrayRef, row: usize, pattern: &str) -> Result<String> {
    let duration = if pattern == "ISO8601" {
        DurationFormat::ISO8601
    } else {
        DurationFormat::Pretty
    };
    let options = FormatOptions::new()
        .with_datetime_format(Some(pattern))
        .with_timestamp_format(Some(pattern))
        .with_timestamp_tz_format(Some(pattern))
        .with_time_format(Some(pattern))
        .with_duration_format(duration);
    Ok(ArrayFormatter::try_new(values, &options)?
        .value(row)
        .try_to_string()?)
}
