//! The text format of dates and times, with `DateStyle` ISO in the time zone UTC.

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
    let time = DateTime::from_timestamp_micros(micros)?.naive_utc();
    let ((is_common_era, year), mut text) = (time.year_ce(), String::with_capacity(32));
    if *pg_type != Type::TIME {
        push_digits(&mut text, "", year, 4);
        push_digits(&mut text, "-", time.month(), 2);
        push_digits(&mut text, "-", time.day(), 2);
    }
    if *pg_type != Type::DATE {
        push_digits(
            &mut text,
            if *pg_type == Type::TIME { "" } else { " " },
            time.hour(),
            2,
        );
        push_digits(&mut text, ":", time.minute(), 2);
        push_digits(&mut text, ":", time.second(), 2);
        if time.nanosecond() > 0 {
            push_digits(&mut text, ".", time.nanosecond() / 1_000, 6);
            text.truncate(text.trim_end_matches('0').len());
        }
    }
    text.push_str(if *pg_type == Type::TIMESTAMPTZ {
        "+00"
    } else {
        ""
    });
    text.push_str(if is_common_era { "" } else { " BC" });
    Some(text)
}

/// Returns PostgreSQL's name for the lowest or highest number of a type, which has no calendar day.
pub(crate) fn infinity(number: i64, pg_type: &Type) -> Option<&'static str> {
    let max = match *pg_type {
        Type::DATE => i64::from(i32::MAX),
        _ => i64::MAX,
    };
    ((number == max).then_some("infinity")).or((number == -max - 1).then_some("-infinity"))
}

/// Appends a separator, and a number with at least `width` digits. It is several times as fast as `write!`.
#[inline]
fn push_digits(text: &mut String, separator: &str, number: u32, width: u32) {
    text.push_str(separator);
    let digits = number
        .checked_ilog10()
        .map_or(width, |last| width.max(last + 1));
    for position in (0..digits).rev() {
        text.push(char::from(
            b'0' + (number / 10_u32.pow(position) % 10) as u8,
        ));
    }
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
