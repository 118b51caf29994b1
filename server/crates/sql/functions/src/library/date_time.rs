//! Functions that build, truncate, convert and format dates and times.

use chrono::{Datelike as _, NaiveDate, NaiveTime};
use kalam_link_core::{DataType, SeqId};

use super::Kind::{Any, Integer, Interval, Number, Text, Timestamp};
use super::calendar::{Bins, out_of_range};
use super::interval::whole;
use super::signature::{BIGINT, DATE, DATETIME, Returns, TEXT, TIME, TIMESTAMP};
use super::time_zones::Zone;
use super::to_char::to_char;
use super::{Argument, Call, Datum, Function, Type};
use crate::coerce::time::{DAY_MICROS, EPOCH_DAYS_FROM_CE, SECOND_MICROS};
use crate::error::Error;

/// The result type of a function that keeps the time zone of its second argument.
const LIKE_SECOND: Returns = Returns::Computed(|arguments| Some(timestamp_type(arguments[1].ty)));

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new(
        "date_trunc datetrunc",
        &[Text, Any],
        Returns::Computed(truncated_type),
        date_trunc,
    )
    .with_kernel(),
    Function::new(
        "date_trunc_in_zone",
        &[Text, Timestamp, Text],
        DATETIME,
        date_trunc_in_zone,
    )
    .platform_dependent(),
    Function::new(
        "date_bin",
        &[Interval, Timestamp, Timestamp],
        LIKE_SECOND,
        |call| {
            let origin = call.optional(2, Call::timestamp)?.unwrap_or(0);
            let bins = Bins::of_stride(call.interval(0)?, origin)?;
            Ok(timestamp(call, bins.start_of(call.timestamp(1)?)?))
        },
    )
    .optional(1)
    .with_kernel(),
    Function::new(
        "timezone",
        &[Text, Timestamp],
        Returns::Computed(timezone_type),
        |call| {
            let (zone, time) = (Zone::parse(call.text(0)?)?, call.timestamp(1)?);
            match call.arguments[1] {
                Datum::Timestamp(_) => zone.to_utc(time).map(Datum::DateTime),
                _ => zone.to_local(time).map(Datum::Timestamp),
            }
        },
    )
    .with_kernel()
    .platform_dependent(),
    Function::new("to_char date_format", &[Any, Text], TEXT, to_char).with_kernel(),
    Function::new("to_local_time", &[Timestamp], TIMESTAMP, |call| {
        call.timestamp(0).map(Datum::Timestamp)
    })
    .with_kernel(),
    Function::new("to_unixtime", &[Timestamp], BIGINT, |call| {
        Ok(Datum::Integer(call.timestamp(0)? / SECOND_MICROS))
    })
    .with_kernel(),
    Function::new(
        "from_unixtime to_timestamp_seconds",
        &[Integer],
        TIMESTAMP,
        |call| from_epoch(call, SECOND_MICROS),
    )
    .with_kernel(),
    Function::new("to_timestamp_millis", &[Integer], TIMESTAMP, |call| {
        from_epoch(call, 1_000)
    })
    .with_kernel(),
    Function::new("to_timestamp_micros", &[Integer], TIMESTAMP, |call| {
        from_epoch(call, 1)
    })
    .with_kernel(),
    Function::new("seq_time", &[Integer], DATETIME, |call| {
        let seq = SeqId(u64::try_from(call.integer(0)?).map_err(|_| out_of_range())?);
        Ok(Datum::DateTime(seq.unix_ms().cast_signed() * 1_000))
    })
    .only_in_statements(),
    Function::new("make_date", &[Integer, Integer, Integer], DATE, |call| {
        make_date(call).map(Datum::Date)
    }),
    Function::new("make_time", &[Integer, Integer, Number], TIME, |call| {
        make_time(call, 0).map(Datum::Time)
    }),
    Function::new(
        "make_timestamp",
        &[Integer, Integer, Integer, Integer, Integer, Number],
        TIMESTAMP,
        |call| make_timestamp(call).map(Datum::Timestamp),
    ),
    Function::new(
        "make_timestamptz",
        &[Integer, Integer, Integer, Integer, Integer, Number],
        DATETIME,
        |call| make_timestamp(call).map(Datum::DateTime),
    ),
];

/// Returns DATETIME for a DATETIME, and TIMESTAMP for any other known type.
pub(super) const fn timestamp_type(ty: Type) -> Type {
    match ty {
        Type::Unknown | Type::Of(DataType::DateTime) => ty,
        _ => Type::Of(DataType::Timestamp),
    }
}

