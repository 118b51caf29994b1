//! The text format of dates and times, with `DateStyle` ISO.

use chrono::{Datelike, NaiveDate, NaiveTime};
use kalam_sql::Zone;
use postgres_types::Type;

pub(crate) const DAY_MICROS: i64 = 86_400_000_000;

/// The days from the start of the common era to 1970.
const EPOCH_DAYS_FROM_CE: i64 = 719_163;

/// Formats microseconds since 1970 or midnight, or for a date the days since 1970.
pub(crate) fn format(number: i64, pg_type: &Type) -> Option<String> {
    let mut text = Vec::with_capacity(32);
    append(number, pg_type, &mut text)?;
    String::from_utf8(text).ok()
}

/// Formats an instant as the local time of a zone, with its offset.
pub(crate) fn format_in(utc: i64, zone: Zone) -> Option<String> {
    let mut text = format(zone.to_local(utc).ok()?, &Type::TIMESTAMP)?;
    let end = text.trim_end_matches(" BC").len();
    text.insert_str(end, &zone.offset_text(utc).ok()?);
    Some(text)
}

/// Appends the text of [`format`]. Returns `None` if the number has no calendar day.
pub(crate) fn append(number: i64, pg_type: &Type, out: &mut Vec<u8>) -> Option<()> {
    let (days, micros) = match *pg_type {
        Type::DATE => (number, 0),
        _ => (number.div_euclid(DAY_MICROS), number.rem_euclid(DAY_MICROS)),
    };
    let days = i32::try_from(days.checked_add(EPOCH_DAYS_FROM_CE)?).ok()?;
    let date = NaiveDate::from_num_days_from_ce_opt(days)?;
    let (is_common_era, year) = date.year_ce();
    match *pg_type {
        Type::DATE => append_date(year, date, out),
        Type::TIME => append_clock(micros, out),
        _ => {
            append_date(year, date, out);
            out.push(b' ');
            append_clock(micros, out);
        }
    }
    if matches!(*pg_type, Type::TIMESTAMPTZ) {
        out.extend_from_slice(b"+00");
    }
    if !is_common_era {
        out.extend_from_slice(b" BC");
    }
    Some(())
}

#[inline]
fn append_date(year: u32, date: NaiveDate, out: &mut Vec<u8>) {
    if year > 9_999 {
        out.extend_from_slice((year / 10_000).to_string().as_bytes());
    }
    let ([y0, y1], [y2, y3]) = (last_two_digits(year / 100), last_two_digits(year));
    let ([m0, m1], [d0, d1]) = (last_two_digits(date.month()), last_two_digits(date.day()));
    out.extend_from_slice(&[y0, y1, y2, y3, b'-', m0, m1, b'-', d0, d1]);
}

/// Appends a time of day. Its fraction has no trailing zeros.
#[inline]
fn append_clock(micros: i64, out: &mut Vec<u8>) {
    let (seconds, fraction) = ((micros / 1_000_000) as u32, (micros % 1_000_000) as u32);
    let [[h0, h1], [m0, m1], [s0, s1]] =
        [seconds / 3_600, seconds / 60 % 60, seconds % 60].map(last_two_digits);
    out.extend_from_slice(&[h0, h1, b':', m0, m1, b':', s0, s1]);
    if fraction > 0 {
        let [[f0, f1], [f2, f3], [f4, f5]] =
            [fraction / 10_000, fraction / 100, fraction].map(last_two_digits);
        out.extend_from_slice(&[b'.', f0, f1, f2, f3, f4, f5]);
        while out.last() == Some(&b'0') {
            out.pop();
        }
    }
}

#[inline]
const fn last_two_digits(number: u32) -> [u8; 2] {
    [b'0' + (number / 10 % 10) as u8, b'0' + (number % 10) as u8]
}

/// Returns PostgreSQL's name for the lowest or highest number of a type, which has no calendar day.
pub(crate) fn infinity(number: i64, pg_type: &Type) -> Option<&'static str> {
    let max = match *pg_type {
        Type::DATE => i64::from(i32::MAX),
        _ => i64::MAX,
    };
    ((number == max).then_some("infinity")).or((number == -max - 1).then_some("-infinity"))
}

/// Parses a date or timestamp that [`format`] or [`format_in`] has returned, as microseconds since 1970.
pub(super) fn parse_timestamp(text: &str) -> Option<i64> {
    let local = text.trim_end_matches(" BC");
    let (date, time) = local.split_once(' ').unwrap_or((local, "00:00:00"));
    let (time, offset) = time.split_at(time.find(['+', '-']).unwrap_or(time.len()));
    let zone = super::time_input::zone(offset, Zone::UTC)?;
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
    let local = date
        .and_time(time.parse().ok()?)
        .and_utc()
        .timestamp_micros();
    match zone {
        Zone::Offset(seconds) => Some(local - i64::from(seconds) * 1_000_000),
        Zone::Named(_) => None,
    }
}

pub(super) fn parse_time(text: &str) -> Option<i64> {
    (text.parse::<NaiveTime>().ok()? - NaiveTime::MIN).num_microseconds()
}
