//! The operations whose result depends on the session's time zone, and the functions that compute them in a zone.
//!
//! Everything else computes in UTC. In a session with another zone, both compilers give every instant the type DATETIME,
//! and insert the calls that this module selects. The last argument of such a call is the zone's [code](Zone::code).

use std::fmt::Write as _;

use chrono::FixedOffset;
use kalam_link_core::{DataType, Value};

use super::Kind::{Any, Integer, Number, Text};
use super::calendar::{add_months, out_of_range, to_date_time};
use super::date_time::{make_timestamp, truncate_in};
use super::interval::age;
use super::parse_time::local_time;
use super::signature::{DATETIME, DOUBLE, INTERVAL, Returns, TEXT, TIMESTAMP};
use super::time_zones::Zone;
use super::to_char::{TimeParts, TimePattern, is_strftime, read_pattern};
use super::{Call, Datum, Function, Interval, Type};
use crate::cast::{invalid, timestamp_in_text};
use crate::coerce::time::{DAY_MICROS, parse_date, parse_date_time, with_microseconds};
use crate::error::Error;

const INSTANT: Type = Type::Of(DataType::DateTime);
const DATE: Type = Type::Of(DataType::Date);
const STRING: Type = Type::Of(DataType::Text);

/// The parts of a pattern of `to_timestamp` that read a time zone.
const ZONE_FIELDS: [&str; 7] = ["TZH", "%z", "%:z", "%#z", "%Z", "%+", "%s"];

