//! Intervals, and the functions that return one.

use std::fmt;

use chrono::{Datelike as _, NaiveDateTime};

use super::Kind::{self, Integer, Number, Timestamp};
use super::calendar::{add_months, out_of_range, to_date_time};
use super::signature::INTERVAL;
use super::{Call, Datum, Function};
use crate::coerce::time::{DAY_MICROS, SECOND_MICROS};
use crate::error::Error;

const MINUTE_MICROS: i64 = 60 * SECOND_MICROS;
const HOUR_MICROS: i64 = 60 * MINUTE_MICROS;

/// The length of a month wherever months have to be converted to days, as in PostgreSQL.
const MONTH_DAYS: i32 = 30;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("age", &[Timestamp, Timestamp], INTERVAL, |call| {
        age(call.timestamp(0)?, call.timestamp(1)?).map(Datum::Interval)
    }),
    Function::new(
        "make_interval",
        &[Integer, Integer, Integer, Integer, Integer, Integer, Number],
        INTERVAL,
        make_interval,
    )
    .optional(7),
    Function::new("justify_hours", &[Kind::Interval], INTERVAL, |call| {
        let interval = call.interval(0)?;
        let rest = Interval::between(0, interval.fixed_micros()?)?;
        Ok(Datum::Interval(Interval {
            months: interval.months,
            ..rest
        }))
    }),
];

/// `nullif`, `greatest` and `least` of intervals, which compare their lengths.
pub static INTERVAL_CHOICES: [Function; 3] = [
    Function::new(
        "nullif",
        &[Kind::Interval, Kind::Interval],
        INTERVAL,
        |call| {
            Ok(match call.arguments {
                [Datum::Interval(a), Datum::Interval(b)] if a.length() == b.length() => Datum::Null,
                all => all[0].clone(),
            })
        },
    )
    .accepting_nulls(),
    Function::new("greatest", &[Kind::Interval], INTERVAL, |call| {
        Ok(first_by(call, |length| -length))
    })
    .variadic()
    .accepting_nulls(),
    Function::new("least", &[Kind::Interval], INTERVAL, |call| {
        Ok(first_by(call, |length| length))
    })
    .variadic()
    .accepting_nulls(),
];

/// A calendar interval. Its components may be negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Interval {
    pub months: i32,
    pub days: i32,
    pub micros: i64,
}

impl Interval {
    /// Parses integers with units, such as `1 day 2 hours`.
    pub fn parse_basic(text: &str) -> Option<Self> {
        let mut words = text.split_ascii_whitespace().peekable();
        words.peek()?;
        let mut interval = Self::default();
        while let Some(number) = words.next() {
            interval = interval.plus(Self::of_unit(number.parse().ok()?, words.next()?)?)?;
        }
        Some(interval)
    }

    pub(super) fn of_unit(number: i32, unit: &str) -> Option<Self> {
        let unit = unit.to_ascii_lowercase();
        let (months, days, micros): (i32, i32, i64) = match unit.strip_suffix('s').unwrap_or(&unit)
        {
            "year" => (12, 0, 0),
            "month" => (1, 0, 0),
            "week" => (0, 7, 0),
            "day" => (0, 1, 0),
            "hour" => (0, 0, HOUR_MICROS),
            "minute" => (0, 0, MINUTE_MICROS),
            "second" => (0, 0, SECOND_MICROS),
            _ => return None,
        };
        Some(Self {
            months: months.checked_mul(number)?,
            days: days.checked_mul(number)?,
            micros: micros.checked_mul(number.into())?,
        })
    }

    /// Returns the time from `start` to `end`, as whole days and a remainder.
    pub(super) fn between(start: i64, end: i64) -> Result<Self, Error> {
        let micros = end.checked_sub(start).ok_or(Error::TimeOverflow)?;
        Ok(Self {
            months: 0,
            days: (micros / DAY_MICROS) as i32,
            micros: micros % DAY_MICROS,
        })
    }