/// Returns microseconds since the Unix epoch as the result type of `call`.
pub(super) const fn timestamp(call: &Call<'_>, micros: i64) -> Datum<'static> {
    match call.result {
        Type::Of(DataType::DateTime) => Datum::DateTime(micros),
        _ => Datum::Timestamp(micros),
    }
}

fn truncated_type(arguments: &[Argument<'_>]) -> Option<Type> {
    match arguments[1].ty {
        Type::Interval => Some(Type::Interval),
        own => Timestamp.accepts(own).then_some(timestamp_type(own)),
    }
}

fn date_trunc<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let bins = Bins::of_unit(call.text(0)?)?;
    let Datum::Interval(mut interval) = call.arguments[1] else {
        return Ok(timestamp(call, bins.start_of(call.timestamp(1)?)?));
    };
    match bins {
        Bins::Calendar { months, .. } => {
            (interval.days, interval.micros) = (0, 0);
            interval.months -= interval.months % months;
        }
        Bins::Fixed {
            micros: DAY_MICROS, ..
        } => interval.micros = 0,
        Bins::Fixed { micros, .. } if micros < DAY_MICROS => {
            interval.micros -= interval.micros % micros
        }
        Bins::Fixed { .. } => {
            return Err(Error::argument("an interval cannot be truncated to weeks"));
        }
    }
    Ok(Datum::Interval(interval))
}

fn date_trunc_in_zone<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    truncate_in(
        Zone::parse(call.text(2)?)?,
        call.text(0)?,
        call.timestamp(1)?,
    )
}

pub(super) fn truncate_in<'a>(zone: Zone, unit: &str, utc: i64) -> Result<Datum<'a>, Error> {
    let bins = Bins::of_unit(unit)?;
    let local = zone.to_local(utc)?;
    let start = bins.start_of(local)?;
    Ok(Datum::DateTime(match bins {
        // The offset is kept, because an hour occurs twice when daylight saving time ends.
        Bins::Fixed { micros, .. } if micros < DAY_MICROS => utc - (local - start),
        _ => zone.to_utc(start)?,
    }))
}

fn timezone_type(arguments: &[Argument<'_>]) -> Option<Type> {
    Some(match arguments[1].ty {
        Type::Unknown => Type::Unknown,
        Type::Of(DataType::Timestamp) => Type::Of(DataType::DateTime),
        _ => Type::Of(DataType::Timestamp),
    })
}

fn from_epoch<'a>(call: &Call<'a>, unit_micros: i64) -> Result<Datum<'a>, Error> {
    let micros = call.integer(0)?.checked_mul(unit_micros);
    micros.map(Datum::Timestamp).ok_or_else(out_of_range)
}

/// Returns the number of days since the Unix epoch.
pub(super) fn days_of(date: NaiveDate) -> i32 {
    date.num_days_from_ce() - EPOCH_DAYS_FROM_CE
}

/// Returns the number of microseconds since midnight.
pub(super) fn micros_of(time: NaiveTime) -> i64 {
    let since_midnight = time.signed_duration_since(NaiveTime::MIN);
    since_midnight.num_microseconds().unwrap_or_default()
}

fn make_date(call: &Call<'_>) -> Result<i32, Error> {
    let (year, month, day) = (call.integer(0)?, call.integer(1)?, call.integer(2)?);
    let date = || {
        let (month, day) = (month.try_into().ok()?, day.try_into().ok()?);
        NaiveDate::from_ymd_opt(year.try_into().ok()?, month, day)
    };
    date().map(days_of).ok_or_else(|| Error::DateTimeField {
        shown: format!("{year}-{month:02}-{day:02}"),
        data_type: DataType::Date,
    })
}

/// Reads the hours, minutes and seconds that start at the argument `first`.
fn make_time(call: &Call<'_>, first: usize) -> Result<i64, Error> {
    let (hours, minutes) = (call.integer(first)?, call.integer(first + 1)?);
    let seconds = call.double(first + 2)?;
    let micros = whole(seconds * 1e6)?;
    if !(0..24).contains(&hours)
        || !(0..60).contains(&minutes)
        || !(0..60 * SECOND_MICROS).contains(&micros)
    {
        return Err(Error::DateTimeField {
            shown: format!("{hours:02}:{minutes:02}:{seconds:02}"),
            data_type: DataType::Time,
        });
    }
    Ok((hours * 60 + minutes) * 60 * SECOND_MICROS + micros)
}

pub(super) fn make_timestamp(call: &Call<'_>) -> Result<i64, Error> {
    Ok(i64::from(make_date(call)?) * DAY_MICROS + make_time(call, 3)?)
}
