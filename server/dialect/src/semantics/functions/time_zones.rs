//! `time AT TIME ZONE zone` and `timezone(zone, time)`.
//!
//! A DATETIME is converted to the local time in the zone. A TIMESTAMP is interpreted as a local time in the zone and
//! converted to a DATETIME.

use arrow::array::ArrayRef;
use arrow::array::timezone::Tz;
use arrow::datatypes::DataType as ArrowType;
use chrono::{Datelike as _, NaiveDateTime, Offset as _, TimeZone as _};
use datafusion::common::{Result, exec_datafusion_err, plan_err};
use kalam_link_core::DataType;
use kalam_store::arrow_types::arrow_type;

use super::date_time::{
    DAY_MICROS, SECOND_MICROS, TIMESTAMP, as_timestamps, collect_timestamps, to_date_time,
};
use super::scalar_function::{Kernel, LastParsed, as_strings};

/// The last year for which the time zone database lists daylight saving time transitions.
const LISTED_YEAR_MAX: i32 = 2099;

/// The function behind both spellings.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct AtTimeZone;

impl Kernel for AtTimeZone {
    fn name(&self) -> &'static str {
        "timezone"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        match types {
            [_, ArrowType::Timestamp(_, None)] => Ok(arrow_type(DataType::DateTime)),
            [
                _,
                ArrowType::Timestamp(..) | ArrowType::Date32 | ArrowType::Utf8 | ArrowType::Null,
            ] => Ok(TIMESTAMP),
            _ => plan_err!("AT TIME ZONE takes a TIMESTAMP or DATETIME, and the name of a zone"),
        }
    }

    fn compute(&self, columns: &[ArrayRef], result: &ArrowType) -> Result<ArrayRef> {
        let (zones, times) = (as_strings(&columns[0])?, as_timestamps(&columns[1])?);
        let convert = if *result == TIMESTAMP {
            to_local
        } else {
            from_local
        };
        let mut parsed = LastParsed::new();
        let rows = zones.iter().zip(&times).map(|(name, time)| {
            let time = time?;
            Some(parsed.get(name?, zone).and_then(|zone| convert(time, zone)))
        });
        collect_timestamps(rows, result)
    }
}

fn zone(name: &str) -> Result<Tz> {
    name.parse().or_else(|_| name.to_ascii_uppercase().parse()).map_err(|_| {
        exec_datafusion_err!("time zone not found: '{name:.60}'; use one such as 'Europe/Berlin', 'UTC' or '+02:00'")
    })
}

fn to_local(utc: i64, zone: &Tz) -> Result<i64> {
    Ok(utc + offset_micros(utc, zone)?)
}

/// Converts a local time to UTC. As in PostgreSQL, an ambiguous time means the later instant, and a skipped time uses
/// the offset from before the transition.
fn from_local(local: i64, zone: &Tz) -> Result<i64> {
    let after = offset_micros(local.saturating_add(DAY_MICROS), zone)?;
    if offset_micros(local - after, zone)? == after {
        return Ok(local - after);
    }
    Ok(local - offset_micros(local - DAY_MICROS, zone)?)
}

fn offset_micros(utc: i64, zone: &Tz) -> Result<i64> {
    let offset = zone.offset_from_utc_datetime(&in_listed_year(to_date_time(utc)?));
    Ok(i64::from(offset.fix().local_minus_utc()) * SECOND_MICROS)
}

/// Maps a time after [`LISTED_YEAR_MAX`] to a listed year in which its date falls on the same weekday. Rules such as
/// "the last Sunday of March" have the same effect in both years.
fn in_listed_year(time: NaiveDateTime) -> NaiveDateTime {
    if time.year() <= LISTED_YEAR_MAX {
        return time;
    }
    let mut same_dates = (0..LISTED_YEAR_MAX)
        .rev()
        .filter_map(|year| time.with_year(year));
    same_dates
        .find(|same| same.weekday() == time.weekday())
        .expect("calendars repeat every 28 years")
}
