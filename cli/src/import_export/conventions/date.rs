//! Parses dates and times of day in common human formats. This module splits them into parts, and `chrono` validates
//! the parts.

use chrono::{Month, NaiveDate, NaiveTime, Weekday};
use serde::{Deserialize, Serialize};

use super::Convention;
use super::number::are_digits;

// Two-digit years follow Excel: 29 means 2029, and 30 means 1930.
const SHORT_YEARS_FROM: u32 = 1930;
const MICROSECOND_DIGITS: usize = 6;

/// The order of day, month and year in a date.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DateOrder {
    Dmy,
    Mdy,
    Ymd,
}

impl Convention for DateOrder {
    const OPTION: &str = "--date-order";

    fn description(self) -> &'static str {
        match self {
            Self::Dmy => "dates with the day first",
            Self::Mdy => "dates with the month first",
            Self::Ymd => "dates with the year first",
        }
    }
}

/// A parsed date, time of day, or both.
pub struct ParsedDateTime<'a> {
    pub date: Option<DateParts<'a>>,
    pub clock: Option<TimeOfDay>,
    /// Whether the text is already in an ISO 8601 form that the server accepts.
    pub is_iso: bool,
}

impl<'a> ParsedDateTime<'a> {
    pub fn read(text: &'a str) -> Option<Self> {
        let (before, clock) = match text.find(':') {
            Some(colon) => {
                let before = text[..colon].trim_end_matches(|c: char| c.is_ascii_digit());
                (before, Some(TimeOfDay::read(&text[before.len()..])?))
            }
            None => (text, None),
        };
        let is_clock_iso = clock.is_none_or(|clock| clock.is_iso);
        if before.is_empty() && clock.is_some() {
            return Some(Self {
                date: None,
                clock,
                is_iso: is_clock_iso,
            });
        }
        let date = match clock {
            Some(_) => before.strip_suffix(['T', 't', ' '])?,
            None => before,
        };
        let is_iso = is_clock_iso && date.len() == "2024-01-31".len() && begins_as_iso(date);
        Some(Self {
            date: Some(DateParts::read(date)?),
            clock,
            is_iso,
        })
    }
}

pub fn begins_as_iso(text: &str) -> bool {
    matches!(
        text.as_bytes(),
        [b'0'..=b'9', _, _, _, b'-', _, _, b'-', ..]
    )
}

/// The three parts of a date, in the order in which they were written.
#[derive(Clone, Copy)]
pub struct DateParts<'a> {
    parts: [&'a str; 3],
    /// The order implied by a month name or a leading four-digit year.
    pub implied_order: Option<DateOrder>,
    has_dots: bool,
}

impl<'a> DateParts<'a> {
    fn read(text: &'a str) -> Option<Self> {
        let parts = text
            .split(['-', '/', '.', ',', ' '])
            .filter(|part| !part.is_empty());
        let mut rest =
            parts.skip_while(|part| !are_digits(part) && part.parse::<Weekday>().is_ok());
        let parts = [rest.next()?, rest.next()?, rest.next()?];
        let implied_order = match parts.map(are_digits) {
            [true, true, _] if !text.contains(['-', '/', '.']) => return None,
            [false, ..] => Some(DateOrder::Mdy),
            _ if parts[0].len() == 4 => Some(DateOrder::Ymd),
            [_, false, _] => Some(DateOrder::Dmy),
            _ => None,
        };
        let is_whole = rest.next().is_none() && text.starts_with(char::is_alphanumeric);
        is_whole.then(|| Self {
            parts,
            implied_order,
            has_dots: text.contains('.'),
        })
    }

    /// Interprets the parts in the given order. Returns `None` if that date does not exist.
    pub fn in_order(&self, order: DateOrder) -> Option<NaiveDate> {
        let [year, month, day] = match (self.implied_order.unwrap_or(order), self.parts) {
            (DateOrder::Dmy, [day, month, year])
            | (DateOrder::Mdy, [month, day, year])
            | (DateOrder::Ymd, [year, month, day]) => [year, month, day],
        };
        let year = match year.len() {
            2 => SHORT_YEARS_FROM + (number(year, 2)? + 100 - SHORT_YEARS_FROM % 100) % 100,
            4 => number(year, 4)?,
            _ => return None,
        };
        let by_name = || Some(month.parse::<Month>().ok()?.number_from_month());
        NaiveDate::from_ymd_opt(
            year.cast_signed(),
            number(month, 2).or_else(by_name)?,
            number(day, 2)?,
        )
    }

    /// Interprets the parts like [`in_order`](Self::in_order), but never reads a dotted date such as `24.01.31` as year
    /// first. That order must be requested explicitly.
    pub fn in_usual_order(&self, order: DateOrder) -> Option<NaiveDate> {
        self.in_order(order)
            .filter(|_| !(self.has_dots && order == DateOrder::Ymd))
    }

