//! The settings of a connection, with their defaults and the values that they accept.

use std::time::Duration;

use kalam_sql::parse::transaction::IsolationLevel;

use crate::protocol::error::{Error, sqlstate};
use crate::protocol::values::parse_bool;

/// The size limit of a value.
const VALUE_BYTES_MAX: usize = 1_024;

/// The values that a setting accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Accepts {
    Nothing,
    /// Only other spellings of the default, in lower case and without spaces.
    Synonyms(&'static [&'static str]),
    OneOf(&'static [&'static str]),
    Boolean,
    Duration,
    Text,
}

/// The name, the default and the accepted values of a setting.
pub(super) type Definition = (&'static str, &'static str, Accepts);

pub(super) const LEVELS: [(IsolationLevel, &str); 3] = [
    (IsolationLevel::ReadCommitted, "read committed"),
    (IsolationLevel::RepeatableRead, "repeatable read"),
    (IsolationLevel::Serializable, "serializable"),
];

pub(super) const DEFINITIONS: [Definition; 26] = [
    ("application_name", "", Accepts::Text),
    ("bytea_output", "hex", Accepts::Synonyms(&["hex"])),
    // SQL_ASCII asks for no conversion. psql sends it in the C locale, and asyncpg adds the quotes.
    (
        "client_encoding",
        "UTF8",
        Accepts::Synonyms(&["utf8", "utf-8", "'utf-8'", "unicode", "sql_ascii"]),
    ),
    (
        "client_min_messages",
        "notice",
        Accepts::OneOf(&["notice", "warning", "error"]),
    ),
    (
        "DateStyle",
        "ISO, MDY",
        Accepts::Synonyms(&["iso", "iso,mdy"]),
    ),
    (
        "default_transaction_isolation",
        "read committed",
        Accepts::OneOf(&[
            "read uncommitted",
            "read committed",
            "repeatable read",
            "serializable",
        ]),
    ),
    ("default_transaction_read_only", "off", Accepts::Boolean),
    // Each of these values selects the shortest exact form.
    ("extra_float_digits", "1", Accepts::OneOf(&["1", "2", "3"])),
    (
        "idle_in_transaction_session_timeout",
        "0",
        Accepts::Duration,
    ),
    ("in_hot_standby", "off", Accepts::Nothing),
    ("integer_datetimes", "on", Accepts::Nothing),
    ("jit", "off", Accepts::Synonyms(&["off"])),
    (
        "kalam.table_type",
        "user",
        Accepts::OneOf(&["user", "shared"]),
    ),
    ("lock_timeout", "0", Accepts::Duration),
    ("max_identifier_length", "63", Accepts::Nothing),
    ("max_index_keys", "32", Accepts::Nothing),
    ("role", "none", Accepts::Text),
    ("search_path", "public", Accepts::Text),
    ("server_encoding", "UTF8", Accepts::Nothing),
    ("server_version", "15.0", Accepts::Nothing),
    ("server_version_num", "150000", Accepts::Nothing),
    (
        "standard_conforming_strings",
        "on",
        Accepts::Synonyms(&["on", "true"]),
    ),
    ("statement_timeout", "0", Accepts::Duration),
    (
        "TimeZone",
        "UTC",
        Accepts::Synonyms(&["utc", "etc/utc", "gmt", "0", "+00:00", "local"]),
    ),
    ("transaction_isolation", "read committed", Accepts::Nothing),
    ("transaction_read_only", "off", Accepts::Nothing),
];

pub(super) fn find(name: &str) -> Result<&'static Definition, Error> {
    let found = DEFINITIONS
        .iter()
        .find(|(known, ..)| known.eq_ignore_ascii_case(name));
    found.ok_or_else(|| {
        Error::new(
            sqlstate::UNDEFINED_OBJECT,
            format!("unrecognized configuration parameter \"{name:.100}\""),
        )
    })
}

/// Checks a value, and returns it as SHOW displays it.
pub(super) fn normalize(
    &(name, default, accepts): &Definition,
    value: &str,
) -> Result<String, Error> {
    let lower = value.to_ascii_lowercase();
    let (normalized, expected) = match accepts {
        Accepts::Nothing => {
            return Err(Error::new(
                sqlstate::CANT_CHANGE_RUNTIME_PARAM,
                format!("parameter \"{name}\" cannot be changed"),
            ));
        }
        Accepts::Synonyms(names) => (
            names
                .contains(&&*lower.replace(' ', ""))
                .then(|| default.to_owned()),
            default.to_owned(),
        ),
        Accepts::OneOf(names) => (
            names.contains(&&*lower).then_some(lower),
            names.join(" or "),
        ),
        Accepts::Boolean => (
            parse_bool(value).map(|is_on| on_or_off(is_on).to_owned()),
            "on or off".to_owned(),
        ),
        Accepts::Duration => (
            parse_duration(value).map(format_duration),
            "milliseconds, or a duration such as '5s'".to_owned(),
        ),
        Accepts::Text => (
            (value.len() <= VALUE_BYTES_MAX && !value.contains('\0')).then(|| value.to_owned()),
            format!("at most {VALUE_BYTES_MAX} bytes of text"),
        ),
    };
    normalized.ok_or_else(|| {
        Error::new(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("invalid value for parameter \"{name}\": \"{value:.60}\""),
        )
        .with_hint(format!("use {expected}"))
    })
}

pub(super) const fn on_or_off(is_on: bool) -> &'static str {
    if is_on { "on" } else { "off" }
}

const UNITS_MS: [(&str, u32); 6] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("min", 60_000),
    ("s", 1_000),
    ("ms", 1),
    ("", 1),
];

pub(super) fn parse_duration(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let (_, unit_ms) = UNITS_MS
        .into_iter()
        .find(|(name, _)| *name == unit.trim())?;
    let ms = number.trim().parse::<f64>().ok()? * f64::from(unit_ms);
    (0.0..=f64::from(i32::MAX))
        .contains(&ms)
        .then(|| Duration::from_millis(ms.round() as u64))
}

fn format_duration(duration: Duration) -> String {
    let ms = duration.as_millis() as u32;
    let unit = UNITS_MS
        .into_iter()
        .find(|(_, unit_ms)| ms > 0 && ms.is_multiple_of(*unit_ms));
    unit.map_or_else(
        || "0".to_owned(),
        |(name, unit_ms)| format!("{}{name}", ms / unit_ms),
    )
}
