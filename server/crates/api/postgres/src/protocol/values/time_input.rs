//! Converts the dates and times of parameters and COPY data to ISO 8601.
//!
//! The forms are those of PostgreSQL's input functions that have one meaning. `01/02/2024` is not among them.

use chrono::{Datelike as _, NaiveDate, NaiveTime, Timelike as _};
use kalam_sql::functions::time_zones::Zone;
use postgres_types::Type;

use super::time::{DAY_MICROS, format};

const DATE_FORMATS: [&str; 8] = [
    "%Y-%m-%d",
    "%Y/%m/%d",
    "%Y.%m.%d",
    "%d-%B-%Y",
    "%d %B %Y",
    "%B %d, %Y",
    "%B %d %Y",
    "%Y%m%d",
];
const TIME_FORMATS: [&str; 4] = ["%I:%M:%S%.f %p", "%H:%M:%S%.f", "%I:%M %p", "%H:%M"];
/// The start of the year 1.
const TIMESTAMP_MICROS_MIN: i64 = -62_135_596_800_000_000;
/// The end of the year 9999.
const TIMESTAMP_MICROS_MAX: i64 = 253_402_300_799_999_999;

/// Returns `None` for an unknown form. As in PostgreSQL, the parts that the type does not have are ignored: JDBC and
/// node-postgres add a UTC offset to every date and time.
pub(crate) fn normalize(text: &str, pg_type: &Type, session: Zone) -> Option<String> {
    let text = text.trim_ascii();
    let (midnight, rest) = date(text).unzip();
    let rest = rest.unwrap_or(text);
    let (clock, after_clock) = time_of_day(rest).unzip();
    let zone = zone(after_clock.unwrap_or(rest).trim_ascii(), session)?;
    // The largest values of .NET and SQL Server end in seven nines, which must not be rounded out of range.
    let local = midnight.map(|midnight| (midnight + clock.unwrap_or(0)).min(TIMESTAMP_MICROS_MAX));
    let number = match *pg_type {
        Type::DATE => midnight? / DAY_MICROS,
        Type::TIME => clock?.min(DAY_MICROS - 1),
        Type::TIMESTAMP => local?,
        _ => zone
            .to_utc(local?)
            .ok()
            .filter(|utc| (TIMESTAMP_MICROS_MIN..=TIMESTAMP_MICROS_MAX).contains(utc))?,
    };
    format(number, pg_type)
}

/// Returns the microseconds since 1970 of a leading date, and the rest of the text.
fn date(text: &str) -> Option<(i64, &str)> {
    DATE_FORMATS.iter().find_map(|format| {
        let (date, rest) = NaiveDate::parse_and_remainder(text, format).ok()?;
        // chrono also accepts a short year, and a short month or day without separators.
        let mut numbers = text[..text.len() - rest.len()].split(|c: char| !c.is_ascii_digit());
        let is_complete = numbers.any(|digits| {
            matches!(digits.len(), 4 | 8) && digits[..4].parse::<i32>() == Ok(date.year())
        }) && !rest.starts_with(|c: char| c.is_ascii_digit());
        (is_complete && (1..=9999).contains(&date.year())).then(|| {
            (
                date.and_time(NaiveTime::MIN).and_utc().timestamp_micros(),
                rest,
            )
        })
    })
}

/// Returns a leading time, rounded to microseconds since midnight, and the rest of the text.
fn time_of_day(text: &str) -> Option<(i64, &str)> {
    let text = text.strip_prefix(['T', 't']).unwrap_or(text);
    let (time, rest) = TIME_FORMATS
        .iter()
        .find_map(|format| NaiveTime::parse_and_remainder(text, format).ok())?;
    let micros = (f64::from(time.nanosecond()) / 1e3).round_ties_even() as i64;
    Some((
        i64::from(time.num_seconds_from_midnight()) * 1_000_000 + micros,
        rest,
    ))
}

/// Parses an offset or the name of a zone. Abbreviations such as IST are ambiguous. Empty text means the session's zone.
pub(super) fn zone(text: &str, session: Zone) -> Option<Zone> {
    if text.is_empty() {
        return Some(session);
    }
    if ["Z", "UTC", "GMT"]
        .iter()
        .any(|name| text.eq_ignore_ascii_case(name))
    {
        return Some(Zone::Offset(0));
    }
    let Some(digits) = text.strip_prefix(['+', '-']) else {
        return Zone::parse(text).ok().filter(|_| text.contains('/'));
    };
    let parts = match digits.split_at_checked(2) {
        Some((hours, minutes)) if minutes.len() == 2 && !digits.contains(':') => {
            vec![hours, minutes]
        }
        _ => digits.splitn(3, ':').collect(),
    };
    let mut seconds = 0;
    for (part, (unit, end)) in parts.into_iter().zip([(3600, 24), (60, 60), (1, 60)]) {
        seconds += i32::from(part.parse::<u8>().ok().filter(|number| *number < end)?) * unit;
    }
    Some(Zone::Offset(if text.starts_with('-') {
        -seconds
    } else {
        seconds
    }))
}
