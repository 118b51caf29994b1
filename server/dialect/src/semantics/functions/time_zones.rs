//! `time AT TIME ZONE zone`, or `timezone(zone, time)`: a DATETIME becomes what clocks show there, and a TIMESTAMP the
//! DATETIME at which they show it.

use arrow::array::ArrayRef;
use arrow::array::timezone::Tz;
use arrow::datatypes::DataType as ArrowType;
use chrono::{Datelike as _, NaiveDateTime, Offset as _, TimeZone as _};
use datafusion::common::{Result, exec_datafusion_err, plan_err};
use kalam_link_core::DataType;
use kalam_store::arrow_types::arrow_type;

use super::date_time::{DAY_MICROS, SECOND_MICROS, TIMESTAMP, as_times, calendar, times_of};
use super::kernel::{Kernel, LastParsed, as_texts};

/// Up to here the table of zones lists the changes to and from summer time.
const LISTED_YEAR_MAX: i32 = 2099;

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
        let (zones, times) = (as_texts(&columns[0])?, as_times(&columns[1])?);
        let convert = if *result == TIMESTAMP {
            to_local
        } else {
            from_local
        };
        let mut known = LastParsed::new();
        let rows = zones.iter().zip(&times).map(|(name, time)| {
            let time = time?;
            Some(known.get(name?, zone).and_then(|zone| convert(time, zone)))
        });
        times_of(rows, result)
    }
}

fn zone(name: &str) -> Result<Tz> {
    name.parse().or_else(|_| name.to_ascii_uppercase().parse()).map_err(|_| {
        exec_datafusion_err!("time zone not found: '{name:.60}'; write one like 'Europe/Berlin', 'UTC' or '+02:00'")
    })
}

fn to_local(utc: i64, zone: &Tz) -> Result<i64> {
    Ok(utc + offset_micros(utc, zone)?)
}

/// As in PostgreSQL, an hour that clocks show twice is the later one, and one that they skip has the offset from before.
fn from_local(local: i64, zone: &Tz) -> Result<i64> {
    let after = offset_micros(local.saturating_add(DAY_MICROS), zone)?;
    if offset_micros(local - after, zone)? == after {
        return Ok(local - after);
    }
    Ok(local - offset_micros(local - DAY_MICROS, zone)?)
}

fn offset_micros(utc: i64, zone: &Tz) -> Result<i64> {
    let offset = zone.offset_from_utc_datetime(&in_listed_year(calendar(utc)?));
    Ok(i64::from(offset.fix().local_minus_utc()) * SECOND_MICROS)
}

/// Rules such as "the last Sunday of March" give the same in each year in which the date has the same weekday.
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
