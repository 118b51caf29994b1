//! `to_date`, `to_timestamp` and `to_time`, which read a string by one of PostgreSQL's patterns or a `strftime` format.

use chrono::format::{Parsed, StrftimeItems, parse, parse_and_remainder};
use chrono::{NaiveDate, NaiveTime};
use kalam_link_core::{DataType, Decimal};

use super::Kind::{Printable, Text};
use super::date_time::{days_of, micros_of};
use super::interval::whole;
use super::signature::{DATE, TIME, TIMESTAMP};
use super::time_zones::Zone;
use super::{Call, Datum, Function};
use crate::cast::invalid;
use crate::coerce::time::{DAY_MICROS, SECOND_MICROS, parse_time};
use crate::decimal_arithmetic::{self, Arithmetic};
use crate::error::Error;

/// PostgreSQL's fields, each with the `strftime` format that reads it. A name comes before any name that is a prefix of
/// it. The fields without a format are read by [`read_field`].
const FIELDS: [(&str, &str); 21] = [
    ("YYYY", "%Y"),
    ("YY", "%y"),
    ("MONTH", "%B"),
    ("MON", "%b"),
    ("MM", "%m"),
    ("DDD", "%j"),
    ("DD", "%d"),
    ("DAY", "%A"),
    ("DY", "%a"),
    ("HH24", "%H"),
    ("HH12", "%I"),
    ("HH", "%I"),
    ("MI", "%M"),
    ("SS", "%S"),
    ("AM", "%p"),
    ("PM", "%p"),
    ("TZH:TZM", "%:z"),
    ("TZH", "%#z"),
    ("MS", ""),
    ("US", ""),
    ("FM", ""),
];

/// The time that matching takes per byte of a pattern, relative to scanning the byte.
const PATTERN_COST: usize = 64;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("to_date", &[Printable, Text], DATE, |call| {
        let days = local_time(call, DataType::Date)?.0.div_euclid(DAY_MICROS);
        Ok(Datum::Date(days as i32))
    })
    .optional(1)
    .with_kernel(),
    Function::new("to_timestamp", &[Printable, Text], TIMESTAMP, to_timestamp)
        .optional(1)
        .with_kernel(),
    Function::new("to_time", &[Printable, Text], TIME, to_time)
        .optional(1)
        .with_kernel(),
];

fn to_timestamp<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    Ok(Datum::Timestamp(match call.arguments {
        [Datum::Float(_) | Datum::Double(_)] => whole(call.double(0)? * 1e6)?,
        [Datum::Integer(_) | Datum::Decimal(_)] => {
            let (seconds, unit) = (call.decimal(0)?, Decimal::from(SECOND_MICROS));
            let micros = decimal_arithmetic::compute(Arithmetic::Multiply, seconds, unit, 0)?;
            i64::try_from(micros.unscaled()).map_err(|_| Error::TimeOverflow)?
        }
        _ => {
            let (local, offset) = local_time(call, DataType::Timestamp)?;
            local - offset
        }
    }))
}

fn to_time<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let micros = match call.arguments {
        [Datum::Time(micros)] => Some(*micros),
        [Datum::Text(text)] => parse_time(text).map(|time| time.micros),
        [_] => Some(call.timestamp(0)?.rem_euclid(DAY_MICROS)),
        _ => NaiveTime::parse_from_str(call.text(0)?, call.text(1)?)
            .ok()
            .map(micros_of),
    };
    micros.map(Datum::Time).ok_or_else(|| call.unsupported())
}

/// Returns the time that the arguments describe, and its offset from UTC, both in microseconds.
pub(super) fn local_time(call: &Call<'_>, target: DataType) -> Result<(i64, i64), Error> {
    let Some(pattern) = call.optional(1, Call::text)? else {
        return Ok((call.timestamp(0)?, 0));
    };
    let text = call.text(0)?;
    call.spend(pattern.len() * PATTERN_COST)?;
    if pattern.contains('%') {
        return by_strftime(text, pattern).ok_or_else(|| call.unsupported());
    }
    let fields = read_fields(text, pattern)?;
    fields
        .and_then(with_defaults)
        .ok_or_else(|| invalid(text, target))
}