/// The changes that a call needs in a session's zone.
#[derive(Debug)]
pub enum CallChange {
    /// Each argument that has a function is passed through it.
    Arguments(Vec<Option<&'static Function>>),
    /// Another function takes the arguments.
    Function(&'static Function),
}

/// Returns the function that a value needs before it is cast to `target`, or combined with a value of that type.
#[must_use]
pub fn before_cast(from: Type, target: DataType) -> Option<&'static Function> {
    use DataType as D;
    let Type::Of(own) = from else { return None };
    Some(match (own, target) {
        (D::DateTime, D::Timestamp | D::Date | D::Time) => &TO_LOCAL,
        (D::DateTime, D::Text) => &TO_TEXT,
        (D::Timestamp | D::Date, D::DateTime) => &TO_INSTANT,
        (D::Text, D::DateTime) => &WITH_OFFSET,
        _ => return None,
    })
}

/// Returns the changes to a call or an operator, by the name of its function. `field` is its first argument, if that is a
/// string constant.
#[must_use]
pub fn for_call(name: &str, types: &[Type], field: Option<&str>) -> Option<CallChange> {
    let cast = |first: usize, end: usize, target: DataType| {
        let each = types
            .iter()
            .enumerate()
            .map(|(at, own)| before_cast(*own, target).filter(|_| (first..end).contains(&at)));
        CallChange::Arguments(each.collect())
    };
    let is_epoch = |field: &str| {
        field
            .trim_matches(['\'', '"'])
            .eq_ignore_ascii_case("epoch")
    };
    let has_instant = types.contains(&INSTANT);
    Some(match (name, types) {
        ("add_interval", [INSTANT, Type::Interval] | [Type::Interval, INSTANT]) => {
            CallChange::Function(&ADD)
        }
        ("subtract_interval", [INSTANT, Type::Interval]) => CallChange::Function(&SUBTRACT),
        ("age", [_, _]) if has_instant => CallChange::Function(&AGE),
        ("date_trunc", [_, INSTANT | DATE]) => CallChange::Function(&TRUNCATE),
        ("to_char", [INSTANT | DATE, _]) => CallChange::Function(&TO_CHAR),
        ("to_timestamp", [_, _]) => CallChange::Function(&PARSE),
        ("make_timestamptz", _) => CallChange::Function(&MAKE),
        ("to_timestamp", [STRING]) => cast(0, 1, DataType::DateTime),
        ("subtract_timestamps" | "date_bin", _) if has_instant => cast(0, 3, DataType::DateTime),
        ("date_trunc_in_zone", _) | ("timezone", [_, DATE | STRING]) => {
            cast(1, 2, DataType::DateTime)
        }
        ("date_part", [_, INSTANT]) if field.is_some_and(|own| offset_field(own, 0).is_some()) => {
            CallChange::Function(&OFFSET_FIELD)
        }
        ("date_part", _) if !field.is_some_and(is_epoch) => cast(1, 2, DataType::Timestamp),
        ("date" | "to_local_time", _) => cast(0, 1, DataType::Timestamp),
        ("concat" | "concat_ws" | "format" | "quote_literal" | "quote_nullable", _) => {
            cast(0, types.len(), DataType::Text)
        }
        _ if matches!(name, "to_json" | "to_jsonb")
            || name.starts_with("json") && name.contains("_build_") =>
        {
            let each = types
                .iter()
                .map(|own| (*own == INSTANT).then_some(&TO_JSON_TEXT));
            CallChange::Arguments(each.collect())
        }
        _ => return None,
    })
}

/// Returns whether a function adds an interval to an instant, or subtracts one.
#[must_use]
pub fn adds_interval(function: &Function) -> bool {
    *function == ADD || *function == SUBTRACT
}

/// Returns the result type of a function that converts one value.
#[must_use]
pub const fn converted_type(function: &Function) -> DataType {
    match function.returns {
        Returns::Fixed(Type::Of(own)) => own,
        _ => DataType::Text,
    }
}

/// Converts a date, a local time or a string to an instant.
pub static TO_INSTANT: Function =
    Function::new("zone_instant", &[Any, Integer], DATETIME, |call| {
        instant(call, 0).map(Datum::DateTime)
    });

static TO_LOCAL: Function = Function::new("zone_local", &[Any, Integer], TIMESTAMP, |call| {
    local(call, 0).map(Datum::Timestamp)
});

/// [`Zone::with_offsets`]. Its result is a string, so that the ordinary cast still decides which strings are valid.
pub static WITH_OFFSET: Function = Function::new("zone_offset", &[Text, Integer], TEXT, |call| {
    zone_of(call)?.with_offsets(call.text(0)?).map(Datum::text)
});

static TO_TEXT: Function = Function::new("zone_text", &[Any, Integer], TEXT, |call| {
    zone_of(call)?.text_of(call.timestamp(0)?).map(Datum::text)
});

static TO_JSON_TEXT: Function = Function::new("zone_iso_text", &[Any, Integer], TEXT, |call| {
    let (zone, utc) = (zone_of(call)?, call.timestamp(0)?);
    let time = timestamp_in_text(zone.to_local(utc)?)?.replacen(' ', "T", 1);
    let offset = zone.offset_text(utc)?;
    let minutes = if offset.contains(':') { "" } else { ":00" };
    Ok(Datum::text(format!("{time}{offset}{minutes}")))
});

static ADD: Function = Function::new("zone_add", &[Any, Any, Integer], DATETIME, |call| {
    let at = usize::from(!matches!(call.arguments[0], Datum::DateTime(_)));
    let moved = zone_of(call)?.add_interval(call.timestamp(at)?, call.interval(1 - at)?);
    moved.map(Datum::DateTime)
});

static SUBTRACT: Function =
    Function::new("zone_subtract", &[Any, Any, Integer], DATETIME, |call| {
        let interval = call.interval(1)?.negated().ok_or(Error::TimeOverflow)?;
        let moved = zone_of(call)?.add_interval(call.timestamp(0)?, interval);
        moved.map(Datum::DateTime)
    });

static AGE: Function = Function::new("zone_age", &[Any, Any, Integer], INTERVAL, |call| {
    age(local(call, 0)?, local(call, 1)?).map(Datum::Interval)
});

static TRUNCATE: Function = Function::new("zone_trunc", &[Text, Any, Integer], DATETIME, |call| {
    truncate_in(zone_of(call)?, call.text(0)?, instant(call, 1)?)
});

/// Its result is a DOUBLE, so that a quotient keeps its fraction.
static OFFSET_FIELD: Function = Function::new("zone_part", &[Text, Any, Integer], DOUBLE, |call| {
    let seconds = zone_of(call)?.offset_seconds(instant(call, 1)?)?;
    let value = offset_field(call.text(0)?, seconds).ok_or_else(|| call.unsupported())?;
    Ok(Datum::Double(value.into()))
});

static TO_CHAR: Function = Function::new("zone_to_char", &[Any, Text, Integer], TEXT, |call| {
    let (zone, utc, pattern) = (zone_of(call)?, instant(call, 0)?, read_pattern(call)?);
    if !is_strftime(pattern) {
        let parts = TimeParts::in_zone(utc, zone)?;
        return TimePattern::parse(pattern).write(&parts).map(Datum::text);
    }
    let offset = FixedOffset::east_opt(zone.offset_seconds(utc)?).ok_or_else(out_of_range)?;
    let (time, mut text) = (
        to_date_time(utc)?.and_utc().with_timezone(&offset),
        String::new(),
    );
    write!(text, "{}", time.format(pattern))
        .map_err(|_| Error::argument("the pattern of to_char is not valid for this value"))?;
    Ok(Datum::text(text))
});

static PARSE: Function = Function::new("zone_parse", &[Any, Text, Integer], DATETIME, |call| {
    let (pattern, (time, offset)) = (call.text(1)?, local_time(call, DataType::Timestamp)?);
    if ZONE_FIELDS.iter().any(|field| pattern.contains(field)) {
        return Ok(Datum::DateTime(time - offset));
    }
    zone_of(call)?.to_utc(time).map(Datum::DateTime)
});

static MAKE: Function = Function::new(
    "zone_make",
    &[Integer, Integer, Integer, Integer, Integer, Number, Integer],
    DATETIME,
    |call| {
        zone_of(call)?
            .to_utc(make_timestamp(call)?)
            .map(Datum::DateTime)
    },
);

impl Zone {
    /// Converts a value for assignment to the type `target`, or to an array of that type.
    #[inline]
    pub fn assign(self, value: Value, target: DataType) -> Result<Value, Error> {
        use DataType as D;
        if self == Self::UTC {
            return Ok(value);
        }
        Ok(match (value, target) {
            (Value::DateTime(utc), D::Timestamp | D::Date | D::Time) => {
                Value::Timestamp(self.to_local(utc)?)
            }
            (Value::DateTime(utc), D::Text) => Value::Text(self.text_of(utc)?),
            (Value::Timestamp(time), D::DateTime) => Value::DateTime(self.to_utc(time)?),
            (Value::Date(days), D::DateTime) => {
                let midnight = i64::from(days).checked_mul(DAY_MICROS);
                Value::DateTime(self.to_utc(midnight.ok_or(Error::TimeOverflow)?)?)
            }
            (Value::Text(text), D::DateTime) => Value::Text(self.with_offsets(&text)?),
            (Value::Json(json), D::DateTime) => Value::Json(self.with_offsets(&json)?),
            (other, _) => other,
        })
    }

