//! Calendar arithmetic on microseconds since the Unix epoch, and the bins of `date_trunc` and `date_bin`.

use chrono::{DateTime, Datelike as _, Months, NaiveDateTime};
use kalam_link_core::DataType;

use super::Interval;
use crate::coerce::time::{DAY_MICROS, SECOND_MICROS};
use crate::error::Error;

/// Converts microseconds since the Unix epoch to a date and time in UTC.
pub fn to_date_time(micros: i64) -> Result<NaiveDateTime, Error> {
    DateTime::from_timestamp_micros(micros)
        .map(|time| time.naive_utc())
        .ok_or_else(out_of_range)
}

pub(super) const fn out_of_range() -> Error {
    Error::out_of_range(DataType::Timestamp)
}

/// Adds months to a timestamp. A day that the target month does not have becomes its last day.
pub fn add_months(micros: i64, months: i32) -> Result<i64, Error> {
    let (start, by) = (to_date_time(micros)?, Months::new(months.unsigned_abs()));
    let moved = if months < 0 {
        start.checked_sub_months(by)
    } else {
        start.checked_add_months(by)
    };
    Ok(moved.ok_or_else(out_of_range)?.and_utc().timestamp_micros())
}

/// A division of time into consecutive bins of equal length, one of which starts at `origin`.
#[derive(Debug)]
pub enum Bins {
    Fixed { micros: i64, origin: i64 },
    Calendar { months: i32, origin: i64 },
}

impl Bins {
    pub fn of_unit(unit: &str) -> Result<Self, Error> {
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
                return Err(Error::argument(format!(
                    "date_trunc does not recognize the unit '{unit:.60}': use second, minute, hour, day, week, month, quarter or year"
                )));
            }
        })
    }

    pub fn of_stride(stride: Interval, origin: i64) -> Result<Self, Error> {
        match (stride.months, stride.fixed_micros()?) {
            (0, micros @ 1..) => Ok(Self::Fixed { micros, origin }),
            (months @ 1.., 0) => Ok(Self::Calendar { months, origin }),
            _ => Err(Error::argument(
                "the stride of date_bin must be greater than zero, and cannot combine months with smaller units",
            )),
        }
    }

    /// Returns the start of the bin that contains `time`.
    pub fn start_of(&self, time: i64) -> Result<i64, Error> {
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