fn by_strftime(text: &str, format: &str) -> Option<(i64, i64)> {
    if let Some(format) = format.trim_end().strip_suffix(" %Z") {
        let (text, zone) = text.trim_end().rsplit_once(' ')?;
        let (local, _) = by_strftime(text, Some(format).filter(|own| !own.contains("%Z"))?)?;
        return Some((Zone::parse_name(zone).ok()?.to_utc(local).ok()?, 0));
    }
    // chrono would skip the name of the zone.
    if format.replace("%%", "").contains("%Z") {
        return None;
    }
    let mut fields = Parsed::new();
    parse(&mut fields, text, StrftimeItems::new(format)).ok()?;
    let time = match fields.hour_mod_12() {
        None if fields.minute().is_none() => NaiveTime::MIN,
        _ => fields.to_naive_time().ok()?,
    };
    let (local, offset) = combined(fields.to_naive_date().ok()?, time, &fields);
    Some((local - offset, 0))
}

fn combined(date: NaiveDate, time: NaiveTime, fields: &Parsed) -> (i64, i64) {
    let offset = i64::from(fields.offset().unwrap_or(0)) * SECOND_MICROS;
    (
        i64::from(days_of(date)) * DAY_MICROS + micros_of(time),
        offset,
    )
}

/// Reads `text` by a PostgreSQL pattern. Returns `None` if it does not match. The text may end before the pattern does.
fn read_fields(mut text: &str, mut pattern: &str) -> Result<Option<Parsed>, Error> {
    let mut fields = Parsed::new();
    while let Some(next) = pattern.chars().next().filter(|_| !text.is_empty()) {
        let field = FIELDS.into_iter().find(|(name, _)| {
            let start = pattern.get(..name.len());
            start.is_some_and(|start| start.eq_ignore_ascii_case(name))
        });
        if let Some((name, format)) = field {
            let Some(rest) = read_field(&mut fields, text.trim_start(), name, format) else {
                return Ok(None);
            };
            (text, pattern) = (rest, &pattern[name.len()..]);
            continue;
        }
        pattern = &pattern[next.len_utf8()..];
        match next {
            '"' => {
                let (quoted, rest) = pattern.split_once('"').unwrap_or((pattern, ""));
                text = skip(text, quoted.chars().count());
                pattern = rest;
            }
            'T' | 'Z' => text = text.strip_prefix(next).unwrap_or(text),
            _ if next.is_alphanumeric() => {
                return Err(Error::unsupported_with_hint(
                    format!("the pattern at `{next}{pattern:.8}`"),
                    "the fields are YYYY, YY, MM, Month, Mon, DD, DDD, Day, Dy, HH24, HH12, MI, SS, MS, US, AM and TZH:TZM; put other text in double quotes",
                ).caused_by_value());
            }
            // A separator matches any one separator, but not the sign of an offset.
            _ if pattern.starts_with("TZH") && text.starts_with(['+', '-']) => {}
            _ => {
                let rest = text.strip_prefix(|own: char| !own.is_alphanumeric());
                text = rest.unwrap_or(text);
            }
        }
    }
    Ok(Some(fields))
}

fn skip(text: &str, characters: usize) -> &str {
    &text[super::strings::offset_after(text, characters as u64)..]
}

/// Reads one field, and returns the rest of the text.
fn read_field<'t>(fields: &mut Parsed, text: &'t str, name: &str, format: &str) -> Option<&'t str> {
    let digits_max = match name {
        "MS" => 3,
        "US" => 6,
        // PostgreSQL does not check the day of the week against the date.
        "DAY" | "DY" => {
            return parse_and_remainder(&mut Parsed::new(), text, StrftimeItems::new(format)).ok();
        }
        _ => return parse_and_remainder(fields, text, StrftimeItems::new(format)).ok(),
    };
    let digits = text.bytes().take(digits_max).take_while(u8::is_ascii_digit);
    let (fraction, rest) = text.split_at(digits.count());
    let nanos = fraction.parse::<i64>().ok()? * 10_i64.pow(9 - fraction.len() as u32);
    fields.set_nanosecond(nanos).ok().map(|()| rest)
}

/// Builds the time from the fields that were read. A missing field has its lowest value.
fn with_defaults(fields: Parsed) -> Option<(i64, i64)> {
    let short_year = |year: i32| year + if year < 70 { 2_000 } else { 1_900 };
    let year = fields.year().or(fields.year_mod_100().map(short_year));
    let year = year.unwrap_or(0);
    let date = match fields.ordinal() {
        Some(day) => NaiveDate::from_yo_opt(year, day)?,
        None => {
            NaiveDate::from_ymd_opt(year, fields.month().unwrap_or(1), fields.day().unwrap_or(1))?
        }
    };
    let time = NaiveTime::from_hms_nano_opt(
        fields.hour_div_12().unwrap_or(0) * 12 + fields.hour_mod_12().unwrap_or(0),
        fields.minute().unwrap_or(0),
        fields.second().unwrap_or(0),
        fields.nanosecond().unwrap_or(0),
    )?;
    Some(combined(date, time, &fields))
}
