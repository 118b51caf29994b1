//! Date, time and interval patterns of `to_char`, such as `YYYY-MM-DD HH24:MI`.

use std::borrow::Cow;

use chrono::{Datelike as _, NaiveDate, NaiveDateTime, Timelike as _};

use super::{consume_keyword, consume_literal, in_case_of, ordinal_suffix};
use crate::coerce::time::SECOND_MICROS;
use crate::error::Error;
use crate::library::Interval;
use crate::library::calendar::to_date_time;
use crate::library::time_zones::{Zone, offset_text};

/// The field names. A name comes before any name that is a prefix of it.
const FIELDS: &str = "A.D. A.M. AD AM B.C. BC CC DAY Day DDD DD DY Dy D FF1 FF2 FF3 FF4 FF5 FF6 FX HH24 HH12 HH IDDD ID IW IYYY \
    IYY IY I J MI MM MONTH Month MON Mon MS OF P.M. PM Q RM SSSSS SSSS SS TZH TZM TZ US WW W Y,YYY YYYY YYY YY Y";

const ROMAN_MONTHS: [&str; 12] = [
    "I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII",
];

/// The Julian day of the day before 0001-01-01.
const JULIAN_DAYS_BEFORE_CE: i32 = 1_721_425;

/// The components of a timestamp or an interval.
pub struct TimeParts {
    /// The date, or `None` for an interval.
    date: Option<NaiveDate>,
    year: i32,
    month: i32,
    day: i32,
    /// The microseconds since midnight. For an interval, everything except its months and days.
    micros: i64,
    zone: Cow<'static, str>,
    /// The seconds east of UTC.
    offset: i32,
}

/// The value of a field, with the width to which it is padded.
enum FieldValue {
    Number(i64, usize),
    Word(String, usize),
}

impl TimeParts {
    pub fn of_time(time: NaiveDateTime, zone: &'static str) -> Self {
        Self {
            date: Some(time.date()),
            year: time.year_ce().1 as i32,
            month: time.month() as i32,
            day: time.day() as i32,
            micros: i64::from(time.num_seconds_from_midnight()) * SECOND_MICROS
                + i64::from(time.nanosecond() / 1_000),
            zone: Cow::Borrowed(zone),
            offset: 0,
        }
    }

    /// Returns the components of an instant in a time zone.
    pub(in crate::library) fn in_zone(utc: i64, zone: Zone) -> Result<Self, Error> {
        Ok(Self {
            zone: zone.abbreviation(utc)?.into(),
            offset: zone.offset_seconds(utc)?,
            ..Self::of_time(to_date_time(zone.to_local(utc)?)?, "")
        })
    }

    pub const fn of_interval(interval: Interval) -> Self {
        let Interval {
            months,
            days,
            micros,
        } = interval;
        Self {
            date: None,
            year: months / 12,
            month: months % 12,
            day: days,
            micros,
            zone: Cow::Borrowed(""),
            offset: 0,
        }
    }

    /// Returns the value of `field`, or `None` if the field needs a date and there is none.
    fn field_value(&self, field: &str) -> Option<FieldValue> {
        let seconds = self.micros / SECOND_MICROS;
        let hours = seconds / 3_600;
        let word = |word: &str| FieldValue::Word(word.to_owned(), 0);
        let fraction =
            |digits: usize| word(&format!("{:06}", (self.micros % SECOND_MICROS).abs())[..digits]);
        let is_morning = hours % 24 < 12;
        Some(match field {
            "HH24" => FieldValue::Number(hours, 2),
            "HH" | "HH12" => FieldValue::Number(if hours % 12 == 0 { 12 } else { hours % 12 }, 2),
            "MI" => FieldValue::Number(seconds / 60 % 60, 2),
            "SS" => FieldValue::Number(seconds % 60, 2),
            "SSSS" | "SSSSS" => FieldValue::Number(seconds, 0),
            "FF1" => fraction(1),
            "FF2" => fraction(2),
            "FF3" | "MS" => fraction(3),
            "FF4" => fraction(4),
            "FF5" => fraction(5),
            "FF6" | "US" => fraction(6),
            "AM" | "PM" => word(if is_morning { "AM" } else { "PM" }),
            "A.M." | "P.M." => word(if is_morning { "A.M." } else { "P.M." }),
            "Y,YYY" => word(&format!("{},{:03}", self.year / 1_000, self.year % 1_000)),
            "YYYY" | "YYY" | "YY" | "Y" => last_digits(self.year, field.len()),
            "MM" => FieldValue::Number(self.month.into(), 2),
            "DD" => FieldValue::Number(self.day.into(), 2),
            "TZ" => word(&self.zone),
            "OF" => word(&offset_text(self.offset / 60 * 60)),
            "TZH" => word(&offset_text(self.offset)[..3]),
            "TZM" => word(&format!("{:02}", self.offset.abs() / 60 % 60)),
            // FX affects only parsing and prints nothing.
            "FX" => word(""),
            _ => return date_field_value(self.date?, field),
        })
    }
}

