//! The text format of dates and times, with `DateStyle` ISO in the time zone UTC.

use std::fmt::Write as _;

use chrono::{DateTime, Datelike, NaiveDate, NaiveTime, Timelike};
use postgres_types::Type;

pub(super) const DAY_MICROS: i64 = 86_400_000_000;

/// Formats microseconds since 1970 or midnight, or for a date the days since 1970.
pub(crate) fn format(number: i64, pg_type: &Type) -> Option<String> {
    let micros = if *pg_type == Type::DATE {
        number.checked_mul(DAY_MICROS)?
    } else {
        number
    };
    let time = DateTime::from_timestamp_micros(micros)?;
    let ((is_common_era, year), mut text) = (time.year_ce(), String::with_capacity(32));
    if *pg_type != Type::TIME {
        write!(text, "{year:04}-{:02}-{:02} ", time.month(), time.day()).ok()?;
    }
    if *pg_type != Type::DATE {
        write!(
            text,
            "{:02}:{:02}:{:02}.{:06}",
            time.hour(),
            time.minute(),
            time.second(),
            time.timestamp_subsec_micros()
        )
        .ok()?;
    }
    text.truncate(
        text.trim_end_matches('0')
            .trim_end_matches(['.', ' '])
            .len(),
    );
    text.push_str(if *pg_type == Type::TIMESTAMPTZ {
        "+00"
    } else {
        ""
    });
    text.push_str(if is_common_era { "" } else { " BC" });
    Some(text)
}

/// Parses a date or timestamp that [`format`] has returned, as microseconds since 1970.
pub(super) fn parse_timestamp(text: &str) -> Option<i64> {
    let local = text.trim_end_matches(" BC").trim_end_matches("+00");
    let (date, time) = local.split_once(' ').unwrap_or((local, "00:00:00"));
    let mut parts = date.splitn(3, '-');
    let year = i32::try_from(parts.next()?.parse::<u32>().ok()?).ok()?;
    let year = if text.ends_with(" BC") {
        1 - year
    } else {
        year
    };
    let date = NaiveDate::from_ymd_opt(
        year,
        parts.next()?.parse().ok()?,
        parts.next()?.parse().ok()?,
    )?;
    Some(
        date.and_time(time.parse().ok()?)
            .and_utc()
            .timestamp_micros(),
    )
}

pub(super) fn parse_time(text: &str) -> Option<i64> {
    (text.parse::<NaiveTime>().ok()? - NaiveTime::MIN).num_microseconds()
}
