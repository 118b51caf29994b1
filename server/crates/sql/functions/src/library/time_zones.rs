//! Converts between UTC and the local time of a time zone.

use chrono::{Datelike as _, NaiveDateTime, Offset as _, TimeZone as _};

use super::calendar::to_date_time;
use crate::coerce::time::{DAY_MICROS, SECOND_MICROS, parse_offset};
use crate::error::Error;

/// The last year for which the time zone database lists daylight saving time transitions.
const LISTED_YEAR_MAX: i32 = 2099;

/// A time zone.
#[derive(Clone, Copy, Debug)]
pub enum Zone {
    /// A number of seconds east of UTC.
    Offset(i32),
    Named(chrono_tz::Tz),
}

impl Zone {
    pub fn parse(name: &str) -> Result<Self, Error> {
        if let Some(seconds) = parse_offset(name) {
            return Ok(Self::Offset(seconds));
        }
        let zone = name.parse().or_else(|_| name.to_ascii_uppercase().parse());
        zone.map(Self::Named).map_err(|_| {
            Error::argument(format!(
                "time zone not found: '{name:.60}'; use one such as 'Europe/Berlin', 'UTC' or '+02:00'"
            ))
        })
    }

    pub fn to_local(self, utc: i64) -> Result<i64, Error> {
        Ok(utc + self.offset_micros(utc)?)
    }

    /// Converts a local time to UTC. As in PostgreSQL, an ambiguous time means the later instant, and a skipped time
    /// uses the offset from before the transition.
    pub fn to_utc(self, local: i64) -> Result<i64, Error> {
        let after = self.offset_micros(local.saturating_add(DAY_MICROS))?;
        if self.offset_micros(local - after)? == after {
            return Ok(local - after);
        }
        Ok(local - self.offset_micros(local - DAY_MICROS)?)
    }

    fn offset_micros(self, utc: i64) -> Result<i64, Error> {
        let time = to_date_time(utc)?;
        let seconds = match self {
            Self::Offset(seconds) => seconds,
            Self::Named(zone) => {
                let offset = zone.offset_from_utc_datetime(&in_listed_year(time));
                offset.fix().local_minus_utc()
            }
        };
        Ok(i64::from(seconds) * SECOND_MICROS)
    }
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