    /// Adds the months and days of an interval to the local time, and the rest to the instant.
    pub fn add_interval(self, mut utc: i64, interval: Interval) -> Result<i64, Error> {
        if interval.months != 0 {
            utc = self.to_utc(add_months(self.to_local(utc)?, interval.months)?)?;
        }
        if interval.days != 0 {
            let days = i64::from(interval.days).checked_mul(DAY_MICROS);
            let time = self
                .to_local(utc)?
                .checked_add(days.ok_or(Error::TimeOverflow)?);
            utc = self.to_utc(time.ok_or(Error::TimeOverflow)?)?;
        }
        utc.checked_add(interval.micros).ok_or(Error::TimeOverflow)
    }

    /// Rewrites a date or time without an offset as a time in UTC, also inside an array. Other strings are unchanged.
    pub fn with_offsets(self, text: &str) -> Result<String, Error> {
        let rewrite = |piece: &str| {
            let item = piece.trim_matches(['{', '}', '[', ']', '"', ' ']);
            Ok(match self.in_utc(item)? {
                Some(utc) => piece.replacen(item, &utc, 1),
                None => piece.to_owned(),
            })
        };
        let pieces: Result<Vec<_>, Error> = text.split(',').map(rewrite).collect();
        Ok(pieces?.join(","))
    }

    fn in_utc(self, text: &str) -> Result<Option<String>, Error> {
        let rounded = with_microseconds(text);
        match parse_date_time(rounded.as_deref().unwrap_or(text)) {
            Some(time) if time.offset_seconds.is_none() => Ok(Some(
                timestamp_in_text(self.to_utc(time.local_micros)?)? + "Z",
            )),
            // The planner's cast would read other forms as UTC.
            None if text
                .get(.."2026-01-31".len())
                .and_then(parse_date)
                .is_some()
                && text.ends_with(|last: char| last.is_ascii_digit()) =>
            {
                Err(invalid(text, DataType::DateTime))
            }
            _ => Ok(None),
        }
    }

    fn text_of(self, utc: i64) -> Result<String, Error> {
        let (time, offset) = (
            timestamp_in_text(self.to_local(utc)?)?,
            self.offset_text(utc)?,
        );
        Ok(format!("{time}{offset}"))
    }
}

/// Returns a field of an offset from UTC, if `extract` has one with this name.
fn offset_field(name: &str, seconds: i32) -> Option<i32> {
    match name.trim_matches(['\'', '"']).to_ascii_lowercase().as_str() {
        "timezone" => Some(seconds),
        "timezone_hour" => Some(seconds / 3_600),
        "timezone_minute" => Some(seconds / 60 % 60),
        _ => None,
    }
}

fn zone_of(call: &Call<'_>) -> Result<Zone, Error> {
    call.integer(call.arguments.len() - 1).map(Zone::from_code)
}

/// Reads an argument as an instant. An integer is a parameter in the wire format of a DATETIME.
fn instant(call: &Call<'_>, index: usize) -> Result<i64, Error> {
    let zone = zone_of(call)?;
    match &call.arguments[index] {
        Datum::DateTime(utc) | Datum::Integer(utc) => Ok(*utc),
        Datum::Text(text) => {
            let time = parse_date_time(&zone.with_offsets(text.trim())?);
            Ok(time
                .ok_or_else(|| invalid(text, DataType::DateTime))?
                .utc_micros())
        }
        _ => zone.to_utc(call.timestamp(index)?),
    }
}

fn local(call: &Call<'_>, index: usize) -> Result<i64, Error> {
    zone_of(call)?.to_local(instant(call, index)?)
}