fn date_field_value(date: NaiveDate, field: &str) -> Option<FieldValue> {
    let number = |number: u32, width| FieldValue::Number(number.into(), width);
    let name = |format, width| FieldValue::Word(date.format(format).to_string(), width);
    let (is_common_era, year) = date.year_ce();
    let (week, weekday) = (date.iso_week(), date.weekday().number_from_monday());
    Some(match field {
        "MONTH" | "Month" => name("%B", 9),
        "MON" | "Mon" => name("%b", 0),
        "DAY" | "Day" => name("%A", 9),
        "DY" | "Dy" => name("%a", 0),
        "RM" => FieldValue::Word(ROMAN_MONTHS[date.month0() as usize].to_owned(), 4),
        "AD" | "BC" => name(if is_common_era { "AD" } else { "BC" }, 0),
        "A.D." | "B.C." => name(if is_common_era { "A.D." } else { "B.C." }, 0),
        "CC" => number(year.div_ceil(100), 2),
        "Q" => number(date.month0() / 3 + 1, 0),
        "WW" => number(date.ordinal0() / 7 + 1, 2),
        "W" => number(date.day0() / 7 + 1, 0),
        "DDD" => number(date.ordinal(), 3),
        "D" => number(date.weekday().number_from_sunday(), 0),
        "IYYY" | "IYY" | "IY" | "I" => last_digits(week.year(), field.len()),
        "IW" => number(week.week(), 2),
        "IDDD" => number(week.week0() * 7 + weekday, 3),
        "ID" => number(weekday, 0),
        "J" => FieldValue::Number((date.num_days_from_ce() + JULIAN_DAYS_BEFORE_CE).into(), 0),
        _ => return None,
    })
}

/// Returns the last `digits` digits of the year, or the whole year if `digits` is 4.
fn last_digits(year: i32, digits: usize) -> FieldValue {
    let shown = if digits < 4 {
        year % 10_i32.pow(digits as u32)
    } else {
        year
    };
    FieldValue::Number(shown.into(), digits)
}

/// A parsed date and time pattern.
pub struct TimePattern<'a>(Vec<Item<'a>>);

/// One element of a date and time pattern.
enum Item<'a> {
    Text(String),
    Field(Field<'a>),
}

/// A field of a pattern, with its modifiers.
struct Field<'a> {
    /// One of [`FIELDS`].
    name: &'static str,
    written: &'a str,
    /// `FM`, which suppresses padding, or `TM`, which suppresses it for words only.
    prefix: Option<&'static str>,
    /// `TH` or `th`.
    ordinal: Option<&'a str>,
}

impl<'a> TimePattern<'a> {
    pub fn parse(mut rest: &'a str) -> Self {
        let mut items = Vec::new();
        while !rest.is_empty() {
            let prefix = ["FM", "TM"]
                .into_iter()
                .find(|prefix| consume_keyword(&mut rest, prefix));
            let start = rest;
            let Some(name) = FIELDS
                .split(' ')
                .find(|name| consume_keyword(&mut rest, name))
            else {
                items.push(Item::Text(consume_literal(&mut rest)));
                continue;
            };
            let (written, after) = start.split_at(name.len());
            let ordinal = consume_keyword(&mut rest, "TH").then(|| &after[..2]);
            items.push(Item::Field(Field {
                name,
                written,
                prefix,
                ordinal,
            }));
        }
        Self(items)
    }

    pub fn write(&self, parts: &TimeParts) -> Result<String, Error> {
        let mut text = String::new();
        for item in &self.0 {
            match item {
                Item::Text(literal) => text.push_str(literal),
                Item::Field(field) => text.push_str(&field.write(parts)?),
            }
        }
        Ok(text)
    }
}

impl Field<'_> {
    fn write(&self, parts: &TimeParts) -> Result<String, Error> {
        match parts.field_value(self.name) {
            Some(FieldValue::Number(number, digits)) => {
                let width = if self.prefix == Some("FM") {
                    0
                } else {
                    digits + usize::from(number < 0)
                };
                let text = format!("{number:0width$}");
                let suffix = self
                    .ordinal
                    .map(|written| in_case_of(written, ordinal_suffix(&text)));
                Ok(text + &suffix.unwrap_or_default())
            }
            Some(FieldValue::Word(word, width)) => {
                let width = if self.prefix.is_some() { 0 } else { width };
                Ok(format!("{:width$}", in_case_of(self.written, &word)))
            }
            None => Err(Error::argument(format!(
                "the pattern {} of to_char needs a date",
                self.written
            ))),
        }
    }
}