    #[must_use]
    pub fn plus(self, other: Self) -> Option<Self> {
        Some(Self {
            months: self.months.checked_add(other.months)?,
            days: self.days.checked_add(other.days)?,
            micros: self.micros.checked_add(other.micros)?,
        })
    }

    pub fn negated(self) -> Option<Self> {
        Some(Self {
            months: self.months.checked_neg()?,
            days: self.days.checked_neg()?,
            micros: self.micros.checked_neg()?,
        })
    }

    /// Applies `scale` to each component. As in PostgreSQL, a fraction of a month becomes days, and a fraction of a day
    /// becomes hours.
    pub fn scaled(self, scale: impl Fn(f64) -> f64) -> Result<Self, Error> {
        let in_micros = |number: f64| (number * 1e6).round_ties_even() / 1e6;
        let (months, days) = (scale(self.months.into()), scale(self.days.into()));
        let month_days = in_micros(months.fract() * f64::from(MONTH_DAYS));
        let seconds = in_micros((days.fract() + month_days.fract()) * 86_400.0);
        let more_days = (seconds / 86_400.0).trunc();
        let micros = scale(self.micros as f64) + (seconds - more_days * 86_400.0) * 1e6;
        let narrow = |number: f64| i32::try_from(whole(number)?).map_err(|_| Error::TimeOverflow);
        Ok(Self {
            months: narrow(months.trunc())?,
            days: narrow(days.trunc() + month_days.trunc() + more_days)?,
            micros: whole(micros)?,
        })
    }

    /// Returns the length in microseconds, ignoring the months.
    pub fn fixed_micros(self) -> Result<i64, Error> {
        let days = i64::from(self.days).checked_mul(DAY_MICROS);
        days.and_then(|days| days.checked_add(self.micros))
            .ok_or_else(out_of_range)
    }

    /// Returns the length in microseconds by which intervals are compared.
    #[must_use]
    pub fn length(self) -> i128 {
        let days = i128::from(self.months) * i128::from(MONTH_DAYS) + i128::from(self.days);
        days * i128::from(DAY_MICROS) + i128::from(self.micros)
    }

    /// Adds the interval to a timestamp, months first.
    pub fn added_to(self, micros: i64) -> Result<i64, Error> {
        let moved = add_months(micros, self.months)?.checked_add(self.fixed_micros()?);
        let moved = moved.ok_or_else(out_of_range)?;
        to_date_time(moved).map(|_| moved)
    }

    /// Formats the interval as PostgreSQL does by default: `1 year 2 mons -3 days +04:05:06.7`.
    #[must_use]
    pub fn postgres_text(self) -> String {
        let Self {
            months,
            days,
            micros,
        } = self;
        let (mut parts, mut plus) = (Vec::new(), "");
        for (number, unit) in [(months / 12, "year"), (months % 12, "mon"), (days, "day")] {
            if number != 0 {
                let sign = if number > 0 { plus } else { "" };
                let plural = if number == 1 { "" } else { "s" };
                parts.push(format!("{sign}{number} {unit}{plural}"));
                plus = if number < 0 { "+" } else { "" };
            }
        }
        if micros != 0 || parts.is_empty() {
            let sign = if micros < 0 { "-" } else { plus };
            let (seconds, fraction) = ((micros / 1_000_000).abs(), (micros % 1_000_000).abs());
            let (hours, minutes, seconds) = (seconds / 3_600, seconds / 60 % 60, seconds % 60);
            let clock = format!("{sign}{hours:02}:{minutes:02}:{seconds:02}.{fraction:06}");
            parts.push(clock.trim_end_matches('0').trim_end_matches('.').to_owned());
        }
        parts.join(" ")
    }

    /// Encodes the interval as bytes, so that a row expression can pass it from one call to the next.
    pub(crate) fn pack(self) -> Vec<u8> {
        let (months, days) = (self.months.to_le_bytes(), self.days.to_le_bytes());
        [&months[..], &days, &self.micros.to_le_bytes()].concat()
    }