    pub fn in_any_order(&self) -> Option<NaiveDate> {
        DateOrder::all().find_map(|order| self.in_usual_order(order))
    }

    pub fn has_short_year(&self) -> bool {
        !self
            .parts
            .iter()
            .any(|part| part.len() == 4 && are_digits(part))
    }
}

/// A parsed time of day with its optional UTC offset.
#[derive(Clone, Copy, Default)]
pub struct TimeOfDay {
    pub time: NaiveTime,
    /// The offset east of UTC, if the text has one.
    pub offset_seconds: Option<i64>,
    /// Whether digits below the microsecond were truncated.
    pub is_truncated: bool,
    is_iso: bool,
}

impl TimeOfDay {
    fn read(text: &str) -> Option<Self> {
        let end = text.find(|c: char| !matches!(c, '0'..='9' | ':' | '.' | ','));
        let (digits, rest) = text.split_at(end.unwrap_or(text.len()));
        let (hour, after_hour) = digits.split_once(':')?;
        let (minute, seconds) = after_hour.split_once(':').unwrap_or((after_hour, "00"));
        let (second, fraction) = seconds.split_once(['.', ',']).unwrap_or((seconds, "0"));
        if minute.len() != 2 || second.len() != 2 || !are_digits(fraction) {
            return None;
        }
        let (kept, finer) = fraction.split_at(fraction.len().min(MICROSECOND_DIGITS));
        let micros = number(kept, MICROSECOND_DIGITS)?
            * 10_u32.pow((MICROSECOND_DIGITS - kept.len()) as u32);
        let (hours, zone) = to_24_hour(number(hour, 2)?, rest.trim_start())?;
        let is_truncated = finer.bytes().any(|digit| digit != b'0');
        let is_zone_iso = matches!(
            rest.as_bytes(),
            [] | [b'Z' | b'z'] | [b'+' | b'-', ..] | [b' ', b'+' | b'-', ..]
        );
        Some(Self {
            time: NaiveTime::from_hms_micro_opt(
                hours,
                number(minute, 2)?,
                number(second, 2)?,
                micros,
            )?,
            offset_seconds: if zone.is_empty() {
                None
            } else {
                Some(offset_seconds(zone)?)
            },
            is_truncated,
            is_iso: hour.len() == 2 && !seconds.contains(',') && !is_truncated && is_zone_iso,
        })
    }
}

/// Converts an hour to the 24-hour clock if `rest` starts with AM or PM. Returns the hour and the remaining text.
fn to_24_hour(hour: u32, rest: &str) -> Option<(u32, &str)> {
    let (added, rest) = match rest.split_at_checked(2) {
        Some(("AM" | "am", rest)) => (0, rest),
        Some(("PM" | "pm", rest)) => (12, rest),
        _ => return Some((hour, rest)),
    };
    (1..=12)
        .contains(&hour)
        .then(|| (hour % 12 + added, rest.trim_start()))
}

fn offset_seconds(zone: &str) -> Option<i64> {
    let (sign, digits) = match zone.split_at_checked(1)? {
        ("+", digits) => (1, digits),
        ("-", digits) => (-1, digits),
        _ => return matches!(zone, "Z" | "z" | "UTC" | "GMT").then_some(0),
    };
    let (hours, minutes) = match digits.split_at_checked(2)? {
        (hours, "") => (hours, "00"),
        (hours, minutes) => (hours, minutes.strip_prefix(':').unwrap_or(minutes)),
    };
    let hours = number(hours, 2).filter(|hours| *hours < 24)?;
    let minutes = number(minutes, 2).filter(|count| *count < 60 && minutes.len() == 2)?;
    Some(sign * i64::from(hours * 60 + minutes) * 60)
}

fn number(digits: &str, digits_max: usize) -> Option<u32> {
    digits
        .parse()
        .ok()
        .filter(|_| digits.len() <= digits_max && are_digits(digits))
}

/// Parses a compact date such as `20240131` or `20240131235959` into microseconds since 1970.
pub fn parse_compact_date(text: &str) -> Option<i64> {
    // Ten digits that start with another century, such as `1701011200`, are a Unix time.
    let has_only_hour = text.len() == 10 && (text.starts_with("19") || text.starts_with("20"));
    if !(matches!(text.len(), 8 | 12 | 14) || has_only_hour) || !are_digits(text) {
        return None;
    }
    let date = NaiveDate::parse_from_str(&text[..8], "%Y%m%d").ok()?;
    let time = NaiveTime::parse_from_str(&format!("{:0<6}", &text[8..]), "%H%M%S").ok()?;
    Some(date.and_time(time).and_utc().timestamp_micros())
}