    pub fn unpack(bytes: &[u8]) -> Option<Self> {
        let (months, rest) = bytes.split_first_chunk()?;
        let (days, micros) = rest.split_first_chunk()?;
        Some(Self {
            months: i32::from_le_bytes(*months),
            days: i32::from_le_bytes(*days),
            micros: i64::from_le_bytes(micros.try_into().ok()?),
        })
    }
}

impl fmt::Display for Interval {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = i128::from(self.micros) * 1_000;
        formatter.write_str(&iso_interval(self.months.into(), self.days.into(), nanos))
    }
}

/// Returns the first argument whose length has the least `key`.
fn first_by(call: &Call<'_>, key: fn(i128) -> i128) -> Datum<'static> {
    let intervals = (0..call.arguments.len()).filter_map(|index| call.interval(index).ok());
    (intervals.min_by_key(|own| key(own.length()))).map_or(Datum::Null, Datum::Interval)
}

/// Rounds to the nearest integer, which must fit into 64 bits.
pub(super) fn whole(number: f64) -> Result<i64, Error> {
    if number.abs() < i64::MAX as f64 {
        Ok(number.round_ties_even() as i64)
    } else {
        Err(Error::TimeOverflow)
    }
}

/// Subtracts field by field. A negative number of days borrows the month of the earlier time, as in PostgreSQL.
pub(super) fn age(end: i64, start: i64) -> Result<Interval, Error> {
    if end < start {
        return age(start, end)?.negated().ok_or(Error::TimeOverflow);
    }
    let (later, earlier) = (to_date_time(end)?, to_date_time(start)?);
    let month = |time: NaiveDateTime| time.year() * 12 + time.month0() as i32;
    let mut age = Interval {
        months: month(later) - month(earlier),
        days: later.day() as i32 - earlier.day() as i32,
        micros: end.rem_euclid(DAY_MICROS) - start.rem_euclid(DAY_MICROS),
    };
    if age.micros < 0 {
        age.micros += DAY_MICROS;
        age.days -= 1;
    }
    if age.days < 0 {
        age.days += i32::from(earlier.num_days_in_month());
        age.months -= 1;
    }
    Ok(age)
}

fn make_interval<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let seconds = call.optional(6, Call::double)?.unwrap_or(0.0);
    let mut interval = Interval {
        micros: whole(seconds * 1e6)?,
        ..Interval::default()
    };
    let units = ["year", "month", "week", "day", "hour", "minute"];
    for (index, unit) in units.into_iter().enumerate() {
        let number = call.optional(index, Call::integer)?.unwrap_or(0);
        let part = i32::try_from(number).ok();
        let sum = part.and_then(|number| interval.plus(Interval::of_unit(number, unit)?));
        interval = sum.ok_or(Error::TimeOverflow)?;
    }
    Ok(Datum::Interval(interval))
}

/// Formats an ISO 8601 duration such as `P1Y2M3DT4H5M6.5S`. Each component has its own sign.
#[must_use]
pub fn iso_interval(months: i64, days: i64, nanos: i128) -> String {
    use std::fmt::Write as _;
    let mut text = String::from("P");
    for (number, unit) in [(months / 12, 'Y'), (months % 12, 'M'), (days, 'D')] {
        if number != 0 {
            write!(text, "{number}{unit}").expect("writing to memory cannot fail");
        }
    }
    let (hours, rest) = (nanos / 3_600_000_000_000, nanos % 3_600_000_000_000);
    let (minutes, rest) = (rest / 60_000_000_000, rest % 60_000_000_000);
    if nanos != 0 {
        text.push('T');
    }
    for (number, unit) in [(hours, 'H'), (minutes, 'M')] {
        if number != 0 {
            write!(text, "{number}{unit}").expect("writing to memory cannot fail");
        }
    }
    if rest != 0 {
        let sign = if rest < 0 { "-" } else { "" };
        let rest = rest.unsigned_abs();
        let seconds = format!("{}.{:09}", rest / 1_000_000_000, rest % 1_000_000_000);
        let seconds = seconds.trim_end_matches('0').trim_end_matches('.');
        write!(text, "{sign}{seconds}S").expect("writing to memory cannot fail");
    }
    if text == "P" { "PT0S".to_owned() } else { text }
}
